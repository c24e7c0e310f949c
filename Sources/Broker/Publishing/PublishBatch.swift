import Model

/// Consecutive publishes that are sequenced together. Refused publishes keep their place in the batch, so that the
/// replies are in order.
package struct PublishBatch {
    package var drafts: [Draft] = []
    var entries: [Entry] = []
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
        /// The size of the message in bytes, if it must wait for a row deletion in its table; otherwise 0. These bytes
        /// count towards the connection's limit on pending data.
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

    /// The maximum number of requests for which an array reserves memory in advance. It avoids waste, because a batch
    /// may turn out to be much smaller than expected.
    package static var reservationLimit: Int { 128 }

    /// Reserves memory for `count` publishes, up to ``reservationLimit``.
    mutating func reserve(forUpTo count: Int) {
        drafts.reserveCapacity(min(count, Self.reservationLimit))
        entries.reserveCapacity(min(count, Self.reservationLimit))
    }
}
