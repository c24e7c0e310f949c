/// The first line and the headers of an HTTP/1 message (RFC 9112 §2).
struct HeadLines {
    /// The length in bytes of the request line or status line, without its CRLF. The line is printable ASCII.
    let startLength: Int
    /// The headers.
    let fields: HeaderFields
    /// The length in bytes of the first line and the headers, including the empty line after them.
    let count: Int

    /// Parses the head, which ends with an empty line. Returns `nil` if more bytes are needed.
    static func parse(_ bytes: UnsafeRawBufferPointer, limit: Int) throws(HeadError) -> HeadLines? {
        guard let count = end(bytes, limit: limit) else {
            guard bytes.count < limit else { throw .tooLarge(limit: limit) }
            return nil
        }
        // The loops below cannot read past the end of the head: every scan stops at a CR, and the head ends with CRLF.
        var startLength = 0
        while (0x20...0x7E).contains(bytes[startLength]) { startLength += 1 }
        guard isLineBreak(at: startLength, in: bytes) else { throw .startLineInvalid }
        var fields: [HeaderFields.Field] = []
        fields.reserveCapacity(usualFieldCount)
        var next = startLength + 2
        while next < count - 2 {
            guard let field = field(at: &next, in: bytes) else { throw .fieldInvalid(line: fields.count + 1) }
            fields.append(field)
        }
        let head = Array(UnsafeRawBufferPointer(rebasing: bytes[..<count]))
        return HeadLines(startLength: startLength, fields: HeaderFields(fields, in: head), count: count)
    }

    private static func isLineBreak(at index: Int, in bytes: UnsafeRawBufferPointer) -> Bool {
        bytes[index] == 0x0D && bytes[index + 1] == 0x0A
    }

    /// Browsers send about this many headers.
    private static let usualFieldCount = 16

    /// Returns the offset just after the empty line that ends the headers. Returns `nil` if the first `limit` bytes do
    /// not contain that line.
    private static func end(_ bytes: UnsafeRawBufferPointer, limit: Int) -> Int? {
        let count = min(bytes.count, limit)
        var last = 3
        while last < count {
            if bytes[last] > 0x0D {
                // This byte is neither CR nor LF, so CRLF CRLF cannot end here or in the next three bytes.
                last += 4
            } else if isLineBreak(at: last - 1, in: bytes), isLineBreak(at: last - 3, in: bytes) {
                return last + 1
            } else {
                last += 1
            }
        }
        return nil
    }

    /// The maximum number of consecutive non-ASCII bytes in a header. Without a limit, a client could send a long
    /// sequence of Unicode combining marks, which Swift takes quadratic time to compare.
    static let nonASCIILimit = 1_024

    private static func hasLongNonASCIIRun(_ value: some Sequence<UInt8>) -> Bool {
        var run = 0
        for byte in value {
            run = byte < 0x80 ? 0 : run + 1
            if run > nonASCIILimit { return true }
        }
        return false
    }

    /// Returns the offset of the first byte at or after `start` that is not allowed in a header's value.
    private static func endOfContent(from start: Int, in bytes: UnsafeRawBufferPointer) -> Int {
        let ones: UInt64 = 0x0101_0101_0101_0101
        var end = start
        // Browsers send long values, so check eight bytes at a time. Stop at a control character, DEL or a non-ASCII
        // byte. Such a byte has its high bit set after subtracting 0x20 or after adding 1. Printable ASCII never does.
        while end + 8 <= bytes.count {
            let word = bytes.loadUnaligned(fromByteOffset: end, as: UInt64.self)
            let highBits: UInt64 = (word &- ones &* 0x20) | (word &+ ones)
            guard highBits & (ones &* 0x80) == 0 else { break }
            end += 8
        }
        while isFieldContent(bytes[end]) { end += 1 }
        return end
    }

    /// Parses a header line: a name, a colon and a value. There must be no space before the colon, and no control
    /// character in the value. Folded lines are refused (RFC 9112 §5.2).
    ///
    /// - Parameter index: the start of the line. If the line is valid, `index` moves to the start of the next one.
    private static func field(at index: inout Int, in bytes: UnsafeRawBufferPointer) -> HeaderFields.Field? {
        var colon = index
        while isToken(bytes[colon]) { colon += 1 }
        guard colon > index, bytes[colon] == UInt8(ascii: ":") else { return nil }
        var start = colon + 1
        while isSpaceOrTab(bytes[start]) { start += 1 }
        let lineEnd = endOfContent(from: start, in: bytes)
        guard isLineBreak(at: lineEnd, in: bytes) else { return nil }
        var end = lineEnd
        while end > start, isSpaceOrTab(bytes[end - 1]) { end -= 1 }
        guard end - start <= nonASCIILimit || !hasLongNonASCIIRun(bytes[start..<end]) else { return nil }
        defer { index = lineEnd + 2 }
        return HeaderFields.Field(name: index..<colon, value: start..<end)
    }
}

/// Whether a byte is allowed in a method or a header's name (RFC 9110 §5.6.2).
func isToken(_ byte: UInt8) -> Bool {
    switch byte {
    case 0x61...0x7A, 0x41...0x5A, 0x30...0x39: true
    case 0x21, 0x23...0x27, 0x2A, 0x2B, 0x2D, 0x2E, 0x5E...0x60, 0x7C, 0x7E: true
    default: false
    }
}

/// Whether a byte is allowed in a header's value (RFC 9110 §5.5).
func isFieldContent(_ byte: UInt8) -> Bool { byte == 0x09 || (byte >= 0x20 && byte != 0x7F) }
