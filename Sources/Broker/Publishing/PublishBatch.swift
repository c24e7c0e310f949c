import Model

/// Consecutive publishes that are sequenced together. Refused publishes keep their place in the batch, so that the
/// replies are in order.
package struct PublishBatch {
    package var drafts: [Draft] = []
    var entries: [Entry] = []
    /// The tables that have row deletions pending because of this batch. Deleting a row requires reading it first. The
    /// shard starts those reads after it has passed the batch to the sequencer.
    var removals: Set<TopicName> = []

    package struct Entry {
        let connection: ConnectionID
        let reference: RequestReference
        let topic: TopicName
        let acknowledgement: Acknowledgement
        /// Why the message was refused; nil if it is in `drafts`.
        var refusal: Refusal?
        /// The bytes that count towards the connection's limit while the publish waits for a row deletion.
        var heldBytes = 0

        package init(
            connection: ConnectionID, reference: RequestReference, topic: TopicName, acknowledgement: Acknowledgement,
            refusal: Refusal? = nil
        ) {
            self.connection = connection
            self.reference = reference
            self.topic = topic
            self.acknowledgement = acknowledgement
            self.refusal = refusal
        }
    }

    /// Reserves memory for `count` publishes, up to a maximum of 32. Reserving more could be wasteful, because the
    /// batch ends at the first request that is not a publish.
    mutating func reserve(forUpTo count: Int) {
        drafts.reserveCapacity(min(count, 32))
        entries.reserveCapacity(min(count, 32))
    }
}
