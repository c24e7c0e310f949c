import Model

/// What the log keeps in memory about one segment file.
package struct Segment: Sendable {
    /// The segment's number, from 1; valid until the indexes are rebuilt. Numbers ascend with `firstSequence`.
    package let number: UInt32
    /// The sequence in the file's name. No record in the file has a lower one.
    package let firstSequence: UInt64
    package let name: String
    package var size: Int
    /// The bytes of frames whose messages are still retained.
    package var liveBytes = 0
    /// The total size of the system records in bytes. They do not prevent the segment's deletion, because a checkpoint
    /// preserves their effect.
    var systemBytes = 0
    var lastSequence: UInt64 = 0
    private(set) var recordCount = 0
    /// The highest position of each journal in this segment, by origin, indexed by slot.
    private(set) var positions: [Origin: [UInt64]] = [:]
    /// The lowest position of each journal in this segment, by origin, indexed by slot; 0 for none.
    private(set) var firstPositions: [Origin: [UInt64]] = [:]
    /// A sparse index: the first sequence and the file position of one batch per 64 KiB.
    private(set) var marks: [(sequence: UInt64, position: Int)] = []
    /// Damaged byte ranges of the file, ascending.
    var holes: [Range<Int>] = []
    /// Whether the segment was rewritten. Its header then contains its length.
    var isRewritten = false
    /// How many times this process has replaced the file. If this number changes while another thread reads the file,
    /// the result of that read is invalid.
    var revision = 0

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

    mutating func add(_ record: Record, sequence: UInt64) {
        lastSequence = max(lastSequence, sequence)
        recordCount += 1
        let index = Int(record.slot.index)
        // System records that were received in a snapshot have no position.
        if record.position > 0 {
            let isFirst = Self.set(&positions[record.origin, default: Self.none][index], to: record.position) == 0
            if isFirst { firstPositions[record.origin, default: Self.none][index] = record.position }
        }
    }

    private static let none = [UInt64](repeating: 0, count: Slot.count)

    /// Sets a position and returns the previous one.
    private static func set(_ last: inout UInt64, to position: UInt64) -> UInt64 {
        defer { last = position }
        return last
    }

    /// Where to start reading the file to find the records from this local sequence onward.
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
    /// Encodes everything except the number and the damaged ranges. ``init(from:number:)`` reads it.
    func encode(into writer: inout ByteWriter) {
        writer.varint(firstSequence)
        writer.varint(UInt64(size))
        writer.varint(UInt64(max(0, liveBytes)))
        writer.varint(UInt64(systemBytes))
        writer.varint(lastSequence)
        writer.varint(UInt64(recordCount))
        writer.u8(isRewritten ? 1 : 0)
        for journals in [positions, firstPositions] {
            writer.varint(UInt64(journals.count))
            for (origin, positions) in journals {
                writer.origin(origin)
                for position in positions { writer.varint(position) }
            }
        }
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
        func journals() throws(FormatError) -> [Origin: [UInt64]] {
            var journals: [Origin: [UInt64]] = [:]
            for _ in 0..<(try reader.count(upTo: reader.remaining)) {
                let origin = try reader.origin()
                var positions: [UInt64] = []
                for _ in 0..<Slot.count { positions.append(try reader.varint()) }
                journals[origin] = positions
            }
            return journals
        }
        positions = try journals()
        firstPositions = try journals()
        for _ in 0..<(try reader.count(upTo: reader.remaining)) {
            let sequence = try reader.ordinal()
            marks.append((sequence, try reader.count(upTo: size)))
        }
    }
}
