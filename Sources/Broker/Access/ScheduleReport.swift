import JSON
import Model

/// The message that the cluster publishes after each run of a schedule.
///
/// The message names the topics that the schedule reads or publishes to. Users can see the message if they created the
/// schedule, or if all of these topics are streams that they can read in full.
package enum ScheduleReport {
    /// The topic to which the reports are published.
    package static let topic = "$schedules"
    /// The JSON key of the topics' names.
    package static let topicsKey: StaticString = "topics"

    /// The JSON key of the name of the user who created the schedule.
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
