import Model

/// What the log keeps in memory about one segment file.
package struct Segment: Sendable {
    /// The segment's number. Numbers start at 1 and increase from older to newer segments. They can change when the
    /// indexes are rebuilt.
    package let number: UInt32
    /// The local sequence number in the file's name. No record in the file has a lower number.
    package let firstSequence: UInt64
    package let name: String
    package var size: Int
    /// The total size of the retained messages in this segment, in bytes on disk.
    package var liveBytes = 0
    /// The total size in bytes of the records that are not messages, such as changes to topics or to the cluster's
    /// members. The segment can be deleted despite these records, because a checkpoint preserves their effect.
    var systemBytes = 0
    var lastSequence: UInt64 = 0
    private(set) var recordCount = 0
    /// For each journal, the position of its last record in this segment.
    private(set) var positions = VersionVector()
    /// The position at which each journal starts in this segment; 0 for a journal with no records in the segment.
    /// ``VersionVector`` explains journals.
    private(set) var firstPositions = VersionVector()
    /// A sparse index with one entry per 64 KiB of the file. Each entry describes a batch: the local sequence number of
    /// its first record, and where the batch begins in the file.
    private(set) var marks: [(sequence: UInt64, position: Int)] = []
    /// Damaged byte ranges of the file, ascending.
    var holes: [Range<Int>] = []
    /// Whether the segment was rewritten. Its header then contains its length.
    var isRewritten = false
    /// How many times this process has replaced the segment's file. Data read on another thread is invalid if this
    /// value changed during the read.
    var revision = 0
    /// The salt of the segment's batches; nil if an older build wrote the segment, or if the salt is unknown.
    var salt: BatchSalt?

    static let markInterval = 64 << 10

    init(number: UInt32, firstSequence: UInt64, size: Int) {
        self.number = number
        self.firstSequence = firstSequence
        name = SegmentFormat.name(of: firstSequence)
        self.size = size
    }

    mutating func mark(sequence: UInt64, position: Int) {
        if let last = marks.last, position - last.position < Self.markInterval { return }
        marks.append((sequence, position))
    }

    /// Adds `count` records of one journal to the segment's totals. `record` is the last of these records.
    ///
    /// Add a journal's first record in this segment separately, with a `count` of 1. Otherwise, `firstPositions` would
    /// store the position of a later record.
    mutating func add(_ record: Record, sequence: UInt64, count: Int = 1) {
        lastSequence = max(lastSequence, sequence)
        recordCount += count
        if positions.advance(record.origin, record.slot, to: record.position) == 0 {
            firstPositions.advance(record.origin, record.slot, to: record.position)
        }
    }

    /// Returns the file position at which to start searching for the record with this sequence number.
    func start(for sequence: UInt64) -> Int {
        var low = 0
        var high = marks.count
        while low < high {
            let middle = (low + high) / 2
            if marks[middle].sequence > sequence { high = middle } else { low = middle + 1 }
        }
        return low == 0 ? SegmentFormat.headerSize : marks[low - 1].position
    }
}

extension Segment {
    /// Encodes the segment's properties, except its ``number``, its `revision`, its `salt` and its damaged byte
    /// ranges. To decode them, use ``init(from:number:)``.
    func encode(into writer: inout ByteWriter) {
        writer.varint(firstSequence)
        writer.varint(UInt64(size))
        writer.varint(UInt64(max(0, liveBytes)))
        writer.varint(UInt64(systemBytes))
        writer.varint(lastSequence)
        writer.varint(UInt64(recordCount))
        writer.u8(isRewritten ? 1 : 0)
        positions.encode(into: &writer)
        firstPositions.encode(into: &writer)
        writer.varint(UInt64(marks.count))
        for mark in marks {
            writer.varint(mark.sequence)
            writer.varint(UInt64(mark.position))
        }
    }

    init(from reader: inout ByteReader, number: UInt32) throws(FormatError) {
        let firstSequence = try reader.ordinal()
        self.init(number: number, firstSequence: firstSequence, size: try reader.count(upTo: 1 << 30))
        liveBytes = try reader.count(upTo: size)
        systemBytes = try reader.count(upTo: size)
        lastSequence = try reader.ordinal()
        recordCount = try reader.count(upTo: size)
        isRewritten = try reader.u8() != 0
        positions = try VersionVector.decode(from: &reader)
        firstPositions = try VersionVector.decode(from: &reader)
        for _ in 0..<(try reader.count(upTo: reader.remaining)) {
            let sequence = try reader.ordinal()
            marks.append((sequence, try reader.count(upTo: size)))
        }
    }
}
