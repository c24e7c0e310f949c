import Model

/// The items of a frame that is being written. Items that are too large for any frame are refused.
package struct FrameBody {
    // Most bodies stay empty, so the writer allocates no memory until the first item is added.
    private var writer = ByteWriter(reservingCapacity: 0)
    /// The version of the wire format in which the items are encoded.
    package let version: UInt8
    /// The maximum size of an item, in bytes.
    private let itemLimit: Int
    /// The sizes of the refused items, in bytes.
    package private(set) var refused: [Int] = []
    /// The messages in this frame that can be returned to their senders. They are returned if the peer becomes
    /// unreachable before it acknowledges the frame.
    package private(set) var returnable: [SentEnvelope] = []
    /// How many of the body's bytes belong to records from the ``RecordTail``. ``RecordPush`` counts them.
    var recordBytes = 0

    /// - Parameter frameLimit: the maximum size of a frame between two nodes, in bytes.
    package init(version: UInt8, frameLimit: Int) {
        self.version = version
        itemLimit = Self.itemLimit(frameLimit: frameLimit)
    }

    /// Returns the maximum size of an item, in bytes. It is less than `frameLimit`, because a frame also holds a header
    /// and may hold other items.
    package static func itemLimit(frameLimit: Int) -> Int {
        frameLimit - LaneFrame.maximumHeaderBytes - LaneFrame.targetBytes
    }

    package var bytes: [UInt8] { writer.bytes }

    package var isEmpty: Bool { writer.bytes.isEmpty }

    /// Whether further items must go into the next frame.
    package var isFull: Bool { writer.bytes.count >= LaneFrame.targetBytes }

    /// Appends a peer message. The caller has checked its size.
    package mutating func append(_ envelope: Envelope) {
        let start = writer.bytes.count
        append(.peerMessage(loop: envelope.loop, envelope.bytes))
        guard envelope.returnPolicy == .unconfirmed else { return }
        returnable.append(SentEnvelope(range: start..<writer.bytes.count, envelope: envelope))
    }

    /// Appends an item that is already encoded. The bytes must come from another frame with the same version and size
    /// limit, because this method does not check them.
    mutating func append(encoded item: ArraySlice<UInt8>) {
        precondition(!isFull, "the frame body is already full")
        if isEmpty { writer = ByteWriter(reservingCapacity: 512) }
        writer.raw(item)
    }

    /// Appends an item. If the item is too large for any frame, adds its size to ``refused`` instead.
    ///
    /// If the refused item is a record with a position in a journal, the frame reports it as absent. The peer then
    /// skips that record and can accept the ones that follow.
    package mutating func append(_ item: LaneItem) {
        precondition(!isFull, "the frame body is already full")
        if isEmpty { writer = ByteWriter(reservingCapacity: 512) }
        let start = writer.bytes.count
        item.encode(into: &writer, version: version)
        if writer.bytes.count - start > itemLimit {
            // The item is too large. If it deletes a table row, encode it again without the row's last value. The peer
            // needs the deletion, but can do without that value.
            writer.truncate(to: start)
            item.encode(into: &writer, version: version, includesFormerRow: false)
        }
        let size = writer.bytes.count - start
        guard size > itemLimit else { return }
        writer.truncate(to: start)
        refused.append(size)
        guard case .record(let record) = item, record.position > 0 else { return }
        let run = AbsentRange(origin: record.origin, slot: record.slot, from: record.position, to: record.position)
        LaneItem.absent(run).encode(into: &writer, version: version)
    }
}
