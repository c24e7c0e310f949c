import Model

extension ByteWriter {
    /// Appends the raw bytes of an array. This is portable because all supported processors are little-endian.
    mutating func array(_ numbers: [some FixedWidthInteger & BitwiseCopyable]) {
        numbers.withUnsafeBytes { lengthPrefixed($0) }
    }
}

extension ByteReader {
    /// Reads an array that ``ByteWriter/array(_:)`` wrote. Copies all elements in one operation.
    mutating func array<Number: FixedWidthInteger & BitwiseCopyable>() throws(FormatError) -> [Number] {
        let bytes = try lengthPrefixed()
        let (count, rest) = bytes.count.quotientAndRemainder(dividingBy: MemoryLayout<Number>.stride)
        guard rest == 0 else { throw .invalid("length of an array") }
        return [Number](unsafeUninitializedCapacity: count) { buffer, initialized in
            bytes.withUnsafeBytes { UnsafeMutableRawBufferPointer(buffer).copyMemory(from: $0) }
            initialized = count
        }
    }

    /// Reads a varint that must be in `range`.
    mutating func index(in range: Range<Int>) throws(FormatError) -> Int {
        let index = try count(upTo: .max)
        guard range.contains(index) else { throw .invalid("index") }
        return index
    }
}
