import Model

/// The result of one disk read from a segment: the bytes, and the batches and frames found in them.
struct SegmentStep {
    /// The bytes that were read. The byte range of each record in ``found`` refers to this array.
    let bytes: [UInt8]
    /// The batch headers, frames and damaged ranges that were read, in file order. A batch that extends past the end of
    /// the read does not count as damage.
    private(set) var found: [SegmentWalk.Found] = []
    /// The file position at which the next read starts. It equals the segment's size once the whole segment has been
    /// read.
    private(set) var next: Int
    private(set) var length = RecordReader.windowSize

    /// Reads a part of a segment. `position` must be the start of a batch or of a damaged range.
    ///
    /// - Parameter isAfresh: whether to read from the disk instead of the page cache.
    init(
        of segment: Segment, at position: Int, length wanted: Int, in storage: any Storage, isAfresh: Bool = false
    ) throws(StorageError) {
        let count = min(wanted, segment.size - position)
        do {
            bytes =
                isAfresh
                ? try storage.readUncached(segment.name, at: position, count: count)
                : try storage.read(segment.name, at: position, count: count)
        } catch StorageError.missing {
            bytes = []
        }
        var walk = SegmentWalk(base: position, salt: segment.salt)
        let end = position + bytes.count
        next = end
        bytes.withUnsafeBytes { window in
            while let each = walk.next(in: window) {
                if case .damage(let range) = each, range.upperBound == end, end < segment.size, bytes.count == count {
                    // The bytes at the end of this read look damaged, but they may just be the first part of a batch
                    // header. So the next step reads them again.
                    next = max(range.lowerBound, end - SegmentFormat.batchHeaderSize + 1)
                    // If a step starts at a batch header, it trusts that header without checking its salt. But a header
                    // inside a damaged range could be forged. So if `next` points at one, start a byte earlier.
                    if next > range.lowerBound,
                        window.integer(at: next - position, as: UInt32.self) == SegmentFormat.batchMagic
                    {
                        next -= 1
                    }
                    if next > range.lowerBound { found.append(.damage(range.lowerBound..<next)) }
                } else {
                    found.append(each)
                }
            }
        }
        if let unfinished = walk.unfinished {
            let isCut = unfinished.position + unfinished.length > segment.size || bytes.count < count
            if !isCut {
                next = unfinished.position
                length = max(RecordReader.windowSize, unfinished.length)
                return
            }
            found.append(.damage(unfinished.position..<segment.size))
            next = segment.size
        } else if bytes.count < count {
            found.append(.damage(end..<segment.size))
            next = segment.size
        }
    }
}
