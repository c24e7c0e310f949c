import Model

/// The limits of a log.
package struct LogSettings: Sendable {
    /// The size at which a segment is closed. Default 64 MiB, at most 1 GiB.
    package var segmentBytes = 64 << 20
    /// How many bytes of the newest records are cached in memory, so that reads near the end of the log need no disk
    /// access. Default 8 MiB.
    package var cacheBytes = 8 << 20
    /// How many index entries one compaction checks in vain while it searches for expired messages. Default 1,000,000,
    /// which takes about 0.1 s. The next compaction continues the search.
    package var expiryBudget = 1_000_000
    /// How many index entries one step of a read skips. Default 65,536. A read in the mode `following` then ends its
    /// page. Other reads pause (``ReadProgress``). They can skip without unpacking, and then count 32 entries as one.
    /// Damaged entries do not count if the read has had to start again.
    ///
    /// Before that, a read drops the messages that exceed the retention. It has a separate budget of this size for
    /// them, and pauses when that runs out. A survey has one budget for both, and then ends its page.
    package var skipLimit = 65_536
    /// The maximum number of messages kept for one memory topic. Default 1,000.
    package var ringMessages = 1_000
    /// The maximum number of bytes kept for one memory topic. Default 1 MiB.
    package var ringBytes = 1 << 20
    /// The maximum number of bytes kept for all memory topics together. ``RingUsage`` chooses which messages are
    /// dropped. Default 64 MiB.
    package var ringsBytes = 64 << 20
    /// Two messages with the same publisher and message id are duplicates if their times differ by at most this
    /// duration. Default 5 minutes.
    package var duplicateWindow: Duration = .seconds(300)
    /// The maximum number of recent message ids that recovery returns. Default 1,000,000.
    package var recentLimit = 1_000_000
    /// A closed segment is rewritten when at least this fraction of its bytes belongs to records that the log no longer
    /// needs. Default 0.75.
    package var rewriteShare = 0.75
    /// How long the log remembers the last offsets of a node process that has exited; default 90 days, counted from
    /// that process's last record. The log remembers the offsets for longer if it still holds a message from that
    /// process.
    package var epochMemory: Duration = .seconds(90 * 86_400)
    /// How long the name of a deleted private topic is held for its owner; default not at all. See ``HeldNames``.
    package var nameHold: Duration = .zero
    /// How many bytes of disk space are set aside for when the disk is full; at most an eighth of the disk. Default 0:
    /// no reserve.
    package var reserveBytes = 0
    /// The ``BatchSalt`` to use if the log does not have one yet. The default is a constant, meant for tests. A real
    /// node must set a random value.
    package var salt = BatchSalt(randomBits: 0)

    package init() {}
}
