import Model

/// What replication can ask the node's sequencer to do.
package protocol ReplicaLedger: AnyObject {
    /// This node's current origin.
    var origin: Origin { get }

    /// Sequences records from peers in this order. Returns whether each record was accepted, and the last local
    /// sequence number.
    ///
    /// - Parameter isSyncDeferred: whether the sync can be delayed, because no publisher is waiting for it.
    func admit(_ records: [Record], isSyncDeferred: Bool) -> (taken: [Bool], sequence: UInt64)

    /// Skips positions that no longer exist. Returns false if there is a gap between this node's last position and
    /// `run`.
    func skip(_ run: AbsentRun) -> Bool

    /// Sets the last known offsets of peers' partitions in memory topics. Earlier messages that are missing count as
    /// lost.
    func raise(_ highWatermarks: [HighWatermark])

    /// The time on this node's clock.
    var wall: WallTime { get }

    /// Reports the current time on a peer's clock.
    func learn(_ clock: WallTime, of peer: NodeID)

    /// The last sequenced position of every journal, synced or not.
    var vector: VersionVector { get }

    /// The current registry.
    var registry: Registry { get }

    /// The last accepted offset of a partition in a memory topic; nil if this node does not know the partition's
    /// generation of the topic.
    func highWatermark(of memoryPartition: MemoryPartition) -> UInt64?

    /// The last offsets of this node's own partitions in the memory topics that match one of the filters.
    func highWatermarks(matching filters: [TopicFilter]) -> [HighWatermark]
}

extension ReplicaLedger {
    /// Sequences records from peers, which are then synced at once.
    package func admit(_ records: [Record]) -> (taken: [Bool], sequence: UInt64) {
        admit(records, isSyncDeferred: false)
    }
}
