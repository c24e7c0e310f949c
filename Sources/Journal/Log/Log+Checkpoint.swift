import Model

extension Log {
    /// Writes and syncs a checkpoint, then deletes the previous one.
    ///
    /// The log is synced first. Otherwise a crash could lose records that the checkpoint lists as stored.
    package mutating func writeCheckpoint() throws(StorageError) {
        finishRemovals()
        try syncNow()
        let heads = finishInventory(rewriting: nil).heads
        let (name, content) = (
            Checkpoint.name(of: appendedThrough), checkpoint(durable: durable, heads: heads).encode()
        )
        try withReserve { log throws(StorageError) in try content.write(to: name, in: log.storage) }
        try adoptCheckpoint(name, of: appendedThrough)
    }

    /// Finishes the running inventory, or makes a whole one without a break.
    ///
    /// - Parameter segment: the segment to rewrite; nil for none. It must be that of the running inventory.
    mutating func finishInventory(
        rewriting segment: UInt32?
    ) -> (heads: PartitionHeads, topicsInSegment: [TopicGeneration]) {
        let inventory = compaction.inventory.take() ?? TopicInventory(of: &topics, segment: segment)
        precondition(segment == nil || segment == inventory.segment, "the inventory is for another segment")
        return inventory.finish(in: &topics, registry: registry)
    }

    mutating func cancelInventory() { compaction.inventory.take()?.cancel(in: &topics) }

    /// Builds a checkpoint of the current state. Encoding it takes much longer, and any thread may do that.
    ///
    /// - Parameter durable: a location in the log. Do not write the checkpoint until the log is synced up to there.
    func checkpoint(durable: LogLocation, heads: PartitionHeads) -> Checkpoint {
        var checkpoint = Checkpoint()
        checkpoint.registry = registry
        checkpoint.holds = heldNames.snapshot(at: lastKnownTime)
        checkpoint.vector = vector
        checkpoint.forgotten = epochs.forgotten
        checkpoint.lastTimes = epochs.lastTimes
        checkpoint.lastSequence = appendedThrough
        checkpoint.durable = durable
        checkpoint.heads = heads
        return checkpoint
    }

    /// Registers a checkpoint that is written and synced, and deletes the older ones.
    mutating func adoptCheckpoint(_ name: String, of sequence: UInt64) throws(StorageError) {
        compaction.adopt(checkpoint: name, through: sequence)
        for other in try storage.list() where Checkpoint.isName(other) && other != compaction.checkpoint {
            try storage.remove(other)
        }
    }
}
