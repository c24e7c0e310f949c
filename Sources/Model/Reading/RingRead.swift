/// A request to read a memory topic's ring buffer, to send its messages to a peer.
package struct RingRead: Sendable {
    package let place: MemoryPartition
    /// The last offset that the peer has.
    package let after: UInt64
    /// The approximate size of the answer, in bytes.
    package let byteLimit: Int

    package init(place: MemoryPartition, after: UInt64, byteLimit: Int) {
        self.place = place
        self.after = after
        self.byteLimit = byteLimit
    }
}

/// The answer to a ``RingRead``, in ascending order. Every gap is listed as `lost`.
package struct RingChunk: Sendable {
    package let place: MemoryPartition
    package let items: [Item]

    package enum Item: Sendable {
        case record(Record)
        /// Offsets that the ring buffer no longer has.
        case lost(ClosedRange<UInt64>)
    }

    package init(place: MemoryPartition, items: [Item]) {
        self.place = place
        self.items = items
    }
}
