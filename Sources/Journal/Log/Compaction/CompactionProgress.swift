/// The files that the last compaction wrote, and whether a compaction is running now.
package struct CompactionProgress: Sendable {
    /// Whether a thread is doing the work of a ``CompactionTicket``. Repairs wait until that work is done.
    package private(set) var isRunning = false
    /// The file name of the newest checkpoint.
    package private(set) var checkpoint: String?
    /// The last local sequence number that the newest checkpoint covers.
    package private(set) var checkpointed: UInt64 = 0
    /// The content of the segment lengths file.
    var lengths = SegmentLengths()

    package init() {}

    package mutating func start() { isRunning = true }

    package mutating func markIdle() { isRunning = false }

    /// Registers a checkpoint that is written and synced, unless a newer one is known.
    package mutating func adopt(checkpoint name: String, through sequence: UInt64) {
        guard checkpoint == nil || sequence >= checkpointed else { return }
        (checkpoint, checkpointed) = (name, sequence)
    }
}
