import Model

/// Searches all topics for messages whose time to live has passed. Each compaction continues the search for a limited
/// number of checks (``LogSettings/expiryBudget``), so that a large index does not delay it.
///
/// A late find only delays freeing the disk space. Readers check the time to live themselves.
struct ExpirySweep: Sendable {
    /// Opening a topic's index takes about as long as checking this many entries.
    private static let topicCost = 16

    private var indexes = Countdown()
    /// The topics that the search has selected, but not finished. It works from the end of the list.
    private var remaining: [TopicGeneration] = []
    /// Where the search continues in the last of these topics. If its index changes meanwhile, the search may skip
    /// entries until the next pass.
    private var position = MessageIndex.EntryPosition()

    /// Continues the current pass, or starts a new one. Flags the expired entries, and calls `onExpiry` with each.
    ///
    /// - Returns: false if the pass has ended.
    mutating func advance(
        in topics: inout MessageIndexes, at now: WallTime, budget: inout ExpiryBudget, onExpiry: (Entry) -> Void
    ) -> Bool {
        if remaining.isEmpty {
            guard let positions = indexes.next(among: topics.fullCount) else {
                self = ExpirySweep()
                return false
            }
            remaining = topics.withExpiringMessages(in: positions)
        }
        while !budget.isExhausted, let key = remaining.last {
            budget.checks -= Self.topicCost
            if let next = topics[key]?.expire(at: now, from: position, budget: &budget, onExpiry: onExpiry) {
                position = next
            } else {
                remaining.removeLast()
                position = MessageIndex.EntryPosition()
            }
        }
        return true
    }
}

/// Limits one step of an ``ExpirySweep``.
package struct ExpiryBudget {
    /// How many more entries the step may check in vain.
    var checks: Int
    /// How many more entries it may flag. These do not count towards the limit of a whole compaction, so the search
    /// keeps up with any publisher.
    var marks: Int

    package init(checks: Int, marks: Int) { (self.checks, self.marks) = (max(1, checks), max(1, marks)) }

    var isExhausted: Bool { checks <= 0 || marks <= 0 }
}
