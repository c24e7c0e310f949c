import Model

/// Consecutive publishes that are sequenced together. Refused publishes keep their place in the batch, so that the
/// replies are in order.
package struct PublishBatch {
    package var drafts: [Draft] = []
    var entries: [Entry] = []
    /// The sequencer's answer to each draft; empty until the batch is sequenced.
    var results: [Result<Receipt, Refusal>] = []
    /// The tables from which this batch deletes rows. To delete a row, the shard must first read it. The shard passes
    /// the batch to the sequencer, and then starts reading the rows from these tables.
    var removals: Set<TopicName> = []

    package struct Entry {
        let connection: ConnectionID
        let reference: RequestReference
        let topic: TopicName
        let acknowledgement: Acknowledgement
        /// Why the message was refused; nil if it is in `drafts`.
        var refusal: Refusal?
        /// The refusal that the client gets if the message is written; nil to acknowledge the message. It is rare, so
        /// a box keeps the entries small.
        var doubt: Boxed<Refusal>?
        /// The size of the message in bytes if it is queued behind a row deletion in the same table; otherwise 0. These
        /// bytes count towards the connection's limit on pending data.
        package var heldBytes = 0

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

    /// Adds a publish that is refused.
    mutating func refuse(_ entry: Entry, _ refusal: Refusal) {
        var entry = entry
        entry.refusal = refusal
        entries.append(entry)
    }

    /// Empties the batch, but keeps its memory for the next publishes.
    mutating func removeAll() {
        drafts.removeAllForReuse()
        entries.removeAllForReuse()
        results.removeAllForReuse()
        removals = []
    }
}
