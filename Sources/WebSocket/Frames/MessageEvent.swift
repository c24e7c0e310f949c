/// A complete message or control frame from the peer.
package enum MessageEvent: Equatable, Sendable {
    /// A text message. The bytes are valid UTF-8.
    case text([UInt8])
    /// A binary message.
    case binary([UInt8])
    /// A ping. Answer it with a pong that has the same payload. The payload has at most 125 bytes.
    case ping([UInt8])
    /// A pong. The peer may send one even if it has not received a ping.
    case pong([UInt8])
    /// The peer is closing the connection. `code` is a valid close code, or `nil` if the peer sent none. No events
    /// follow.
    case close(code: CloseCode?, reason: String)

    /// The length of a text or binary message; 0 for other events.
    var dataCount: Int {
        switch self {
        case .text(let payload), .binary(let payload): payload.count
        case .ping, .pong, .close: 0
        }
    }
}
