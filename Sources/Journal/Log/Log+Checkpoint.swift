import Model

extension Log {
    /// Writes and syncs a checkpoint, then deletes the previous one.
    ///
    /// The log is synced first. Otherwise a crash could lose records that the checkpoint lists as stored.
    package mutating func writeCheckpoint() throws(StorageError) {
        try syncNow()
        let (name, content) = (Checkpoint.name(of: appendedThrough), checkpoint(durable: durable).encode())
        try withReserve { log throws(StorageError) in try content.write(to: name, in: log.storage) }
        try adoptCheckpoint(name, of: appendedThrough)
    }

    /// Builds a checkpoint of the current state.
    ///
    /// - Parameter durable: a location in the log. Do not write the checkpoint until the log is synced up to there.
    func checkpoint(durable: LogLocation) -> Checkpoint {
        var checkpoint = Checkpoint()
        checkpoint.registry = registry
        checkpoint.holds = heldNames.snapshot(at: lastKnownTime)
        checkpoint.vector = vector
        checkpoint.forgotten = epochs.forgotten
        checkpoint.lastTimes = epochs.lastTimes
        checkpoint.lastSequence = appendedThrough
        checkpoint.durable = durable
        for key in topics.keys.sorted(by: { ($0.name, $0.generation) < ($1.name, $1.generation) }) {
            // Skip memory topics. Checking for a ring buffer is not enough, so also check the registry. A disk topic
            // can have a ring buffer too, if another node created a memory topic with the same name.
            guard !topics.hasRing(key) || registry.topic(key.name)?.durability == .disk, let topic = topics[key] else {
                continue
            }
            for partition in topic.partitions {
                checkpoint.heads.append(
                    Checkpoint.Head(
                        topic: key.name, partition: partition.partition, offset: partition.head,
                        droppedThrough: partition.droppedThrough, time: partition.lastTime))
            }
        }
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
