/// One level of a topic name or filter, reduced to a number that is cheap to compare.
///
/// Swift normalizes strings to compare them, which takes up to 60 µs for a level full of combining marks. So a level is
/// hashed once, and then only the hashes are compared. Different Unicode spellings of a text have the same hash. The
/// hash has 64 bits, and each process seeds it with a random key. So a client cannot find two levels that collide.
struct TopicLevel: Hashable, Sendable {
    /// The wildcard `+`.
    static let one = TopicLevel(value: 0)
    /// The wildcard `#`.
    static let rest = TopicLevel(value: 1)

    private let value: Int

    var isWildcard: Bool { self == .one || self == .rest }

    /// The levels of a valid name or filter.
    static func all(in text: String) -> [TopicLevel] {
        text.topicLevels.map { level in
            switch level.utf8.first {
            case UInt8(ascii: "+"): .one
            case UInt8(ascii: "#"): .rest
            default: TopicLevel(value: level.hashValue)
            }
        }
    }
}
