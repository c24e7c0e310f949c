import Broker
import JSON
import Model

/// Checks the signatures that a client sends, and remembers who has signed in.
///
/// Every signature includes the socket id, so it cannot be reused on another connection.
struct PusherCredentials {
    let app: PusherApp
    private let session: SessionName
    /// The user who has signed in; nil if there is none.
    private(set) var user: MemberIdentity?

    init(app: PusherApp, session: SessionName) {
        self.app = app
        self.session = session
    }

    /// The id that the client knows this connection by.
    var socket: PusherSocketID { PusherSocketID(session) }

    /// A verified `pusher:signin`.
    struct SignIn {
        let user: String
        let channel: PusherChannel
        /// The text of `user_data`.
        let userData: [UInt8]
        /// The topics of the watched users.
        let watchlist: [TopicName]
        let isWatchlistCut: Bool
    }

    /// Checks that the client may subscribe to a channel.
    ///
    /// - Returns: the client's identity in a presence channel; nil for other channels.
    func authorize(_ channel: PusherChannel, _ request: JSONView) throws(PusherError) -> MemberIdentity? {
        switch channel.kind {
        case .public: return nil
        case .user:
            guard let user, try app.settings.namespace.channel(ofUser: user.user).topic == channel.topic else {
                throw .unauthorized("sign in as this user first")
            }
            return nil
        case .private, .encrypted:
            _ = try signedData(in: request, for: channel)
            return nil
        case .presence:
            if let data = try signedData(in: request, for: channel) {
                return try Self.identity(in: try JSONView(pusherObject: data, "\"channel_data\""), key: "user_id")
            }
            guard let user else { throw .unauthorized("a presence channel needs \"channel_data\", or a sign-in") }
            return user
        }
    }

    /// Checks the signature of a subscription, and returns its `channel_data` if it has any.
    private func signedData(in request: JSONView, for channel: PusherChannel) throws(PusherError) -> [UInt8]? {
        let data = Array(request["channel_data"]?.stringBytes ?? [])
        let subject = "\(socket.text):\(channel.name)\(data.isEmpty ? "" : ":")"
        try verify(request, signs: subject, followedBy: data, named: "channel_data")
        return data.isEmpty ? nil : data
    }

    /// Checks a sign-in, and records its user.
    mutating func signIn(_ request: JSONView) throws(PusherError) -> SignIn {
        let text = Array(request["user_data"]?.stringBytes ?? [])
        try verify(request, signs: "\(socket.text)::user::", followedBy: text, named: "user_data")
        let data = try JSONView(pusherObject: text, "\"user_data\"")
        guard data["id"]?.kind == .string else { throw .invalid("\"id\" in \"user_data\" must be a string") }
        let identity = try Self.identity(in: data, key: "id")
        guard user?.user.utf8.elementsEqual(identity.user.utf8) ?? true else {
            throw .unauthorized("the connection is already signed in as another user")
        }
        let namespace = app.settings.namespace
        let channel = try namespace.channel(ofUser: identity.user)
        let ids = data["watchlist"]?.elements() ?? []
        // Skip the invalid ids in the watchlist. Nobody can sign in with such an id.
        let watchlist = ids.prefix(Occupancy.watchLimit).compactMap {
            try? namespace.channel(ofUser: Self.id($0)).topic
        }
        user = identity
        return SignIn(
            user: identity.user, channel: channel, userData: text, watchlist: watchlist,
            isWatchlistCut: ids.count > Occupancy.watchLimit)
    }

    private func verify(
        _ request: JSONView, signs subject: String, followedBy data: [UInt8], named name: String
    ) throws(PusherError) {
        guard !app.accepts(request["auth"]?.stringBytes, for: Array(subject.utf8) + data) else { return }
        throw .unauthorized(
            "invalid signature: \"auth\" must be KEY:HMAC-SHA256 of \"\(subject)\"\(data.isEmpty ? "" : " + \(name)")")
    }

    private static func identity(in data: JSONView, key: String) throws(PusherError) -> MemberIdentity {
        let user = data[key].map(id) ?? ""
        guard (1...PusherNamespace.userLimit).contains(user.utf8.count) else {
            throw .invalid("\"\(key)\" must be a string or a number of 1 to \(PusherNamespace.userLimit) bytes")
        }
        return MemberIdentity(user: user, state: Array(data["user_info"]?.bytes ?? []))
    }

    /// A user id as text; empty if the value is neither a string nor a number.
    private static func id(_ value: JSONView) -> String {
        value.kind == .number ? String(decoding: value.bytes, as: UTF8.self) : value.string ?? ""
    }
}

extension JSONView {
    /// Parses a JSON object. `subject` names the text in error messages.
    init(pusherObject text: [UInt8], _ subject: String) throws(PusherError) {
        do { try self.init(parsing: text) } catch { throw .invalid("\(subject) is not JSON: \(error.description)") }
        guard kind == .object else { throw .invalid("\(subject) must be a JSON object") }
    }
}
