import Model

/// The index entries that still have to be removed because a topic was deleted or its retention was changed.
///
/// One such request can remove millions of messages. So the log removes only a few at once, and the rest in steps.
/// The removal for a changed retention is called a *cut*.
///
/// Nobody can read the messages that are left. A deleted topic's index is gone at once. A read first completes its
/// topic's cut, and a scan for a peer waits until the cut is complete.
///
/// Until the removals are done, the segments count too many live bytes, and a checkpoint would bring messages back. So
/// the log calls ``Log/finishRemovals()`` before it replaces or deletes a segment, or builds a checkpoint.
struct PendingRemovals: Sendable {
    /// The partitions of deleted topics. Their segments still count the entries as live.
    fileprivate var deleted: [PartitionIndex] = []
    fileprivate var cuts = CompactDictionary<TopicGeneration, RetentionCut>()
    /// The log's last local sequence number at the previous step, or when the first removal was added.
    fileprivate var lastStep: UInt64 = 0

    fileprivate var isEmpty: Bool { deleted.isEmpty && cuts.isEmpty }
}

/// The oldest messages of a topic that exceeded a retention at a certain time. They must go even if the retention has
/// been raised since.
private struct RetentionCut: Sendable {
    /// How many messages are left to drop, at least.
    private var messages: UInt64
    /// How many bytes of payload are left to drop, at least.
    private var bytes: UInt64
    /// Messages before this time, in milliseconds since 1970, must go too.
    private var oldest: Int64
    /// The topic's newest time and last local sequence number when the cut was made.
    private let end: (time: HybridTime, sequence: UInt64)

    /// - Parameter earlier: an unfinished cut of the same topic, which the new one includes.
    init(of topic: MessageIndex, to retention: Retention, at now: WallTime, including earlier: RetentionCut?) {
        messages = UInt64(topic.streamCount).subtractingWithSaturation(retention.messages ?? .max)
        bytes = topic.streamBytes.subtractingWithSaturation(retention.bytes ?? .max)
        oldest = retention.oldestMilliseconds(at: now)
        end = (topic.partitions.map(\.lastTime).max() ?? .zero, topic.partitions.map(\.lastSequence).max() ?? 0)
        guard let earlier else { return }
        messages = max(messages, earlier.messages)
        bytes = max(bytes, earlier.bytes)
        oldest = max(oldest, earlier.oldest)
    }

    /// Whether the topic's oldest entry must be dropped. If so, counts it as dropped.
    mutating func drop(_ entry: Entry) -> Bool {
        guard entry.time <= end.time, messages > 0 || bytes > 0 || entry.time.wall.milliseconds < oldest else {
            return false
        }
        // An old message that has arrived after the cut was not part of the excess. Nor is a row.
        if entry.sequence <= end.sequence, !entry.isRow {
            messages = messages.subtractingWithSaturation(1)
            bytes = bytes.subtractingWithSaturation(UInt64(entry.payloadSize))
        }
        return true
    }
}

extension Log {
    /// Whether ``continueRemovals()`` has work to do.
    package var hasPendingRemovals: Bool { !removals.isEmpty }

    /// Performs one step of the pending removals. Returns how many entries it has removed.
    @discardableResult
    package mutating func continueRemovals() -> Int {
        guard hasPendingRemovals else { return 0 }
        var budget = SkipBudget(limit: dropLimit(since: removals.lastStep))
        removals.lastStep = appendedThrough
        while !budget.isExhausted, !removals.cuts.isEmpty { continueCut(of: removals.cuts.key(at: 0), budget: &budget) }
        var dead = DeadBytes()
        while !budget.isExhausted, var partition = removals.deleted.popLast() {
            while !budget.isExhausted, !partition.isEmpty {
                dead.add(partition.removeFirst())
                budget.spend()
            }
            if !partition.isEmpty { removals.deleted.append(partition) }
        }
        markDead(dead)
        return budget.used
    }

    /// Performs all pending removals without a break.
    mutating func finishRemovals() {
        while hasPendingRemovals { continueRemovals() }
    }

    /// How many messages one step may drop. Each record that was appended after `sequence` adds one, so that the work
    /// shrinks from step to step however fast records arrive.
    func dropLimit(since sequence: UInt64) -> Int {
        let appended = appendedThrough.subtractingWithSaturation(sequence)
        return Int(clamping: appended.addingWithSaturation(UInt64(clamping: settings.skipLimit)))
    }

    /// How many messages a request may remove at once, without waiting for a step. It is small, because thousands of
    /// requests can arrive together.
    var immediateLimit: Int { min(settings.skipLimit, 1_024) }

    /// Subtracts the messages of a deleted topic from the live bytes of their segments, now or in later steps.
    mutating func discard(_ topic: MessageIndex) {
        // There is no `appendTime` during recovery, which must not keep the indexes of all deleted topics in memory.
        if topic.count <= immediateLimit || appendTime == nil {
            for partition in topic.partitions {
                for number in 0..<partition.count { markDead(partition[number]) }
            }
        } else {
            if !hasPendingRemovals { removals.lastStep = appendedThrough }
            removals.deleted += topic.partitions
        }
    }

    /// Whether the record is a message of a topic with an unfinished cut.
    func isCuttingTopic(of record: Record) -> Bool {
        guard !removals.cuts.isEmpty, let message = record.message else { return false }
        return removals.cuts[TopicGeneration(name: message.topic, generation: message.generation)] != nil
    }

    /// Drops the messages that exceed the definition's retention at this time. If they are many, later steps drop most
    /// of them, whatever the retention is by then.
    mutating func cut(to definition: TopicDefinition, at now: WallTime) {
        let key = TopicGeneration(name: definition.name, generation: definition.generation)
        // A ring buffer drops messages on its own, which a pending cut would not count.
        var budget = SkipBudget(limit: topics.hasRing(key) ? .max : immediateLimit)
        enforceRetention(of: definition, at: now, budget: &budget)
        guard budget.isExhausted, let topic = topics[key] else { return }
        if !hasPendingRemovals { removals.lastStep = appendedThrough }
        let earlier = removals.cuts[key]
        removals.cuts[key] = RetentionCut(of: topic, to: definition.settings.retention, at: now, including: earlier)
    }

    /// Continues the topic's cut, if it has one. The cut is complete unless the budget runs out.
    mutating func continueCut(of key: TopicGeneration, budget: inout SkipBudget) {
        guard !removals.cuts.isEmpty, var cut = removals.cuts[key] else { return }
        var dropped = DeadBytes()
        topics[key]?.dropOldest { _, entry in
            guard !budget.isExhausted, cut.drop(entry) else { return false }
            budget.spend()
            return true
        } onDrop: {
            dropped.add($0)
        }
        markDead(dropped)
        removals.cuts[key] = budget.isExhausted ? cut : nil
    }
}
