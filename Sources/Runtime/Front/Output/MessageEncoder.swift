import Dialects
import Model
import WebSocket

/// A message that is encoded once and shared by all subscribers with the same ``WireForm``. It is kept only until it
/// has been written to all of these subscribers.
struct SharedEvent {
    let item: Sequenced
    /// The encoded message, if it is the same for all subscribers. Nil if each subscriber's copy must include its own
    /// subscription ID (``WireForm/branch``).
    let bytes: WireBytes?
    /// The encoded message without a subscription ID, cached for each encoding. Each subscriber's ID is added when its
    /// frame is built.
    fileprivate var branchBodies = [EventEncoding: [UInt8]]()
    fileprivate var branchFrames = [BranchFrameKey: WireBytes]()
}

/// The key for caching encoded frames. Subscriptions with the same key get the same frame.
private struct BranchFrameKey: Hashable {
    let form: BranchForm
    let window: DeflateWindow?
}

/// Turns messages into bytes for the clients of one loop. It encodes and compresses a message once for all receivers
/// that can share the result. Confined to its loop.
final class MessageEncoder {
    /// The output formats that this loop's clients use. A ``WireForm/Index`` is a position in this array.
    private var forms: [WireForm] = []
    private let exchange: FrameExchange
    private var compressor: FrameCompressor
    private var bodyCache = BodyCache()

    /// - Parameter compressionThreshold: messages with fewer bytes are not compressed.
    init(exchange: FrameExchange, compressionThreshold: Int) {
        self.exchange = exchange
        compressor = FrameCompressor(threshold: compressionThreshold)
    }

    // MARK: Wire forms

    /// Returns the index of a wire form. Adds the form to the table if it is new.
    func index(of form: WireForm) -> WireForm.Index {
        if let known = forms.firstIndex(of: form) { return WireForm.Index(known) }
        precondition(forms.count <= Int(WireForm.Index.max), "too many wire forms")
        forms.append(form)
        return WireForm.Index(forms.count - 1)
    }

    /// Returns the index of the ``WireForm`` that is the same as `form`, except that it uses `encoding`.
    func index(of form: WireForm.Index, with encoding: EventEncoding) -> WireForm.Index {
        index(of: forms[Int(form)].with(encoding))
    }

    /// See ``WireForm/isBatched``.
    func isBatched(_ form: WireForm.Index) -> Bool { forms[Int(form)].isBatched }

    // MARK: Fan-out

    /// Encodes a message for all subscribers that use the given output format. Reuses the bytes if another event loop
    /// has just encoded the message in the same way.
    ///
    /// - Parameter texts: the uncompressed encodings of this message. A large message is kept there, so that it is not
    ///   encoded again for each compression window.
    func encode(
        _ item: Sequenced, in form: WireForm.Index, reusing texts: inout [EventEncoding: [UInt8]],
        counting counters: inout FrontCounters
    ) -> SharedEvent {
        let bytes: WireBytes?
        switch forms[Int(form)] {
        case .frame(let encoding, let window):
            bytes = exchange.bytes(of: item.sequence, in: .frame(encoding, window: window)) {
                let known: [UInt8]? = texts[encoding]
                if known == nil { counters[.encodings] += 1 }
                let text: [UInt8] = known ?? encoding.encode(item)
                if item.isLarge { texts[encoding] = text }
                return compressor.frame(encoding.opcode, text, window: window, counting: &counters)
            }
        case .unframed(let encoding), .stream(let encoding):
            bytes = exchange.bytes(of: item.sequence, in: .unframed(encoding)) {
                counters[.encodings] += 1
                return WireBytes(encoding.encode(item))
            }
        case .branch: bytes = nil
        }
        return SharedEvent(item: item, bytes: bytes)
    }

    /// Returns a frame that contains the message and the ID of one subscription. The `event` argument caches the
    /// encoded message and the frame, so that other subscriptions can reuse them. If `mayCache` is false, that cache
    /// does not grow.
    func frame(
        of event: inout SharedEvent, in form: BranchForm, window: DeflateWindow?, mayCache: Bool,
        counting counters: inout FrontCounters
    ) -> WireBytes {
        let key = BranchFrameKey(form: form, window: window)
        if let known = event.branchFrames[key] { return known }
        let body: [UInt8]
        if let known = event.branchBodies[form.body] {
            body = known
        } else {
            counters[.encodings] += 1
            body = form.body.encode(event.item)
            if mayCache { event.branchBodies[form.body] = body }
        }
        let frame = compressor.frame(form.body.opcode, form.text(around: body), window: window, counting: &counters)
        if mayCache { event.branchFrames[key] = frame }
        return frame
    }

    // MARK: Single receivers

    /// Creates the WebSocket frame of a message that goes to only one client.
    func frame(
        _ opcode: Opcode, _ message: [UInt8], window: DeflateWindow?, counting counters: inout FrontCounters
    ) -> WireBytes {
        compressor.frame(opcode, message, window: window, counting: &counters)
    }

    /// Whether ``frame(_:_:window:counting:)`` would try to compress this message.
    func compresses(_ message: [UInt8], window: DeflateWindow?) -> Bool {
        window != nil && compressor.compresses(message)
    }

    /// Encodes and compresses the body of a large event, and caches it.
    func encodeBody(of parts: EventParts, window: DeflateWindow?, counting counters: inout FrontCounters) -> SharedBody
    {
        counters[.encodings] += 1
        let text = parts.body.encode(parts.item)
        let compressed = compressor.compress(text, window: window, counting: &counters)
        let body = SharedBody(text, compressed: compressed)
        bodyCache.insert(body, of: parts, window: window)
        return body
    }

    /// Returns the body of a large event if it is already encoded, so that another client can share it.
    func cachedBody(of parts: EventParts, window: DeflateWindow?) -> SharedBody? {
        bodyCache.body(of: parts, window: window)
    }

    /// See ``BodyCache/hasManyBodies(of:)``.
    func hasManyBodies(of item: Sequenced) -> Bool { bodyCache.hasManyBodies(of: item) }

    // MARK: Limits

    /// Resets the budget that limits how many bytes the event loop compresses between two flushes.
    func resetCompressionBudget() { compressor.endTick() }

    /// Drops the cached bodies of large events.
    func clearBodyCache() { bodyCache = BodyCache() }
}
