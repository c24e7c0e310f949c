import Model

/// The operations that replication needs from the sequencer. The sequencer gives one order to all records that this
/// node holds.
package protocol ReplicaLedger: AnyObject {
    /// Identifies this process as the writer of records: the node's id and its current epoch.
    var origin: Origin { get }

    /// Passes records from peers to the sequencer, in the given order. Returns whether each record was accepted, and
    /// the last local sequence number.
    ///
    /// - Parameter isSyncDeferred: whether the sync can be delayed, because no publisher is waiting for it.
    func admit(_ records: [Record], isSyncDeferred: Bool) -> (taken: [Bool], sequence: UInt64)

    /// Skips a range of records that no longer exist. Returns false if this node still lacks records that come before
    /// the range.
    func skip(_ run: AbsentRange) -> Bool

    /// Raises this node's last offset in each memory topic partition to the high watermark that a peer has reported.
    /// Messages up to the watermark that have not arrived count as lost.
    func raise(_ highWatermarks: [HighWatermark])

    /// The time on this node's clock.
    var wall: WallTime { get }

    /// Reports the current time on a peer's clock.
    func learn(_ clock: WallTime, of peer: NodeID)

    /// The last position that this node has accepted in every journal, including positions that are not synced yet. A
    /// journal holds the records that one process wrote for one group of topics.
    var vector: VersionVector { get }

    /// The current registry: the replicated metadata of the cluster.
    var registry: Registry { get }

    /// The registry's entry for one topic name; nil if no topic has had this name.
    func topicEntry(_ name: TopicName) -> TopicEntry?

    /// The last accepted offset of a partition in a memory topic. Returns nil if this node does not know the topic, or
    /// knows only a different generation of it. A topic gets a new generation each time it is created.
    func highWatermark(of memoryPartition: MemoryPartition) -> UInt64?

    /// The last offsets of this node's own partitions in the memory topics that match one of the filters.
    func highWatermarks(matching filters: [TopicFilter]) -> [HighWatermark]
}

extension ReplicaLedger {
    /// The default for ledgers that do not share their registry with other threads.
    package func topicEntry(_ name: TopicName) -> TopicEntry? { registry.entry(name) }

    /// Passes records from peers to the sequencer. The records are then synced without delay.
    package func admit(_ records: [Record]) -> (taken: [Bool], sequence: UInt64) {
        admit(records, isSyncDeferred: false)
    }
}
