import Broker
import JSON
import Model

/// A call to the server API that affects a user's connections, such as `disconnect`. The broker forwards it to each
/// connection's protocol handler as `{"METHOD": BODY}`.
struct CentrifugoInstruction {
    let user: String
    let action: Action
    /// The id of the connection to act on. If it is empty, the call is not limited to one connection.
    private let client: String
    private let exceptions: [String]

    enum Action {
        case inChannel(String, CentrifugoCommand.ChannelAction)
        case disconnect(code: UInt16, reason: String)
        /// Sets when the connection expires; nil for never.
        case expire(WallTime?)
    }

    static func payload(method: String, body: JSONView) -> [UInt8] {
        var writer = JSONWriter()
        writer.beginObject()
        writer.key(method)
        writer.raw(body.bytes)
        writer.endObject()
        return writer.bytes
    }

    init(payload: [UInt8]) throws(Refusal) {
        guard let (method, body) = try CentrifugoReader(json: payload).nestedMessages().first else {
            throw .invalidMessage("the instruction is empty")
        }
        user = try body.text("user")
        guard !user.isEmpty else { throw .invalidMessage("\"user\" is missing") }
        // In Roost, a connection has only one id. The fields `client` and `session` both refer to that id.
        client = try [body.text("client"), body.text("session")].first { !$0.isEmpty } ?? ""
        exceptions = try body.texts("whitelist")
        switch method {
        case "subscribe":
            let since = try CentrifugoPosition(body.message("recover_since"))
            action = try .inChannel(body.text("channel"), .serverSubscribe(CentrifugoGrant(body), since: since))
        case "unsubscribe": action = .inChannel(try body.text("channel"), .serverUnsubscribe)
        case "refresh":
            action = try .expire(body.flag("expired") ? WallTime(milliseconds: 0) : CentrifugoGrant(body).expiry)
        case "disconnect": action = try Self.disconnect(body.message("disconnect"))
        default: throw .invalidMessage("the instruction is unknown")
        }
    }

    /// Whether the call may end or shorten the user's access.
    var mayRevoke: Bool {
        switch action {
        case .inChannel(_, .serverUnsubscribe), .disconnect: true
        case .inChannel: false
        case .expire(let time): time != nil
        }
    }

    func applies(to connection: String) -> Bool {
        (client.isEmpty || client == connection) && !exceptions.contains(connection)
    }

    private static func disconnect(_ custom: CentrifugoReader?) throws(Refusal) -> Action {
        let standard = CentrifugoError.Code.forceDisconnect
        guard let custom else { return .disconnect(code: standard.rawValue, reason: standard.text) }
        let code = try custom.unsigned("code")
        guard (3_000...4_999).contains(code) else { throw .invalidMessage("\"code\" must be 3000 to 4999") }
        return .disconnect(code: UInt16(code), reason: try custom.text("reason"))
    }
}
