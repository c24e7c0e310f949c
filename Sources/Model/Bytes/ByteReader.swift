/// Why bytes could not be decoded.
package enum FormatError: Error, Equatable, Sendable, CustomStringConvertible {
    /// The bytes end in the middle of a field.
    case truncated
    /// A field has an invalid value. The text names the field.
    case invalid(String)
    /// The data has a format version that this build cannot read.
    case unknownVersion(found: UInt8, known: UInt8)

    package var description: String {
        switch self {
        case .truncated: "the data is truncated"
        case .invalid(let field): "\(field) is not valid"
        case .unknownVersion(let found, let known):
            "format version \(found) is unknown; this build reads version \(known)"
        }
    }
}

/// Decodes what ``ByteWriter`` encoded. Checks every length before using it.
package struct ByteReader {
    private let bytes: ArraySlice<UInt8>
    private var position: Int

    package init(_ bytes: [UInt8]) { self.init(bytes[...]) }

    package init(_ bytes: ArraySlice<UInt8>) {
        self.bytes = bytes
        position = bytes.startIndex
    }

    package var remaining: Int { bytes.endIndex - position }

    package var isAtEnd: Bool { remaining == 0 }

    package mutating func u8() throws(FormatError) -> UInt8 {
        guard remaining >= 1 else { throw .truncated }
        defer { position += 1 }
        return bytes[position]
    }

    package mutating func u16() throws(FormatError) -> UInt16 { try fixed() }

    package mutating func u32() throws(FormatError) -> UInt32 { try fixed() }

    package mutating func u64() throws(FormatError) -> UInt64 { try fixed() }

    package mutating func varint() throws(FormatError) -> UInt64 {
        var value: UInt64 = 0
        var shift: UInt64 = 0
        while true {
            let byte = try u8()
            guard shift < 63 || (shift == 63 && byte <= 1) else { throw .invalid("varint") }
            value |= UInt64(byte & 0x7F) << shift
            if byte < 0x80 { return value }
            shift += 7
        }
    }

    /// The upper bound for decoded counters such as positions, offsets and versions. Real values stay far below it. The
    /// bound ensures that the sum of two counters cannot overflow.
    package static let ordinalLimit: UInt64 = 1 << 56

    /// Reads a varint below ``ordinalLimit``.
    package mutating func ordinal() throws(FormatError) -> UInt64 {
        let value = try varint()
        guard value < Self.ordinalLimit else { throw .invalid("number in a series") }
        return value
    }

    /// Reads a topic generation. Rejects `UInt32.max`, so that the next generation cannot overflow.
    package mutating func generation() throws(FormatError) -> UInt32 { UInt32(try count(upTo: Int(UInt32.max) - 1)) }

    /// Reads a varint that is a count or a length. Throws if it is above `limit`.
    package mutating func count(upTo limit: Int) throws(FormatError) -> Int {
        let value = try varint()
        guard value <= UInt64(limit) else { throw .invalid("length") }
        return Int(value)
    }

    package mutating func string() throws(FormatError) -> String {
        let text = try read(try count(upTo: remaining)) { run -> String? in
            // Fast path: most text is ASCII and needs no UTF-8 validation.
            run.allSatisfy { $0 < 0x80 } ? String(decoding: run, as: UTF8.self) : String(validating: run, as: UTF8.self)
        }
        guard let text else { throw .invalid("UTF-8 text") }
        return text
    }

    /// Reads a string. This is faster than ``string()`` if the string has the same bytes as `expected`.
    @inline(__always)
    mutating func string(expecting expected: String) throws(FormatError) -> String {
        skip(expected) ? expected : try string()
    }

    /// Skips the next string if it has the same bytes as `text`, and returns whether it did. It never skips a string of
    /// 128 bytes or more.
    @inline(__always)
    mutating func skip(_ text: String) -> Bool {
        var text = text
        let (start, count) = (position - bytes.startIndex, text.utf8.count)
        guard count < 0x80, count < remaining else { return false }
        let isSame = bytes.withUnsafeBufferPointer { bytes in
            let next = UnsafeRawBufferPointer(UnsafeBufferPointer(rebasing: bytes[start + 1..<start + 1 + count]))
            return bytes[start] == count && text.withUTF8 { Self.areEqual(UnsafeRawBufferPointer($0), next) }
        }
        if isSame { position += 1 + count }
        return isSame
    }

    /// Compares two buffers of the same size, eight bytes at a time.
    package static func areEqual(_ left: UnsafeRawBufferPointer, _ right: UnsafeRawBufferPointer) -> Bool {
        guard left.count >= 8 else { return left.elementsEqual(right) }
        func isSameWord(at offset: Int) -> Bool {
            left.loadUnaligned(fromByteOffset: offset, as: UInt64.self)
                == right.loadUnaligned(fromByteOffset: offset, as: UInt64.self)
        }
        // The last word may overlap the one before it.
        return (0..<left.count / 8).allSatisfy { isSameWord(at: 8 * $0) } && isSameWord(at: left.count - 8)
    }

    package mutating func lengthPrefixed() throws(FormatError) -> ArraySlice<UInt8> {
        try raw(try count(upTo: remaining))
    }

    /// Reads bytes with a length prefix into a new array.
    mutating func copiedLengthPrefixed() throws(FormatError) -> [UInt8] {
        try read(try count(upTo: remaining)) { Array($0) }
    }

    /// Passes bytes with a length prefix to `body`, without copying them.
    @inline(__always)
    mutating func withLengthPrefixed(_ body: (UnsafeRawBufferPointer) -> Void) throws(FormatError) {
        try read(try count(upTo: remaining)) { body(UnsafeRawBufferPointer($0)) }
    }

    package mutating func raw(_ count: Int) throws(FormatError) -> ArraySlice<UInt8> {
        guard count >= 0, count <= remaining else { throw .truncated }
        defer { position += count }
        return bytes[position..<position + count]
    }

    /// Throws if bytes are left after the last field.
    package func requireEnd() throws(FormatError) {
        guard isAtEnd else { throw .invalid("trailing bytes") }
    }

    @inline(__always)
    private mutating func fixed<Value: FixedWidthInteger & BitwiseCopyable>() throws(FormatError) -> Value {
        try read(MemoryLayout<Value>.size) {
            Value(bigEndian: UnsafeRawBufferPointer($0).loadUnaligned(as: Value.self))
        }
    }

    /// Passes the next `count` bytes to `convert` without copying them. Unlike a slice, the buffer pointer needs no
    /// reference counting.
    @inline(__always)
    private mutating func read<Value>(
        _ count: Int, _ convert: (UnsafeBufferPointer<UInt8>) -> Value
    ) throws(FormatError) -> Value {
        guard count <= remaining else { throw .truncated }
        let start = position - bytes.startIndex
        position += count
        return bytes.withUnsafeBufferPointer { convert(UnsafeBufferPointer(rebasing: $0[start..<start + count])) }
    }
}
