import Model

/// Converts a reader's starting point into a cursor.
struct StartResolver {
    let topic: MessageIndex
    let now: WallTime
    let generation: UInt32
    let isTable: Bool

    func resolve(start: ReadStart) -> TopicPage {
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
            let next = newest(limit)
            for (number, partition) in topic.partitions.enumerated() {
                page.cursor.advance(partition.partition, to: partition.offset(before: next[number]))
            }
        case .cursor(let cursor): page = advanced(cursor)
        }
        return page
    }

    /// The last offset that this node knows in a partition.
    ///
    /// In a table, a reader's cursor must not be ahead of this offset. Suppose that a reader got version 5 of a row
    /// from another node. This node has only version 4 and sends that to the reader, so the reader needs version 5
    /// again. Moving the cursor back to this offset ensures that the reader gets version 5 as soon as this node has it.
    private func head(of partition: Partition) -> UInt64 {
        topic.number(known: partition).map { topic.partitions[$0].head } ?? 0
    }

    /// Finds the topic's newest `limit` messages. Returns the index at which they start in each partition.
    private func newest(_ limit: Int) -> [Int] {
        var next = topic.partitions.map(\.count)
        var left = max(0, limit)
        while left > 0 {
            var best: Int?
            for number in next.indices where next[number] > 0 {
                guard let current = best else {
                    best = number
                    continue
                }
                if stamp(number, next[number] - 1) > stamp(current, next[current] - 1) { best = number }
            }
            guard let number = best else { break }
            next[number] -= 1
            let entry = topic.partitions[number][next[number]]
            if !entry.isExpired(at: now), entry.flags.isDisjoint(with: [.hiddenFromHistory, .damaged]) { left -= 1 }
        }
        return next
    }

    private func stamp(_ number: Int, _ index: Int) -> Stamp {
        Stamp(time: topic.partitions[number][index].time, origin: topic.partitions[number].partition.origin)
    }

    /// Advances a cursor past dropped messages, up to the next retained message in each partition. Also removes the
    /// cursor's entries that belong to a different generation of the topic.
    private func advanced(_ cursor: Cursor) -> TopicPage {
        var page = TopicPage()
        if isTable {
            // A single cursor entry can mean "the reader has everything from this epoch (process of a node) and all
            // earlier ones". With such an entry, the reader would skip rows that reach this node later. So replace the
            // entry with one entry per epoch, which holds the last known offset.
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
