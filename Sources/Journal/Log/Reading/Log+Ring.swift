import Model

extension Log {
    /// Reads one partition of a memory topic from the topic's ring buffer. Returns the records, and the ranges of
    /// offsets that the buffer lacks. The result is empty if the partition has nothing after `read.after`.
    package func ring(_ read: RingRead) -> RingChunk {
        RingChunk(memoryPartition: read.memoryPartition, items: items(for: read))
    }

    private func items(for read: RingRead) -> [RingChunk.Item] {
        let (topic, partition) = (read.memoryPartition.topic, read.memoryPartition.partition)
        guard let index = topics[TopicGeneration(name: topic, generation: partition.generation)], let ring = index.ring,
            let number = index.number(known: partition)
        else { return [] }
        let entries = index.partitions[number]
        var items: [RingChunk.Item] = []
        var (last, bytes) = (read.after, 0)
        for index in entries.firstIndex(where: { $0.offset > read.after })..<entries.count {
            guard bytes < read.byteLimit else { return items }
            guard let record = ring.record(at: entries[index].sequence)?.record else { continue }
            if entries[index].offset > last + 1 { items.append(.lost(last + 1...entries[index].offset - 1)) }
            last = entries[index].offset
            bytes += RecordBuffer.cost(of: record)
            items.append(.record(record))
        }
        if entries.head > last { items.append(.lost(last + 1...entries.head)) }
        return items
    }
}
