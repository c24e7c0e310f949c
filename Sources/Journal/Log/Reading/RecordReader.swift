import Model

/// Reads the records of index entries, from memory or from disk.
struct RecordReader {
    private let log: Log
    private let ring: RecordRun?
    private var window: [UInt8] = []
    private var windowStart = 0
    private var windowSegment: UInt32 = 0
    private var windowCount = 0

    /// Whether this read has used its disk read budget: 32 windows, or 4 MiB.
    var isExhausted: Bool { windowCount >= 32 }

    /// How many bytes are read from disk at once.
    static let windowSize = 128 << 10

    init(log: borrowing Log, ring: RecordRun?) {
        self.log = copy log
        self.ring = ring
    }

    /// The record of an entry; nil if it is damaged.
    mutating func record(of entry: Entry) throws(StorageError) -> Sequenced? {
        if entry.segment == 0 { return ring?.record(at: entry.sequence) }
        if let cached = log.cache.record(at: entry.sequence) { return cached }
        guard let segment = log.segments.find(entry.segment) else { return nil }
        let position = Int(entry.position)
        let size = Int(entry.size)
        guard position + size <= segment.size else { return nil }
        if windowSegment != entry.segment || position < windowStart || position + size > windowStart + window.count {
            window = try log.storage.read(segment.name, at: position, count: max(size, Self.windowSize))
            windowCount += 1
            windowStart = position
            windowSegment = entry.segment
        }
        let start = position - windowStart
        guard start + size <= window.count else { return nil }
        let isWhole = window.withUnsafeBytes { SegmentWalk.frameSize(in: $0, at: start, end: start + size) == size }
        guard isWhole else { return nil }
        var reader = ByteReader(window[start + SegmentFormat.frameHeaderSize..<start + size])
        do {
            guard try reader.u64() == entry.sequence else { return nil }
            return Sequenced(sequence: entry.sequence, record: try Record.decode(from: &reader))
        } catch {
            return nil
        }
    }
}
