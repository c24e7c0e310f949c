/// Tracks whether a compaction is running, and which files the last compaction wrote.
package struct CompactionProgress: Sendable {
    /// Whether a thread is running a compaction job (``CompactionTicket``). While this is true, repairs of the log must
    /// wait.
    package private(set) var isRunning = false
    /// The file name of the newest checkpoint.
    package private(set) var checkpoint: String?
    /// The last local sequence number that the newest checkpoint covers.
    package private(set) var checkpointed: UInt64 = 0
    /// The length of each closed segment, as currently recorded on disk.
    var lengths = SegmentLengths()

    package init() {}

    package mutating func start() { isRunning = true }

    package mutating func markIdle() { isRunning = false }

    /// Records a checkpoint as the newest one, after it has been written and synced. Does nothing if a newer checkpoint
    /// is already known.
    package mutating func adopt(checkpoint name: String, through sequence: UInt64) {
        guard checkpoint == nil || sequence >= checkpointed else { return }
        (checkpoint, checkpointed) = (name, sequence)
    }
}
