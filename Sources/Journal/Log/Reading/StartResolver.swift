import Model

/// Converts a reader's starting point into a cursor.
struct StartResolver {
    let topic: MessageIndex
    let now: WallTime
    let generation: UInt32
    let isTable: Bool
    /// The last local sequence number when the read began. Later entries have arrived during a pause.
    let reached: UInt64

    /// Returns nil if the budget runs out first. To continue, call it again with the same `search`.
    func resolve(start: ReadStart, search: inout BackwardSearch?, skipper: inout EntrySkipper) -> TopicPage? {
        var page = TopicPage()
        switch start {
        case .beginning:
            for partition in topic.partitions {
                page.cursor.advance(partition.partition, to: partition.offset(before: 0))
            }
        case .time(let time):
            for partition in topic.partitions {
                let index = partition.firstIndex { $0.time.wall >= time }
                page.cursor.advance(partition.partition, to: partition.offset(before: index))
            }
        case .last(let limit):
            guard let next = newest(limit, search: &search, skipper: &skipper) else { return nil }
            page.cursor = topic.cursor(before: next)
        case .cursor(let cursor): page = advanced(cursor)
        }
        return page
    }

    /// The last offset that this node knows in a partition.
    ///
    /// If a table reader's cursor is beyond this offset, the node moves the cursor back to it. Otherwise the reader
    /// could end up with an outdated row:
    /// 1. The reader gets version 5 of a row from node A, and then connects to node B.
    /// 2. B has only version 4 and sends it. The reader replaces version 5 with version 4.
    /// 3. Version 5 reaches B. B does not send it, because the cursor says that the reader already has it.
    private func head(of partition: Partition) -> UInt64 {
        topic.number(known: partition).map { topic.partitions[$0].head } ?? 0
    }

    /// Finds the topic's newest `limit` messages. Returns the index at which they begin in each partition.
    ///
    /// The search keeps one index per partition, and starts at the end of each partition. Each round does the
    /// following:
    /// - In each partition, it skips the next entries that history does not show.
    /// - It computes `step`: the number of messages still needed, divided by the number of partitions. A larger step
    ///   could take too many messages.
    /// - In each partition, it looks at the entry that is `step` places before the index.
    /// - It picks the newest of these entries, and moves that partition's index back to the entry.
    private func newest(_ limit: Int, search: inout BackwardSearch?, skipper: inout EntrySkipper) -> [Int]? {
        var next = search.map { topic.indices(after: $0.cursor) } ?? topic.partitions.map(\.count)
        var left = limit - (search?.count ?? 0)
        guard search != nil || limit < next.reduce(0, +) else { return Array(repeating: 0, count: next.count) }
        var passed = search?.passed ?? 0
        defer { search = BackwardSearch(cursor: topic.cursor(before: next), count: limit - left, passed: passed) }
        while left > 0, !next.isEmpty {
            for (number, partition) in topic.partitions.enumerated() {
                next[number] = skipper.skip(0..<next[number], of: partition, backward: true, at: now).lowerBound
            }
            guard !skipper.budget.isExhausted else { return nil }
            let step = max(1, min(left / next.count, skipper.budget.remaining))
            var best: (number: Int, index: Int, stamp: Stamp)?
            for number in next.indices where next[number] > 0 {
                let index = max(0, next[number] - step)
                let candidate = stamp(number, index)
                if let current = best, current.stamp >= candidate { continue }
                best = (number: number, index: index, stamp: candidate)
            }
            guard let found = best else { break }
            left -= topic.partitions[found.number].countShown(in: found.index..<next[found.number], at: now)
            skipper.spend(next[found.number] - found.index)
            passed += next[found.number] - found.index
            next[found.number] = found.index
            if left == 0 { undoSkips(in: &next, before: found.stamp) }
        }
        return next
    }

    /// Moves forward in each partition where a skip has passed `first`, the stamp of the oldest message found.
    private func undoSkips(in next: inout [Int], before first: Stamp) {
        for (number, partition) in topic.partitions.enumerated() where partition.partition.origin != first.origin {
            let origin = partition.partition.origin
            let index = partition.firstIndex { Stamp(time: $0.time, origin: origin) > first || $0.sequence > reached }
            next[number] = max(next[number], index)
        }
    }

    private func stamp(_ number: Int, _ index: Int) -> Stamp {
        Stamp(time: topic.partitions[number][index].time, origin: topic.partitions[number].partition.origin)
    }

    /// Moves a cursor past the messages that the log no longer has. In each partition, the cursor stops just before the
    /// next stored message. Also removes the cursor's entries for other generations of the topic.
    private func advanced(_ cursor: Cursor) -> TopicPage {
        var page = TopicPage()
        if isTable {
            // In each partition, cap the cursor at the last offset that this node knows, so that the reader does not
            // skip rows that arrive here later. For example, a cursor may cover everything that node A wrote before a
            // restart, while some of those rows are still on their way to this node.
            for (partition, offset) in cursor.offsets where partition.generation == generation {
                page.cursor.advance(partition, to: min(offset, head(of: partition)))
            }
            for partition in topic.partitions where cursor.isComplete(partition.partition) {
                page.cursor.advance(partition.partition, to: partition.head)
            }
        } else {
            page.cursor = cursor.generations { $0 == generation }
        }
        for (number, partition) in topic.partitions.enumerated() {
            let seen = page.cursor[partition.partition]
            let next = partition.firstIndex { $0.offset > seen }
            let position = partition.offset(before: next)
            guard position > seen else { continue }
            page.gaps += topic.gaps(
                of: number, from: seen + 1, to: position, otherwise: topic.ring == nil ? .expired : .overrun)
            page.cursor.advance(partition.partition, to: position)
        }
        return page
    }
}
