import Broker
import JSON
import Model

/// One client's conversation in SQLatte's WebSocket API at `/ws`. Messages in both directions are `{type, data}`.
///
/// SQLatte's documentation leaves some details open. Roost handles them as follows:
/// - The server sends no greeting.
/// - To authenticate, a client puts its token in the field `session_id` of an `auth` message or of its first `query`.
/// - Queries have the ids `q_1`, `q_2`, … in the order in which the client sends them. The server sends `query_start`,
///   at least one `query_progress`, and `query_result`. A result of more than 1,000 rows is sent as several
///   `result_chunk` and a `result_complete`. If a query fails, the server sends an `error` with its `query_id`.
/// - The `code` of an `error` is the same as at all other Roost endpoints.
/// - `subscribe` adds event types and `unsubscribe` removes them. Both are answered with the list of current event
///   types.
/// - An event's `data` is the published message. The event also has the fields `topic`, `id`, `partition`, `offset`,
///   `timestamp` and `user`.
/// - `query_completed` reports only this connection's queries. Lost messages are reported with `gap`.
/// - A `batch` contains messages, either as objects or as JSON strings. Each message is answered separately.
package final class SQLatteConversation: Dialect {
    package static let name = "SQLatte"

    package let encoding = SQLatteEvents.encoding

    private let clock: @Sendable () -> WallTime
    private var queries = SQLatteQueries()
    private var subscriptions = SQLatteSubscriptions()
    /// Whether the client still has to authenticate.
    private var mustAuthenticate = false
    /// The queries that are waiting for authentication. The first of them contains the token that is being verified.
    private var waitingQueries: [SQLatteMessage] = []

    /// How often a running query reports its progress, even if it finds no rows.
    private static let progressInterval: Duration = .milliseconds(500)

    package init(_ context: ConversationContext) {
        clock = context.clock
    }

    package var heldBytes: Int {
        // A waiting query keeps its whole frame in memory. If several queries arrived in one frame, this sum counts
        // that frame several times.
        let waitingBytes: Int = waitingQueries.reduce(0) { $0 + $1.data.text.count }
        return waitingBytes + queries.heldBytes + subscriptions.heldBytes
    }

    package var authenticationGate: AuthenticationGate? { Self.gate }

    /// The message types that a client may send before it has authenticated. They include `query`, because the first
    /// query may contain the token.
    private static let gate = AuthenticationGate(key: "type", allowed: ["auth", "ping", "query"])

    // MARK: From the client

    package func steps(for text: [UInt8]) -> [DialectStep] {
        var type = ""
        do throws(Refusal) {
            return try steps(for: try SQLatteMessage(text, type: &type))
        } catch {
            return [Self.refuse(error, type)]
        }
    }

    /// Sends a refusal through the broker rather than directly. This keeps the replies in order, and counts the invalid
    /// request towards the rate limit.
    private static func refuse(_ refusal: Refusal, _ type: String) -> DialectStep {
        .request(Request(reference: RequestReference(id: nil, method: type), command: .refuse(refusal)))
    }

    private func steps(for message: SQLatteMessage) throws(Refusal) -> [DialectStep] {
        switch message.type {
        case "auth":
            guard let token = try SQLatteRequests.token(message.data) else {
                throw .invalidMessage(
                    "\"session_id\" is missing; it must be a JWT, such as the one from POST /api/v1/auth/login")
            }
            return [Self.authenticate(token)]
        case "query": return try query(message)
        case "subscribe": return try subscriptions.add(try SQLatteRequests.events(message.data))
        case "unsubscribe": return try subscriptions.remove(try SQLatteRequests.events(message.data))
        case "batch": return try batch(message)
        case "ping": return [.request(Request(reference: RequestReference(id: nil, method: "ping"), command: .ping))]
        default: throw .invalidMessage("unknown type \"\(message.type.excerpt())\"; \(SQLatteMessage.typesKnown)")
        }
    }

    private static func authenticate(_ token: String, method: String = "auth") -> DialectStep {
        .request(Request(reference: RequestReference(id: nil, method: method), command: .authenticate(token: token)))
    }

    private func query(_ message: SQLatteMessage) throws(Refusal) -> [DialectStep] {
        if mustAuthenticate {
            guard let token = try SQLatteRequests.token(message.data) else { throw .authenticationRequired }
            guard waitingQueries.count < SQLatteQueries.limit else { throw .rateLimited }
            waitingQueries.append(message)
            return waitingQueries.count == 1 ? [Self.authenticate(token, method: Self.firstQueryAuthentication)] : []
        }
        let (text, isSQL, parameters) = try SQLatteRequests.query(message.data)
        let schema = try SQLatteRequests.schema(message.data)
        let number = try queries.register(text, parameters, at: clock())
        let start = DialectStep.send(SQLatteQueries.start(number))
        // A natural-language question needs no translation if its text is already valid SQL.
        if isSQL || SQLStatement.isSelect(text) { return [start, Self.ask(text, parameters, number)] }
        let reference = RequestReference(id: nil, method: Self.translation, batch: number)
        return [
            start, .request(Request(reference: reference, command: SQLatteTranslation.command(text, schema: schema))),
        ]
    }

    private static func ask(_ sql: String, _ parameters: QueryParameters, _ number: UInt32) -> DialectStep {
        let query = Query(
            sql: sql, parameters: parameters, pulse: progressInterval, chunkRows: SQLatteQueries.chunkRows,
            chunkBytes: SQLatteQueries.chunkBytes)
        let reference = RequestReference(id: nil, method: "query", batch: number)
        return .request(Request(reference: reference, command: .query(query)))
    }

    private static let translation = "translate"
    private static let firstQueryAuthentication = "held"

    /// Once the prepared answers to a batch exceed this many bytes, its remaining messages are refused. The answer to
    /// even a short `subscribe` lists all event types.
    private static let batchAnswerBytes = 2 << 20

    private func batch(_ message: SQLatteMessage) throws(Refusal) -> [DialectStep] {
        var steps: [DialectStep] = []
        var questionBytes = 0
        var answerBytes = 0
        for item in try SQLatteRequests.batch(message.data) {
            var type = ""
            do throws(Refusal) {
                let inner =
                    if let text = item.string { try SQLatteMessage(Array(text.utf8), type: &type) } else {
                        try SQLatteMessage(item, type: &type)
                    }
                guard inner.type != "batch" else {
                    throw .invalidMessage("a batch cannot contain another batch")
                }
                // The node parses the `question` of each `query` message right away, to see whether it is SQL. Parsing
                // is slow, so limit the total size of the questions in a batch.
                if inner.type == "query", let question = inner.data["question"]?.stringBytes {
                    questionBytes += question.count
                    guard questionBytes <= SQLStatement.limit else {
                        throw .invalidMessage(
                            "the questions of a batch may have at most \(SQLStatement.limit) bytes in total")
                    }
                }
                guard answerBytes + subscriptions.heldBytes <= Self.batchAnswerBytes else {
                    throw .invalidMessage("the answers to this batch are too large; send fewer messages at once")
                }
                let added = try self.steps(for: inner)
                for case .send(let text) in added { answerBytes += text.count }
                steps += added
            } catch {
                steps.append(Self.refuse(error, type))
            }
        }
        return steps
    }

    // MARK: From the core

    package func steps(for reply: Reply, to reference: RequestReference) -> [DialectStep] {
        switch (reply, reference.method) {
        case (_, "query"): return querySteps(reply, reference)
        case (_, Self.translation): return translationSteps(reply, reference.batch ?? 0)
        case (_, "subscribe") where reference.batch != nil, (_, "unsubscribe") where reference.batch != nil:
            return subscriptions.addReply(reply)
        case (.authenticated(let principal), let method):
            mustAuthenticate = false
            return (method == Self.firstQueryAuthentication ? [] : [.send(SQLatteReplies.authenticated(principal))])
                + runWaitingQueries()
        case (.refused(let refusal), Self.firstQueryAuthentication):
            waitingQueries = []
            return [.send(SQLatteReplies.refusal(refusal, to: "auth"))]
        case (.refused(let refusal), let method): return [.send(SQLatteReplies.refusal(refusal, to: method))]
        case (.pong, _): return [.send(SQLatteReplies.message("pong"))]
        default: return [.send(SQLatteReplies.refusal(Self.unexpectedReply, to: reference.method))]
        }
    }

    private static let unexpectedReply = Refusal.internal("the broker sent an unexpected reply")

    private func querySteps(_ reply: Reply, _ reference: RequestReference) -> [DialectStep] {
        // `reference.batch` holds the query's number. It is nil if the query was refused before it got one.
        guard let number = reference.batch else {
            guard case .refused(let refusal) = reply else { return [] }
            return [.send(SQLatteReplies.refusal(refusal, to: "query"))]
        }
        let (texts, completion) =
            switch reply {
            case .rows(let chunk): queries.add(chunk, to: number)
            case .refused(let refusal): queries.fail(number, refusal, at: clock())
            default: queries.fail(number, Self.unexpectedReply, at: clock())
            }
        return sendSteps(texts, completion)
    }

    private func sendSteps(_ texts: [[UInt8]], _ completion: SQLatteQueries.Completion?) -> [DialectStep] {
        let report = subscriptions.reportsCompletions ? completion?.text : nil
        return (texts + [report].compactMap { $0 }).map { .send($0) }
    }

    /// Handles a reply from the translator, which turns a question into SQL. Runs the query once the translation is
    /// complete.
    private func translationSteps(_ reply: Reply, _ number: UInt32) -> [DialectStep] {
        do throws(Refusal) {
            switch reply {
            case .requested(.part(_, let payload, _, _)):
                queries.addTranslation(payload, to: number)
                return []
            case .requested(.finished):
                guard let (sql, parameters) = try queries.applyTranslation(to: number) else { return [] }
                return [Self.ask(sql, parameters, number)]
            case .refused(let refusal): throw SQLatteTranslation.refusal(refusal)
            default: throw Self.unexpectedReply
            }
        } catch {
            let (texts, completion) = queries.fail(number, error, at: clock())
            return sendSteps(texts, completion)
        }
    }

    /// Runs the queries that were queued during authentication.
    private func runWaitingQueries() -> [DialectStep] {
        defer { waitingQueries = [] }
        return waitingQueries.flatMap { message -> [DialectStep] in
            do throws(Refusal) { return try query(message) } catch { return [Self.refuse(error, "query")] }
        }
    }

    package func steps(for notice: Notice, on branch: BranchID?) -> [DialectStep] {
        switch notice {
        case .opened(_, _, let limit):
            mustAuthenticate = limit != nil
            return []
        case .event(let item): return [.send(encoding.encode(item))]
        case .gap(let topic, let gap): return [.send(SQLatteReplies.gap(topic, gap))]
        case .refused(let refusal): return [.send(SQLatteReplies.refusal(refusal, to: ""))]
        case .tokenExpiring(let time): return [.send(SQLatteReplies.expiring(time))]
        case .draining(let retryAfter, let nodes): return [.send(SQLatteReplies.draining(retryAfter, nodes))]
        case .cursor, .subscriptionEnded, .presence, .presenceCount, .typing, .request, .work, .consumer, .figures,
            .figuresEnded, .instruction:
            return []
        }
    }
}
