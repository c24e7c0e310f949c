import JSON
import Model

/// The report that the cluster publishes after each run of a schedule. It lists the topics that the schedule reads or
/// publishes to.
///
/// A schedule keeps the rights that its creator had at creation time. The creator can see the report as long as the
/// creator still has these rights. Other users can see the report of a publish if its topic is a stream that they may
/// read.
package enum ScheduleReport {
    /// The owner and the topics of a schedule.
    final class Audience {
        let owner: String?
        private let names: [String]
        /// The topics; nil if a name is invalid. A query can have 64, and normalizing their names can take
        /// milliseconds. So they are parsed only on demand.
        private(set) lazy var topics: [TopicName]? = try? names.map { try TopicName($0) }

        fileprivate init(owner: String?, names: [String]) {
            self.owner = owner
            self.names = names
        }

        /// Whether the `topics` claim of a token allows one of the actions in each topic. True if there is no claim.
        fileprivate func isWithinClaim(of principal: Principal, for actions: [AccessAction]) -> Bool {
            guard principal.narrowing != nil else { return true }
            return topics?.allSatisfy { topic in actions.contains { principal.isWithinClaim($0, topic) } } ?? false
        }
    }

    /// The data needed to check who may read a report. It is the same for every subscriber.
    struct Readers {
        /// The schedule's owner and topics, from ``ScheduleReport/audience(of:)``. If nil, only admins may read the
        /// report.
        let audience: Audience?
        /// The definitions of the schedule's topics. A user who may read all of these topics may also read the
        /// schedule's report. If nil, only admins and the schedule's owner may read the report.
        let streams: [TopicDefinition]?
    }

    /// The topic to which the reports are published.
    package static let topic = "$schedules"
    /// The JSON key under which a report lists the schedule's topics.
    package static let topicsKey: StaticString = "topics"

    /// The JSON key under which a report names the schedule's creator.
    package static let ownerKey: StaticString = "owner"

    /// The internal header that lists the roles and groups of the user for whom the scheduled query ran. Clients never
    /// see it.
    private static let rightsHeader = ":rights"

    /// The internal header that lists the generation of each topic in the report. Clients never see it.
    private static let generationsHeader = ":generations"

    /// Returns the generation of each topic that a schedule uses.
    ///
    /// The generation is 0 in these cases:
    /// - The name is invalid, or the topic does not exist.
    /// - The topic was recreated after the schedule was set up, and is not private to the schedule's creator.
    package static func generations(of names: [TopicName?], for schedule: Schedule, in registry: Registry) -> [UInt32] {
        let created = registry.creationTime(of: schedule)
        return names.map { name in
            guard let name, let topic = registry.topic(name),
                !topic.isUnsafeSuccessor(after: created, for: schedule.creator.user)
            else { return 0 }
            return topic.generation
        }
    }

    /// Returns the message header that stores the generation of each topic in a report.
    package static func header(generations: [UInt32]) -> MessageHeader {
        var writer = ByteWriter()
        for generation in generations { writer.u32(generation) }
        return MessageHeader(name: generationsHeader, value: writer.bytes)
    }

    /// Whether `report` is about these topics, and not about earlier topics with the same names. A topic gets a new
    /// generation when it is deleted and created again, so this method compares generations.
    static func isAbout(_ topics: [TopicDefinition], _ report: Message, publishedAt time: HybridTime) -> Bool {
        // Reports from older nodes do not list the generations of their topics. For such a report, just check that
        // every topic was created before the report.
        guard let listed = report.header(generationsHeader) else { return topics.allSatisfy { $0.created < time } }
        return listed.elementsEqual(header(generations: topics.map(\.generation)).value)
    }

    /// If `action` is a query, returns a header that lists the creator's roles and groups. The query runs with these
    /// rights. For other actions, returns no headers.
    package static func headers(for action: Schedule.Action, of creator: Principal) -> [MessageHeader] {
        guard case .query = action else { return [] }
        var writer = ByteWriter()
        for names in [creator.roles, creator.groups] { writer.list(names) { $0.string($1) } }
        return [MessageHeader(name: rightsHeader, value: writer.bytes)]
    }

    /// Whether `report` is about a query, and not about a publish.
    static func isOfQuery(_ report: Message) -> Bool { report.header(rightsHeader) != nil }

    /// Whether the schedule's creator (`principal`) still has the rights that were used for the run in `report`.
    ///
    /// A schedule keeps the roles and groups that its creator had at creation time. The creator may have lost some of
    /// them since. The report could then reveal data that the creator may no longer see, such as a query's row count.
    static func hasRights(ofRun report: Message, for audience: Audience, _ principal: Principal) -> Bool {
        guard let header = report.header(rightsHeader) else {
            return audience.isWithinClaim(of: principal, for: [.read, .write])
        }
        var reader = ByteReader(header)
        for current in [principal.roles, principal.groups] {
            guard let needed = try? reader.listIndices().map({ _ in try reader.string() }),
                needed == current || Set(current).isSuperset(of: needed)
            else { return false }
        }
        return audience.isWithinClaim(of: principal, for: [.read])
    }

    /// Reads a schedule's owner and topics from a report about that schedule. The caller uses them to decide who can
    /// see the report. Returns nil if the report names no topics. Reports from earlier versions of Roost never name
    /// any.
    static func audience(of payload: [UInt8]) -> Audience? {
        guard let fields = try? JSONView(parsing: payload).fields([topicsKey, ownerKey]),
            let names = fields[0]?.elements(), !names.isEmpty
        else { return nil }
        let texts: [String] = names.compactMap(\.string)
        return texts.count == names.count ? Audience(owner: fields[1]?.string, names: texts) : nil
    }
}
