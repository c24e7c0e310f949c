import Model

/// The operations that replication needs from the sequencer. The sequencer gives one order to all records that this
/// node holds.
package protocol ReplicaLedger: AnyObject {
    /// Identifies this process as the writer of records: the node's id and its current epoch.
    var origin: Origin { get }

    /// Passes records from peers to the sequencer, in the given order.
    ///
    /// - Parameter isSyncDeferred: true if no publisher is waiting for these records, so the log may sync them to disk
    ///   later.
    /// - Returns: whether each record was accepted, and the sequence number of the newest record on this node.
    func admit(_ records: [Record], isSyncDeferred: Bool) -> (taken: [Bool], sequence: UInt64)

    /// Whether the event loops have room for more records. If not, peers are told to stop sending. Records that are
    /// already on their way are still admitted.
    var hasRoom: Bool { get }

    /// Whether this node is above its memory limit, and closing connections has not helped.
    var isShortOfMemory: Bool { get }

    /// How severe this node's shortage of memory is.
    var shortageSeverity: ShortageSeverity { get }

    /// Skips a range of records that no longer exist. Returns false if this node still lacks records that come before
    /// the range.
    func skip(_ run: AbsentRange) -> Bool

    /// Notes the latest offsets that a peer has reported for partitions of memory topics. If this node lacks a message
    /// at or below such an offset, that message counts as lost.
    func raise(_ highWatermarks: [HighWatermark])

    /// The time on this node's clock.
    var wall: WallTime { get }

    /// Tells the ledger what time a peer's clock currently shows.
    func learn(_ clock: WallTime, of peer: NodeID)

    /// The latest record positions that this node has accepted from each writer. The records may not be synced to disk
    /// yet.
    var vector: VersionVector { get }

    /// The current registry: the replicated metadata of the cluster.
    var registry: Registry { get }

    /// The current members, without a copy of the registry.
    var roster: Roster { get }

    /// The registry's entry for one topic name; nil if no topic has had this name.
    func topicEntry(_ name: TopicName) -> TopicEntry?

    /// The last accepted offset in a partition of a memory topic; nil if the topic is unknown. A topic that was deleted
    /// and created again counts as a different topic.
    func highWatermark(of memoryPartition: MemoryPartition) -> UInt64?

    /// Returns the last offset that this node has assigned in each of these topics. Leaves out the topics that are not
    /// memory topics, or have no message from this node.
    func highWatermarks(of names: [TopicName]) -> [HighWatermark]
}

extension ReplicaLedger {
    /// By default, there is no limit on undelivered records, so there is always room.
    package var hasRoom: Bool { true }

    /// By default, a node has no memory limit.
    package var isShortOfMemory: Bool { false }

    /// By default, a node has no memory limit.
    package var shortageSeverity: ShortageSeverity { .low }

    /// Reads the members from `registry`. A type that shares its registry with other threads must provide its own
    /// implementation.
    package var roster: Roster { Roster(registry) }

    /// Looks up the topic in `registry`. A type that shares its registry with other threads must provide its own
    /// implementation.
    package func topicEntry(_ name: TopicName) -> TopicEntry? { registry.entry(name) }

    /// Passes records from peers to the sequencer, and requests that they be synced to disk without delay.
    package func admit(_ records: [Record]) -> (taken: [Bool], sequence: UInt64) {
        admit(records, isSyncDeferred: false)
    }
}
