/// Encodes fields as ``ByteWriter`` does, but into a buffer of fixed size. See ``ByteWriter/fields(upTo:_:)``.
struct FieldWriter {
    private let buffer: UnsafeMutableRawBufferPointer
    /// The number of bytes written so far.
    private(set) var count = 0

    /// The maximum size of a number or a length prefix, in bytes.
    static let numberLimit = 10

    init(_ buffer: UnsafeMutableRawBufferPointer) {
        self.buffer = buffer
    }

    @inline(__always)
    mutating func u8(_ value: UInt8) { advance(by: 1).storeBytes(of: value, as: UInt8.self) }

    @inline(__always)
    mutating func u64(_ value: UInt64) { advance(by: 8).storeBytes(of: value.bigEndian, as: UInt64.self) }

    @inline(__always)
    mutating func varint(_ value: UInt64) { ByteWriter.forEachByte(ofVarint: value) { u8($0) } }

    @inline(__always)
    mutating func string(_ value: String) {
        var value = value
        value.withUTF8 { lengthPrefixed($0) }
    }

    @inline(__always)
    mutating func lengthPrefixed(_ bytes: UnsafeBufferPointer<UInt8>) {
        varint(UInt64(bytes.count))
        if let start = bytes.baseAddress { advance(by: bytes.count).copyMemory(from: start, byteCount: bytes.count) }
    }

    /// Reserves the next `size` bytes and returns their address.
    @inline(__always)
    private mutating func advance(by size: Int) -> UnsafeMutableRawPointer {
        precondition(size <= buffer.count - count, "the buffer has room for all fields")
        defer { count += size }
        return buffer.baseAddress! + count
    }
}
