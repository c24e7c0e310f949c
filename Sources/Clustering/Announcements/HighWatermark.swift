import Model

/// The last offset that was assigned in a partition of a memory topic.
package struct HighWatermark: Equatable, Sendable {
    package let topic: TopicName
    package let partition: Partition
    package let offset: UInt64

    package init(topic: TopicName, partition: Partition, offset: UInt64) {
        self.topic = topic
        self.partition = partition
        self.offset = offset
    }

    init(_ memoryPartition: MemoryPartition, _ offset: UInt64) {
        self.init(topic: memoryPartition.topic, partition: memoryPartition.partition, offset: offset)
    }

    var memoryPartition: MemoryPartition { MemoryPartition(topic: topic, partition: partition) }
}
