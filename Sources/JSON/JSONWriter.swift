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
        name.withUTF8Buffer { appendString($0) }
        bytes.append(ASCII.colon)
        needsComma = false
    }

    /// Appends precomputed text that ends with a key, such as `,"topic":`. The text must include any commas, because
    /// this method adds none.
    ///
    /// This is much faster than ``key(_:)``. The `member` methods are faster still, because they write the text and
    /// the value in one step. Use them in code that runs for every message.
    package mutating func verbatim(_ text: StaticString) {
        needsComma = false
        text.withUTF8Buffer { appendValue($0) }
        needsComma = false
    }

    /// Starts an object with precomputed text that ends with a key, such as `{"type":"event","topic":`.
    package mutating func beginObject(verbatim text: StaticString) {
        text.withUTF8Buffer { appendValue($0) }
        needsComma = false
    }

    /// Writes a member whose value is a string. See ``verbatim(_:)`` for `prefix`.
    package mutating func member(_ prefix: StaticString, string value: String) {
        var value = value
        value.withUTF8 { appendString($0, after: prefix) }
    }

    /// Writes a member whose value is a string of at most `limit` bytes. See ``verbatim(_:)`` for `prefix`, and
    /// ``string(upTo:_:)`` for `fill`.
    package mutating func member(
        _ prefix: StaticString, stringUpTo limit: Int, _ fill: (UnsafeMutableBufferPointer<UInt8>) -> Int
    ) { appendString(upTo: limit, after: prefix, fill) }

    /// Writes a member whose value is an unsigned integer. See ``verbatim(_:)`` for `prefix`.
    package mutating func member(_ prefix: StaticString, unsigned value: UInt64) {
        appendNumber(value, isNegative: false, after: prefix)
    }

    /// Writes a member whose value is JSON text, without validating it. See ``verbatim(_:)`` for `prefix`.
    package mutating func member(_ prefix: StaticString, raw value: [UInt8]) {
        value.withUnsafeBufferPointer { appendValue($0, after: prefix) }
    }

    /// Writes a key that is only known at run time. A literal selects the other overload, which is faster.
    @_disfavoredOverload
    package mutating func key(_ name: String) {
        string(name)
        bytes.append(ASCII.colon)
        needsComma = false
    }

    /// Writes a string, and escapes it (RFC 8259 §7).
    package mutating func string(_ value: String) {
        var value = value
        value.withUTF8 { appendString($0) }
    }

    /// Writes a string of at most `limit` bytes.
    ///
    /// - Parameter fill: writes the string's bytes into the given buffer, and returns their count. The string must be
    ///   valid UTF-8, and must not contain characters that need escaping.
    package mutating func string(upTo limit: Int, _ fill: (UnsafeMutableBufferPointer<UInt8>) -> Int) {
        appendString(upTo: limit, after: nil, fill)
    }

    /// Writes a signed integer with all its digits, even if a `Double` cannot represent it exactly.
    package mutating func integer(_ value: Int64) { appendNumber(value.magnitude, isNegative: value < 0) }

    /// Writes an unsigned integer with all its digits, even if a `Double` cannot represent it exactly.
    package mutating func unsigned(_ value: UInt64) { appendNumber(value, isNegative: false) }

    /// Writes a `Double` in the shortest form that round-trips. Infinity and NaN are written as `null`, because JSON
    /// cannot represent them.
    package mutating func double(_ value: Double) {
        guard value.isFinite else { return null() }
        separate()
        bytes.append(contentsOf: value.description.utf8)
    }

    /// Writes `true` or `false`.
    package mutating func bool(_ value: Bool) {
        let text: StaticString = value ? "true" : "false"
        text.withUTF8Buffer { appendValue($0) }
    }

    /// Writes `null`.
    package mutating func null() { ("null" as StaticString).withUTF8Buffer { appendValue($0) } }

    /// Writes JSON text without validating it.
    package mutating func raw(_ value: ArraySlice<UInt8>) { value.withUnsafeBufferPointer { appendValue($0) } }

    /// Writes JSON text without validating it.
    package mutating func raw(_ value: [UInt8]) { value.withUnsafeBufferPointer { appendValue($0) } }

    /// Appends a value of at most `limit` bytes, after a comma if one is needed. One such step is much faster than
    /// appending the value piece by piece, because each append checks the array's capacity and ownership.
    ///
    /// - Parameters:
    ///   - prefix: text to write before the value, instead of the comma.
    ///   - fill: writes the value at the given address, and returns its length.
    @inline(__always)
    private mutating func appendValue(
        upTo limit: Int, after prefix: StaticString?, _ fill: (UnsafeMutablePointer<UInt8>) -> Int
    ) {
        let start = prefix?.utf8CodeUnitCount ?? (needsComma ? 1 : 0)
        needsComma = true
        bytes.append(addingCapacity: start + limit + 1) { span in
            span.withUnsafeMutableBufferPointer { room, count in
                room[0] = ASCII.comma
                if let prefix { room.baseAddress!.initialize(from: prefix.utf8Start, count: start) }
                count = start + fill(room.baseAddress! + start)
            }
        }
    }

    private mutating func appendValue(_ text: UnsafeBufferPointer<UInt8>, after prefix: StaticString? = nil) {
        appendValue(upTo: text.count, after: prefix) { room in
            if let base = text.baseAddress { room.initialize(from: base, count: text.count) }
            return text.count
        }
    }

    private mutating func appendString(
        upTo limit: Int, after prefix: StaticString?, _ fill: (UnsafeMutableBufferPointer<UInt8>) -> Int
    ) {
        appendValue(upTo: limit + 2, after: prefix) { room in
            let end = fill(UnsafeMutableBufferPointer(start: room + 1, count: limit)) + 1
            precondition(end <= limit + 1, "the string exceeds its limit")
            (room[0], room[end]) = (ASCII.quote, ASCII.quote)
            return end + 1
        }
    }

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

    private mutating func appendNumber(_ magnitude: UInt64, isNegative: Bool, after prefix: StaticString? = nil) {
        appendValue(upTo: 21, after: prefix) { room in
            let start = isNegative ? 1 : 0
            room[0] = ASCII.minus
            var (end, rest) = (start + 1, magnitude / 10)
            while rest > 0 { (end, rest) = (end + 1, rest / 10) }
            rest = magnitude
            for index in (start..<end).reversed() {
                room[index] = ASCII.zero + UInt8(truncatingIfNeeded: rest % 10)
                rest /= 10
            }
            return end
        }
    }

    private mutating func appendString(_ content: UnsafeBufferPointer<UInt8>, after prefix: StaticString? = nil) {
        guard let base = content.baseAddress, WordScan.firstEscaped(base, from: 0, end: content.count) == content.count
        else {
            if let prefix { verbatim(prefix) }
            return appendStringWithEscapes(content)
        }
        appendValue(upTo: content.count + 2, after: prefix) { room in
            (room + 1).initialize(from: base, count: content.count)
            (room[0], room[content.count + 1]) = (ASCII.quote, ASCII.quote)
            return content.count + 2
        }
    }

    private mutating func appendStringWithEscapes(_ content: UnsafeBufferPointer<UInt8>) {
        separate()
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
