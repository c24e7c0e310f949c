import Broker
import WebSocket

/// Responses to refused upgrades and streams.
enum UpgradeRefusal {
    /// Builds a complete HTTP error response. Its JSON body has the same format as the errors of the REST API.
    ///
    /// - Parameters:
    ///   - closing: whether to add `Connection: close`.
    ///   - delay: how long the client should wait before it retries. It is rounded up to whole seconds.
    ///   - fields: additional header lines.
    static func response(
        to refusal: Refusal, closing: Bool, retryAfter delay: Duration = pause, fields: [String] = []
    ) -> [UInt8] {
        let status = refusal.status
        let body = refusal.envelope
        var lines = [
            "HTTP/1.1 \(status.code) \(status.phrase)", "Content-Type: application/json",
            "Content-Length: \(body.count)",
        ]
        if closing { lines.append("Connection: close") }
        if status.code == 401 { lines.append("WWW-Authenticate: Bearer") }
        if status.code == 503 { lines.append("Retry-After: \(delay.roundedUpSeconds)") }
        lines += fields
        return Array((lines.joined(separator: "\r\n") + "\r\n\r\n").utf8) + body
    }

    /// The response to a request head that is too large (RFC 6585 §5).
    static func headTooLarge(_ limit: String) -> [UInt8] {
        last((431, "Request Header Fields Too Large"), "a request head may have at most \(limit)")
    }

    /// The response to an invalid request. The connection closes after it.
    static func response(to problem: RequestProblem) -> [UInt8] {
        if case .head(.tooLarge(let limit)) = problem { return headTooLarge("\(limit) bytes") }
        return last(problem.status, problem.description)
    }

    private static func last(_ status: (code: Int, phrase: String), _ message: String) -> [UInt8] {
        let body = errorEnvelope(code: "INVALID_MESSAGE", message: message)
        let head = [
            "HTTP/1.1 \(status.code) \(status.phrase)", "Content-Type: application/json",
            "Content-Length: \(body.count)", "Connection: close", "", "",
        ]
        return Array(head.joined(separator: "\r\n").utf8) + body
    }

    /// Minimum retry delay for clients that have reached a limit.
    static let pause: Duration = .seconds(5)
}

extension Duration {
    /// The value for `Retry-After`, which needs whole seconds (RFC 9110 §10.2.3). At least 1.
    var roundedUpSeconds: Int64 { max(1, (milliseconds + 999) / 1_000) }
}

/// Why an upgrade was refused. The raw value is a label in `/metrics`.
package enum UpgradeRefusalReason: String, CaseIterable, Sendable {
    case connections
    case address
    case rate
    case draining
    case handshake
    case authentication
    case origin
    /// The request itself cannot be fulfilled. For example, a topic does not exist, or the client has no right to read
    /// it.
    case request

    /// The error to send to the client. It is nil for a case that covers several different errors, such as
    /// `.authentication`. The caller must then choose the error.
    var refusal: Refusal? {
        switch self {
        case .connections: .connectionLimit
        case .draining: .draining
        case .address: .addressLimit
        case .rate: .connectRateLimit
        case .handshake, .authentication, .origin, .request: nil
        }
    }
}
