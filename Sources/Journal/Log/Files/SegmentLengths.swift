import Model

/// The lengths of the closed segments, stored in a small file.
///
/// Recovery uses this file to detect missing or truncated segments. If a segment is not listed in the file, recovery
/// relies on the segment headers alone.
///
/// Each segment's header also stores the length of the previous segment. But the headers are not enough, because
/// compaction does not preserve this value when it rewrites a segment.
struct SegmentLengths: Equatable, Sendable {
    /// The length of each segment in bytes, keyed by the segment's first local sequence number.
    var lengths: [UInt64: Int] = [:]

    static let name = "lengths.roost"
    private static let magic: [UInt8] = Array("ROOSTLEN".utf8)
    private static let version: UInt8 = 1

    func encode() -> [UInt8] {
        var writer = ByteWriter(reservingCapacity: 16 + 16 * lengths.count)
        writer.varint(UInt64(lengths.count))
        for (firstSequence, length) in lengths.sorted(by: { $0.key < $1.key }) {
            writer.u64(firstSequence)
            writer.varint(UInt64(length))
        }
        return ChecksummedFile.seal(writer.bytes, magic: Self.magic, version: Self.version)
    }

    static func decode(_ bytes: [UInt8]) throws(FormatError) -> SegmentLengths {
        var reader = ByteReader(try ChecksummedFile.open(bytes, magic: magic, version: version))
        var found = SegmentLengths()
        for _ in 0..<(try reader.count(upTo: reader.remaining)) {
            let firstSequence = try reader.u64()
            found.lengths[firstSequence] = try reader.count(upTo: 1 << 30)
        }
        try reader.requireEnd()
        return found
    }
}

extension Log {
    /// The closed segments that are completely synced, oldest first.
    var closedSegments: [UInt32] {
        segments.all.dropLast().filter { LogLocation(segment: $0.firstSequence, length: $0.size) <= durable }.map(
            \.number)
    }

    /// Saves the lengths of the closed segments to disk. Call this method just before you replace a segment with a
    /// rewritten version.
    ///
    /// - Parameter draft: the rewritten version. Its length is saved instead of the old segment's length.
    mutating func writeLengths(with draft: Segment) throws(StorageError) {
        var known = SegmentLengths()
        for number in closedSegments { known.lengths[segments[number].firstSequence] = segments[number].size }
        known.lengths[draft.firstSequence] = draft.size
        guard known != compaction.lengths else { return }
        try ChecksummedFile.replace(SegmentLengths.name, with: known.encode(), in: storage)
        compaction.lengths = known
    }
}
