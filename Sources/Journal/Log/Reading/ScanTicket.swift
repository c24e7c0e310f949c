import Model

/// The part of a segment that a scan needs next. Any thread can read it while the log stays in use.
package struct ScanTicket: Sendable {
    let segment: Segment
    let position: Int
    let scan: JournalRead

    /// Reads until there are enough records for the scan, or until the limit on the bytes per scan is reached.
    package func perform(on storage: any Storage) throws(StorageError) -> ScanBuffer {
        var buffer = ScanBuffer(segment: segment.number, revision: segment.revision)
        var (position, length) = (position, RecordReader.windowSize)
        var (budget, wanted) = (Log.scanBudget, scan.byteLimit)
        repeat {
            let step = try SegmentStep(of: segment, at: position, length: length, in: storage)
            buffer.steps.append((position, length, step))
            budget -= max(1, step.bytes.count)
            for case .frame(let sequence, _, _, let range) in step.found
            where sequence >= scan.from && Log.origin(of: step.bytes, range) == scan.origin {
                wanted -= range.count
            }
            (position, length) = (step.next, step.length)
        } while position < segment.size && budget > 0 && wanted >= 0
        return buffer
    }
}

/// What a ``ScanTicket`` has read.
package struct ScanBuffer: Sendable {
    fileprivate let segment: UInt32
    fileprivate let revision: Int
    fileprivate var steps: [(position: Int, length: Int, step: SegmentStep)] = []

    /// A part of a segment; nil if it was not read, or if the segment has been rewritten since the ticket was made.
    func step(of segment: Segment, at position: Int, length: Int) -> SegmentStep? {
        guard segment.number == self.segment, segment.revision == revision else { return nil }
        return steps.first { $0.position == position && $0.length == length }?.step
    }
}

/// The result of a scan that does not access the disk.
package enum ScanOutcome: Sendable {
    case chunk(JournalChunk)
    /// The caller must perform the ticket, and scan again with its result.
    case needsDisk(ScanTicket)
}
