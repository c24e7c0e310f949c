import Dialects
import WebSocket

/// The format in which a subscriber gets messages. It has two parts: the framing, and the ``EventEncoding`` that
/// produces the text inside the frame.
///
/// Each subscriber in the ``Hub`` has a wire form. ``FrontLoop/fanOut(_:to:)`` encodes a message once for each form,
/// and sends the result to all subscribers with that form.
///
/// Some messages go to only one connection, for example when they are replayed from the log. The connection gets such a
/// message as a ``Notice/event(_:)``, and encodes the message itself. If the message is large, the connection shares
/// the encoded body with other connections through the ``BodyCache``.
package enum WireForm: Equatable, Sendable {
    /// A WebSocket frame. It may be compressed, unless `window` is nil. All subscribers with the same wire form get the
    /// same bytes.
    case frame(EventEncoding, window: DeflateWindow?)
    /// The encoded message without a frame, for plain TCP. All subscribers with the same encoding get the same bytes.
    case unframed(EventEncoding)
    /// An event in a streamed HTTP response. Subscribers with the same encoding get the same text, followed by a suffix
    /// that is written separately for each subscriber (``StreamDialect/ending(of:)``).
    case stream(EventEncoding)
    /// A WebSocket frame that contains a subscription ID (``BranchForm``). The message is encoded once, and then
    /// wrapped in a prefix and a suffix for each subscription. Subscriptions with the same prefix, suffix and
    /// compression share the whole frame.
    ///
    /// The prefix and suffix are not part of this enum value. Otherwise, each subscription ID would need its own entry
    /// in the table of ``MessageEncoder``. Clients could then fill that table, which has a size limit and never
    /// shrinks.
    case branch

    /// The index of a form in the ``MessageEncoder``'s table of forms.
    package typealias Index = UInt16

    /// Whether all subscribers with this encoding get the same bytes, so that they can share one batch of output.
    var isBatched: Bool {
        switch self {
        case .frame, .unframed: true
        case .stream, .branch: false
        }
    }

    /// A copy with the same framing but with `encoding` as its event encoding.
    func with(_ encoding: EventEncoding) -> WireForm {
        switch self {
        case .frame(_, let window): .frame(encoding, window: window)
        case .unframed: .unframed(encoding)
        case .stream: .stream(encoding)
        case .branch: .branch
        }
    }

    /// A hash of the encoding, used to choose a cell in the ``FrameExchange`` cache. All event loops compute the same
    /// hash. Different encodings can have the same hash.
    var number: UInt16 {
        switch self {
        case .frame(let encoding, window: nil): UInt16(encoding.id) << 2
        case .frame(let encoding, window: .standard): UInt16(encoding.id) << 2 | 1
        case .frame(let encoding, window: .narrow): UInt16(encoding.id) << 2 | 2
        case .stream(let encoding), .unframed(let encoding): UInt16(encoding.id) << 2 | 3
        case .branch: 0
        }
    }
}
