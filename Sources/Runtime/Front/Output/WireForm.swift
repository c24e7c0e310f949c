import Broker
import Dialects
import Model
import NIOCore
import WebSocket

/// How a message is encoded for a subscriber, and which subscribers share the encoded bytes.
///
/// Each subscriber in the ``Hub`` has a wire form. ``FrontLoop/fanOut(_:to:)`` encodes a message once per form in use,
/// not once per subscriber. The form determines the framing; the text inside comes from an ``EventEncoding`` of the
/// client's protocol.
///
/// A message for a single connection, such as a message replayed from the log, bypasses fan-out. It reaches the
/// connection as a ``Notice/event(_:)`` and is encoded for that connection alone. If such a message is large,
/// connections still share its encoded body through the ``BodyCache``.
package enum WireForm: Equatable, Sendable {
    /// A WebSocket frame, compressed if `window` is set. All subscribers with the same form get the same bytes.
    case frame(EventEncoding, window: DeflateWindow?)
    /// The encoded message alone, for plain TCP. All subscribers with the same form get the same bytes.
    case unframed(EventEncoding)
    /// An event in a streamed HTTP response. All subscribers with the same encoding share the event's text. Each
    /// subscriber then gets its own suffix (``StreamDialect/ending(of:)``).
    case stream(EventEncoding)
    /// A WebSocket frame that contains the ID of its subscription (``BranchForm``). The message is encoded once, and
    /// then wrapped in each subscription's own prefix and suffix. If two subscriptions have the same prefix, suffix and
    /// compression, they share the whole frame.
    ///
    /// The prefix and suffix are not part of this case, because clients choose their subscription IDs. Each new ID
    /// would add an entry to ``FrontLoop/forms``, which is limited in size and never shrinks.
    case branch

    /// The index of an encoding in ``FrontLoop/forms``.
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

// Encodes messages. `FrontLoop+Output.swift` sends the bytes to the sockets.
extension FrontLoop {
    /// Writes a message to every connection on a list.
    func fanOut(_ item: Sequenced, to list: ListID) {
        guard let members = hub.members(of: list) else { return }
        var hasFrames = false
        for form in members.formsInUse {
            switch forms[Int(form)] {
            case .frame, .unframed: hasFrames = true
            case .stream(let encoding): writeToStreams(item, encoding, form, of: members)
            case .branch: writeToBranches(item, form, of: members)
            }
        }
        if hasFrames { writeFrames(item, to: members, of: list) }
    }

    /// Returns the encoded message that all subscribers with the encoding `form` share. Returns nil if each of these
    /// subscribers needs different bytes.
    func frame(of item: Sequenced, in form: WireForm.Index) -> ByteBuffer? {
        if case .unframed(let encoding) = forms[Int(form)] { return bytes(of: item, encoding) }
        guard case .frame(let encoding, let window) = forms[Int(form)] else { return nil }
        return exchange.bytes(of: item.sequence, in: forms[Int(form)]) {
            counters[.encodings] += 1
            return compressor.frame(encoding.opcode, encoding.encode(item), window: window, counting: &counters)
        }
    }

    /// Returns the encoded message without a frame.
    private func bytes(of item: Sequenced, _ encoding: EventEncoding) -> ByteBuffer {
        exchange.bytes(of: item.sequence, in: .unframed(encoding)) {
            counters[.encodings] += 1
            return ByteBuffer(bytes: encoding.encode(item))
        }
    }

    /// Returns the body of a large event from the cache. On a cache miss, encodes and compresses the body, and caches
    /// it.
    func body(of parts: EventParts, window: DeflateWindow?) -> SharedBody {
        if let known = bodyCache.body(of: parts, window: window) { return known }
        counters[.encodings] += 1
        let text = parts.body.encode(parts.item)
        let compressed = compressor.compress(text, window: window, counting: &counters)
        let body = SharedBody(compressed ?? text, isCompressed: compressed != nil)
        bodyCache.insert(body, of: parts, window: window)
        return body
    }

    private func writeToStreams(
        _ item: Sequenced, _ encoding: EventEncoding, _ form: WireForm.Index, of members: Hub.List
    ) {
        let text = bytes(of: item, encoding)
        for (index, connection) in members.connections.enumerated() where members.forms[index] == form {
            guard let stream = client(connection) as? StreamConnection else { continue }
            if stream.admit(.event(item), for: connection) { stream.write(item, sharing: text) }
        }
    }

    private func writeToBranches(_ item: Sequenced, _ form: WireForm.Index, of members: Hub.List) {
        var bodies: [EventEncoding: [UInt8]] = [:]
        var frames: [BranchFrame: ByteBuffer] = [:]
        for (index, connection) in members.connections.enumerated() where members.forms[index] == form {
            guard case .branch(let client, let branch) = sessions.owner(of: connection),
                let form = client.form(of: branch)
            else {
                continue
            }
            guard client.admit(.event(item), for: connection) else { continue }
            guard !item.isLarge else {
                client.write(EventParts(item, in: form))
                continue
            }
            let frameKey = BranchFrame(form: form, window: client.window)
            if let frame = frames[frameKey] {
                client.enqueue(frame)
                continue
            }
            let body: [UInt8]
            if let known = bodies[form.body] {
                body = known
            } else {
                counters[.encodings] += 1
                body = form.body.encode(item)
                bodies[form.body] = body
            }
            let frame = compressor.frame(
                form.body.opcode, form.text(around: body), window: client.window, counting: &counters)
            frames[frameKey] = frame
            client.enqueue(frame)
        }
    }

    /// Returns the index of a message encoding in `forms`. Adds the encoding if it is new.
    func index(of form: WireForm) -> WireForm.Index {
        if let known = forms.firstIndex(of: form) { return WireForm.Index(known) }
        precondition(forms.count <= Int(WireForm.Index.max), "too many wire forms")
        forms.append(form)
        return WireForm.Index(forms.count - 1)
    }
}

extension EventEncoding {
    var opcode: Opcode { isBinary ? .binary : .text }
}

/// The cache key for the frame of one subscription (``BranchID``). Subscriptions with equal keys share the frame.
private struct BranchFrame: Hashable {
    let form: BranchForm
    let window: DeflateWindow?
}
