/// The messages that one node published to a topic, with the offsets 1, 2, 3 and so on. A new partition begins when the
/// node restarts (new epoch) or when the topic is recreated (new generation).
///
/// The text form is the node and epoch in base64url (22 characters), then a dot, then the generation:
/// `AAECAwQFBgcAAQIDBAUGBw.1`.
package struct Partition: Hashable, Comparable, Sendable, CustomStringConvertible {
    package let origin: Origin
    package let generation: UInt32

    package init(origin: Origin, generation: UInt32) {
        self.origin = origin
        self.generation = generation
    }

    /// Reads the text form. Returns nil if it is invalid.
    package init?(_ text: some StringProtocol) {
        // Check the length first, because `lastIndex(of:)` takes quadratic time on a long string of flag emojis.
        guard text.utf8.count <= Self.textLimit else { return nil }
        guard let dot = text.lastIndex(of: "."), let generation = UInt32(text[text.index(after: dot)...]),
            let bytes = base64URLDecode(text[..<dot].utf8), bytes.count == 16
        else { return nil }
        var reader = ByteReader(bytes)
        guard let origin = try? reader.origin() else { return nil }
        self.init(origin: origin, generation: generation)
    }

    package var description: String { String(unsafeUninitializedCapacity: Self.textLimit) { write(to: $0) } }

    /// The longest text form in bytes.
    package static let textLimit = 33

    /// Writes the text form into a buffer of at least ``textLimit`` bytes. Returns its length.
    package func write(to text: UnsafeMutableBufferPointer<UInt8>) -> Int {
        var encoder = Base64URLEncoder(text)
        withUnsafeBytes(of: (origin.node.rawValue.bigEndian, origin.epoch.rawValue.bigEndian)) { encoder.append($0) }
        var count = encoder.flush()
        text.initializeElement(at: count, to: UInt8(ascii: "."))
        count += 1
        let digits = generation.decimalDigitCount
        var rest = generation
        for index in (count..<count + digits).reversed() {
            text.initializeElement(at: index, to: UInt8(ascii: "0") + UInt8(rest % 10))
            rest /= 10
        }
        return count + digits
    }

    package static func < (left: Partition, right: Partition) -> Bool {
        (left.origin, left.generation) < (right.origin, right.generation)
    }
}

extension UInt32 {
    /// The number of decimal digits.
    fileprivate var decimalDigitCount: Int {
        var (count, rest) = (1, self / 10)
        while rest > 0 { (count, rest) = (count + 1, rest / 10) }
        return count
    }
}
