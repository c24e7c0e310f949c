/// Writes JSON text, and inserts the commas.
///
/// Call `key(_:)` before each value of an object, and end every object and array. The result is always valid UTF-8.
package struct JSONWriter: Sendable {
    /// The text written so far.
    package private(set) var bytes: [UInt8]
    /// Whether a comma must be written before the next element or member.
    private var needsComma = false

    /// - Parameter capacity: the expected length in bytes. The buffer grows if more is written.
    package init(reservingCapacity capacity: Int = 128) {
        bytes = []
        bytes.reserveCapacity(capacity)
    }

    /// Writes `{`.
    package mutating func beginObject() { open(ASCII.openBrace) }

    /// Writes `}`.
    package mutating func endObject() { close(ASCII.closeBrace) }

    /// Writes `[`.
    package mutating func beginArray() { open(ASCII.openBracket) }

    /// Writes `]`.
    package mutating func endArray() { close(ASCII.closeBracket) }

    /// Writes a key that is known at compile time.
    package mutating func key(_ name: StaticString) {
        separate()
        name.withUTF8Buffer { appendQuoted($0) }
        bytes.append(ASCII.colon)
        needsComma = false
    }

    /// Appends precomputed text that ends with a key, such as `,"topic":`. The text must include any commas, because
    /// this method adds none.
    ///
    /// This is much faster than ``key(_:)``. Use it in code that runs for every message.
    package mutating func verbatim(_ text: StaticString) {
        text.withUTF8Buffer { bytes.append(contentsOf: $0) }
        needsComma = false
    }

    /// Starts an object with precomputed text that ends with a key, such as `{"type":"event","topic":`.
    package mutating func beginObject(verbatim text: StaticString) {
        separate()
        verbatim(text)
    }

    /// Writes a key that is only known at run time.
    package mutating func key(_ name: String) {
        string(name)
        bytes.append(ASCII.colon)
        needsComma = false
    }

    /// Writes a string, and escapes it (RFC 8259 §7).
    package mutating func string(_ value: String) {
        separate()
        var value = value
        value.withUTF8 { appendQuoted($0) }
    }

    /// Writes a string of at most `limit` bytes.
    ///
    /// - Parameter fill: writes the string's bytes into a temporary buffer, and returns their count. The string must be
    ///   valid UTF-8, and must not contain characters that need escaping.
    package mutating func string(upTo limit: Int, _ fill: (UnsafeMutableBufferPointer<UInt8>) -> Int) {
        separate()
        withUnsafeTemporaryAllocation(of: UInt8.self, capacity: limit + 2) { room in
            room.initializeElement(at: 0, to: ASCII.quote)
            let end = fill(UnsafeMutableBufferPointer(rebasing: room[1...limit])) + 1
            room.initializeElement(at: end, to: ASCII.quote)
            bytes.append(contentsOf: UnsafeBufferPointer(rebasing: room[...end]))
        }
    }

    /// Writes a signed integer with all its digits, even if a `Double` cannot represent it exactly.
    package mutating func integer(_ value: Int64) {
        separate()
        if value < 0 { bytes.append(ASCII.minus) }
        appendDigits(value.magnitude)
    }

    /// Writes an unsigned integer with all its digits, even if a `Double` cannot represent it exactly.
    package mutating func unsigned(_ value: UInt64) {
        separate()
        appendDigits(value)
    }

    /// Writes a `Double` in the shortest form that round-trips. Infinity and NaN are written as `null`, because JSON
    /// cannot represent them.
    package mutating func double(_ value: Double) {
        guard value.isFinite else { return null() }
        separate()
        bytes.append(contentsOf: value.description.utf8)
    }

    /// Writes `true` or `false`.
    package mutating func bool(_ value: Bool) {
        separate()
        bytes.append(contentsOf: (value ? "true" : "false").utf8)
    }

    /// Writes `null`.
    package mutating func null() {
        separate()
        bytes.append(contentsOf: "null".utf8)
    }

    /// Writes JSON text without validating it.
    package mutating func raw(_ value: ArraySlice<UInt8>) {
        separate()
        bytes.append(contentsOf: value)
    }

    /// Writes JSON text without validating it.
    package mutating func raw(_ value: [UInt8]) { raw(value[...]) }

    @inline(__always)
    private mutating func separate() {
        if needsComma { bytes.append(ASCII.comma) }
        needsComma = true
    }

    private mutating func open(_ bracket: UInt8) {
        separate()
        bytes.append(bracket)
        needsComma = false
    }

    private mutating func close(_ bracket: UInt8) {
        bytes.append(bracket)
        needsComma = true
    }

    private mutating func appendDigits(_ value: UInt64) {
        var rest = value
        withUnsafeTemporaryAllocation(of: UInt8.self, capacity: 20) { buffer in
            var start = buffer.count
            repeat {
                start -= 1
                buffer.initializeElement(at: start, to: ASCII.zero + UInt8(truncatingIfNeeded: rest % 10))
                rest /= 10
            } while rest != 0
            bytes.append(contentsOf: UnsafeBufferPointer(rebasing: buffer[start...]))
        }
    }

    private mutating func appendQuoted(_ content: UnsafeBufferPointer<UInt8>) {
        bytes.append(ASCII.quote)
        if let base = content.baseAddress {
            var start = 0
            while true {
                let end = WordScan.firstEscaped(base, from: start, end: content.count)
                bytes.append(contentsOf: UnsafeBufferPointer(rebasing: content[start..<end]))
                if end == content.count { break }
                // This byte needs escaping, and more such bytes often follow. Escape a whole block at once, which is
                // faster than appending each escape separately.
                start = min(end + Self.escapeBlock, content.count)
                appendEscaping(UnsafeBufferPointer(rebasing: content[end..<start]))
            }
        }
        bytes.append(ASCII.quote)
    }

    /// How many bytes are escaped together.
    private static var escapeBlock: Int { 64 }

    /// Appends at most ``escapeBlock`` bytes, and escapes those that need it (RFC 8259 §7).
    private mutating func appendEscaping(_ block: UnsafeBufferPointer<UInt8>) {
        // The longest escape has 6 bytes.
        withUnsafeTemporaryAllocation(of: UInt8.self, capacity: 6 * Self.escapeBlock) { buffer in
            var count = 0
            func put(_ byte: UInt8) {
                buffer.initializeElement(at: count, to: byte)
                count += 1
            }
            for byte in block {
                if byte < 0x20 || byte == ASCII.quote || byte == ASCII.backslash { put(ASCII.backslash) }
                switch byte {
                case 0x20...: put(byte)
                case ASCII.newline: put(ASCII.n)
                case ASCII.carriageReturn: put(ASCII.r)
                case ASCII.tab: put(ASCII.t)
                default:
                    let low = byte & 0x0F
                    put(UInt8(ascii: "u"))
                    put(ASCII.zero)
                    put(ASCII.zero)
                    put(ASCII.zero + byte >> 4)
                    put(low < 10 ? ASCII.zero + low : UInt8(ascii: "a") + low - 10)
                }
            }
            bytes.append(contentsOf: UnsafeBufferPointer(rebasing: buffer[..<count]))
        }
    }
}
