import JSON
import Model

/// The message that the cluster publishes after each run of a schedule.
///
/// The message lists the topics that the schedule reads or publishes to. The schedule's creator can see the message.
/// Other users can see it if every listed topic is a stream and they may read all of its messages.
package enum ScheduleReport {
    /// The topic to which the reports are published.
    package static let topic = "$schedules"
    /// The JSON key under which a report lists the schedule's topics.
    package static let topicsKey: StaticString = "topics"

    /// The JSON key under which a report names the schedule's creator.
    package static let ownerKey: StaticString = "owner"

    /// The topics that an action reads or publishes to, without duplicates.
    package static func topics(of action: Schedule.Action) -> [String] {
        switch action {
        case .publish(let topic, _, _, _): [topic.text]
        case .query(let sql, _): Set((try? SQLStatement(sql))?.tables.map(\.name) ?? []).sorted()
        }
    }

    /// Extracts the schedule's owner and topics from a report. These values determine who can see the report. Returns
    /// nil if the report names no topics, as in reports from earlier versions of Roost.
    static func audience(of message: Message) -> (owner: String?, topics: [TopicName])? {
        guard let fields = try? JSONView(parsing: message.payload).fields([topicsKey, ownerKey]),
            let names = fields[0]?.elements(), !names.isEmpty
        else { return nil }
        let topics = names.compactMap { $0.string.flatMap { try? TopicName($0) } }
        return topics.count == names.count ? (fields[1]?.string, topics) : nil
    }
}
