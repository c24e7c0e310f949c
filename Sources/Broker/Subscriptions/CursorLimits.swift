import Model

// A cursor has one entry for each partition. A client can fill its cursors with partitions that do not exist. The node
// cannot drop those entries, because they look like real partitions that it has not seen yet. To limit memory use,
// cursor entries count towards ``ShardSettings/ConnectionSettings/pendingCursorEntries``.

extension Cursor {
    /// This many entries of a cursor do not count towards the connection's limit. A normal client rarely sends more.
    fileprivate static let freeEntryCount = 128

    /// How many of this cursor's entries count towards the connection's limit.
    var excessEntryCount: Int { max(0, entryCount - Self.freeEntryCount) }

    /// A copy without the entries that would slow down each check of a subscriber's position. Small cursors stay as
    /// they are.
    ///
    /// Trimming scans the cursor, so do it while handling the client's own request. Later steps, such as creating a
    /// topic or delivering a message, visit all subscribers at once, and must neither scan nor copy their cursors.
    var trimmed: Cursor {
        guard excessEntryCount > 0 else { return self }
        var cursor = withoutExcessGenerations.reduced
        // A client can choose a size at which adding the topic's real partitions would rehash the whole cursor.
        if cursor.excessEntryCount > 0 { cursor.reserveCapacity(adding: Self.freeEntryCount) }
        return cursor
    }

    /// A copy with only the newest generation of the topic, if the cursor has more than 128 summary entries. A forged
    /// cursor can repeat one real node in thousands of generations.
    private var withoutExcessGenerations: Cursor {
        guard completePartitions.count > Self.freeEntryCount else { return self }
        var newest: UInt32 = 0
        for partition in completePartitions { newest = max(newest, partition.generation) }
        for partition in offsets.keys { newest = max(newest, partition.generation) }
        return generations { $0 == newest }
    }
}

extension TopicFeed {
    /// How many entries of the client's cursor count towards the connection's limit.
    var excessEntryCount: Int { max(0, Int(sinceEntryCount) - Cursor.freeEntryCount) }
}

extension Session {
    /// Updates the session's totals when a feed's ``TopicFeed/sinceEntryCount`` changes.
    mutating func countFeedCursor(entries: UInt16, replacing old: UInt16) {
        let freeChange = min(Int(entries), Cursor.freeEntryCount) - min(Int(old), Cursor.freeEntryCount)
        freeCursorEntries += freeChange
        pendingCursorEntries += Int(entries) - Int(old) - freeChange
    }
}

extension ShardContext {
    /// Estimates how many entries the client's own cursor adds to each subscribe reply that lists a topic. The topic's
    /// real partitions do not count, and neither do the few entries that a shared cursor may have.
    func repeatedEntryCount(_ sessionIndex: SessionIndex, _ topic: TopicIndex) -> Int {
        guard sessions[sessionIndex].feeds.containsWithoutCopying(topic) else { return 0 }
        let held = Int(sessions[sessionIndex].feeds[existing: topic].sinceEntryCount)
        let extra = held - Command.Since.sharedEntryLimit
        return extra > 0 ? max(0, extra - topics[topic].heads.entryCount) : 0
    }
}

extension [TopicName: Cursor] {
    /// The number of topics, plus the number of entries in all their cursors.
    var entryCount: Int { values.reduce(count) { $0 + $1.entryCount } }
}

extension TopicRead {
    /// How many entries of this read's cursor count towards the connection's limit on cursor entries. Only a history
    /// read that starts from a cursor counts. For other reads, the result is 0.
    var excessEntryCount: Int {
        if case .history(.cursor(let cursor)?, _, _) = mode { cursor.excessEntryCount } else { 0 }
    }
}

extension Command.Since {
    /// A client may give a single cursor for several topics. That cursor may have at most this many entries, because it
    /// is copied for each topic.
    fileprivate static let sharedEntryLimit = 16

    /// The cursor of each topic; nil if the client gave one start position for all topics.
    var cursors: [TopicName: Cursor]? {
        switch self {
        case .start: nil
        case .cursors(let cursors), .recent(let cursors, _): cursors
        }
    }

    /// The approximate memory of the cursors, in bytes.
    package var memorySize: Int {
        if case .start(.cursor(let cursor)) = self { return cursor.entryCount * 128 }
        return (cursors?.entryCount ?? 0) * 128
    }

    /// A copy that keeps only the cursor of `topic`.
    func narrowed(to topic: TopicName) -> Command.Since {
        let kept = cursors?[topic].map { [topic: $0] } ?? [:]
        switch self {
        case .start: return self
        case .cursors: return .cursors(kept)
        case .recent(_, let time): return .recent(kept, othersAfter: time)
        }
    }

    /// How many cursor entries count towards the connection's limit. The first 128 entries of each cursor are free.
    /// Cursors of topics that do not match `filter` are ignored.
    func excessEntryCount(in filter: TopicFilter) -> Int {
        if case .start(.cursor(let cursor)) = self { return cursor.excessEntryCount }
        return (cursors ?? [:]).reduce(0) { $0 + (filter.matches($1.key) ? $1.value.excessEntryCount : 0) }
    }

    /// Throws if the client gave one cursor for all topics, and that cursor has more than `sharedEntryLimit` entries.
    func checkForSeveralTopics() throws(Refusal) {
        guard case .start(.cursor(let cursor)) = self, cursor.entryCount > Self.sharedEntryLimit else { return }
        throw .invalidMessage(
            "\"since\" is a single cursor with \(cursor.entryCount) partitions; several topics can share at most "
                + "\(Self.sharedEntryLimit): send one cursor for each topic, as {topic: {partition: offset}}")
    }
}
