import Model

/// The initial state of a sequencer, usually from the recovered log.
package struct SequencerStart: Sendable {
    /// Identifies this process as the writer of records: the node's id and its current epoch. The epoch must already be
    /// synced to disk.
    package var origin: Origin
    /// The last assigned local sequence number.
    package var sequence: UInt64
    package var vector: VersionVector
    package var registry: Registry
    var topicWriters = TopicWriters()
    var heldNames = HeldNames(duration: .zero)
    /// The last offset of every partition, by topic and generation. None belongs to ``origin``, whose epoch is new.
    package var heads = CompactDictionary<TopicGeneration, Heads>()
    /// The timestamp of the newest record that this node has ever written, even before a restart.
    package var time: HybridTime
    /// The messages that have an id and are within the duplicate window, oldest first.
    package var recent: [RecentMessage]
    /// The newest version of every row, by table and key.
    package var rows: [TopicGeneration: [ComposedKey: RowHead]] = [:]

    /// Creates the initial state from a recovered log.
    package init(origin: Origin, recovered: Recovered) {
        self.init(
            origin: origin, sequence: recovered.lastSequence, vector: recovered.vector, registry: recovered.registry,
            time: recovered.lastTimes[origin.node] ?? .zero, recent: recovered.recent)
        topicWriters = recovered.topicWriters
        heldNames = recovered.heldNames
        rows = recovered.rows
        for (name, cursor) in recovered.heads {
            for (partition, offset) in cursor.offsets {
                let topicGeneration = TopicGeneration(name: name, generation: partition.generation)
                heads[topicGeneration, default: Heads()].advance(partition, to: offset)
            }
        }
    }

    /// Estimates when each message in `recent` arrived. The estimate is the message's timestamp, with two corrections:
    ///
    /// - No estimate is earlier than the start of this process. Otherwise, a peer with a slow clock could make the
    ///   message's id expire too early.
    /// - No estimate is later than that of the next message. This corrects timestamps from a fast clock.
    var arrivals: [HybridTime] {
        let began = HybridTime(milliseconds: UInt64(clamping: origin.epoch.start.milliseconds))
        var arrivals = recent.map { max($0.time, began) }
        for index in arrivals.indices.dropLast().reversed() {
            arrivals[index] = min(arrivals[index], arrivals[index + 1])
        }
        return arrivals
    }

    package init(
        origin: Origin, sequence: UInt64 = 0, vector: VersionVector = VersionVector(), registry: Registry = Registry(),
        time: HybridTime = .zero, recent: [RecentMessage] = []
    ) {
        self.origin = origin
        self.sequence = sequence
        self.vector = vector
        self.registry = registry
        self.time = time
        self.recent = recent
    }
}

/// The limits of the sequencer.
package struct SequencerSettings: Sendable {
    /// Two messages count as duplicates if they have the same ``RepeatKey`` and are at most this far apart in time.
    package var window: Duration = .seconds(300)
    /// The maximum number of message ids to remember. The oldest are dropped first.
    package var capacity = 1_000_000
    /// The maximum number of table rows on this node, including deleted rows. It does not apply to `$consumers`. A row
    /// with a long key or many readers counts as several rows: see ``RowSize``.
    ///
    /// The limit is soft, so that one user who fills the tables cannot block all other users. Once the limit is
    /// reached, each user may add another 5% (50,000 rows by default), until the total is 25% above the limit. Rows
    /// from peers are always accepted.
    package var rows = 1_000_000
    /// How many deletions by peers may wait to be copied (``DeferredDeletions``). Default 1,024.
    package var deferredDeletions = 1_024
    /// The memory limit for the names of deleted topics, in bytes; nil means no limit. When the names exceed this
    /// limit, the node slows down users who delete many topics: they must wait a while before they can create a topic
    /// with a new name.
    package var deletedNameBytes: Int?
    /// The memory that one user may add in topics, rows and consumers while a node is short of memory, in bytes. It
    /// applies to the whole cluster. Default 16 MiB.
    package var allowanceBytes = 16 << 20

    package init() {}
}
