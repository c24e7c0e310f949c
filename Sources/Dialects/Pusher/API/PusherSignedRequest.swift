import JSON
import Model

/// A request to Pusher's HTTP API whose signature has been verified. It does not include the body.
///
/// The node can check the signature before it reads the body, because the client signs only the body's hash (the query
/// parameter `body_md5`).
package struct PusherSignedRequest: Sendable {
    package let app: PusherApp
    private let method: String
    /// The segments of the path after `/apps/ID`.
    private let route: [String]
    private let parameters: [String: String]

    /// How far a request's timestamp may be from the node's clock, in seconds.
    private static let clockTolerance: Int64 = 600

    /// - Parameters:
    ///   - path: the path as it was sent.
    ///   - segments: the percent-decoded segments of the path.
    ///   - query: the percent-decoded query parameters.
    package init(
        method: String, path: String, segments: [String], query: [(name: String, value: String)], apps: PusherApps,
        at now: WallTime
    ) throws(PusherError) {
        let parameters = Dictionary(query.map { ($0.name.lowercased(), $0.value) }) { first, _ in first }
        guard parameters.count == query.count else { throw .invalid("each query parameter may occur only once") }
        // The path may lack `/apps/ID`: Pusher's Python library omits it when it asks to terminate a user's
        // connections.
        let id = segments.first == "apps" ? segments.dropFirst().first : nil
        if let id, apps[id: id] == nil { throw PusherError(status: 404, "no app has this id") }
        guard let app = apps[key: parameters["auth_key"] ?? ""], id ?? app.settings.id == app.settings.id else {
            throw .unauthorized("\"auth_key\" must be the key of the app")
        }
        (self.app, self.method, self.parameters) = (app, method, parameters)
        route = Array(segments.dropFirst(id == nil ? 0 : 2))
        // Accept a signature of either the encoded or the decoded path. Some libraries sign the path before they
        // percent-encode it.
        try verify(paths: [path, "/" + segments.joined(separator: "/")], at: now)
    }

    private func verify(paths: [String], at now: WallTime) throws(PusherError) {
        guard parameters["auth_version"] == "1.0" else { throw .unauthorized("\"auth_version\" must be 1.0") }
        let (seconds, tolerance) = (now.milliseconds / 1_000, Self.clockTolerance)
        guard let timestamp = Int64(parameters["auth_timestamp"] ?? ""),
            (seconds - tolerance...seconds + tolerance).contains(timestamp)
        else { throw .unauthorized("\"auth_timestamp\" must be within \(tolerance) s of the node's time, \(seconds)") }
        let query = parameters.filter { $0.key != "auth_signature" }.sorted { $0.key.bytesPrecede($1.key) }
            .map { "\($0.key)=\($0.value)" }.joined(separator: "&")
        let texts = paths.map { "\(method)\n\($0)\n\(query)" }
        let given = Array((parameters["auth_signature"] ?? "").utf8)
        guard texts.contains(where: { isEqualInConstantTime(given, Array(app.signature(of: Array($0.utf8)).utf8)) })
        else { throw .unauthorized("invalid signature: \"auth_signature\" must be the HMAC-SHA256 of \(texts[0])") }
    }

    /// Checks that the body matches the signed hash, and parses the request.
    package func call(body: [UInt8]) throws(PusherError) -> PusherCall {
        if !body.isEmpty || parameters["body_md5"] != nil {
            guard let hash = md5(body) else { throw PusherError(status: 500, "the node's crypto library lacks MD5") }
            guard parameters["body_md5"] == hexadecimal(hash) else {
                throw .unauthorized("\"body_md5\" must be the MD5 hash of the body")
            }
        }
        switch (method, route.first, route.count, route.last) {
        case ("POST", "events", 1, _):
            return .trigger(try PusherTrigger(event: try JSONView(pusherObject: body, "the body"), of: app))
        case ("POST", "batch_events", 1, _):
            return .trigger(try PusherTrigger(batch: try JSONView(pusherObject: body, "the body"), of: app))
        case ("POST", "users", 3, "terminate_connections"):
            _ = try app.settings.namespace.channel(ofUser: route[1])
            return .terminate(user: route[1])
        case ("GET", "channels", 1, _): return try listChannels()
        case ("GET", "channels", 2, _): return try describe(try app.settings.namespace.channel(route[1]))
        case ("GET", "channels", 3, "users"):
            let channel = try app.settings.namespace.channel(route[1])
            guard channel.kind == .presence else { throw .invalid("only presence channels have users") }
            return .users(channel)
        default:
            throw PusherError(
                status: 404,
                "the API has POST events, batch_events and users/ID/terminate_connections, "
                    + "and GET channels, channels/NAME and channels/NAME/users")
        }
    }

    private func listChannels() throws(PusherError) -> PusherCall {
        let prefix = parameters["filter_by_prefix"] ?? ""
        let attributes = try PusherAttribute.parse(parameters["info"], allowed: [.userCount, .subscriptionCount])
        guard !attributes.contains(.userCount) || prefix.hasPrefix(PusherChannel.Kind.presence.prefix) else {
            throw .invalid("user_count needs a \"filter_by_prefix\" that starts with \"presence-\"")
        }
        return .channels(prefix: prefix, attributes)
    }

    private func describe(_ channel: PusherChannel) throws(PusherError) -> PusherCall {
        let attributes = try PusherAttribute.parse(parameters["info"], allowed: PusherAttribute.allCases)
        guard !attributes.contains(.userCount) || channel.kind == .presence else {
            throw .invalid("only presence channels have a user_count")
        }
        return .channel(channel, attributes)
    }
}

/// What a request to the HTTP API asks for.
package enum PusherCall: Sendable {
    case trigger(PusherTrigger)
    /// List the occupied channels.
    case channels(prefix: String, Set<PusherAttribute>)
    case channel(PusherChannel, Set<PusherAttribute>)
    case users(PusherChannel)
    /// Close all connections on which the user has signed in.
    case terminate(user: String)
}

/// A property of a channel that a request can name in `info`.
package enum PusherAttribute: String, CaseIterable, Sendable {
    case userCount = "user_count"
    case subscriptionCount = "subscription_count"
    case cache

    /// Parses a list that is separated by commas.
    static func parse(_ text: String?, allowed: [PusherAttribute]) throws(PusherError) -> Set<PusherAttribute> {
        var attributes: Set<PusherAttribute> = []
        for name in (text ?? "").split(separator: ",", maxSplits: allCases.count) {
            guard let attribute = allowed.first(where: { $0.rawValue == name }) else {
                throw .invalid("\"info\" may only contain \(allowed.map(\.rawValue).joined(separator: ","))")
            }
            attributes.insert(attribute)
        }
        return attributes
    }
}
