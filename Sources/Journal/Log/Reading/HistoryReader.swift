import Model

/// Reads messages ordered by (time, origin). This order is the same on every node.
struct HistoryReader {
    private let topic: MessageIndex
    private let start: Cursor?
    private let viewer: Principal?
    private let now: WallTime
    private(set) var limits: PageLimits
    /// For each partition, the reader's position as an index into the messages. Going forward, it reads the message at
    /// this index next. Going backward, it reads the one before.
    private var next: [Int]
    private let end: [Int]
    private var begin: [Int] = []
    private var page = TopicPage()

    /// What a paused reader needs to continue.
    struct Position: Sendable {
        fileprivate let next: Cursor
        fileprivate let gaps: [Gap]
    }

    var position: Position {
        Position(next: topic.cursor(before: next), gaps: page.gaps)
    }

    /// - Parameters:
    ///   - start: where to start reading forward; nil to read the newest messages.
    ///   - until: the latest time that a returned message may have.
    ///   - before: the stamp (time and origin) of a message. Only earlier messages are returned.
    ///   - through: the messages after this cursor are left out, because they have arrived during a pause.
    ///   - viewer: see ``TopicRead/viewer``.
    init(
        topic: MessageIndex, start: Cursor?, until: WallTime?, before: Stamp?, through: Cursor?, viewer: Principal?,
        now: WallTime, limits: PageLimits
    ) {
        self.topic = topic
        self.start = start
        self.viewer = viewer
        self.now = now
        self.limits = limits
        end = topic.partitions.map { partition in
            var end = until.map { until in partition.firstIndex { $0.time.wall > until } } ?? partition.count
            if let last = through?[partition.partition] { end = min(end, partition.firstIndex { $0.offset > last }) }
            guard let before else { return end }
            let origin = partition.partition.origin
            return min(end, partition.firstIndex { Stamp(time: $0.time, origin: origin) >= before })
        }
        next = end
        if let start {
            next = topic.partitions.enumerated().map { [end] number, partition in
                min(partition.firstIndex { $0.offset > start[partition.partition] }, end[number])
            }
        }
        begin = next
    }

    mutating func resume(at position: Position) {
        next = topic.indices(after: position.next)
        page.gaps = position.gaps
    }

    /// Returns nil if the budget runs out first. The read can then continue at ``position``.
    mutating func page(
        with reader: inout RecordReader, skipper: inout EntrySkipper,
        damaged: inout [(partition: Int, sequence: UInt64)]
    ) throws(StorageError) -> TopicPage? {
        page.cursor = start ?? Cursor()
        // When reading backward, look one message past the end of the page to find out whether more remain.
        while let number = start == nil ? newest() : oldest() {
            let entry = topic.partitions[number][start == nil ? next[number] - 1 : next[number]]
            if isShown(entry) {
                let isHidden = isHiddenFromViewer(entry)
                guard limits.hasRoom(for: isHidden ? 0 : entry.pageCost) else {
                    page.more = true
                    undoSkips(beyond: Stamp(time: entry.time, origin: topic.partitions[number].partition.origin))
                    break
                }
                if isHidden {
                    limits.countMessage(0)
                } else if try reader.add(entry) {
                    limits.countMessage(entry.pageCost)
                } else {
                    damaged.append((number, entry.sequence))
                    reportLost(entry, in: number)
                }
            } else {
                guard !skipper.budget.isExhausted else { return nil }
                if skipUnshown(in: number, with: &skipper) { continue }
                skipper.count(entry)
                if entry.flags.contains(.damaged) { reportLost(entry, in: number) }
            }
            next[number] += start == nil ? -1 : 1
        }
        reportLostRanges()
        if start == nil {
            reader.reverse()
            next = end
        }
        for (number, partition) in topic.partitions.enumerated() {
            // For each partition, put the cursor just before the next message to read. If no message is left to read,
            // put the cursor at the partition's last known offset.
            let isAtEnd = next[number] == partition.count
            page.cursor.advance(partition.partition, to: isAtEnd ? partition.head : partition[next[number]].offset - 1)
        }
        return page
    }

    /// Moves past a run of entries that the page does not show. Returns whether it has moved.
    private mutating func skipUnshown(in number: Int, with skipper: inout EntrySkipper) -> Bool {
        let range = start == nil ? 0..<next[number] : next[number]..<end[number]
        let run = skipper.skip(range, of: topic.partitions[number], backward: start == nil, at: now)
        next[number] = start == nil ? run.lowerBound : run.upperBound
        return !run.isEmpty
    }

    /// Moves back in each partition where a skip has passed `stamp`, at which the page ends. Otherwise the page's
    /// cursor and gaps would depend on how the index is split into blocks.
    private mutating func undoSkips(beyond stamp: Stamp) {
        for (number, partition) in topic.partitions.enumerated() where next[number] != begin[number] {
            let origin = partition.partition.origin
            guard origin != stamp.origin else { continue }
            let index = partition.firstIndex { Stamp(time: $0.time, origin: origin) > stamp }
            next[number] =
                start == nil ? min(max(index, next[number]), end[number]) : max(min(index, next[number]), begin[number])
        }
    }

    private mutating func reportLost(_ entry: Entry, in number: Int) {
        page.gaps.append(
            Gap(partition: topic.partitions[number].partition, from: entry.offset, to: entry.offset, reason: .lost))
    }

    /// Adds gaps for offsets lost to damage, within the range that this page covers.
    private mutating func reportLostRanges() {
        for (number, partition) in topic.partitions.enumerated() where !partition.lost.isEmpty {
            let (low, high) = start == nil ? (next[number], end[number]) : (begin[number], next[number])
            let first = low > 0 ? partition[low - 1].offset + 1 : 1
            let last = high < partition.count ? partition[high].offset - 1 : partition.head
            for range in partition.lost where range.lowerBound <= last && range.upperBound >= first {
                page.gaps.append(
                    Gap(
                        partition: partition.partition, from: max(first, range.lowerBound),
                        to: min(last, range.upperBound), reason: .lost))
            }
        }
    }

    private func isShown(_ entry: Entry) -> Bool {
        !entry.isExpired(at: now) && entry.flags.isDisjoint(with: [.hiddenFromHistory, .damaged])
    }

    private func isHiddenFromViewer(_ entry: Entry) -> Bool {
        guard let viewer else { return false }
        return topic.rows.isHidden(entry.sequence, from: viewer)
    }

    private func oldest() -> Int? {
        var best: Int?
        for number in next.indices where next[number] < end[number] {
            guard let current = best else {
                best = number
                continue
            }
            if stamp(number, next[number]) < stamp(current, next[current]) { best = number }
        }
        return best
    }

    private func newest() -> Int? {
        var best: Int?
        for number in next.indices where next[number] > 0 {
            guard let current = best else {
                best = number
                continue
            }
            if stamp(number, next[number] - 1) > stamp(current, next[current] - 1) { best = number }
        }
        return best
    }

    private func stamp(_ number: Int, _ index: Int) -> Stamp {
        Stamp(time: topic.partitions[number][index].time, origin: topic.partitions[number].partition.origin)
    }
}
