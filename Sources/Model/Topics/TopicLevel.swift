/// One level of a topic name or filter, reduced to a number that is cheap to compare.
///
/// Swift normalizes strings to compare them, which takes up to 100 µs for a level full of combining marks. To avoid
/// this, each level is hashed once, and only the hashes are compared. Different Unicode spellings of a text have the
/// same hash.
///
/// A client cannot find two different levels with the same hash, because the hash has 64 bits and each process seeds it
/// with a random key.
struct TopicLevel: Hashable, Sendable {
    /// The wildcard `+`.
    static let one = TopicLevel(value: 0)
    /// The wildcard `#`.
    static let rest = TopicLevel(value: 1)

    private let value: Int

    var isWildcard: Bool { self == .one || self == .rest }

    /// The levels of a valid name or filter.
    static func all(in spelling: Spelling) -> [TopicLevel] {
        // It is safe to normalize before splitting: normalization never adds or removes a `/`, `+` or `#`.
        spelling.withComposedBytes(all(inComposed:))
    }

    private static func all(inComposed bytes: UnsafeBufferPointer<UInt8>) -> [TopicLevel] {
        bytes.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false).map { level in
            switch level.first {
            case UInt8(ascii: "+"): return .one
            case UInt8(ascii: "#"): return .rest
            default:
                var hasher = Hasher()
                hasher.combine(bytes: UnsafeRawBufferPointer(UnsafeBufferPointer(rebasing: level)))
                return TopicLevel(value: hasher.finalize())
            }
        }
    }
}
