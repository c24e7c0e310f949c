import DequeModule

/// The total memory used by the ring buffers of all memory topics, and the arrival order of their messages.
package struct RingUsage: Sendable {
    /// Identifies a message that was added to a ring buffer. The ring buffer may have dropped the message by now.
    package struct Arrival: Sendable, Equatable {
        package let key: TopicGeneration
        package let sequence: UInt64
    }

    /// Oldest first.
    private var arrivals = Deque<Arrival>()
    /// The total size of the messages in bytes.
    package private(set) var bytes = 0

    package init() {}

    /// Records the arrival of a new message.
    ///
    /// - Parameter change: the net change in the size of the topic's ring buffer, in bytes. It is negative if the ring
    ///   buffer dropped more bytes than the new message added.
    package mutating func append(_ key: TopicGeneration, sequence: UInt64, change: Int) {
        bytes += change
        arrivals.append(Arrival(key: key, sequence: sequence))
    }

    /// Must be called when a ring buffer has dropped messages of this size.
    package mutating func subtract(_ size: Int) { bytes -= size }

    /// If the ring buffers use more than `limit` bytes, removes and returns the entry of the oldest message.
    package mutating func popOldest(over limit: Int) -> Arrival? { bytes > limit ? arrivals.popFirst() : nil }

    /// Whether most entries in `arrivals` refer to dropped messages. If so, the caller must call
    /// ``removeDropped(isKept:)`` to keep `arrivals` from growing without limit.
    package var isMostlyDropped: Bool { arrivals.count > 1_024 && arrivals.count * RecordBuffer.overhead > 2 * bytes }

    /// Removes the entries of messages that the ring buffers have dropped.
    package mutating func removeDropped(isKept: (Arrival) -> Bool) { arrivals.removeAll { !isKept($0) } }
}
