import Model

/// The work that remains in one pass over all topics before a compaction. The pass applies each topic's retention, and
/// drops old row versions and message ids.
///
/// A pass takes many short steps, and the log may change between them. A topic that is added meanwhile can be left for
/// the next pass. This only delays freeing its space, because reads apply the retention themselves.
package struct RetentionSweep: Sendable {
    fileprivate var definitions = Countdown()
    fileprivate var indexes = Countdown()

    package init() {}
}

extension Log {
    /// Performs the next step of a sweep. Returns false if the sweep was already complete.
    package mutating func advance(_ sweep: inout RetentionSweep, at now: WallTime) -> Bool {
        guard !hasPendingRemovals else {
            continueRemovals()
            return true
        }
        var definitions = sweep.definitions
        if let positions = definitions.next(among: registry.entries.count) {
            var budget = SkipBudget(limit: settings.skipLimit)
            for topic in registry.entries.withLimitedRetention(in: positions) {
                enforceRetention(of: topic, at: now, budget: &budget)
            }
            // If the budget has run out, the next step visits the same topics again.
            if !budget.isExhausted { sweep.definitions = definitions }
            return true
        }
        guard let positions = sweep.indexes.next(among: fullIndexCount) else { return false }
        for key in topics.needingMaintenance(in: positions) {
            topics[key]?.pruneDuplicates()
            dropOldRows(of: key, replacedThrough: durableThrough)
        }
        return true
    }
}

/// Divides the positions of a list into steps. It starts at the end, because a removal moves the list's last element
/// into the gap. So a removal can cause a second visit, but never a missed one.
private struct Countdown: Sendable {
    private static let stepSize = 256

    private var end = Int.max

    /// The next positions in a list that now has `count` elements; nil if none remain.
    mutating func next(among count: Int) -> Range<Int>? {
        let upper = min(end, count)
        end = max(0, upper - Self.stepSize)
        return upper > 0 ? end..<upper : nil
    }
}
