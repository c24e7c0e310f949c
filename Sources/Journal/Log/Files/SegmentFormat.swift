import Model

/// A location in the log: a segment file, and a byte offset in that file. `segment` is the first local sequence number
/// in the file. `length` is the offset: the number of bytes before the location.
package struct LogLocation: Hashable, Comparable, Sendable, CustomStringConvertible {
    package let segment: UInt64
    package let length: Int

    package init(segment: UInt64, length: Int) {
        self.segment = segment
        self.length = length
    }

    /// The start of the log, before the first segment.
    package static let start = LogLocation(segment: 0, length: 0)

    package static func < (left: LogLocation, right: LogLocation) -> Bool {
        (left.segment, left.length) < (right.segment, right.length)
    }

    package var description: String { "\(SegmentFormat.name(of: segment)) at byte \(length)" }
}

/// The format of a segment file: a header and then batches. Integers are big-endian.
///
/// The segment header has two halves of 16 bytes. The first half holds a magic number, the version and a CRC. The
/// second half holds the location where the previous segment ends, and a CRC. A rewritten segment stores two other
/// values in place of that location: the marker 2⁶⁴ − 1 and its own length.
///
/// A batch consists of a 36-byte header and frames. The batch header contains:
///
/// - a magic number
/// - the total length of the frames
/// - the ``BatchSalt``, or in old segments the number of records
/// - the first local sequence number
/// - the location up to which the log was durable when the batch was written
/// - a CRC
///
/// A frame consists of the payload's length, a CRC and the payload. The CRC covers the length and the payload. The
/// payload is the local sequence number (8 bytes), followed by the encoded record.
enum SegmentFormat {
    static let version: UInt8 = 1
    static let headerSize = 32
    static let batchHeaderSize = 36
    static let frameHeaderSize = 8
    static let sequenceSize = 8
    private static let magic: [UInt8] = Array("ROOSTLOG".utf8)
    static let batchMagic: UInt32 = 0x5242_5431

    static func name(of firstSequence: UInt64) -> String { "log-\(hexadecimal(firstSequence, digits: 16)).roost" }

    /// Extracts a segment's first local sequence number from its file name. Returns nil if the file is not a segment.
    static func firstSequence(in name: String) -> UInt64? {
        guard name.hasPrefix("log-"), name.hasSuffix(".roost"), name.utf8.count == 26 else { return nil }
        return UInt64(name.dropFirst(4).dropLast(6), radix: 16).flatMap { $0 < ByteReader.ordinalLimit ? $0 : nil }
    }

    /// The header of a new segment. `previous` is the end of the preceding segment.
    static func header(after previous: LogLocation) -> [UInt8] {
        var header = magic
        header.append(integer: UInt32(version))
        header.append(integer: CRC32C.checksum(header))
        var location: [UInt8] = []
        location.append(integer: previous.segment)
        location.append(integer: UInt32(previous.length))
        return header + location + checksum(of: location)
    }

    /// The header of a rewritten segment. `length` is the segment's total length in bytes.
    static func header(ofLength length: Int) -> [UInt8] {
        header(after: LogLocation(segment: .max, length: length))
    }

    private static func checksum(of bytes: [UInt8]) -> [UInt8] {
        var checksum: [UInt8] = []
        checksum.append(integer: CRC32C.checksum(bytes))
        return checksum
    }

    /// The result of checking a segment's header.
    enum HeaderVerdict: Equatable {
        case valid(after: LogLocation)
        /// Too short or damaged.
        case damaged
        case unknownVersion(UInt8)
    }

    static func verdict(onHeader bytes: [UInt8]) -> HeaderVerdict {
        guard bytes.count >= headerSize, Array(bytes[..<8]) == magic else { return .damaged }
        guard Array(bytes[12..<16]) == checksum(of: Array(bytes[..<12])) else { return .damaged }
        return bytes.withUnsafeBytes { raw in
            let found = raw.integer(at: 8, as: UInt32.self)
            guard found == UInt32(version) else { return .unknownVersion(UInt8(clamping: found)) }
            guard Array(bytes[28..<32]) == checksum(of: Array(bytes[16..<28])) else { return .damaged }
            return .valid(
                after: LogLocation(
                    segment: raw.integer(at: 16, as: UInt64.self), length: Int(raw.integer(at: 24, as: UInt32.self))))
        }
    }

    /// A batch's header.
    struct BatchHeader: Equatable {
        let bodyLength: Int
        let salt: BatchSalt?
        let firstSequence: UInt64
        let durable: LogLocation

        var totalLength: Int { SegmentFormat.batchHeaderSize + bodyLength }
    }

    /// Reads a batch header. Returns nil if it is incomplete or damaged.
    static func batchHeader(in bytes: UnsafeRawBufferPointer, at position: Int) -> BatchHeader? {
        guard position + batchHeaderSize <= bytes.count, bytes.integer(at: position, as: UInt32.self) == batchMagic
        else {
            return nil
        }
        let covered = UnsafeRawBufferPointer(rebasing: bytes[position..<position + 32])
        guard CRC32C.checksum(covered) == bytes.integer(at: position + 32, as: UInt32.self) else { return nil }
        return BatchHeader(
            bodyLength: Int(bytes.integer(at: position + 4, as: UInt32.self)),
            salt: BatchSalt(field: bytes.integer(at: position + 8, as: UInt32.self)),
            firstSequence: bytes.integer(at: position + 12, as: UInt64.self),
            durable: LogLocation(
                segment: bytes.integer(at: position + 20, as: UInt64.self),
                length: Int(bytes.integer(at: position + 28, as: UInt32.self))))
    }

    /// Searches for the next batch header after damage at `position`. Returns the end of `bytes` if there is none.
    ///
    /// - Parameter salt: the salt that the header must have; nil to accept any header.
    static func nextBatch(in bytes: UnsafeRawBufferPointer, after position: Int, salt: BatchSalt?) -> Int {
        var candidate = position + 1
        while candidate + batchHeaderSize <= bytes.count {
            if let header = batchHeader(in: bytes, at: candidate), salt == nil || header.salt == salt {
                return candidate
            }
            candidate += 1
        }
        return bytes.count
    }
}

extension UnsafeRawBufferPointer {
    /// Reads a big-endian integer.
    func integer<Value: FixedWidthInteger>(at offset: Int, as type: Value.Type) -> Value {
        Value(bigEndian: loadUnaligned(fromByteOffset: offset, as: type))
    }
}

extension [UInt8] {
    /// Appends a big-endian integer.
    mutating func append(integer: some FixedWidthInteger) {
        Swift.withUnsafeBytes(of: integer.bigEndian) { append(contentsOf: $0) }
    }
}
