import Broker
import JSON
import Model

/// Serves one query in the protocol of Lenses' SQL endpoint (`ws/v2/sql/execute`).
///
/// The client sends `{sql, live?, stats?}`. The server sends `METADATA`, then `RECORD`s interleaved with `STATS` or
/// `HEARTBEAT`, and finally `END`. Then it closes the connection.
///
/// Where Lenses' documentation is silent, Roost behaves as follows:
/// - A connection runs one query. Every further message is answered with `ERROR`.
/// - `SET max.query.time = 10s; SET max.size = 20m; SET max.idle.time = 5s;` may precede the `SELECT`. Numbers without
///   a unit are milliseconds or bytes. The `ERROR` for an unknown setting lists the known ones.
/// - If a query reaches a limit, the server sends `SENTINEL` with the event `THRESHOLD_REACHED`.
/// - `STATS` are sent at most every 100 ms, and once before the end.
/// - `BADRECORD` is never sent, because all messages are valid JSON.
/// - `SHOW TABLES` and `DESCRIBE TABLE` return the columns that Lenses' JDBC driver reads.
package final class LensesConversation: TranslatingDialect {
    package static let name = "Lenses"

    /// How long a query may be silent before the server sends a heartbeat.
    private static let heartbeat: Duration = .seconds(10)
    /// The minimum interval between `STATS` messages, in milliseconds.
    static let shortestStats: Int64 = 100

    package let encoding = EventEncoding.none
    private var hasQuery = false
    private var answer: LensesAnswer?
    /// The topic after which the next page of `SHOW TABLES` starts; `nil` if there are no more pages.
    private var lastTable: TopicName?
    private var tableCount: Int64 = 0

    package init() {}

    package var authenticationGate: AuthenticationGate? { nil }

    package var heldBytes: Int { answer?.heldBytes ?? 0 }

    package func requests(for text: [UInt8]) -> [Request] {
        let reference = RequestReference(id: nil, method: "sql")
        guard !hasQuery else {
            let refusal = Refusal.invalidMessage("this connection already has a query; open another connection")
            return [Request(reference: RequestReference(id: nil, method: "again"), command: .refuse(refusal))]
        }
        hasQuery = true
        do throws(Refusal) {
            let (query, settings, stats) = try Self.query(text)
            guard try LensesStatement(query.sql) != .showTables else {
                return [Request(reference: reference, command: .listTopics(Command.ListTopics()))]
            }
            answer = LensesAnswer(settings: settings, sendsStats: stats)
            return [Request(reference: reference, command: .query(query))]
        } catch {
            return [Request(reference: reference, command: .refuse(error))]
        }
    }

    package func encode(_ reply: Reply, to reference: RequestReference) -> [[UInt8]] {
        switch reply {
        case .rows(let chunk): return answer?.texts(chunk) ?? []
        case .topics(let topics, let more):
            lastTable = more ? topics.last?.name : nil
            let opening = tableCount == 0 ? [LensesAnswer.noMetadata] : []
            let records = topics.map { topic in
                defer { tableCount += 1 }
                return LensesAnswer.table(topic.name.text, number: tableCount)
            }
            return opening + records + (more ? [] : [LensesAnswer.end])
        case .refused(let refusal):
            return reference.method == "again"
                ? [LensesAnswer.error(refusal)] : [LensesAnswer.error(refusal), LensesAnswer.end]
        default: return []
        }
    }

    package func requestsAfterReply() -> [Request] {
        guard let last = lastTable else { return [] }
        lastTable = nil
        return [
            Request(
                reference: RequestReference(id: nil, method: "sql"),
                command: .listTopics(Command.ListTopics(after: last)))
        ]
    }

    package func encode(_ notice: Notice) -> [UInt8]? {
        switch notice {
        case .refused(let refusal): LensesAnswer.error(refusal)
        default: nil
        }
    }

    package func ends(after reply: Reply, to reference: RequestReference) -> Bool {
        if case .topics(_, more: true) = reply { return false }
        return reply.isLast && reference.method != "again"
    }

    private static func query(_ text: [UInt8]) throws(Refusal) -> (Query, LensesSettings, stats: Bool) {
        let view: JSONView
        let fields: JSONFields
        do throws(JSONError) {
            view = try JSONView(parsing: text)
            fields = try view.fields(["sql", "live", "stats"])
        } catch {
            throw .invalidMessage("the first message must be an object with \"sql\": \(error)")
        }
        guard let sql = fields[0]?.string else {
            throw .invalidMessage("\"sql\" is missing or not a string; it must be one SELECT")
        }
        var query = Query(sql: sql, columns: .messages)
        if let live = fields[1], !live.isNull {
            guard let isLive = live.bool else { throw .invalidMessage("\"live\" must be true or false") }
            query.isLive = isLive
        }
        query.pulse = heartbeat
        var sendsStats = false
        if let stats = fields[2], !stats.isNull {
            guard let interval = stats.integer, interval > 0, interval <= 86_400_000 else {
                throw .invalidMessage("\"stats\" must be milliseconds from 1 to 86400000")
            }
            query.pulse = .milliseconds(max(interval, shortestStats))
            sendsStats = true
        }
        let settings: LensesSettings
        (query.sql, settings) = try LensesSettings.split(sql)
        (query.limits, query.repeatsAggregates) = (settings.limits, settings.repeatsAggregates)
        if case .describeTable(let name) = try LensesStatement(query.sql) {
            query.sql = LensesStatement.description(of: name)
            query.newest = LensesStatement.described
            query.isLive = false
        }
        return (query, settings, sendsStats)
    }
}
