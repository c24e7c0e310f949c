import Model

extension Log {
    /// Returns a partition's records from a memory topic, and the offsets between them that are no longer retained. The
    /// result is empty if there is nothing newer.
    package func ring(_ read: RingRead) -> RingChunk { RingChunk(place: read.place, items: items(for: read)) }

    private func items(for read: RingRead) -> [RingChunk.Item] {
        let (topic, partition) = (read.place.topic, read.place.partition)
        guard let index = topics[TopicGeneration(name: topic, generation: partition.generation)], let ring = index.ring,
            let number = index.number(known: partition)
        else { return [] }
        let entries = index.partitions[number]
        var items: [RingChunk.Item] = []
        var (last, bytes) = (read.after, 0)
        for place in entries.firstIndex(where: { $0.offset > read.after })..<entries.count {
            guard bytes < read.byteLimit else { return items }
            guard let record = ring.record(at: entries[place].sequence)?.record else { continue }
            if entries[place].offset > last + 1 { items.append(.lost(last + 1...entries[place].offset - 1)) }
            last = entries[place].offset
            bytes += RecordRun.cost(of: record)
            items.append(.record(record))
        }
        if entries.head > last { items.append(.lost(last + 1...entries.head)) }
        return items
    }
}
