// Other protocols allow names that are not valid topic names in Roost. Escaping maps each of these names to its own
// valid topic name.
extension TopicName {
    /// Creates the topic name for a channel or topic of another protocol.
    ///
    /// Forbidden characters are percent-encoded: `a,b` becomes `a%2Cb`. If a level of the name is not in Unicode
    /// Normalization Form C (NFC), its non-ASCII characters are percent-encoded too. A result of more than 255 bytes is
    /// cut, and ends with a hash of the whole name.
    ///
    /// - Throws: ``TopicNameError/empty`` for an empty name.
    package init(escaping name: String) throws(TopicNameError) {
        guard name.utf8.count > Self.maximumLength || name.utf8.contains(where: Self.mayBeEscaped) else {
            try self.init(name)
            return
        }
        // Escape only the start of a long name. Escaping never shortens text, so the rest would be cut off anyway.
        let start = String(String.UnicodeScalarView(name.unicodeScalars.prefix(Self.maximumLength + 1)))
        var text = start.topicLevels.map { Self.escape(level: String($0)) }.joined(separator: "/")
        if text.utf8.count > Self.maximumLength {
            let suffix = "%~" + base64URLEncode(Array(sha256(Array(name.utf8)).prefix(18)))
            while text.utf8.count + Self.hashSuffixLength > Self.maximumLength { text.unicodeScalars.removeLast() }
            text += suffix
        }
        try self.init(text)
    }

    /// The original name that was passed to ``init(escaping:)``. It cannot be restored if ``isShortened`` is true.
    package var unescaped: String {
        guard text.utf8.contains(UInt8(ascii: "%")) else { return text }
        var bytes: [UInt8] = []
        var rest = text.utf8[...]
        while let byte = rest.popFirst() {
            if byte == UInt8(ascii: "%"), let escaped = Self.escapedByte(startOf: rest) {
                bytes.append(escaped)
                rest = rest.dropFirst(2)
            } else {
                bytes.append(byte)
            }
        }
        // Use the decoded name only if escaping it gives this topic name again. Otherwise, two different topic names
        // could decode to the same name, and one topic could pose as the other.
        guard let name = String(validating: bytes, as: UTF8.self), (try? TopicName(escaping: name)) == self else {
            return text
        }
        return name
    }

    /// Whether ``init(escaping:)`` has cut the name because it was too long.
    package var isShortened: Bool {
        text.utf8.count > Self.maximumLength - 4 && text.utf8.suffix(Self.hashSuffixLength).starts(with: "%~".utf8)
    }

    /// The length of `%~` and the hash in bytes.
    private static let hashSuffixLength = 26
    private static let hexadecimalDigits = Array("0123456789ABCDEF".utf8)

    private static func mayBeEscaped(_ byte: UInt8) -> Bool {
        switch byte {
        case ..<0x20, 0x7F..., UInt8(ascii: ","), UInt8(ascii: "+"), UInt8(ascii: "#"), UInt8(ascii: "%"): true
        default: false
        }
    }

    /// Decodes the two hexadecimal digits after a percent sign. Returns nil if escaping never produces these digits.
    private static func escapedByte(startOf text: Substring.UTF8View) -> UInt8? {
        let digits = text.prefix(2).compactMap(hexadecimalDigits.firstIndex)
        guard digits.count == 2 else { return nil }
        let byte = UInt8(digits[0] << 4 | digits[1])
        return mayBeEscaped(byte) ? byte : nil
    }

    private static func escape(level: String) -> String {
        var composed: [UInt8] = []
        level._withNFCCodeUnits { composed.append($0) }
        let isComposed = composed.elementsEqual(level.utf8)
        var bytes: [UInt8] = []
        var rest = level.utf8[...]
        for scalar in level.unicodeScalars {
            rest = rest.dropFirst(scalar.utf8.count)
            let isEscaped =
                switch scalar.value {
                // A percent sign stays as it is unless it could be mistaken for an escape.
                case 0x25: escapedByte(startOf: rest) != nil || rest.first == UInt8(ascii: "~")
                case ...0x9F: mayBeEscaped(UInt8(scalar.value))
                default: !isComposed
                }
            for byte in scalar.utf8 {
                let (high, low) = (hexadecimalDigits[Int(byte >> 4)], hexadecimalDigits[Int(byte & 15)])
                bytes += isEscaped ? [UInt8(ascii: "%"), high, low] : [byte]
            }
        }
        return String(decoding: bytes, as: UTF8.self)
    }
}
