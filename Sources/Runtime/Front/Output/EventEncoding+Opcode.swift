import Dialects
import WebSocket

extension EventEncoding {
    /// The type of the WebSocket frames that carry these events.
    var opcode: Opcode { isBinary ? .binary : .text }
}
