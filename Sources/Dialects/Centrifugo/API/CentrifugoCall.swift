import Broker
import JSON
import Model

/// One request to Centrifugo's server API, `POST /api/METHOD`.
package struct CentrifugoCall {
    let settings: CentrifugoSettings
    let now: WallTime

    package static let methods = [
        "publish", "broadcast", "subscribe", "unsubscribe", "disconnect", "refresh", "presence", "presence_stats",
        "history", "history_remove", "channels", "info", "batch",
    ]
    /// The maximum number of commands in a batch.
    private static let batchLimit = 1_000
    /// The size limit of all replies to a batch, in bytes. Once it is reached, the remaining commands of the batch
    /// fail.
    private static let batchByteLimit = 16 << 20
    /// The maximum number of publications in the result of `history`.
    private static let historyLimit = 1_000

    /// The state of a call: either its result, or the commands that the broker must run before the result is known.
    package enum Progress<Value> {
        case done(Value)
        /// The broker must run these commands. Then call `next` with all the replies, in the order of the commands.
        case needs([Command], next: ([Reply]) -> Progress)
    }

    typealias Outcome = Result<CentrifugoField.Value, CentrifugoError>

    package init(settings: CentrifugoSettings, at now: WallTime) {
        self.settings = settings
        self.now = now
    }

    /// Starts an API call. Its final result is the HTTP response.
    ///
    /// - Parameter usesStatus: whether the request has the header `X-Centrifugo-Error-Mode: transport`. If so, a failed
    ///   call gets an HTTP error status instead of 200.
    package func start(_ method: String, body: [UInt8], usesStatus: Bool) -> Progress<(status: Int, body: [UInt8])> {
        let view: JSONView
        do { view = body.isEmpty ? .emptyObject : try JSONView(parsing: body) } catch {
            let error = CentrifugoError(.badRequest, "invalid JSON: \(error.description)")
            return .done((400, Self.envelope(.failure(error)).json))
        }
        return (method == "batch" ? batch(view) : run(method, view)).then { outcome in
            switch outcome {
            case .success(.message(let fields)) where method == "batch": .done((200, fields.json))
            case .failure(let error) where usesStatus: .done((error.status, error.fields.json))
            default: .done((200, Self.envelope(outcome).json))
            }
        }
    }

    static func envelope(_ outcome: Outcome) -> [CentrifugoField] {
        switch outcome {
        case .success(let result): [.field("result", result)]
        case .failure(let error): [.field("error", .message(error.fields))]
        }
    }

    /// Runs `body`. If it throws, finishes the call with that error.
    static func catching(_ body: () throws -> Progress<Outcome>) -> Progress<Outcome> {
        do { return try body() } catch { return .done(.failure(CentrifugoError(caught: error))) }
    }

    /// Runs one command, and continues with its reply.
    static func ask(_ command: Command, next: @escaping (Reply) throws -> Progress<Outcome>) -> Progress<Outcome> {
        .needs([command]) { replies in catching { try next(replies[0]) } }
    }

    static func result(_ fields: [CentrifugoField]) -> Progress<Outcome> { .done(.success(.message(fields))) }

    private func run(_ method: String, _ view: JSONView) -> Progress<Outcome> {
        Self.catching {
            let body = try CentrifugoReader(view)
            func channel() throws -> CentrifugoChannel { try CentrifugoChannel(body.text("channel"), settings) }
            switch method {
            case "publish": return try CentrifugoServerPublish(body, settings).publish(to: body.text("channel"))
            case "broadcast": return try CentrifugoServerPublish(body, settings).broadcast(to: body.texts("channels"))
            case "subscribe", "unsubscribe", "disconnect", "refresh": return try instruct(method, view)
            case "presence": return try answer(.presence, in: channel())
            case "presence_stats": return try answer(.presenceStats, in: channel())
            case "history": return try answer(CentrifugoQuery(history: body, limit: Self.historyLimit), in: channel())
            case "history_remove": return try removeHistory(of: channel())
            case "channels": return try channels(matching: CentrifugoPattern(body.text("pattern")))
            case "info": return info()
            default: throw CentrifugoError(.methodNotFound)
            }
        }
    }

    private func answer(_ query: CentrifugoQuery, in channel: CentrifugoChannel) throws -> Progress<Outcome> {
        Self.ask(try query.command(in: channel)) { .done(.success(try query.result(of: $0).value ?? .message([]))) }
    }

    private func instruct(_ method: String, _ body: JSONView) throws -> Progress<Outcome> {
        let payload = CentrifugoInstruction.payload(method: method, body: body)
        let parsed = try CentrifugoInstruction(payload: payload)
        if case .inChannel(let name, _) = parsed.action { _ = try CentrifugoChannel(name, settings) }
        let instruction = UserInstruction(
            user: parsed.user, dialect: CentrifugoConversation.name, payload: payload, mayRevoke: parsed.mayRevoke)
        return Self.ask(.instruct(instruction)) { reply in
            guard case .instructed = reply else { throw CentrifugoError(reply: reply) }
            return Self.result([])
        }
    }

    /// Deletes a channel's history: replaces the channel's topic with an empty one that has the same settings.
    private func removeHistory(of channel: CentrifugoChannel) throws -> Progress<Outcome> {
        try channel.requireHistory()
        return Self.ask(.topicPermission(channel.topic)) { reply in
            if case .refused(.topicUnknown) = reply { return Self.result([]) }
            guard case .permission(let topic) = reply else { throw CentrifugoError(reply: reply) }
            guard topic.kind == .stream else { throw CentrifugoError(.notAvailable, "the topic is a table") }
            var empty = Command.CreateTopic(name: topic.name)
            empty.replacesTopic = true
            return Self.ask(.createTopic(empty)) { reply in
                guard case .topicCreated = reply else { throw CentrifugoError(reply: reply) }
                return Self.result([])
            }
        }
    }

    private func channels(matching pattern: CentrifugoPattern) -> Progress<Outcome> {
        Self.ask(.census) { reply in
            guard case .census(let nodes) = reply else { throw CentrifugoError(reply: reply) }
            var counts: [TopicName: UInt64] = [:]
            for node in nodes { counts.merge(node.subscribers) { $0.addingWithSaturation($1) } }
            let channels: [(key: String, value: CentrifugoField.Value)] = counts.compactMap { topic, count in
                let name = CentrifugoChannel.name(of: topic)
                guard !topic.isSystem, pattern.matches(name) else { return nil }
                return (name, .message([.field("num_clients", .number(count))]))
            }
            return Self.result([.field("channels", .map(channels))])
        }
    }

    private func info() -> Progress<Outcome> {
        .needs([.census, .cluster]) { replies in
            guard case .census(let nodes) = replies[0], case .cluster(let cluster) = replies[1] else {
                return .done(.failure(CentrifugoError(reply: replies[0])))
            }
            return Self.result([.field("nodes", .list(nodes.map { fields(of: $0, in: cluster) }))])
        }
    }

    private func fields(of node: NodeCensus, in cluster: ClusterSummary) -> [CentrifugoField] {
        let id = node.origin.node.description
        let subscriptions = node.subscribers.values.reduce(UInt64(0)) { $0.addingWithSaturation($1) }
        let name = cluster.members.first { $0.id == id }?.name ?? id
        let uptime = UInt64(clamping: (now - node.origin.epoch.start).components.seconds)
        return [
            .field("uid", .text(id)), .field("name", .text(name)), .field("version", .text(node.version)),
            .field("num_clients", .number(node.clients)), .field("num_users", .number(UInt64(node.users))),
            .field("num_channels", .number(UInt64(node.subscribers.count))), .field("num_subs", .number(subscriptions)),
            .field("uptime", .number(uptime)),
        ]
    }

    // MARK: Batches

    private func batch(_ body: JSONView) -> Progress<Outcome> {
        Self.catching {
            guard let list = body["commands"], list.kind == .array else {
                throw CentrifugoError(.badRequest, "\"commands\" must be an array")
            }
            let limit = Self.batchLimit
            var commands = try list.elements(upTo: limit) { "the batch has \($0) commands; the limit is \(limit)" }[...]
            var replies = JSONWriter()
            replies.beginArray()
            func proceed() -> Progress<Outcome> {
                while let command = commands.popFirst() {
                    let (method, body) = command.members().first { $0.value.kind == .object } ?? ("", .emptyObject)
                    let excess = CentrifugoError(.limitExceeded, "the replies are too large: send smaller batches")
                    let progress =
                        replies.bytes.count < Self.batchByteLimit ? run(method, body) : .done(.failure(excess))
                    let written = progress.then { Progress.done(replies.raw(Self.reply($0, to: method))) }
                    if case .needs = written { return written.then { proceed() } }
                }
                replies.endArray()
                return Self.result([.field("replies", .data(CentrifugoData(bytes: replies.bytes, type: .json)))])
            }
            return proceed()
        }
    }

    private static func reply(_ outcome: Outcome, to method: String) -> [UInt8] {
        guard case .success(let result) = outcome else { return envelope(outcome).json }
        return CentrifugoField.Value.map([(method, result)]).json
    }
}

extension CentrifugoCall.Progress {
    /// Continues with the result once it is known.
    func then<Next>(_ proceed: @escaping (Value) -> CentrifugoCall.Progress<Next>) -> CentrifugoCall.Progress<Next> {
        switch self {
        case .done(let outcome): proceed(outcome)
        case .needs(let commands, let next): .needs(commands) { next($0).then(proceed) }
        }
    }

    /// Combines `parts`, so that their commands run together. The results are in the same order as `parts`.
    static func all(_ parts: [Self]) -> CentrifugoCall.Progress<[Value]> {
        var (outcomes, commands): ([Value], [Command]) = ([], [])
        for part in parts {
            switch part {
            case .done(let outcome): outcomes.append(outcome)
            case .needs(let needed, _): commands += needed
            }
        }
        guard outcomes.count < parts.count else { return .done(outcomes) }
        return .needs(commands) { replies in
            var rest = replies[...]
            return all(
                parts.map { part in
                    guard case .needs(let needed, let next) = part else { return part }
                    defer { rest = rest.dropFirst(needed.count) }
                    return next(Array(rest.prefix(needed.count)))
                })
        }
    }
}

extension CentrifugoError {
    fileprivate var status: Int {
        switch code {
        case .unknownChannel, .methodNotFound: 404
        case .badRequest, .notAvailable, .limitExceeded: 400
        case .permissionDenied: 403
        case .unrecoverablePosition: 416
        case .tooManyRequests: 429
        default: 500
        }
    }
}
