import Broker
import Hummingbird
import HummingbirdCore
import JSON
import Model

/// `GET /api/v1/groups`: the queue groups of the cluster, longest backlog first. Requires the right to monitor.
extension RESTEndpoint {
    /// The maximum number of groups in the response.
    private static let groupLimit = 5_000

    func listGroups(_ request: Request, _ context: RoostContext) async throws -> Response {
        try await requireMonitoring(request, context)
        let topic = try request.query("topic").map { try RequestReading.topicName($0) }
        var found: [GroupSummary] = []
        for port in fronts.values { found += await port.groups(of: topic, limit: Self.groupLimit + 1 - found.count) }
        let topics = try await services.describe(found.map(\.topic))
        var rows = zip(found, topics).map { (group: $0, waiting: $0.waiting(in: $1.statistics)) }
        rows.sort { $0.group.key < $1.group.key }
        rows.sort { ($0.waiting ?? 0) > ($1.waiting ?? 0) }
        return .success { writer in
            writer.beginObject()
            writer.key("groups")
            writer.beginArray()
            for (group, waiting) in rows.prefix(Self.groupLimit) { writer.group(group, waiting: waiting) }
            writer.endArray()
            writer.key("more")
            writer.bool(rows.count > Self.groupLimit)
            writer.endObject()
        }
    }
}

extension JSONWriter {
    fileprivate mutating func group(_ group: GroupSummary, waiting: UInt64?) {
        beginObject()
        key("topic")
        string(group.key.topic.text)
        key("group")
        string(group.key.name)
        key("ack")
        bool(group.key.acknowledges)
        key("members")
        integer(Int64(group.members))
        key("waiting")
        if let waiting { unsigned(waiting) } else { null() }
        key("user")
        string(group.user ?? "")
        endObject()
    }
}
