import Model

/// The result of a compaction.
package struct CompactionSummary: Sendable, Equatable {
    /// The number of segments that were deleted.
    package var dropped = 0
    /// The number of segments that were rewritten.
    package var rewritten = 0
    /// The number of searches through a topic's index. Each search looks for entries that point into deleted or
    /// rewritten segments.
    package var searchedTopics = 0
    /// The old epochs that this compaction removed from the log's indexes. An epoch is one lifetime of a node's
    /// process.
    package var forgotten: [Origin] = []

    package init() {}
}

extension Retention {
    fileprivate func isExceeded(byMessages count: Int, bytes size: UInt64) -> Bool {
        UInt64(count) > messages ?? .max || size > bytes ?? .max
    }

    /// The time of the oldest message that may stay, in milliseconds since 1970.
    func oldestMilliseconds(at now: WallTime) -> Int64 {
        seconds.map { (now - .seconds(Int64(clamping: $0))).milliseconds } ?? .min
    }

    /// Whether any limit is lower than in `other`.
    fileprivate func hasLowerLimit(than other: Retention) -> Bool {
        (messages ?? .max) < (other.messages ?? .max) || (bytes ?? .max) < (other.bytes ?? .max)
            || (seconds ?? .max) < (other.seconds ?? .max)
    }
}

extension Log {
    /// Drops messages, oldest first, until the topic is within its retention limits. Disk topics order messages by
    /// timestamp, then by writer (``Origin``). Memory topics order them by arrival.
    ///
    /// - Returns: false if the budget has run out, so that more messages may have to be dropped.
    mutating func enforceRetention(on key: TopicGeneration, at now: WallTime, budget: inout SkipBudget) -> Bool {
        guard let definition = registry.topic(key.name), definition.generation == key.generation else { return true }
        enforceRetention(of: definition, at: now, budget: &budget)
        return !budget.isExhausted
    }

    /// Completes the topic's pending cut (``PendingRemovals``), and then applies the limits of the given definition.
    /// Stops when the budget runs out. A memory topic is small, and ignores the budget.
    mutating func enforceRetention(of definition: TopicDefinition, at now: WallTime, budget: inout SkipBudget) {
        let retention = definition.settings.retention
        let key = TopicGeneration(name: definition.name, generation: definition.generation)
        continueCut(of: key, budget: &budget)
        guard retention != .unlimited, definition.kind == .stream else { return }
        var dropped = DeadBytes()
        let oldest = retention.oldestMilliseconds(at: now)
        // A topic with a single message can have a compact index, which the code below would expand to a full one.
        // Avoid that by returning early if the message is within the retention limits.
        if let (time, size) = topics.singleMessage(of: key),
            !retention.isExceeded(byMessages: 1, bytes: UInt64(size)), time.wall.milliseconds >= oldest
        {
            return
        }
        if definition.durability == .memory, let index = topics.position(of: key), topics[valueAt: index].ring != nil {
            return shortenRing(at: index, to: retention, oldest: oldest)
        }
        topics[key]?.dropOldest { topic, entry in
            let isExcessive =
                retention.isExceeded(byMessages: topic.streamCount, bytes: topic.streamBytes)
                || entry.time.wall.milliseconds < oldest
            guard isExcessive, !budget.isExhausted else { return false }
            budget.spend()
            return true
        } onDrop: {
            dropped.add($0)
        }
        markDead(dropped)
    }

    /// Makes sure that a change of a stream's retention does not bring back messages that were removed.
    ///
    /// - Parameters:
    ///   - time: when the change was written.
    ///   - isNextRevision: whether the revision has grown by 1. If not, the old settings may have ended long ago.
    mutating func applyRetentionChange(_ transition: TopicTransition, at time: HybridTime, isNextRevision: Bool) {
        guard let before = transition.before, let after = transition.after, before.generation == after.generation,
            before.kind == .stream, before.settings.retention != after.settings.retention
        else { return }
        let key = TopicGeneration(name: before.name, generation: before.generation)
        guard let newest = topics[key]?.partitions.map(\.lastTime).max() else { return }
        let isRaised = before.settings.retention.hasLowerLimit(than: after.settings.retention)
        // Dropped messages stay in their files. Only a checkpoint keeps recovery from indexing them again.
        if isRaised, before.durability == .disk { compaction.requireCheckpoint(after: appendedThrough) }
        // Retention is applied lazily, so the log may still hold messages that other nodes have dropped. But leave them
        // if the change is late: a node that catches up passes through settings that have long been replaced.
        guard let now = appendTime, now - Self.lateChangeLimit < time.wall, time.wall < now + Self.lateChangeLimit
        else { return }
        // Messages that have overtaken the change may belong to still later settings.
        guard newest <= time else { return }
        if isRaised, isNextRevision { cut(to: before, at: min(now, time.wall)) }
        cut(to: after, at: min(now, time.wall))
    }

    /// A change counts as late if its time differs from this node's clock by this much.
    private static let lateChangeLimit = Duration.seconds(2)

    private mutating func shortenRing(at index: Int, to retention: Retention, oldest: Int64) {
        func isExcessive(_ topic: MessageIndex) -> Bool {
            guard let ring = topic.ring, ring.count > 0 else { return false }
            return retention.isExceeded(byMessages: topic.streamCount, bytes: topic.streamBytes)
                || ring[0].record.time.wall.milliseconds < oldest
        }
        var dropped = DeadBytes()
        let owner = topics[valueAt: index].ring?.owner ?? ""
        while isExcessive(topics[valueAt: index]), topics[valueAt: index].streamCount > 0 {
            ringUsage.subtract(topics[valueAt: index].dropFirstArrived(into: &dropped), owner: owner)
        }
        markDead(dropped)
    }

    /// Drops the messages that exceed a retention limit or whose time to live has passed.
    mutating func applyLimits(at now: WallTime, finishing sweep: RetentionSweep) -> CompactionSummary {
        var done = CompactionSummary()
        var sweep = sweep
        while advance(&sweep, at: now) {}
        done.forgotten = forgetEpochs(at: now)
        return done
    }

    /// Drops the row versions of a table that were replaced at or before the local sequence number `sequence`.
    mutating func dropOldRows(
        of table: TopicGeneration, replacedThrough sequence: UInt64, keepsLastEntries: Bool = false
    ) {
        let dropped = topics[table]?.dropSuperseded(durable: sequence, keepsLastEntries: keepsLastEntries)
        for entry in dropped ?? [] { markDead(entry) }
    }

    /// Removes old epochs from the indexes. An epoch is one lifetime of a node's process. It is removed when all of
    /// these are true:
    ///
    /// - The same node has started a newer epoch.
    /// - The log retains none of the epoch's messages.
    /// - The epoch's last record is older than `epochMemory`.
    private mutating func forgetEpochs(at now: WallTime) -> [Origin] {
        let candidates = epochs.ended(before: now - settings.epochMemory)
        let gone = topics.originsWithoutMessages(among: Set(candidates))
        guard !gone.isEmpty else { return [] }
        // A compact index has no empty partition.
        func isGone(_ index: PartitionIndex) -> Bool { gone.contains(index.partition.origin) }
        for key in topics.keysOfFullIndexes where topics[key]?.partitions.contains(where: isGone) == true {
            topics[key]?.forgetPartitions(where: isGone)
        }
        let ended = gone.sorted()
        for origin in ended {
            vector.remove(origin)
            epochs.forget(origin)
        }
        return ended
    }

    /// Whether a record is still retained.
    func isAlive(_ record: Record, sequence: UInt64) -> Bool {
        guard let message = record.message else { return true }
        let key = TopicGeneration(name: message.topic, generation: message.generation)
        guard let entry = topics[key]?.entry(of: record.partition(of: message), sequence: sequence) else {
            return false
        }
        return entry.flags.isDisjoint(with: [.expired, .damaged])
    }
}
