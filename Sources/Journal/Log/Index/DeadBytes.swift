/// Adds up the sizes of dropped messages for each segment. Millions of messages can be dropped at once, and a list of
/// their entries would need several times the memory of the compressed index.
struct DeadBytes {
    private(set) var bySegment: [UInt32: Int] = [:]

    /// Counts a message, unless it is only in memory or already counts as dead.
    mutating func add(_ entry: Entry) {
        guard entry.countsAsLive else { return }
        bySegment[entry.segment, default: 0] += Int(entry.size)
    }
}
