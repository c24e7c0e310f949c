import Model

/// Converts between message numbers and cursors. A message number is a reader's position in a topic, expressed as a
/// single number (see ``Bookmark``).
///
/// Message numbers are not stored. They are computed from the offsets and local sequence numbers in the index. If
/// entries are missing from the index, the result can be inexact. A reader may then get a message twice, but does not
/// miss one.
struct MessageNumbers {
    private let topic: MessageIndex
    /// The last offset of each partition that the log has removed from its indexes. The messages of these partitions
    /// are gone, but message numbers must still count them.
    private let forgotten: Cursor

    /// - Parameter heads: the last known offset of each partition. A partition must be listed even if the log has
    ///   removed it from the indexes while this process was running.
    init(topic: MessageIndex, heads: Cursor, epochs: Epochs) {
        self.topic = topic
        forgotten = Cursor(
            heads.offsets.filter { partition, _ in
                guard let last = epochs.forgotten[partition.origin.node] else { return false }
                return partition.origin.epoch <= last && topic.number(known: partition) == nil
            })
    }

    /// Counts the topic's messages up to the local sequence number `sequence`. Messages that were dropped from the
    /// start of a partition are always counted, even if their sequence numbers were higher than `sequence`.
    func number(at sequence: UInt64) -> UInt64 {
        topic.partitions.reduce(forgotten.messageCount) { sum, partition in
            let next = partition.firstIndex { $0.sequence > sequence }
            let isInside = next > 0 && next < partition.count
            return sum.addingWithSaturation(isInside ? partition[next - 1].offset : partition.offset(before: next))
        }
    }

    /// Returns the message number (see ``Bookmark``) of a published message, given its receipt.
    func number(of receipt: Receipt) -> UInt64 {
        guard let partition = topic.number(known: receipt.partition).map({ topic.partitions[$0] }) else { return 0 }
        let index = partition.firstIndex { $0.offset >= receipt.offset }
        if index < partition.count, partition[index].offset == receipt.offset {
            return number(at: partition[index].sequence)
        }
        // Retention has already dropped this message. `number(at:)` can be too high in this case: it counts all of the
        // partition's dropped messages, even those newer than this message. Subtract the newer ones.
        let later = partition.offset(before: index).subtractingWithSaturation(receipt.offset)
        return number(at: receipt.sequence).subtractingWithSaturation(later)
    }

    /// Returns a cursor positioned just after the local sequence number `sequence`. A reader that starts there gets
    /// every retained message that arrived later.
    func cursor(at sequence: UInt64) -> Cursor {
        var cursor = Cursor()
        for partition in topic.partitions {
            let next = partition.firstIndex { $0.sequence > sequence }
            cursor.advance(partition.partition, to: partition.offset(before: next))
        }
        return cursor
    }

    /// Converts a message number to a cursor. The cursor marks the messages up to `number` as read.
    ///
    /// - Parameter limit: the highest local sequence number that the cursor may mark as read.
    func cursor(through number: UInt64, notAfter limit: UInt64) -> Cursor {
        func isSeen(_ sequence: UInt64) -> Bool {
            cursor(at: sequence).messageCount.addingWithSaturation(forgotten.messageCount) <= number
        }
        // If retention has dropped messages that the reader has not seen, return an empty cursor. The read then reports
        // the dropped messages as a gap.
        guard isSeen(0) else { return Cursor() }
        var (low, high) = (UInt64(0), limit)
        while low < high {
            let middle = high - (high - low) / 2
            if isSeen(middle) { low = middle } else { high = middle - 1 }
        }
        var seen = cursor(at: low)
        // Retention drops messages by timestamp, not in order of arrival. So it may have dropped a message that arrived
        // too recently for the reader to have seen it. `seen` wrongly counts such a message as read, so move the cursor
        // back to before the message.
        for partition in topic.partitions where partition.droppedSequence > low {
            seen.rewind(partition.partition, before: partition.droppedThrough)
        }
        return seen
    }

    /// Returns `cursor` without the partitions that no longer matter. A partition is left out if the reader has read
    /// all of it and the log has removed it from its indexes.
    func withoutForgotten(_ cursor: Cursor) -> Cursor {
        Cursor(cursor.offsets.filter { forgotten[$0.key] != $0.value })
    }

    /// Counts the newest messages before the cursor of `search` that fit into a page. Returns the cursor just before
    /// the first of them, or nil if the budget runs out first.
    func startOfPage(
        _ search: inout BackwardSearch, limits: inout PageLimits, at now: WallTime, skipper: inout EntrySkipper
    ) -> Cursor? {
        var next = topic.indices(after: search.cursor)
        func last(_ index: Int) -> Entry { topic.partitions[index][next[index] - 1] }
        while let index = next.indices.filter({ next[$0] > 0 }).max(by: { last($0).sequence < last($1).sequence }) {
            let entry = last(index)
            if !entry.isExpired(at: now), entry.flags.isDisjoint(with: [.hiddenFromSubscribers, .damaged]) {
                guard limits.hasRoom(for: topic.pageCost(of: entry)) else { return cursor(at: entry.sequence) }
                limits.countMessage(topic.pageCost(of: entry))
                search.count += 1
            } else if skipper.budget.isExhausted {
                search.cursor = topic.cursor(before: next)
                return nil
            } else {
                let run = skipper.skip(
                    0..<next[index], of: topic.partitions[index], backward: true, hiding: .hiddenFromSubscribers,
                    at: now)
                // The code below passes the run's oldest entry.
                if run.isEmpty { skipper.count(entry) } else { next[index] = run.lowerBound + 1 }
            }
            search.oldest = min(search.oldest, last(index).sequence)
            next[index] -= 1
        }
        return cursor(at: search.oldest - 1)
    }
}

extension PartitionIndex {
    /// The offset just before the entry at `index`. If there is no such entry, returns the partition's last known
    /// offset.
    func offset(before index: Int) -> UInt64 { index < count ? self[index].offset - 1 : head }
}
