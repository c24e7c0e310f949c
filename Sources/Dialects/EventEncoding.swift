import Model

/// A format in which messages are sent to subscribers.
///
/// Each message is encoded once per format, and all subscribers with that format share the bytes.
package struct EventEncoding: Hashable, Sendable {
    /// The encoding's number. Within the process, `id` and `variant` together identify an encoding.
    package let id: UInt8
    /// The client's options that affect the encoding, such as the fields of a GraphQL subscription. Empty if there are
    /// none.
    private let variant: [UInt8]
    /// The hash of this encoding. It is computed only once, because the node may need it for every delivered message.
    private let storedHash: Int
    /// Whether events are sent as binary WebSocket messages instead of text messages.
    package let isBinary: Bool
    /// Returns the text of one event.
    package let encode: @Sendable (Sequenced) -> [UInt8]

    package init(
        id: UInt8, variant: [UInt8] = [], isBinary: Bool = false, encode: @escaping @Sendable (Sequenced) -> [UInt8]
    ) {
        self.id = id
        self.isBinary = isBinary
        self.variant = variant
        storedHash = variant.isEmpty ? Int(id) : variant.hashValue
        self.encode = encode
    }

    /// A placeholder for connections that receive no events, or receive them only through additional sessions
    /// (branches).
    package static let none = EventEncoding(id: 0) { _ in [] }

    package static func == (left: EventEncoding, right: EventEncoding) -> Bool {
        left.id == right.id && left.storedHash == right.storedHash && left.variant == right.variant
    }

    package func hash(into hasher: inout Hasher) { hasher.combine(storedHash) }
}

/// The format of the events that are sent to a branch. A branch is an additional session on a connection.
///
/// The body of an event is encoded once for all receivers. Each branch adds its own bytes before and after the body.
package struct BranchForm: Hashable, Sendable {
    package let body: EventEncoding
    /// The bytes before the body.
    package let head: [UInt8]
    /// The bytes after the body.
    package let tail: [UInt8]

    package init(body: EventEncoding, head: [UInt8] = [], tail: [UInt8]) {
        self.body = body
        self.head = head
        self.tail = tail
    }

    /// Returns the text of one event.
    package func text(of item: Sequenced) -> [UInt8] { text(around: body.encode(item)) }

    /// Returns the full text of an event: `head`, then the encoded body, then `tail`.
    package func text(around body: [UInt8]) -> [UInt8] {
        var text: [UInt8] = []
        text.reserveCapacity(head.count + body.count + tail.count)
        text.append(contentsOf: head)
        text.append(contentsOf: body)
        text.append(contentsOf: tail)
        return text
    }
}
