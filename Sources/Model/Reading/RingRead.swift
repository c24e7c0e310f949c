/// A request to read a memory topic's ring buffer, to send its messages to a peer.
package struct RingRead: Sendable {
    package let memoryPartition: MemoryPartition
    /// The offset of the last message that the peer already has. The read starts after this offset.
    package let after: UInt64
    /// The approximate size limit of the answer, in bytes.
    package let byteLimit: Int

    package init(memoryPartition: MemoryPartition, after: UInt64, byteLimit: Int) {
        self.memoryPartition = memoryPartition
        self.after = after
        self.byteLimit = byteLimit
    }
}

/// The answer to a ``RingRead``: the messages in offset order, with a `lost` item for each range of missing offsets.
package struct RingChunk: Sendable {
    package let memoryPartition: MemoryPartition
    package let items: [Item]

    package enum Item: Sendable {
        case record(Record)
        /// Offsets that the ring buffer no longer has.
        case lost(ClosedRange<UInt64>)
    }

    package init(memoryPartition: MemoryPartition, items: [Item]) {
        self.memoryPartition = memoryPartition
        self.items = items
    }
}
