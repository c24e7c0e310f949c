import JSON
import Model

/// The message that the cluster publishes after each run of a schedule.
///
/// The message lists the topics that the schedule reads or publishes to. The schedule's creator can see the message as
/// long as the creator still has the rights that the schedule ran with. Other users need the right to read all messages
/// of every listed topic, and all of these topics must be streams.
package enum ScheduleReport {
    /// The facts that decide who may read one report. They are the same for all subscribers.
    struct Readers {
        /// The schedule's owner and topics, from ``ScheduleReport/audience(of:)``. If nil, only admins may read the
        /// report.
        let audience: (owner: String?, topics: [TopicName])?
        /// The definitions of the topics in `audience`. A user who may read all of these topics may read the report. If
        /// nil, only admins and the schedule's owner may read the report.
        let streams: [TopicDefinition]?
    }

    /// The topic to which the reports are published.
    package static let topic = "$schedules"
    /// The JSON key under which a report lists the schedule's topics.
    package static let topicsKey: StaticString = "topics"

    /// The JSON key under which a report names the schedule's creator.
    package static let ownerKey: StaticString = "owner"

    /// The header that lists the roles and groups that a query ran with. It is reserved, so no client sees it.
    private static let rightsHeader = ":rights"

    /// The header that lists the generation of each of the report's topics. It is reserved, so no client sees it.
    private static let generationsHeader = ":generations"

    /// Returns the generation of each of a schedule's topics, or 0 if the topic is missing or its name is invalid. A
    /// topic also counts as missing if another user has reused its name since the schedule was created.
    package static func generations(of names: [TopicName?], for schedule: Schedule, in registry: Registry) -> [UInt32] {
        let created = registry.creationTime(of: schedule)
        return names.map { name in
            guard let name, let topic = registry.topic(name),
                !topic.isTakenOver(after: created, from: schedule.creator.user)
            else { return 0 }
            return topic.generation
        }
    }

    /// Returns the header that lists the generations of a report's topics.
    package static func header(generations: [UInt32]) -> MessageHeader {
        var writer = ByteWriter()
        for generation in generations { writer.u32(generation) }
        return MessageHeader(name: generationsHeader, value: writer.bytes)
    }

    /// Whether a report is about exactly these topics, rather than earlier or later topics with the same names.
    static func isAbout(_ topics: [TopicDefinition], _ report: Message, publishedAt time: HybridTime) -> Bool {
        // Older nodes do not write the header, so compare times instead. A report cannot be about a topic that was
        // created after the report.
        guard let listed = report.header(generationsHeader) else { return topics.allSatisfy { $0.created < time } }
        return listed.elementsEqual(header(generations: topics.map(\.generation)).value)
    }

    /// Returns the headers that record which roles and groups a scheduled query runs with; empty for other actions.
    package static func headers(for action: Schedule.Action, of creator: Principal) -> [MessageHeader] {
        guard case .query = action else { return [] }
        var writer = ByteWriter()
        for names in [creator.roles, creator.groups] { writer.list(names) { $0.string($1) } }
        return [MessageHeader(name: rightsHeader, value: writer.bytes)]
    }

    /// Whether the current token of a schedule's creator has the rights that the schedule ran with.
    ///
    /// A schedule keeps running with its creator's original roles and groups, even if the creator loses them. The
    /// report of a query could then reveal data that the creator may no longer read, such as a number of rows. This
    /// check prevents that.
    static func hasRights(ofRun report: Message, on topics: [TopicName], _ principal: Principal) -> Bool {
        guard let header = report.header(rightsHeader) else {
            return topics.allSatisfy { principal.isWithinClaim(.read, $0) || principal.isWithinClaim(.write, $0) }
        }
        var reader = ByteReader(header)
        for current in [principal.roles, principal.groups] {
            guard let needed = try? reader.listIndices().map({ _ in try reader.string() }),
                needed == current || Set(current).isSuperset(of: needed)
            else { return false }
        }
        return topics.allSatisfy { principal.isWithinClaim(.read, $0) }
    }

    /// The topics that an action reads or publishes to, without duplicates.
    package static func topics(of action: Schedule.Action) -> [String] {
        switch action {
        case .publish(let topic, _, _, _): [topic.text]
        case .query(let sql, _): Set((try? SQLStatement(sql))?.tables.map(\.name) ?? []).sorted()
        }
    }

    /// Extracts the schedule's owner and topics from a report. These values determine who can see the report. Returns
    /// nil if the report names no topics, as in reports from earlier versions of Roost.
    static func audience(of payload: [UInt8]) -> (owner: String?, topics: [TopicName])? {
        guard let fields = try? JSONView(parsing: payload).fields([topicsKey, ownerKey]),
            let names = fields[0]?.elements(), !names.isEmpty
        else { return nil }
        let topics = names.compactMap { $0.string.flatMap { try? TopicName($0) } }
        return topics.count == names.count ? (fields[1]?.string, topics) : nil
    }
}
