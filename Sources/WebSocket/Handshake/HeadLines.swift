/// The first line and the headers of an HTTP/1 message (RFC 9112 §2).
struct HeadLines {
    /// The request line or status line.
    let start: String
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
        // Returns the line that begins at `start`, or nil if it has a CR without an LF.
        //
        // The loop needs no bounds check: the headers end with CRLF, so it always finds a CR.
        func line(at start: Int) -> Slice<UnsafeRawBufferPointer>? {
            var end = start
            while bytes[end] != 0x0D { end += 1 }
            return bytes[end + 1] == 0x0A ? bytes[start..<end] : nil
        }
        guard let first = line(at: 0), first.allSatisfy({ (0x20...0x7E).contains($0) }) else { throw .startLineInvalid }
        var fields: [HeaderFields.Field] = []
        fields.reserveCapacity(usualFieldCount)
        var start = first.endIndex + 2
        while start < count - 2 {
            guard let line = line(at: start), let field = field(line) else {
                throw .fieldInvalid(line: fields.count + 1)
            }
            fields.append(field)
            start = line.endIndex + 2
        }
        return HeadLines(
            start: String(decoding: UnsafeRawBufferPointer(rebasing: first), as: UTF8.self),
            fields: HeaderFields(fields, in: Array(UnsafeRawBufferPointer(rebasing: bytes[..<count]))), count: count)
    }

    /// Browsers send about this many headers.
    private static let usualFieldCount = 16

    /// Returns the offset just after the empty line that ends the headers. Returns `nil` if the first `limit` bytes do
    /// not contain that line.
    private static func end(_ bytes: UnsafeRawBufferPointer, limit: Int) -> Int? {
        let count = min(bytes.count, limit)
        guard count >= 4 else { return nil }
        for last in 3..<count where bytes[last] == 0x0A {
            if bytes[last - 1] == 0x0D, bytes[last - 2] == 0x0A, bytes[last - 3] == 0x0D { return last + 1 }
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

    /// Parses a header line: a name, a colon and a value. There must be no space before the colon, and no control
    /// character in the value. Folded lines are refused (RFC 9112 §5.2).
    private static func field(_ line: Slice<UnsafeRawBufferPointer>) -> HeaderFields.Field? {
        guard let colon = line.firstIndex(of: UInt8(ascii: ":")) else { return nil }
        let name = line[..<colon]
        let value = trimmed(line[line.index(after: colon)...])
        guard !name.isEmpty, name.allSatisfy(isToken), value.allSatisfy(isFieldContent) else { return nil }
        guard value.count <= nonASCIILimit || !hasLongNonASCIIRun(value) else { return nil }
        // Avoid `Slice.indices`. The compiler does not specialize it, so it would take longer than the parsing itself.
        return HeaderFields.Field(name: name.startIndex..<colon, value: value.startIndex..<value.endIndex)
    }
}

/// Whether a byte is allowed in a method or a header's name (RFC 9110 §5.6.2).
func isToken(_ byte: UInt8) -> Bool {
    switch byte {
    case 0x30...0x39, 0x41...0x5A, 0x61...0x7A: true
    case 0x21, 0x23...0x27, 0x2A, 0x2B, 0x2D, 0x2E, 0x5E...0x60, 0x7C, 0x7E: true
    default: false
    }
}

/// Whether a byte is allowed in a header's value (RFC 9110 §5.5).
func isFieldContent(_ byte: UInt8) -> Bool { byte == 0x09 || (byte >= 0x20 && byte != 0x7F) }
