import Model

/// Intervals and limits of replication.
package struct ReplicationSettings: Sendable {
    /// The intended number of nodes that store each record. `replicated` needs a majority of min(`replicas`, members).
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
    /// How long a lane may be silent before the records of its peer are requested from other nodes.
    package var stallInterval: Duration = .seconds(1)
    /// How long a lane may be silent in one direction before event loops stop sending work to the peer.
    package var silenceLimit: Duration = .seconds(2)
    /// How long one direction of a lane may be silent before the connection is replaced. Each new connection gets the
    /// same timeout. TCP retries a connection attempt after 1 s, and then only after 2 more seconds. So with new
    /// connections every 2 s, there is an attempt every second.
    package var cycleInterval: Duration = .seconds(2)
    /// How long a living member can go without exchanging frames with this node before operators are warned.
    package var outageInterval: Duration = .seconds(5)
    /// The minimum time between two vectors that are sent to a peer because digests differ.
    package var vectorInterval: Duration = .seconds(1)
    /// How long all members must report the same digest before no more records of ended runs are expected.
    package var agreementInterval: Duration = .seconds(5)
    /// How long a pull can go without delivering records before another peer is asked.
    package var pullTimeout: Duration = .seconds(5)
    /// The maximum number of pulls that this node queues for one peer. Further ones are ignored, and the peer asks
    /// again.
    package var maximumWaitingPulls = 256
    /// The maximum number of items queued for a lane's send window. When it is reached, this node pulls nothing more
    /// over the lane. If the peer's interest then changes, this node drops the interest until the peer sends it again.
    package var maximumControlItems = 1_024
    /// The maximum number of frames per direction that are received but not synced. When it is reached, this node sends
    /// no more frames and gives the peer no credit.
    package var maximumUnsyncedFrames = 65_536
    /// How many frames may be in flight to a peer that has received none for ``stallInterval``. Further records wait,
    /// and are sent in large frames later. Otherwise a long partition would end with thousands of small frames.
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
