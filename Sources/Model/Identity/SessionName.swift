/// The id of a session, unique in the cluster. Its text is `PREFIX.NUMBER`.
///
/// For the first 1.6 million sessions of an event loop, the text fits in 15 bytes. Swift stores such short strings
/// without an allocation.
package struct SessionName: Equatable, Sendable {
    /// 56 random bits, chosen by the session's event loop at startup.
    package let prefix: UInt64
    /// The session's serial number within its event loop.
    package let number: UInt64

    package static let prefixes: Range<UInt64> = 0..<1 << 56

    package init(prefix: UInt64, number: UInt64) {
        precondition(Self.prefixes.contains(prefix), "a session prefix has 56 bits")
        self.prefix = prefix
        self.number = number
    }

    /// Parses ``text``.
    package init?(_ text: String) {
        let parts = text.split(separator: ".")
        guard parts.count == 2, let bytes = base64URLDecode(parts[0].utf8), bytes.count == 7,
            let number = UInt64(parts[1], radix: 36)
        else { return nil }
        self.init(prefix: bytes.reduce(0) { $0 << 8 | UInt64($1) }, number: number)
    }

    package var text: String { Self.text(of: number, after: Self.text(ofPrefix: prefix)) }

    /// Returns the text of a session id. `start` is the result of ``text(ofPrefix:)``.
    ///
    /// Writing the digits by hand is several times faster than `String(number, radix: 36)`, a generic initializer that
    /// the compiler does not specialize.
    package static func text(of number: UInt64, after start: String) -> String {
        var (count, rest) = (start.utf8.count + 1, number / 36)
        while rest > 0 { (count, rest) = (count + 1, rest / 36) }
        return String(unsafeUninitializedCapacity: count) { text in
            let firstDigit = text.initialize(fromContentsOf: start.utf8)
            var rest = number
            for index in (firstDigit..<count).reversed() {
                let digit = UInt8(rest % 36)
                text[index] = digit < 10 ? UInt8(ascii: "0") + digit : UInt8(ascii: "a") + digit - 10
                rest /= 36
            }
            return count
        }
    }

    /// Returns the text that a session id starts with. This is `prefix` in base64url, followed by a dot.
    package static func text(ofPrefix prefix: UInt64) -> String {
        base64URLEncode(withUnsafeBytes(of: prefix.bigEndian) { Array($0.dropFirst()) }) + "."
    }
}
