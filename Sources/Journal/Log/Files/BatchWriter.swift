import Model

/// Encodes a batch of records and tracks the byte position of each frame.
struct BatchWriter {
    /// The location of a frame in the batch.
    struct Frame {
        let sequence: UInt64
        /// The position of the frame, in bytes from the start of the batch.
        let position: Int
        let size: Int
    }

    private(set) var frames: [Frame] = []
    private var writer: ByteWriter

    init(reservingCapacity capacity: Int = 4_096, frames count: Int = 0) {
        frames.reserveCapacity(count)
        writer = ByteWriter(reservingCapacity: capacity)
        writer.zeros(SegmentFormat.batchHeaderSize)
    }

    var isEmpty: Bool { frames.isEmpty }
    var length: Int { writer.bytes.count }

    mutating func append(_ record: Record, sequence: UInt64) {
        appendFrame(sequence: sequence) { record.encode(into: &$0) }
    }

    mutating func append(encoded: ArraySlice<UInt8>, sequence: UInt64) {
        appendFrame(sequence: sequence) { $0.raw(encoded) }
    }

    /// Encodes a record directly into the batch. Then fills in the frame's header fields, which come before the record.
    private mutating func appendFrame(sequence: UInt64, record encode: (inout ByteWriter) -> Void) {
        let start = length
        writer.zeros(SegmentFormat.frameHeaderSize + SegmentFormat.sequenceSize)
        encode(&writer)
        writer.overwrite { all in
            let payload = start + SegmentFormat.frameHeaderSize
            all.storeBytes(of: UInt32(all.count - payload).bigEndian, toByteOffset: start, as: UInt32.self)
            all.storeBytes(of: sequence.bigEndian, toByteOffset: payload, as: UInt64.self)
            var checksum = CRC32C.checksum(UnsafeRawBufferPointer(rebasing: all[start..<start + 4]))
            checksum = CRC32C.checksum(UnsafeRawBufferPointer(rebasing: all[payload...]), after: checksum)
            all.storeBytes(of: checksum.bigEndian, toByteOffset: start + 4, as: UInt32.self)
        }
        frames.append(Frame(sequence: sequence, position: start, size: length - start))
    }

    /// Completes the header and returns the encoded batch.
    ///
    /// - Parameter durable: how far the log has been synced to disk. The header stores this location.
    mutating func encoded(durable: LogLocation, salt: BatchSalt?) -> [UInt8] {
        var header: [UInt8] = []
        header.reserveCapacity(SegmentFormat.batchHeaderSize)
        header.append(integer: SegmentFormat.batchMagic)
        header.append(integer: UInt32(length - SegmentFormat.batchHeaderSize))
        header.append(integer: salt?.field ?? UInt32(frames.count))
        header.append(integer: frames.first?.sequence ?? 0)
        header.append(integer: durable.segment)
        header.append(integer: UInt32(durable.length))
        header.append(integer: CRC32C.checksum(header))
        writer.overwrite { $0.copyBytes(from: header) }
        return writer.bytes
    }
}
