// Other protocols allow names that are not valid topic names in Roost. Escaping turns such a name into a valid topic
// name. Different names give different results.
extension TopicName {
    /// Creates the topic name for a channel or topic of another protocol.
    ///
    /// Forbidden characters are percent-encoded: `a,b` becomes `a%2Cb`. If a level of the name is not in Unicode
    /// Normalization Form C (NFC), its non-ASCII characters are percent-encoded too. If the result is longer than 255
    /// bytes, its end is replaced with a hash of the whole original name.
    ///
    /// - Throws: ``TopicNameError/empty`` for an empty name.
    package init(escaping name: String) throws(TopicNameError) {
        guard name.utf8.count > Self.maximumLength || name.utf8.contains(where: Self.mayBeEscaped) else {
            try self.init(name)
            return
        }
        let whole = Array(name.utf8)
        let text = Self.escape(whole, includingNonASCII: false)
        // Unicode normalization can merge an escape sequence with an accent that follows it. For example, `%2C` plus a
        // combining cedilla becomes `%2Ç`, which could collide with another name. So if normalization would change
        // `text`, escape the non-ASCII characters too.
        try self.init(text.isComposed ? text : Self.escape(whole, includingNonASCII: true))
    }

    /// The ways in which ``init(escaping:)`` can spell the start of a name, in UTF-8. Whether it escapes non-ASCII
    /// characters depends on the rest of the name.
    package static func escapedSpellings(of prefix: String) -> [[UInt8]] {
        let spellings = [false, true].map { Array(escape(Array(prefix.utf8), includingNonASCII: $0).utf8) }
        return spellings[0] == spellings[1] ? [spellings[0]] : spellings
    }

    /// Escapes all levels of a name, and shortens the result if it is too long.
    private static func escape(_ whole: [UInt8], includingNonASCII: Bool) -> String {
        // Escape only the first 256 code points. They alone exceed the maximum length of a topic name, so the rest
        // would be cut off anyway.
        let starts = whole.indices.lazy.filter { !UTF8.isContinuation(whole[$0]) }
        var rest = whole[..<(starts.dropFirst(Self.maximumLength + 1).first ?? whole.count)]
        var escaped: [UInt8] = []
        escaped.reserveCapacity(Self.maximumLength + 4)
        while !rest.isEmpty, escaped.count <= Self.maximumLength {
            let level = rest[..<(rest.firstIndex(of: UInt8(ascii: "/")) ?? rest.endIndex)]
            Self.escape(level: level, includingNonASCII: includingNonASCII, into: &escaped)
            rest = rest[level.endIndex...]
            if let separator = rest.popFirst() { escaped.append(separator) }
        }
        if escaped.count > Self.maximumLength {
            var end = Self.maximumLength - Self.hashSuffixLength
            while UTF8.isContinuation(escaped[end]) { end -= 1 }
            escaped.replaceSubrange(end..., with: ("%~" + base64URLEncode(Array(sha256(whole).prefix(18)))).utf8)
        }
        return String(decoding: escaped, as: UTF8.self)
    }

    /// The original name that was passed to ``init(escaping:)``. It cannot be restored if ``isShortened`` is true.
    package var unescaped: String {
        guard text.utf8.contains(UInt8(ascii: "%")) else { return text }
        return UnescapedNames.shared.name(of: self) { decodeEscapes() }
    }

    private func decodeEscapes() -> String {
        var bytes: [UInt8] = []
        var rest = Array(text.utf8)[...]
        while let byte = rest.popFirst() {
            if byte == UInt8(ascii: "%"), let escaped = Self.escapedByte(startOf: rest) {
                bytes.append(escaped)
                rest = rest.dropFirst(2)
            } else {
                bytes.append(byte)
            }
        }
        // Check the round trip: use the decoded name only if it escapes back to this topic name. Otherwise, two
        // different topic names could decode to the same name, and one topic could pose as the other.
        guard let name = String(validating: bytes, as: UTF8.self), (try? TopicName(escaping: name)) == self else {
            return text
        }
        return name
    }

    /// Whether ``init(escaping:)`` produced this name by shortening a name that was too long.
    package var isShortened: Bool {
        text.utf8.count > Self.maximumLength - 4 && text.utf8.suffix(Self.hashSuffixLength).starts(with: "%~".utf8)
    }

    /// The length in bytes of the suffix of a shortened name: `%~` followed by the hash.
    private static let hashSuffixLength = 26
    private static let hexadecimalDigits = Array("0123456789ABCDEF".utf8)

    private static func mayBeEscaped(_ byte: UInt8) -> Bool {
        switch byte {
        case ..<0x20, 0x7F..., UInt8(ascii: ","), UInt8(ascii: "+"), UInt8(ascii: "#"), UInt8(ascii: "%"): true
        default: false
        }
    }

    /// Decodes the two hexadecimal digits after a percent sign. Accepts only the escape sequences that
    /// ``init(escaping:)`` produces, and returns nil for any other.
    private static func escapedByte(startOf text: ArraySlice<UInt8>) -> UInt8? {
        guard text.count >= 2, let high = hexadecimalDigits.firstIndex(of: text[text.startIndex]),
            let low = hexadecimalDigits.firstIndex(of: text[text.startIndex + 1])
        else { return nil }
        let byte = UInt8(high << 4 | low)
        return mayBeEscaped(byte) ? byte : nil
    }

    /// Escapes one level of a name, and appends the result to `escaped`. Stops early once that array is longer than a
    /// topic name may be.
    private static func escape(level: ArraySlice<UInt8>, includingNonASCII: Bool, into escaped: inout [UInt8]) {
        let escapesNonASCII =
            includingNonASCII || (level.contains { $0 >= 0x80 } && !String(decoding: level, as: UTF8.self).isComposed)
        var isEscaped = false
        for index in level.indices where escaped.count <= maximumLength {
            let (byte, rest) = (level[index], level[(index + 1)...])
            switch byte {
            // A percent sign is escaped only if it could be mistaken for the start of an escape sequence.
            case UInt8(ascii: "%"): isEscaped = escapedByte(startOf: rest) != nil || rest.first == UInt8(ascii: "~")
            case ..<0x80: isEscaped = mayBeEscaped(byte)
            // A UTF-8 continuation byte is escaped if the previous byte was escaped.
            case ..<0xC0: break
            // The control characters U+0080 to U+009F are encoded as C2 80 to C2 9F.
            default: isEscaped = escapesNonASCII || byte == 0xC2 && level[index + 1] <= 0x9F
            }
            if isEscaped {
                escaped.append(UInt8(ascii: "%"))
                escaped.append(hexadecimalDigits[Int(byte >> 4)])
                escaped.append(hexadecimalDigits[Int(byte & 15)])
            } else {
                escaped.append(byte)
            }
        }
    }
}
