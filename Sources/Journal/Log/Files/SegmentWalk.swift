import Model

/// Iterates over the batches and frames in a part of a segment and checks every checksum.
///
/// When the iterator finds damaged bytes, it skips them and continues with the next valid batch header, or with the
/// next valid frame of the same batch.
struct SegmentWalk {
    /// A batch header, a frame or a damaged range.
    enum Found: Equatable {
        case batch(SegmentFormat.BatchHeader, at: Int)
        /// A record's frame. `record` is the range of the encoded record in the buffer passed to `next(in:)`.
        case frame(sequence: UInt64, position: Int, size: Int, record: Range<Int>)
        case damage(Range<Int>)
    }

    /// The smallest unit that a disk writes or loses, in bytes.
    private static let sectorSize = 512

    private let base: Int
    /// The salt of the latest batch; nil if that batch has none. Older builds write no salt, so after a downgrade a
    /// segment can continue with unsalted batches.
    private var salt: BatchSalt?
    private var position: Int
    private var batchEnd = 0
    /// If the input ended in the middle of a batch, this is the batch's position in the file and its full length.
    private(set) var unfinished: (position: Int, length: Int)?

    /// - Parameters:
    /// - base: the position in the segment file where the buffer passed to `next(in:)` begins.
    /// - start: the offset in that buffer where the first batch begins.
    /// - salt: the segment's salt.
    init(base: Int, start: Int = 0, salt: BatchSalt?) {
        self.salt = salt
        self.base = base
        position = start
    }

    /// Returns the next batch header, frame or damaged range in `bytes`. Returns nil at the end of the input.
    mutating func next(in bytes: UnsafeRawBufferPointer) -> Found? {
        if position < batchEnd { return frame(in: bytes) }
        guard position < bytes.count, unfinished == nil else { return nil }
        if let header = SegmentFormat.batchHeader(in: bytes, at: position) {
            salt = header.salt
            guard position + header.totalLength <= bytes.count else {
                unfinished = (base + position, header.totalLength)
                return nil
            }
            defer {
                batchEnd = position + header.totalLength
                position += SegmentFormat.batchHeaderSize
            }
            return .batch(header, at: base + position)
        }
        let start = position
        position = SegmentFormat.nextBatch(in: bytes, after: position, salt: salt)
        return .damage(base + start..<base + position)
    }

    private mutating func frame(in bytes: UnsafeRawBufferPointer) -> Found {
        if let size = frameSize(in: bytes, at: position) {
            defer { position += size }
            let payload = position + SegmentFormat.frameHeaderSize
            return .frame(
                sequence: bytes.integer(at: payload, as: UInt64.self), position: base + position, size: size,
                record: payload + SegmentFormat.sequenceSize..<position + size)
        }
        // The frame is damaged, but its length field may be intact. Use that length to locate the next frame, and
        // continue there if that frame is valid. Otherwise, skip the rest of the batch.
        let start = position
        position = batchEnd
        // Do not trust the frame's length field if its four bytes lie in two disk sectors. If one sector was lost, the
        // length may be too small. It would then point into the payload, where a client may have put a forged frame.
        let isInOneSector = (base + start) % Self.sectorSize + MemoryLayout<UInt32>.size <= Self.sectorSize
        if isInOneSector, start + SegmentFormat.frameHeaderSize <= batchEnd {
            let next = start + SegmentFormat.frameHeaderSize + Int(bytes.integer(at: start, as: UInt32.self))
            if next < batchEnd, frameSize(in: bytes, at: next) != nil { position = next }
        }
        return .damage(base + start..<base + position)
    }

    /// The size of the frame at `position` in the current batch; nil if it is damaged.
    private func frameSize(in bytes: UnsafeRawBufferPointer, at position: Int) -> Int? {
        Self.frameSize(in: bytes, at: position, end: batchEnd)
    }

    /// The size of the frame at `position`; nil if it is damaged or extends past `end`.
    static func frameSize(in bytes: UnsafeRawBufferPointer, at position: Int, end: Int) -> Int? {
        guard position + SegmentFormat.frameHeaderSize + SegmentFormat.sequenceSize <= end else { return nil }
        let length = Int(bytes.integer(at: position, as: UInt32.self))
        let payload = position + SegmentFormat.frameHeaderSize
        guard length >= SegmentFormat.sequenceSize, payload + length <= end else { return nil }
        var checksum = CRC32C.checksum(UnsafeRawBufferPointer(rebasing: bytes[position..<position + 4]))
        checksum = CRC32C.checksum(UnsafeRawBufferPointer(rebasing: bytes[payload..<payload + length]), after: checksum)
        guard checksum == bytes.integer(at: position + 4, as: UInt32.self) else { return nil }
        // Real sequence numbers never reach this limit. A higher number means damage, even if the checksum is correct.
        guard bytes.integer(at: payload, as: UInt64.self) < ByteReader.ordinalLimit else { return nil }
        return SegmentFormat.frameHeaderSize + length
    }
}
