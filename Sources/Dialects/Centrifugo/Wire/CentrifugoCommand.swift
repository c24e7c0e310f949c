import Broker
import Model

/// A command from a client.
struct CentrifugoCommand {
    /// The id that the reply must carry; 0 if the command gets no reply.
    let id: UInt64
    let action: Action
    /// The size on the wire, in bytes.
    let size: Int

    enum Action {
        case pong
        case connect(Connect)
        case refresh(token: String)
        case rpc(method: String, CentrifugoData?)
        case send
        case inChannel(String, ChannelAction)
        /// A placeholder for a frame that could not be decoded. When the node reaches this command, it closes the
        /// connection.
        case malformed(reason: String)
    }

    enum ChannelAction {
        case subscribe(Subscribe)
        case unsubscribe
        case refresh(token: String)
        case publish(CentrifugoData?)
        case query(CentrifugoQuery)
        /// A `subscribe` call from the server API, made on behalf of this client.
        case serverSubscribe(CentrifugoGrant, since: CentrifugoPosition?)
        case serverUnsubscribe
    }

    struct Connect {
        let token: String
        /// The channels that the client lists in `connect`, either to subscribe to them or to recover missed
        /// publications.
        let subscriptions: [(channel: String, request: Subscribe)]

        init(_ reader: CentrifugoReader) throws(Refusal) {
            token = try reader.text("token", 1)
            subscriptions = try reader.map("subs", 3) { (channel, options) throws(Refusal) in
                (channel: channel, request: try Subscribe(options))
            }
        }
    }

    struct Subscribe {
        var token = ""
        /// The last position that the client knows. The node resends the messages that follow this position.
        var since: CentrifugoPosition?
        var wantsPosition = false
        var wantsRecovery = false
        var wantsJoinLeave = false
        /// Whether the subscription fails if the missed messages cannot be recovered.
        var requiresRecovery = false
        /// The filter on tags, or why it is invalid.
        var filter: Result<HeaderCondition, Refusal>?
    }
}

extension CentrifugoCommand {
    /// The approximate memory of the decoded command, in bytes.
    var memorySize: Int {
        var bytes = size + MemoryLayout<CentrifugoCommand>.stride
        if case .inChannel(_, .subscribe(let request)) = action { bytes += request.filterBytes }
        if case .connect(let connect) = action {
            bytes += connect.subscriptions.count * MemoryLayout<(String, Subscribe)>.stride
            for subscription in connect.subscriptions { bytes += subscription.request.filterBytes }
        }
        return bytes
    }

    init(_ reader: CentrifugoReader, size: Int) throws(Refusal) {
        self.init(id: try reader.unsigned("id", 1), action: try Self.action(in: reader), size: size)
        switch action {
        case .send: break
        case .pong: guard id == 0 else { throw .invalidMessage("the command has no known method") }
        default: guard id > 0 else { throw .invalidMessage("a command needs an \"id\" above 0") }
        }
    }

    private static func action(in reader: CentrifugoReader) throws(Refusal) -> Action {
        func inChannel(_ body: CentrifugoReader, _ action: ChannelAction) throws(Refusal) -> Action {
            .inChannel(try body.text("channel", 1), action)
        }
        if let body = try reader.message("publish", 7) { return try inChannel(body, .publish(body.data("data", 2))) }
        if let body = try reader.message("connect", 4) { return .connect(try Connect(body)) }
        if let body = try reader.message("subscribe", 5) { return try inChannel(body, .subscribe(Subscribe(body))) }
        if let body = try reader.message("unsubscribe", 6) { return try inChannel(body, .unsubscribe) }
        if let body = try reader.message("presence", 8) { return try inChannel(body, .query(.presence)) }
        if let body = try reader.message("presence_stats", 9) { return try inChannel(body, .query(.presenceStats)) }
        if let body = try reader.message("history", 10) {
            return try inChannel(body, .query(CentrifugoQuery(history: body, limit: CentrifugoQuery.clientLimit)))
        }
        if try reader.message("send", 12) != nil { return .send }
        if let body = try reader.message("rpc", 13) {
            return try .rpc(method: body.text("method", 2), body.data("data", 1))
        }
        if let body = try reader.message("refresh", 14) { return .refresh(token: try body.text("token", 1)) }
        if let body = try reader.message("sub_refresh", 15) {
            return try inChannel(body, .refresh(token: body.text("token", 2)))
        }
        return .pong
    }
}

extension CentrifugoCommand.Subscribe {
    fileprivate var filterBytes: Int {
        guard case .success(let condition)? = filter else { return 0 }
        return condition.memorySize
    }

    init(_ reader: CentrifugoReader) throws(Refusal) {
        token = try reader.text("token", 2)
        if try reader.flag("recover", 3) {
            since = try CentrifugoPosition(offset: reader.unsigned("offset", 7), epoch: reader.text("epoch", 6))
        }
        wantsPosition = try reader.flag("positioned", 9)
        wantsRecovery = try reader.flag("recoverable", 10)
        wantsJoinLeave = try reader.flag("join_leave", 11)
        requiresRecovery = try reader.integer("flag", 14) & 2 != 0
        filter = try reader.message("tf", 13).map { node in
            Result { () throws(Refusal) in try CentrifugoTagFilter.condition(node) }
        }
    }
}
