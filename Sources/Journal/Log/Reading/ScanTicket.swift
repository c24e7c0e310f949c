import Model

/// A request to read the next part of a segment while scanning the log. Any thread can perform the read, even while the
/// log is in use.
package struct ScanTicket: Sendable {
    let segment: Segment
    let position: Int
    let scan: JournalRead

    /// Reads from disk until it has enough records for the scan or reaches the scan's byte limit.
    package func perform(on storage: any Storage) throws(StorageError) -> ScanBuffer {
        var buffer = ScanBuffer(segment: segment.number, revision: segment.revision)
        var (position, length) = (position, RecordReader.windowSize)
        var (budget, wanted) = (Log.scanBudget, scan.byteLimit)
        var hasAdvanced = false
        repeat {
            let step = try SegmentStep(of: segment, at: position, length: length, in: storage)
            buffer.steps.append((position, length, step))
            budget -= max(1, step.bytes.count)
            for case .frame(let sequence, _, _, let range) in step.found where sequence >= scan.from {
                hasAdvanced = true
                if Log.origin(of: step.bytes, range) == scan.origin { wanted -= range.count }
            }
            (position, length) = (step.next, step.length)
        } while position < segment.size && (budget > 0 || !hasAdvanced) && wanted >= 0
        return buffer
    }
}

/// What a ``ScanTicket`` has read.
package struct ScanBuffer: Sendable {
    fileprivate let segment: UInt32
    fileprivate let revision: Int
    fileprivate var steps: [(position: Int, length: Int, step: SegmentStep)] = []

    /// Returns the data that was read from `segment` at `position`. Returns nil if this buffer does not have that data,
    /// or if the segment's file has been replaced and the data is out of date.
    func step(of segment: Segment, at position: Int, length: Int) -> SegmentStep? {
        guard segment.number == self.segment, segment.revision == revision else { return nil }
        return steps.first { $0.position == position && $0.length == length }?.step
    }
}

/// The result of trying to answer a scan from memory, without reading the disk.
package enum ScanOutcome: Sendable {
    case chunk(JournalChunk)
    /// The scan needs data from the disk. The caller must perform the read that the ticket describes, and then scan
    /// again with the result.
    case needsDisk(ScanTicket)
    /// The next record's topic has pending removals. Scan again after ``Log/continueRemovals()``.
    case awaitsRemoval
}
