import Model

/// Consecutive publishes that are sequenced together. Refused publishes keep their place in the batch, so that the
/// replies are in order.
package struct PublishBatch {
    package var drafts: [Draft] = []
    var entries: [Entry] = []
    /// The tables from which this batch deletes rows. A row must be read before it can be deleted. The shard starts
    /// those reads after it has passed the batch to the sequencer.
    var removals: Set<TopicName> = []

    package struct Entry {
        let connection: ConnectionID
        let reference: RequestReference
        let topic: TopicName
        let acknowledgement: Acknowledgement
        /// Why the message was refused; nil if it is in `drafts`.
        var refusal: Refusal?
        /// The size of the message in bytes, if the message is held back until a row has been deleted; otherwise 0.
        /// These bytes count towards the connection's limit on pending data.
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

    /// Reserves memory for `count` publishes, but for no more than 32. `count` is only an upper bound, and the batch
    /// may turn out to be much smaller.
    mutating func reserve(forUpTo count: Int) {
        drafts.reserveCapacity(min(count, 32))
        entries.reserveCapacity(min(count, 32))
    }
}
