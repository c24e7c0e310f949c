/// Encodes numbers, strings and bytes in the format used on the wire and on disk.
///
/// Integers are big-endian. `varint` is LEB128: 7 bits per byte, least significant first. Strings and byte arrays start
/// with their length as a varint.
package struct ByteWriter {
    package private(set) var bytes: [UInt8]

    package init(reservingCapacity capacity: Int = 64) {
        bytes = []
        if capacity > 0 { bytes.reserveCapacity(capacity) }
    }

    package mutating func u8(_ value: UInt8) { bytes.append(value) }

    package mutating func u16(_ value: UInt16) { fixed(value) }

    package mutating func u32(_ value: UInt32) { fixed(value) }

    package mutating func u64(_ value: UInt64) { fixed(value) }

    package mutating func varint(_ value: UInt64) { Self.forEachByte(ofVarint: value) { bytes.append($0) } }

    @inline(__always)
    static func forEachByte(ofVarint value: UInt64, _ body: (UInt8) -> Void) {
        var rest = value
        while rest >= 0x80 {
            body(UInt8(truncatingIfNeeded: rest) | 0x80)
            rest >>= 7
        }
        body(UInt8(rest))
    }

    /// The number of bytes that ``varint(_:)`` appends.
    package static func size(ofVarint value: UInt64) -> Int {
        max(1, (UInt64.bitWidth - value.leadingZeroBitCount + 6) / 7)
    }

    package mutating func string(_ value: String) {
        var value = value
        value.withUTF8 { lengthPrefixed($0) }
    }

    /// Appends bytes with a length prefix.
    package mutating func lengthPrefixed(_ value: some Collection<UInt8>) {
        varint(UInt64(value.count))
        bytes.append(contentsOf: value)
    }

    /// Removes everything after the first `count` bytes.
    package mutating func truncate(to count: Int) { bytes.removeLast(max(0, bytes.count - count)) }

    /// Appends bytes without a length prefix.
    package mutating func raw(_ value: some Sequence<UInt8>) { bytes.append(contentsOf: value) }

    /// Appends several fields in one step, which is much faster than appending them one by one. Together, the fields
    /// must fit in `limit` bytes.
    @inline(__always)
    mutating func fields(upTo limit: Int, _ write: (inout FieldWriter) -> Void) {
        bytes.append(addingCapacity: limit) { span in
            span.withUnsafeMutableBufferPointer { room, count in
                var fields = FieldWriter(UnsafeMutableRawBufferPointer(room))
                write(&fields)
                count = fields.count
            }
        }
    }

    /// Appends zeros as a placeholder. ``overwrite(_:)`` fills in the real values later.
    package mutating func zeros(_ count: Int) {
        bytes.append(addingCapacity: count) { $0.append(repeating: 0, count: count) }
    }

    /// Lets `change` overwrite the bytes written so far, for example to fill in a length.
    package mutating func overwrite(_ change: (UnsafeMutableRawBufferPointer) -> Void) {
        bytes.withUnsafeMutableBytes(change)
    }

    private mutating func fixed(_ value: some FixedWidthInteger) {
        withUnsafeBytes(of: value.bigEndian) { bytes.append(contentsOf: $0) }
    }
}
