import Model

/// Intervals and limits of replication.
package struct ReplicationSettings: Sendable {
    /// The configured number of replicas. A record is `replicated` once a majority of the replicas has synced it, for
    /// example 2 of 3. If the cluster has fewer members than replicas, a majority of the members is enough.
    package var replicas = 3
    /// The versions of the wire format that this node supports.
    package var versions = WireVersions.spoken
    /// The minimum number of members to assume, even if the replicated metadata lists fewer. It is 2 if this node was
    /// told to join other nodes.
    package var minimumMembers = 1
    /// The maximum size of a frame between two nodes, in bytes. Default: 2 MiB, minus some room for encryption.
    package var frameLimit = 2 * 1_024 * 1_024 - 64
    /// The maximum number of bytes in flight to a peer.
    package var windowBytes = 4 * 1_024 * 1_024
    /// How many bytes of its own newest records a node keeps in memory, for peers that are almost up to date.
    package var tailBytes = 8 * 1_024 * 1_024
    /// How many bytes are read from the log at once, for peers that are behind.
    package var readBytes = 256 * 1_024
    /// How often this node sends a heartbeat (pulse) to each peer.
    package var pulseInterval: Duration = .milliseconds(250)
    /// How often this node sends its clock reading to each peer.
    package var clockInterval: Duration = .seconds(10)
    /// How long to wait for an acknowledgement before all unacknowledged frames are sent again.
    package var resendInterval: Duration = .milliseconds(250)
    /// How long this node may delay the acknowledgement of a frame. The delay lets one acknowledgement report both that
    /// the frame has arrived and that it is synced. The delay must be much shorter than ``resendInterval``, or the
    /// sender would resend the frame.
    package var acknowledgementDelay: Duration = .milliseconds(20)
    /// If a peer is silent for this long, this node requests that peer's records from other nodes.
    package var stallInterval: Duration = .seconds(1)
    /// How long the connection to a peer may be silent in one direction before event loops stop sending work to the
    /// peer.
    package var silenceLimit: Duration = .seconds(2)
    /// If a peer grants no flow control credit for this long, other nodes take over its schedules.
    package var noCreditLimit: Duration = .seconds(2)
    /// How long one direction of a connection may be silent before the connection is replaced. This is also the timeout
    /// of each new connection.
    ///
    /// With the default of 2 s, an unreachable peer gets a SYN every second. TCP sends the first SYN at 0 s and repeats
    /// it at 1 s. At 2 s, the next connection starts.
    package var cycleInterval: Duration = .seconds(2)
    /// If a living member exchanges no frames with this node for this long, operators are warned.
    package var outageInterval: Duration = .seconds(5)
    /// The minimum time between two reports of this node's synced positions to a peer. A report is sent when the peer's
    /// digest (a hash of its synced positions) differs from this node's digest.
    package var vectorInterval: Duration = .seconds(1)
    /// Once all members have reported the same digest (hash of synced positions) for this long, no more records are
    /// expected from processes that have ended.
    package var agreementInterval: Duration = .seconds(5)
    /// How long a pull can go without delivering records before another peer is asked.
    package var pullTimeout: Duration = .seconds(5)
    /// The maximum number of pulls (requests for records) from one peer that can wait on this node. Further pulls are
    /// ignored, and the peer repeats them later.
    package var maximumWaitingPulls = 256
    /// The maximum number of control items, such as requests and confirmations, that are queued for one peer.
    ///
    /// A full queue has two effects:
    ///
    /// - This node starts no pulls from the peer.
    /// - This node cannot confirm a change of the peer's interest (its subscribed filters). If a change arrives, this
    ///   node drops its copy of the filters, and the peer resends all of them later.
    package var maximumControlItems = 1_024
    /// The maximum number of frames from one peer that a node may have received but not yet synced.
    ///
    /// If a peer reaches this limit, this node stops sending to it. If this node reaches the limit, it gives the peer
    /// no more flow control credit.
    package var maximumUnsyncedFrames = 65_536
    /// The maximum number of frames in flight to a peer that has acknowledged nothing for ``stallInterval``. Further
    /// records are held back and later sent in large frames. This keeps thousands of small frames from piling up during
    /// a long network partition.
    package var maximumStalledFrames = 256
    /// How many bytes of records may wait to be synced on this node before it stops granting flow control credit to its
    /// peers.
    package var unsyncedBytes = 64 * 1_024 * 1_024
    /// How long this node keeps requesting the missing messages of a memory topic before it reports them as lost.
    package var fetchTimeout: Duration = .seconds(10)
    /// The maximum number of partitions per peer for which this node tracks missing messages. If further partitions
    /// have gaps, their missing messages are reported as lost.
    package var maximumMemoryGaps = 16_384
    /// How many bytes of peer messages can wait for room in the send window to one peer. Further peer messages return
    /// to their senders.
    package var peerMessageBytes = 16 * 1_024 * 1_024
    /// How many bytes of out-of-order records from memory topics are buffered per peer. Further records are dropped and
    /// fetched again later.
    package var earlyBytes = 1_024 * 1_024

    /// How long a peer may take to send records that this node has lost, before another peer is asked.
    package var repairTimeout: Duration = .seconds(5)
    /// How long to wait for unreachable peers before readers are told that records are lost.
    package var repairReportDelay: Duration = .seconds(10)
    /// How long to wait before damaged records are read from the log again.
    package var damagedReadRetryDelay: Duration = .milliseconds(250)

    package init() {}
}
