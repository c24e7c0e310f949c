/// Adds up the sizes of dropped messages for each segment. It keeps only the totals, because millions of messages can
/// be dropped at once. A list of their entries would need several times as much memory as the compressed index.
struct DeadBytes {
    private(set) var bySegment: [UInt32: Int] = [:]

    /// Adds a message's size to the dead bytes of its segment. Skips messages that are only in memory, and those that
    /// are already marked as expired or damaged.
    mutating func add(_ entry: Entry) {
        guard entry.countsAsLive else { return }
        bySegment[entry.segment, default: 0] += Int(entry.size)
    }
}
