/// The methods that each path supports, for the `Allow` header of a 405 response (RFC 9110 §15.5.6).
enum HTTPPaths {
    /// Returns the methods that a path supports, such as "GET, POST"; nil if the path does not exist.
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

    /// Whether a path is public and cheap to serve, like health checks, metrics and pages. Requests for it are not
    /// rate-limited.
    static func isOpen(_ path: String) -> Bool {
        switch path {
        case "/healthz", "/readyz", "/metrics", "/api/v1/openapi.json": true
        default: PagesEndpoint.files[path] != nil
        }
    }
}
