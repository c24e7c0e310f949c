/// A JSON Web Token that authenticates a client.
public enum Token: Sendable, ExpressibleByStringLiteral {
    /// A fixed token. Replace it with ``RoostClient/setToken(_:)`` before it expires. ``Notice/expiring(_:)`` reports
    /// the expiry time.
    case fixed(String)
    /// A function that returns a token. The client calls it each time it connects, and again 30 seconds before the
    /// current token expires.
    case provider(@Sendable () async throws -> String)

    /// Creates a fixed token.
    public init(stringLiteral value: String) { self = .fixed(value) }

    var fixed: String? { if case .fixed(let token) = self { token } else { nil } }
    var isProvider: Bool { fixed == nil }
}
