/// Identifies a partition of a memory topic.
package struct MemoryPartition: Hashable, Sendable {
    package let topic: TopicName
    package let partition: Partition

    package init(topic: TopicName, partition: Partition) {
        self.topic = topic
        self.partition = partition
    }
}
