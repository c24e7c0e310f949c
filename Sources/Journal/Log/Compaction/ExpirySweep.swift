import Model

/// Searches all topics for messages whose time to live has passed. Each compaction continues the search for a limited
/// time, so that a large index cannot block the log.
///
/// A late find only delays freeing the disk space. Readers check the time to live themselves.
struct ExpirySweep: Sendable {
    /// Opening a topic's index takes about as long as checking this many entries.
    private static let topicCost = 16

    /// The topics that the current pass has not finished. It works from the end of the list.
    private var remaining: [TopicGeneration] = []
    /// Where the search continues in the last of these topics. If its index changes meanwhile, the search may skip
    /// entries until the next pass.
    private var position = MessageIndex.EntryPosition()

    /// Continues the current pass, or starts a new one. Flags the expired entries, and calls `onExpiry` with each.
    ///
    /// - Parameter budget: how many entries to check in vain. Newly expired entries do not count, so the search keeps
    ///   up with any publisher.
    mutating func advance(in topics: inout MessageIndexes, at now: WallTime, budget: Int, onExpiry: (Entry) -> Void) {
        if remaining.isEmpty { remaining = topics.withExpiringMessages }
        var budget = budget
        while budget > 0, let key = remaining.last {
            budget -= Self.topicCost
            if let next = topics[key]?.expire(at: now, from: position, budget: &budget, onExpiry: onExpiry) {
                position = next
            } else {
                remaining.removeLast()
                position = MessageIndex.EntryPosition()
            }
        }
        // Frees the array's memory.
        if remaining.isEmpty { remaining = [] }
    }
}
