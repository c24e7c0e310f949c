import Model

/// Builds the new content of a segment that is being rewritten. The content consists of the records to keep and the
/// records recovered from peers.
struct SegmentDraft {
    /// The location of a message in the new file.
    struct Location {
        let topic: TopicGeneration
        let partition: Partition
        let sequence: UInt64
        let position: Int
        let size: Int
    }

    /// Filler that is written in place of records that are still missing. It is deliberately invalid, so that readers
    /// of the segment detect damage there.
    private static let void = [UInt8](repeating: 0, count: 16)

    private(set) var segment: Segment
    private(set) var locations: [Location] = []
    private var file: [UInt8]
    private var writer = BatchWriter()
    private var kept: [Record] = []
    private let durable: LogLocation

    init(of segment: Segment, durable: LogLocation) {
        self.segment = Segment(number: segment.number, firstSequence: segment.firstSequence, size: 0)
        self.segment.isRewritten = true
        self.segment.salt = segment.salt
        self.segment.revision = segment.revision + 1
        self.durable = durable
        file = SegmentFormat.header(ofLength: 0)
        file.reserveCapacity(segment.size)
    }

    /// Appends a record. Records must come in local sequence order.
    mutating func append(_ record: Record, encoded: ArraySlice<UInt8>, sequence: UInt64) {
        writer.append(encoded: encoded, sequence: sequence)
        kept.append(record)
        if writer.length >= Segment.markInterval { flush() }
    }

    /// Writes filler bytes in place of records that are still missing.
    mutating func leaveHole() {
        flush()
        segment.holes.append(file.count..<file.count + Self.void.count)
        file += Self.void
    }

    /// Completes the header and returns the whole file.
    mutating func encoded() -> [UInt8] {
        flush()
        segment.size = file.count
        for (index, byte) in SegmentFormat.header(ofLength: file.count).enumerated() { file[index] = byte }
        return file
    }

    private mutating func flush() {
        guard !writer.isEmpty else { return }
        let base = file.count
        segment.mark(sequence: writer.frames[0].sequence, position: base)
        for (record, frame) in zip(kept, writer.frames) {
            segment.add(record, sequence: frame.sequence)
            guard let message = record.message else {
                segment.systemBytes += frame.size
                continue
            }
            segment.liveBytes += frame.size
            locations.append(
                Location(
                    topic: TopicGeneration(name: message.topic, generation: message.generation),
                    partition: record.partition(of: message), sequence: frame.sequence,
                    position: base + frame.position, size: frame.size))
        }
        file += writer.encoded(durable: durable, salt: segment.salt)
        writer = BatchWriter()
        kept = []
    }
}
