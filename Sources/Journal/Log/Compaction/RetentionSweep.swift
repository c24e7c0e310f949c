import Model

/// The work that remains in one pass over all topics before a compaction. The pass applies each topic's retention, and
/// drops old row versions and message ids. It then continues the ``ExpirySweep``, and makes the
/// ``TopicInventory``.
///
/// A pass takes many short steps, and the log may change between them. A topic that is added meanwhile can be left for
/// the next pass. This only delays freeing its space, because reads apply the retention themselves.
package struct RetentionSweep: Sendable {
    fileprivate var hasStarted = false
    fileprivate var definitions = Countdown()
    fileprivate var indexes = Countdown()
    /// How much of ``LogSettings/expiryBudget`` the pass has used.
    fileprivate var expiryChecks = 0

    package init() {}
}

extension Log {
    /// Performs the next step of a sweep. Returns false if the sweep was already complete.
    package mutating func advance(_ sweep: inout RetentionSweep, at now: WallTime) -> Bool {
        // The sweep would outdate an inventory that was started for an early checkpoint.
        if !exchange(&sweep.hasStarted, with: true) { cancelInventory() }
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
        guard let positions = sweep.indexes.next(among: fullIndexCount) else {
            return markExpired(in: &sweep, at: now) || advanceInventory()
        }
        for key in topics.needingMaintenance(in: positions) {
            topics[key]?.pruneDuplicates()
            dropOldRows(of: key, replacedThrough: durableThrough)
        }
        return true
    }

    private mutating func markExpired(in sweep: inout RetentionSweep, at now: WallTime) -> Bool {
        let checks = min(settings.expiryBudget - sweep.expiryChecks, settings.skipLimit)
        guard checks > 0 else { return false }
        var budget = ExpiryBudget(checks: checks, marks: settings.skipLimit)
        var expired = DeadBytes()
        let hasMore = compaction.expirySweep.advance(in: &topics, at: now, budget: &budget) { expired.add($0) }
        markDead(expired)
        sweep.expiryChecks = hasMore ? sweep.expiryChecks + checks - budget.checks : settings.expiryBudget
        return true
    }
}
