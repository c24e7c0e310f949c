/// How far a reader has read in a topic: the last offset that it has seen in each partition. A partition that is not
/// listed has not been read.
///
/// Each time a node starts, it begins a new *epoch* and writes to a new partition. So a cursor grows with every
/// restart. To keep it small, one *summary entry* can replace the entries for a node's old partitions. A summary entry
/// lists one partition with the special offset ``completeOffset``. It means that the reader has seen all of that
/// partition, and all earlier partitions of the same node.
package struct Cursor: Equatable, Sendable {
    /// The last offset seen in each partition; never 0.
    package private(set) var offsets: [Partition: UInt64]
    /// For each node, the latest epoch (run of the node) whose messages the reader has read completely. The reader has
    /// then also read all of the node's earlier epochs. `offsets` needs no entries for any of these epochs, which keeps
    /// the cursor small.
    private var completeRuns: [Lineage: Epoch] = [:]

    /// Identifies the series of partitions that one node has written in one topic. Each restart of the node adds a
    /// partition. Deleting and recreating the topic starts a new series.
    private struct Lineage: Hashable {
        let node: NodeID
        let generation: UInt32

        init(_ partition: Partition) { (node, generation) = (partition.origin.node, partition.generation) }
    }

    /// The maximum number of partitions in a cursor from a client.
    package static let maximumPartitions = 16_384
    /// A special offset that means "read to the end". If a partition has this offset, the reader has read all of that
    /// partition. The reader has also read all earlier partitions that the same node wrote in the topic.
    ///
    /// The value is 2⁵³ − 1, the largest integer that every JSON parser represents exactly. No real offset reaches it.
    package static let completeOffset: UInt64 = 9_007_199_254_740_991

    package init() {
        offsets = [:]
    }

    package init(_ offsets: [Partition: UInt64]) {
        self.offsets = offsets.filter { $0.value > 0 && $0.value != Self.completeOffset }
        guard self.offsets.count < offsets.count else { return }
        for (partition, offset) in offsets where offset == Self.completeOffset { complete(through: partition) }
    }

    package subscript(partition: Partition) -> UInt64 {
        isComplete(partition) ? Self.completeOffset : offsets[partition] ?? 0
    }

    package var isEmpty: Bool { offsets.isEmpty && completeRuns.isEmpty }

    /// The number of entries in memory.
    package var entryCount: Int { offsets.count + completeRuns.count }

    /// Advances a partition to an offset. Does nothing if the cursor is already past that offset.
    package mutating func advance(_ partition: Partition, to offset: UInt64) {
        guard offset > 0, !isComplete(partition) else { return }
        if offset == Self.completeOffset { return complete(through: partition) }
        Self.raise(&offsets[partition, default: 0], to: offset)
    }

    /// Caps each partition's offset at its offset in `other`. A partition that is missing from `other` counts as offset
    /// 0, and the summary entries of `other` are ignored. The work depends only on the size of `other`.
    package mutating func limit(to other: Cursor) {
        var limited = Cursor()
        for (partition, offset) in other.offsets { limited.advance(partition, to: min(self[partition], offset)) }
        self = limited
    }

    /// The entries that are ahead of `other`.
    package func entries(after other: Cursor) -> Cursor {
        var ahead = Cursor()
        ahead.offsets = offsets.filter { $0.value > other[$0.key] }
        for partition in completePartitions where !other.isComplete(partition) { ahead.complete(through: partition) }
        return ahead
    }

    /// Makes room for `count` more partitions, so that adding them does not rehash the existing ones.
    package mutating func reserveCapacity(adding count: Int) { offsets.reserveCapacity(offsets.count + count) }

    private static func raise(_ held: inout UInt64, to offset: UInt64) {
        if offset > held { held = offset }
    }

    /// All partitions in order, with their offsets. A partition that is marked as completely read has the offset
    /// ``completeOffset``.
    package var sorted: [(partition: Partition, offset: UInt64)] {
        var entries = offsets
        for partition in completePartitions { entries[partition] = Self.completeOffset }
        var list: [(partition: Partition, offset: UInt64)] = entries.map { ($0.key, $0.value) }
        if list.count > 1 { list.sort { $0.partition < $1.partition } }
        return list
    }
}

// Summary entries keep a cursor small. A summary entry means: "I have read everything that this node wrote up to the
// end of this epoch." The cursor then needs no separate entries for that epoch or earlier ones.
extension Cursor {
    /// Marks a partition as completely read, together with the partitions that the same node wrote in earlier epochs.
    package mutating func complete(through partition: Partition) {
        let lineage = Lineage(partition)
        completeRuns[lineage] = max(completeRuns[lineage] ?? partition.origin.epoch, partition.origin.epoch)
    }

    /// Whether the partition is marked as completely read. See ``complete(through:)``.
    package func isComplete(_ partition: Partition) -> Bool {
        guard !completeRuns.isEmpty, let last = completeRuns[Lineage(partition)] else { return false }
        return partition.origin.epoch <= last
    }

    /// The partitions that are marked as completely read. If a node has written several of them in the same generation
    /// of the topic, only the newest is listed.
    package var completePartitions: some Collection<Partition> {
        // Use `lazy`, because this code can run for every message. A client's cursor can have thousands of entries, and
        // callers usually need only the first.
        completeRuns.lazy.map { lineage, epoch in
            Partition(origin: Origin(node: lineage.node, epoch: epoch), generation: lineage.generation)
        }
    }

    /// Whether the cursor has an unnecessary offset. An offset is unnecessary if `completeRuns` already says that its
    /// partition has been read to the end. Older clients send such cursors.
    package var isRedundant: Bool { !completeRuns.isEmpty && offsets.keys.contains { isComplete($0) } }

    /// A copy of the cursor without redundant offsets. A partition's offset is redundant if `completeRuns` already says
    /// that the whole partition has been read.
    package var reduced: Cursor {
        guard isRedundant else { return self }
        var reduced = self
        reduced.offsets = offsets.filter { !isComplete($0.key) }
        return reduced
    }

    /// Returns a copy of the cursor that covers only some generations of the topic: those for which `includes` returns
    /// true.
    package func generations(where includes: (UInt32) -> Bool) -> Cursor {
        var cursor = self
        cursor.offsets = offsets.filter { includes($0.key.generation) }
        cursor.completeRuns = completeRuns.filter { includes($0.key.generation) }
        return cursor
    }

    /// Moves the cursor back, so that the message at `offset` is the next one to read in the partition.
    ///
    /// Does nothing if that message is still unread, or if `offsets` has no entry for the partition. Partitions marked
    /// as completely read normally have no entry, so they cannot be rewound.
    package mutating func rewind(_ partition: Partition, before offset: UInt64) {
        guard let seen = offsets[partition], offset <= seen else { return }
        offsets[partition] = offset > 1 ? offset - 1 : nil
    }
}

extension Cursor {
    /// The format version, which is the first field of ``compactText``.
    package static let formatVersion: UInt8 = 1

    /// The cursor as short text, for places where JSON is not possible. It is the base64url encoding of the version,
    /// the partition count, and each partition's node, epoch, generation and offset.
    package var compactText: String {
        var writer = ByteWriter()
        writer.u8(Self.formatVersion)
        encode(into: &writer)
        return base64URLEncode(writer.bytes)
    }

    /// Reads the compact text. Throws if any part is invalid.
    package init(compactText: String) throws(FormatError) {
        guard let bytes = base64URLDecode(compactText.utf8) else { throw .invalid("cursor text") }
        var reader = ByteReader(bytes)
        let version = try reader.u8()
        guard version == Self.formatVersion else { throw .unknownVersion(found: version, known: Self.formatVersion) }
        self = try Cursor.decode(from: &reader)
        try reader.requireEnd()
    }

    package func encode(into writer: inout ByteWriter) {
        let sorted = sorted
        writer.varint(UInt64(sorted.count))
        for (partition, offset) in sorted {
            writer.u64(partition.origin.node.rawValue)
            writer.u64(partition.origin.epoch.rawValue)
            writer.varint(UInt64(partition.generation))
            writer.varint(offset)
        }
    }

    package static func decode(from reader: inout ByteReader) throws(FormatError) -> Cursor {
        var offsets: [Partition: UInt64] = [:]
        for _ in 0..<(try reader.count(upTo: maximumPartitions)) {
            let origin = try reader.origin()
            let generation = UInt32(try reader.count(upTo: Int(UInt32.max)))
            let offset = try reader.varint()
            guard offset > 0,
                offsets.updateValue(offset, forKey: Partition(origin: origin, generation: generation)) == nil
            else { throw .invalid("cursor") }
        }
        return Cursor(offsets)
    }
}
