import Model

/// Removes the index entries that will point nowhere once a compaction has deleted or replaced their segments.
///
/// There can be millions of them, in any topic. So the cleanup takes short steps, and the log may change in between.
/// The files stay until it is complete. No reader loses a message, because these entries are expired or lost for good.
struct IndexCleanup: Sendable {
    /// The segments to delete. They lose all their entries.
    private(set) var dead: Set<UInt32>
    /// The segment to replace. It loses its expired and damaged entries.
    private(set) var rewritten: UInt32?
    private(set) var searchedTopics = 0
    private var search = MessageIndexes.Search()
    /// The partitions that the search has selected, but not finished. It works from the end of the list.
    private var remaining: [(topic: TopicGeneration, partition: Partition)] = []
    /// The last of these partitions is done up to this local sequence number.
    private var doneThrough: UInt64 = 0

    init(dead: [UInt32], rewritten: UInt32?) { (self.dead, self.rewritten) = (Set(dead), rewritten) }

    /// Leaves out, for good, the segments that must stay as they are.
    mutating func exclude(where mustStay: (UInt32) -> Bool) {
        dead = dead.filter { !mustStay($0) }
        if let number = rewritten, mustStay(number) { rewritten = nil }
    }

    /// Performs the next step. Returns false if the cleanup was already complete.
    mutating func advance(in topics: inout MessageIndexes, budget: inout SkipBudget) -> Bool {
        let (segments, rewritten) = (rewritten.map { dead.union([$0]) } ?? dead, rewritten)
        func isDead(_ entry: Entry) -> Bool { entry.segment != rewritten || !entry.countsAsLive }
        if remaining.isEmpty {
            guard let keys = topics.candidates(inSegments: segments, continuing: &search, where: isDead) else {
                return false
            }
            searchedTopics += keys.count
            remaining = keys.flatMap { key in topics[key]?.partitions.map { (key, $0.partition) } ?? [] }
        }
        while !budget.isExhausted, let (key, partition) = remaining.last {
            let next = topics[key]?.remove(
                inSegments: segments, of: partition, after: doneThrough, budget: &budget, where: isDead)
            if next == nil { remaining.removeLast() }
            doneThrough = next ?? 0
        }
        return true
    }
}
