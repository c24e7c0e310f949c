import Model

/// A set of offsets for each partition, stored as ranges. Queue groups use it to track messages that were acknowledged
/// or abandoned out of order.
package struct OffsetRanges: Equatable {
    /// The offsets of each partition. A partition without offsets has no entry.
    private var sets: [Partition: RangeSet<UInt64>] = [:]

    package init() {}

    /// The first byte of the encoding in `compactText`.
    private static let formatVersion: UInt8 = 1
    /// The maximum number of ranges that `compactText` can hold.
    private static let textLimit = 4_096

    package var isEmpty: Bool { sets.isEmpty }

    /// The number of ranges in all partitions.
    package var count: Int { sets.values.reduce(0) { $0 + $1.ranges.count } }

    /// The partitions that have ranges, sorted.
    var partitions: [Partition] { sets.keys.sorted() }

    /// Counts a partition's offsets up to and including `last`.
    func offsetCount(of partition: Partition, through last: UInt64) -> UInt64 {
        let end = last.addingWithSaturation(1)
        var count: UInt64 = 0
        for range in (sets[partition] ?? RangeSet()).ranges where range.lowerBound < end {
            count += min(range.upperBound, end) - range.lowerBound
        }
        return count
    }

    package func contains(_ offset: UInt64, of partition: Partition) -> Bool {
        sets[partition]?.contains(offset) ?? false
    }

    /// Adds the offsets from `first + 1` through `last`, except those in `holes`.
    ///
    /// - Parameter holes: offsets in ascending order.
    package mutating func insert(
        after first: UInt64, through last: UInt64, of partition: Partition, without holes: [UInt64] = []
    ) {
        var ranges: [Range<UInt64>] = []
        var next = first.addingWithSaturation(1)
        for hole in holes where hole >= next && hole <= last {
            if next < hole { ranges.append(next..<hole) }
            next = hole.addingWithSaturation(1)
        }
        // Adding 1 is safe, because `UInt64.max` is never used as an offset.
        let end = last.addingWithSaturation(1)
        if next < end { ranges.append(next..<end) }
        guard !ranges.isEmpty else { return }
        for range in ranges { sets[partition, default: RangeSet()].insert(contentsOf: range) }
    }

    mutating func removeAll(of partition: Partition) { sets[partition] = nil }

    package mutating func formUnion(_ other: OffsetRanges) {
        for (partition, set) in other.sets { sets[partition, default: RangeSet()].formUnion(set) }
    }

    /// Removes the offsets up to `floor`. If a range starts directly after `floor`, removes that range too.
    ///
    /// - Returns: the last offset of that range; `floor` if there is no such range.
    mutating func removePrefix(after floor: UInt64, of partition: Partition) -> UInt64 {
        guard var set = sets[partition] else { return floor }
        let next = floor.addingWithSaturation(1)
        set.remove(contentsOf: 0..<next)
        var reached = floor
        if let first = set.ranges.first, first.lowerBound == next {
            reached = first.upperBound - 1
            set.remove(contentsOf: first)
        }
        sets[partition] = set.isEmpty ? nil : set
        return reached
    }

    /// Keeps only the longest ranges. Among ranges of equal length, it keeps the first ones.
    mutating func keepLongest(_ limit: Int) {
        guard count > limit else { return }
        let all = partitions.flatMap { partition in
            sets[existing: partition].ranges.map { (partition: partition, range: $0) }
        }
        let longest = all.sorted {
            let (left, right) = ($0.range.upperBound - $0.range.lowerBound, $1.range.upperBound - $1.range.lowerBound)
            return (right, $0.partition, $0.range.lowerBound) < (left, $1.partition, $1.range.lowerBound)
        }
        sets = [:]
        for (partition, range) in longest.prefix(limit) {
            sets[partition, default: RangeSet()].insert(contentsOf: range)
        }
    }
}

extension OffsetRanges {
    /// The ranges as base64url text.
    ///
    /// The encoding starts with the format version and the number of partitions. For each partition, it then contains
    /// the node, epoch, generation, number of ranges and the ranges. Each range is two numbers: the gap since the end
    /// of the previous range, and the length.
    package var compactText: String {
        var writer = ByteWriter()
        writer.u8(Self.formatVersion)
        writer.varint(UInt64(sets.count))
        for partition in partitions {
            writer.u64(partition.origin.node.rawValue)
            writer.u64(partition.origin.epoch.rawValue)
            writer.varint(UInt64(partition.generation))
            let ranges = sets[existing: partition].ranges
            writer.varint(UInt64(ranges.count))
            var end: UInt64 = 0
            for range in ranges {
                writer.varint(range.lowerBound - end)
                writer.varint(range.upperBound - range.lowerBound)
                end = range.upperBound
            }
        }
        return base64URLEncode(writer.bytes)
    }

    /// Decodes and validates a string produced by `compactText`.
    package init(compactText: String) throws(FormatError) {
        guard let bytes = base64URLDecode(compactText.utf8) else { throw .invalid("ranges text") }
        var reader = ByteReader(bytes)
        let version = try reader.u8()
        guard version == Self.formatVersion else { throw .unknownVersion(found: version, known: Self.formatVersion) }
        var room = Self.textLimit
        for _ in 0..<(try reader.count(upTo: room)) {
            let origin = try reader.origin()
            let partition = Partition(origin: origin, generation: UInt32(try reader.count(upTo: Int(UInt32.max))))
            let count = try reader.count(upTo: room)
            room -= count
            guard count > 0, sets[partition] == nil else { throw .invalid("ranges") }
            var end: UInt64 = 0
            for _ in 0..<count {
                let (lower, isBeyond) = end.addingReportingOverflow(try reader.varint())
                let (upper, isTooLong) = lower.addingReportingOverflow(try reader.varint())
                // `lower` must be greater than `end`. The first range cannot start at 0, because offsets start at 1. A
                // later range cannot touch the previous one, because the encoder would have merged them.
                guard !isBeyond, !isTooLong, lower > end, upper > lower else { throw .invalid("ranges") }
                sets[partition, default: RangeSet()].insert(contentsOf: lower..<upper)
                end = upper
            }
        }
        try reader.requireEnd()
    }
}
