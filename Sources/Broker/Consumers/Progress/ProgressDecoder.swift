import Model

/// Decodes a consumer's progress in steps. See ``ConsumerProgress`` for the format.
struct ProgressDecoder {
    private enum Position {
        case start
        case subscriptions(left: Int)
        case cursors
    }

    /// The subscriptions that are decoded so far.
    private(set) var subscriptions: [ConsumerSubscription] = []
    /// Empty until all subscriptions are decoded.
    private(set) var progress = ConsumerProgress()
    private var reader: ByteReader
    private var position: Position
    private var partitions = PartitionNumbers()

    /// - Parameter bytes: empty for a new consumer.
    init(_ bytes: [UInt8]) {
        reader = ByteReader(bytes)
        position = bytes.isEmpty ? .cursors : .start
    }

    var isFinished: Bool { if case .cursors = position { reader.isAtEnd } else { false } }

    /// The number of bytes that are not decoded yet.
    var remainingBytes: Int { reader.remaining }

    /// Decodes up to `limit` more subscriptions and cursors. Returns the number of both together, and the cursors.
    mutating func decode(upTo limit: Int) throws(FormatError) -> (count: Int, cursors: [(TopicName, Cursor)]) {
        var count = 0
        var cursors: [(TopicName, Cursor)] = []
        while count < limit, !isFinished {
            switch position {
            case .start: position = .subscriptions(left: try reader.listIndices().count)
            case .subscriptions(left: 0):
                progress = try ConsumerProgress(from: &reader, &partitions)
                position = .cursors
            case .subscriptions(let left):
                subscriptions.append(try reader.subscription())
                position = .subscriptions(left: left - 1)
                count += 1
            case .cursors:
                cursors.append((try reader.topicName(), try decodeCursor()))
                count += 1
            }
        }
        return (count, cursors)
    }

    private mutating func decodeCursor() throws(FormatError) -> Cursor {
        var cursor = Cursor()
        for _ in try reader.listIndices() { try cursor.advance(partitions.read(from: &reader), to: reader.ordinal()) }
        return cursor
    }

    /// Decodes only the subscriptions; nil if there are more than `limit`, or if the bytes are damaged.
    static func subscriptions(in bytes: [UInt8], atMost limit: Int) -> [ConsumerSubscription]? {
        var reader = ByteReader(bytes)
        return try? (0..<reader.count(upTo: limit)).map { _ in try reader.subscription() }
    }
}

extension ByteReader {
    fileprivate mutating func subscription() throws(FormatError) -> ConsumerSubscription {
        let id = try ConsumerSubscription.ID(topicFilter(), group: flag() ? string() : nil)
        return try ConsumerSubscription(
            id, guarantee: enumeration(), skipsOwn: flag(), options: Array(lengthPrefixed()))
    }
}
