/// The reason why a WebSocket connection is closed (RFC 6455 §7.4, and IANA's registry).
package struct CloseCode: RawRepresentable, Hashable, Sendable, CustomStringConvertible {
    /// The code in the close frame.
    package let rawValue: UInt16

    /// Creates a code from any number. Use ``isAllowedInFrame`` to check whether the code is allowed in a close frame.
    package init(rawValue: UInt16) {
        self.rawValue = rawValue
    }

    /// 1000: the connection is no longer needed.
    package static let normal = CloseCode(rawValue: 1000)
    /// 1001: the server is shutting down, or the browser has left the page.
    package static let goingAway = CloseCode(rawValue: 1001)
    /// 1002: the peer violated the protocol.
    package static let protocolError = CloseCode(rawValue: 1002)
    /// 1003: the peer sent a type of data that the endpoint does not accept, such as a binary message.
    package static let unsupportedData = CloseCode(rawValue: 1003)
    /// 1005: represents a close frame without a code. Never sent.
    package static let noStatus = CloseCode(rawValue: 1005)
    /// 1006: represents a connection that ended without a close frame. Never sent.
    package static let abnormal = CloseCode(rawValue: 1006)
    /// 1007: the content does not match its type, such as text that is not UTF-8.
    package static let invalidPayload = CloseCode(rawValue: 1007)
    /// 1008: the message violates a policy of the server.
    package static let policyViolation = CloseCode(rawValue: 1008)
    /// 1009: the message is too large.
    package static let messageTooBig = CloseCode(rawValue: 1009)
    /// 1010: the server does not support an extension that the client needs.
    package static let mandatoryExtension = CloseCode(rawValue: 1010)
    /// 1011: an unexpected error in the server.
    package static let internalError = CloseCode(rawValue: 1011)
    /// 1012: the service is restarting. Reconnect after a delay.
    package static let serviceRestart = CloseCode(rawValue: 1012)
    /// 1013: the service is overloaded. Try again later.
    package static let tryAgainLater = CloseCode(rawValue: 1013)

    /// Whether the code is allowed in a close frame: 1000–1003, 1007–1014, and 3000–4999 for libraries and
    /// applications.
    package var isAllowedInFrame: Bool {
        switch rawValue {
        case 1000...1003, 1007...1014, 3000...4999: true
        default: false
        }
    }

    package var description: String { "\(rawValue)" }
}
