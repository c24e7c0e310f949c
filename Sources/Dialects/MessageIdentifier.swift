import Model

/// A message's unique id, which is the same in every protocol. The id contains the message's origin (the process that
/// wrote it) and its timestamp, encoded as base64url.
package enum MessageIdentifier {
    /// The length of an id in bytes.
    package static let length = 32

    package static func text(_ origin: Origin, _ time: HybridTime) -> String {
        String(unsafeUninitializedCapacity: length) { write(origin, time, to: $0) }
    }

    /// Returns the timestamp and origin of the message with this id, or `nil` if the text is not an id.
    package static func stamp(_ text: String) -> Stamp? {
        guard text.utf8.count == length, let bytes = base64URLDecode(text.utf8) else { return nil }
        func word(_ index: Int) -> UInt64 { bytes[index * 8..<index * 8 + 8].reduce(0) { $0 << 8 | UInt64($1) } }
        return Stamp(
            time: HybridTime(rawValue: word(2)),
            origin: Origin(node: NodeID(rawValue: word(0)), epoch: Epoch(rawValue: word(1))))
    }

    /// Returns a numeric message id, for protocols that need one. It is between 1 and 2⁵³ − 1, so every JSON parser can
    /// represent it.
    ///
    /// The number is a hash, and is the same on every node. Among a million messages, the probability that any two have
    /// the same number is below 1 in 10,000.
    package static func number(_ origin: Origin, _ time: HybridTime) -> UInt64 {
        var hash: UInt64 = 0
        for word in [origin.node.rawValue, origin.epoch.rawValue, time.rawValue] {
            // The finalizer of SplitMix64 (Steele, Lea, Flood, "Fast Splittable Pseudorandom Number Generators", 2014).
            hash = (hash ^ word) &+ 0x9E37_79B9_7F4A_7C15
            hash = (hash ^ (hash >> 30)) &* 0xBF58_476D_1CE4_E5B9
            hash = (hash ^ (hash >> 27)) &* 0x94D0_49BB_1331_11EB
            hash ^= hash >> 31
        }
        return max(1, hash >> 11)
    }

    /// Writes an id to a buffer of at least ``length`` bytes, and returns how many bytes it wrote.
    package static func write(_ origin: Origin, _ time: HybridTime, to text: UnsafeMutableBufferPointer<UInt8>) -> Int {
        var encoder = Base64URLEncoder(text)
        let words = (origin.node.rawValue.bigEndian, origin.epoch.rawValue.bigEndian, time.rawValue.bigEndian)
        withUnsafeBytes(of: words) { encoder.append($0) }
        return encoder.flush()
    }
}
