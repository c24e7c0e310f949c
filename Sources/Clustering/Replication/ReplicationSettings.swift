import Model

/// Intervals and limits of replication.
package struct ReplicationSettings: Sendable {
    /// The configured number of replicas. A record is `replicated` once a majority of this many nodes has synced it. If
    /// the cluster has fewer members, a majority of the members is enough.
    package var replicas = 3
    /// The versions of the lane format that this node supports.
    package var versions = WireVersions.spoken
    /// The minimum number of members to assume, whatever the registry says. 2 if this node was told to join others.
    package var minimumMembers = 1
    /// The maximum size of a frame on the bus, in bytes. Default: 2 MiB, minus some room for encryption.
    package var frameLimit = 2 * 1_024 * 1_024 - 64
    /// The maximum number of bytes in flight to a peer.
    package var windowBytes = 4 * 1_024 * 1_024
    /// How many bytes of its own newest records a node keeps in memory, for peers that are almost up to date.
    package var tailBytes = 8 * 1_024 * 1_024
    /// How many bytes are read from the log at once, for peers that are behind.
    package var readBytes = 256 * 1_024
    /// How often a lane sends a pulse.
    package var pulseInterval: Duration = .milliseconds(250)
    /// How often this node sends its clock reading to each peer.
    package var clockInterval: Duration = .seconds(10)
    /// How long to wait for an acknowledgement before all unacknowledged frames are sent again.
    package var resendInterval: Duration = .milliseconds(250)
    /// How long the acknowledgement of messages can wait for their sync. It adds to the round trip that the sender
    /// sees, so it must be much shorter than ``resendInterval``.
    package var acknowledgementDelay: Duration = .milliseconds(20)
    /// How long a lane may be silent before the records of its peer are requested from other nodes.
    package var stallInterval: Duration = .seconds(1)
    /// How long a lane may be silent in one direction before event loops stop sending work to the peer.
    package var silenceLimit: Duration = .seconds(2)
    /// How long a peer can go without granting flow control credit before other nodes take over its schedules.
    package var noCreditLimit: Duration = .seconds(2)
    /// How long one direction of a lane may be silent before the connection is replaced. This is also the timeout of
    /// each new connection.
    ///
    /// The default of 2 s results in one connection attempt per second. TCP retries after 1 s, and the connection is
    /// replaced before TCP's next retry at 3 s.
    package var cycleInterval: Duration = .seconds(2)
    /// How long a living member can go without exchanging frames with this node before operators are warned.
    package var outageInterval: Duration = .seconds(5)
    /// The minimum interval at which this node sends its vector to a peer whose digest differs.
    package var vectorInterval: Duration = .seconds(1)
    /// How long all members must report the same digest before ended runs are considered final.
    package var agreementInterval: Duration = .seconds(5)
    /// How long a pull can go without delivering records before another peer is asked.
    package var pullTimeout: Duration = .seconds(5)
    /// The maximum number of pulls that this node queues for one peer. Further ones are ignored, and the peer asks
    /// again.
    package var maximumWaitingPulls = 256
    /// The maximum number of control items queued on a lane. At the limit, this node starts no pulls over the lane.
    /// This node also cannot confirm the peer's interest changes. If one arrives, it drops its copy of the interest,
    /// and the peer resends it later.
    package var maximumControlItems = 1_024
    /// The maximum number of frames per direction that are received but not synced. When the peer reaches the limit,
    /// this node stops sending frames. When this node reaches it, the peer gets no credit.
    package var maximumUnsyncedFrames = 65_536
    /// The maximum number of frames in flight to a peer that has acknowledged nothing for ``stallInterval``. Further
    /// records are held back and later sent in large frames. This keeps thousands of small frames from piling up during
    /// a long network partition.
    package var maximumStalledFrames = 256
    /// How many bytes of records may wait to be synced on this node before peers get no credit.
    package var unsyncedBytes = 64 * 1_024 * 1_024
    /// How long missing messages of a memory topic are requested before they are reported as lost.
    package var fetchTimeout: Duration = .seconds(10)
    /// The maximum number of partitions with gaps that are tracked per peer. Gaps in further partitions are reported as
    /// lost.
    package var maximumMemoryGaps = 16_384
    /// How many bytes of peer messages can be queued for a lane's send window. Further peer messages return to their
    /// senders.
    package var peerMessageBytes = 16 * 1_024 * 1_024
    /// How many bytes of out-of-order memory-topic records are buffered per peer. Further records are fetched again
    /// later.
    package var earlyBytes = 1_024 * 1_024

    /// How long a peer may take to send records that this node has lost, before another peer is asked.
    package var repairTimeout: Duration = .seconds(5)
    /// How long to wait for unreachable peers before readers are told that records are lost.
    package var repairReportDelay: Duration = .seconds(10)
    /// How long to wait before damaged records are read from the log again.
    package var heldUpPause: Duration = .milliseconds(250)

    package init() {}
}
