import Model

/// Stores all records of a node, in the order of their local sequence numbers. The log consists of append-only files,
/// called segments, and their indexes.
///
/// The log is a value type. It starts no threads and reads no clock. Its owner appends, reads and runs compaction. The
/// owner can sync on another thread: ``nextSync()`` returns what to sync, and ``synced(_:)`` reports that the sync is
/// done.
package struct Log: Sendable {
    package let settings: LogSettings
    /// The salt for new segments. All segments share it, so that recovery still knows it if one of them is damaged.
    var salt: BatchSalt
    package let storage: any Storage
    var segments = Segments()
    var topics: MessageIndexes
    var earlyGenerations = EarlyGenerations()
    var cache = RecordCache()
    /// Remembers which part of the log holds the recent message ids. After a restart, the node reads only that part to
    /// load the ids.
    var recentIDs = MessageIDTimeIndex()
    var ringUsage: RingUsage
    /// The registry (topics, members and schedules) that results from applying all records in the log.
    package internal(set) var registry = Registry()
    var heldNames: HeldNames
    /// The position of the last appended record in each journal. A journal is a numbered sequence of records. Each node
    /// process writes one journal for each group of topics.
    package internal(set) var vector = VersionVector()
    var epochs = Epochs()
    /// The local sequence number of the last appended record.
    package internal(set) var appendedThrough: UInt64 = 0
    var syncProgress = SyncProgress()
    var compaction = CompactionProgress()
    var removals = PendingRemovals()
    /// The current time, which the owner sets before it appends. If it is nil, a change of retention takes effect only
    /// with the next read or compaction, and the deletion of a topic leaves no ``PendingRemovals``.
    package var appendTime: WallTime?
    /// Whether the disk is low on space. The owner sets it, and compaction then works harder to free space.
    package var isLowOnSpace = false
    private let openTime: WallTime?
    /// Known damage, and the records received to repair it.
    var repairs = Repairs()
    /// The progress of the scrub, which reads the segments in the background to find damage.
    var scrubbing = Scrubbing()
    /// Disk space set aside for when the disk is full.
    var reserve: DiskReserve

    init(storage: any Storage, settings: LogSettings, at now: WallTime? = nil) {
        precondition(settings.segmentBytes <= 1 << 30, "byte offsets in a segment must fit into 32 bits")
        self.storage = storage
        self.settings = settings
        openTime = now
        heldNames = HeldNames(duration: settings.nameHold)
        salt = settings.salt
        ringUsage = RingUsage(limit: settings.ringsBytes)
        reserve = DiskReserve(size: settings.reserveBytes)
        topics = MessageIndexes(deduplication: MessageIndex.Deduplication(window: settings.duplicateWindow))
    }

    /// The time of the last append, or else of the log's opening. It is zero if the owner has given neither.
    var lastKnownTime: WallTime { appendTime ?? openTime ?? WallTime(milliseconds: 0) }

    /// How duplicates of a message are recognized.
    var deduplication: MessageIndex.Deduplication { topics.empty.deduplication }

    /// Every record up to this local sequence number survives a power failure.
    package var durableThrough: UInt64 { syncProgress.through }

    /// The location in the files up to which everything is durable.
    package var durable: LogLocation { syncProgress.location }

    /// The error of a failed sync. Once it is set, the log accepts no more appends.
    package var failure: StorageError? { syncProgress.failure }

    /// The total size of all segments in bytes.
    package var size: Int { segments.all.reduce(0) { $0 + $1.size } }

    package var segmentCount: Int { segments.order.count }

    /// The size of all memory topics' messages in bytes.
    package var memoryBytes: Int { ringUsage.bytes }

    /// Tells the log whether this node is short of memory. If so, the history of memory topics stops growing, and the
    /// cache of the newest records shrinks with the next append.
    package mutating func setShortOfMemory(_ isShort: Bool) {
        ringUsage.setShortOfMemory(isShort)
        cache.isShortOfMemory = isShort
    }

    /// The number of topics that have a full index. A topic with only one message can use a compact form instead.
    package var fullIndexCount: Int { topics.fullCount }
}
