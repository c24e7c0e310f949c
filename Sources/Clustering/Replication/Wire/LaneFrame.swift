import Model

/// A frame: the unit in which two nodes exchange data over their replication connection (lane).
///
/// Layout: version u8, sequence varint (0 for a frame that is never resent), `received`, `durable` and `credit` as
/// varints, then the items. Each item has a kind u8 and its fields. The underlying connection delivers whole, encrypted
/// frames that belong to one session between two processes.
package struct LaneFrame: Sendable {
    /// The highest version of the wire format that this build supports. Two nodes agree on a version when they open a
    /// session (``WireVersions``).
    package static let formatVersion = WireVersions.spoken.highest
    /// The size at which a frame counts as full, in bytes.
    package static let targetBytes = 64 * 1_024
    /// The maximum size of everything before the items, in bytes: the version and four varints.
    static let maximumHeaderBytes = 41
    /// The encoded size of a small message, in bytes.
    private static let typicalItemBytes = 128
    /// A reserved value of ``credit`` that means "send nothing for now, but my disk works". A credit of 0 cannot be
    /// used for this, because it means that the disk has failed or cannot keep up.
    ///
    /// Older versions of Roost treat this value as an ordinary credit of one byte. They then send one frame at a time.
    package static let pauseCredit: UInt64 = 1

    /// The version of the wire format in which the frame is encoded.
    package var version: UInt8
    /// The number of the frame in its session: 1, 2, 3 and so on. A frame with number 0 is not resent if it is lost.
    package var sequence: UInt64
    /// Tells the other node which of its frames have arrived: all frames up to and including this number.
    package var received: UInt64
    /// Acknowledges storage: the records in the other node's frames are on disk, up to and including the frame with
    /// this number.
    package var durable: UInt64
    /// Flow control: how many bytes the other node may send after its frame number ``received``.
    package var credit: UInt64
    package var items: [LaneItem]

    package init(
        version: UInt8 = LaneFrame.formatVersion, sequence: UInt64, received: UInt64, durable: UInt64, credit: UInt64,
        items: [LaneItem]
    ) {
        self.version = version
        self.sequence = sequence
        self.received = received
        self.durable = durable
        self.credit = credit
        self.items = items
    }

    /// Whether the frame contains only messages of disk topics. If so, the receiver may delay its acknowledgement until
    /// the messages are on its disk. One acknowledgement then means both "received" and "stored".
    var hasOnlyDiskMessages: Bool {
        items.allSatisfy { item in
            switch item {
            case .record(let record): record.position > 0 && record.message != nil
            case .deferSync: true
            default: false
            }
        }
    }

    /// - Parameter body: more items, already encoded. They are written after ``items``.
    package func encode(followedBy body: [UInt8] = []) -> [UInt8] {
        var writer = ByteWriter(reservingCapacity: Self.maximumHeaderBytes + body.count)
        writer.u8(version)
        for field in [sequence, received, durable, credit] { writer.varint(field) }
        for item in items { item.encode(into: &writer, version: version) }
        writer.raw(body)
        return writer.bytes
    }

    /// Decodes a frame of any supported version.
    ///
    /// - Parameter next: the number of the frame that the receiver waits for. If it is given, any other numbered frame
    ///   is returned without its items.
    package static func decode(
        _ bytes: [UInt8], versions: WireVersions = .spoken, expecting next: UInt64? = nil
    ) throws(FormatError) -> LaneFrame {
        var reader = ByteReader(bytes)
        let version = try reader.u8()
        guard versions.contains(version) else { throw .unknownVersion(found: version, known: versions.highest) }
        var frame = LaneFrame(
            version: version, sequence: try reader.ordinal(), received: try reader.ordinal(),
            durable: try reader.ordinal(), credit: try reader.varint(), items: [])
        if let next, frame.sequence != 0, frame.sequence != next { return frame }
        // Reserve capacity up front, because growing the array moves all its items. The estimate assumes small
        // messages, as in most frames.
        frame.items.reserveCapacity(min(reader.remaining, targetBytes) / typicalItemBytes)
        var previous: Message?
        while !reader.isAtEnd {
            let item = try LaneItem.decode(from: &reader, after: previous)
            if case .record(let record) = item { previous = record.message }
            guard item.needs <= version else { throw .invalid("an item of version \(item.needs)") }
            frame.items.append(item)
        }
        return frame
    }
}
