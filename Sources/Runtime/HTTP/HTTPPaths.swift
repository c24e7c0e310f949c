/// What the server knows about a path without asking the router.
enum HTTPPaths {
    /// Returns the methods that a path supports, such as "GET, POST"; nil if the path does not exist. The result is for
    /// the `Allow` header of a 405 response (RFC 9110 §15.5.6).
    static func methods(at path: String) -> String? {
        switch path {
        case "/api/v1/auth/login", "/api/v1/auth/refresh", "/api/v1/query", "/action/world/publish_to_topic": "POST"
        case _ where CentrifugoEndpoint.paths.contains(path): "POST"
        case "/connection/uni_sse": "GET"
        case "/graphql": "GET, POST"
        case "/api/v1/topics", "/api/v1/schedules": "GET, POST"
        case "/api/v1/backups": "POST"
        case "/api/v1/cluster", "/api/v1/figures", "/api/v1/status", "/api/v1/trace", "/events": "GET"
        case "/api/v1/users", "/api/v1/roles", "/api/v1/subscribers", "/api/v1/top-topics", "/api/v1/groups": "GET"
        case "/api/v1/cluster/drain": "POST, DELETE"
        case "/api/v1/connections": "GET, DELETE"
        case _ where isOpen(path): "GET"
        case "/api/v1/cluster/leave", "/api/v1/cluster/purge": "POST"
        case _ where path.hasPrefix("/api/v1/cluster/members/") || path.hasPrefix("/api/v1/connections/"): "DELETE"
        case _ where path.hasPrefix("/api/v1/schedules/"): "GET, PUT, DELETE"
        case _ where path.hasPrefix("/api/v1/tables/"): "GET"
        case _ where path.hasPrefix("/api/v1/dead-letters/"): "POST"
        case _ where path.hasPrefix("/api/v1/topics/"): path.hasSuffix("/messages") ? "GET, POST" : "GET, PUT, DELETE"
        case _ where path.hasPrefix("/api/v1/backups/"):
            path.dropFirst("/api/v1/backups/".count).contains("/") ? "GET" : "DELETE"
        default: nil
        }
    }

    /// Removes surplus slashes from the fixed start of a path of the REST API, such as `//api/v1/topics`. The rest is a
    /// name, whose slashes matter. Returns nil if the path needs no change.
    ///
    /// The router ignores empty segments, but endpoints and checks compare the path as text. They must agree, or a
    /// request could reach the wrong topic.
    static func normalized(_ path: String) -> String? {
        let slash = UInt8(ascii: "/")
        var (start, rest, count) = ("", path.utf8[...], 0)
        while count < 3 || start == "/api/v1/cluster" {
            let segment = rest.drop { $0 == slash }.prefix { $0 != slash }
            guard !segment.isEmpty else { break }
            start += "/" + String(decoding: segment, as: UTF8.self)
            rest = rest[segment.endIndex...]
            count += 1
        }
        guard start.utf8.starts(with: "/api/v1/".utf8), !path.utf8.starts(with: start.utf8) else { return nil }
        return start + String(decoding: rest, as: UTF8.self)
    }

    /// Whether a path is public and cheap to serve, like health checks, metrics and pages. Requests for it are not
    /// rate-limited.
    static func isOpen(_ path: String) -> Bool {
        switch path {
        case "/healthz", "/readyz", "/metrics", "/api/v1/openapi.json": true
        default: PagesEndpoint.files[path] != nil
        }
    }
}
