import Broker
import Hummingbird
import HummingbirdCore
import JSON
import Model
import Synchronization

/// `GET /api/v1/top-topics`: lists the largest or busiest topics that the user may read. The user needs the `monitor`
/// permission, because the node must scan every topic to answer.
extension RESTEndpoint {
    /// The maximum number of topics in the response.
    private static let rankingLimit = 1_000
    /// How many topics a `top-topics` request scans at a time. In between, the node serves other clients.
    private static let rankingPage = 1_000
    /// To compute message rates, the node reads each topic's statistics twice. This is the time between the two reads.
    private static let rateInterval = Duration.seconds(2)

    func rankTopics(_ request: Request, _ context: RoostContext) async throws -> Response {
        try await requireMonitoring(request, context)
        guard let order = TopicRanking.Order(rawValue: request.query("sort") ?? "size") else {
            throw Refusal.invalidMessage("\"sort\" must be \"size\", \"rate\" or \"subscribers\"")
        }
        let limit = try RequestReading.limit(request.query("limit") ?? "100", upTo: Self.rankingLimit)
        try rankings.acquire()
        defer { rankings.release() }
        var ranking = TopicRanking(by: order, limit: limit)
        if order == .rate {
            try await forEachPage(request, context) { ranking.addBaselines($0, at: settings.clock().monotonic) }
            try await Task.sleep(for: Self.rateInterval)
        }
        try await forEachPage(request, context) { ranking.add($0, at: settings.clock().monotonic) }
        return .success { writer in
            writer.beginObject()
            writer.key("topics")
            writer.beginArray()
            for entry in ranking.entries { writer.topic(entry.topic, rate: order == .rate ? entry.value : nil) }
            writer.endArray()
            writer.key("total")
            writer.integer(Int64(ranking.total))
            writer.endObject()
        }
    }

    /// Finds the topics that match the request's filters, and passes their descriptions to `body` one page at a time.
    private func forEachPage(
        _ request: Request, _ context: RoostContext, _ body: ([TopicDescription]) -> Void
    ) async throws {
        let (part, withSystem) = (request.query("contains")?.lowercased() ?? "", try request.flag("system"))
        var list = Command.ListTopics(limit: Self.rankingPage)
        if let filter = request.query("filter") { list.filter = try RequestReading.topicFilter(filter) }
        repeat {
            guard case .topics(let topics, let more) = try await perform(.listTopics(list), request, context) else {
                throw unexpected
            }
            let selected = topics.filter {
                (withSystem || !$0.name.isSystem) && (part.isEmpty || $0.name.text.lowercased().contains(part))
            }
            body(try await services.describe(selected))
            list.after = more ? topics.last?.name : nil
        } while list.after != nil
    }
}

/// Limits how many `top-topics` requests run at once. The limit is needed because a request that sorts by message rate
/// keeps data about every topic in memory.
final class RankingLimit: Sendable {
    private static let limit = 8
    private let used = Atomic(0)

    func acquire() throws(Refusal) {
        guard used.add(1, ordering: .relaxed).newValue > Self.limit else { return }
        release()
        throw .unavailable("this node is already sorting topics for \(Self.limit) requests: try again later")
    }

    func release() { used.subtract(1, ordering: .relaxed) }
}
