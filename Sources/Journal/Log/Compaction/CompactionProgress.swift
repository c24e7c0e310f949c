/// Tracks whether a compaction is running, and which files the last compaction wrote.
package struct CompactionProgress: Sendable {
    /// Whether a thread is running a compaction job (``CompactionTicket``). While this is true, repairs of the log must
    /// wait.
    package private(set) var isRunning = false
    /// The file name of the newest checkpoint.
    package private(set) var checkpoint: String?
    /// The last local sequence number that the newest checkpoint covers.
    package private(set) var checkpointed: UInt64 = 0
    /// A checkpoint must soon cover this local sequence number, even if no segment is to be deleted.
    private(set) var required: UInt64 = 0
    /// The length of each closed segment, as currently recorded on disk.
    var lengths = SegmentLengths()
    /// The size in bytes of the largest rewritten segment that may still fit on a full disk: half the size of the last
    /// one that did not.
    var copyLimit = Int.max
    var expirySweep = ExpirySweep()
    /// The inventory for the next checkpoint; nil if none has been started.
    var inventory: TopicInventory?

    package init() {}

    package mutating func start() { isRunning = true }

    /// Asks for a checkpoint that covers the records which are being appended after `sequence`.
    mutating func requireCheckpoint(after sequence: UInt64) { required = sequence + 1 }

    package mutating func markIdle() { isRunning = false }

    /// Records a checkpoint as the newest one, after it has been written and synced. Does nothing if a newer checkpoint
    /// is already known.
    package mutating func adopt(checkpoint name: String, through sequence: UInt64) {
        guard checkpoint == nil || sequence >= checkpointed else { return }
        (checkpoint, checkpointed) = (name, sequence)
    }
}
