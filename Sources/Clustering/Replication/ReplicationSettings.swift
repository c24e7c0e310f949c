import Model

/// Intervals and limits of replication.
package struct ReplicationSettings: Sendable {
    /// The configured number of replicas. A record is `replicated` once a majority of the replicas has synced it, for
    /// example 2 of 3. If the cluster has fewer members than replicas, a majority of the members is enough.
    package var replicas = 3
    /// The versions of the wire format that this node supports.
    package var versions = WireVersions.spoken
    /// The minimum cluster size to assume, even if the replicated metadata lists fewer members. `Engine` raises it to 2
    /// if this node is configured to join other nodes.
    package var minimumMembers = 1
    /// The maximum size of a frame between two nodes, in bytes. Default: 2 MiB, minus some room for encryption.
    package var frameLimit = 2 * 1_024 * 1_024 - 64
    /// The maximum number of bytes in flight to a peer. A slow network gets fewer (``CongestionWindow``).
    package var windowBytes = 4 * 1_024 * 1_024
    /// The most that a peer may have in flight while this node is short of memory. A decoded record with many small
    /// headers takes about seven times its encoded size.
    var windowBytesInShortage: Int { windowBytes / 8 }
    /// The size in bytes of the buffer that holds this node's newest records. Peers that are almost up to date are
    /// served from it instead of from the log. The encoded form of the last few records takes up to
    /// ``EncodedRecords/byteLimit`` on top of this.
    package var tailBytes = 8 * 1_024 * 1_024
    /// Replaces ``tailBytes`` on a single node until its first peer connects. Older records come from the log.
    var standaloneTailBytes: Int { min(tailBytes, 256 * 1_024) }
    /// How many bytes are read from the log at once, for peers that are behind.
    package var readBytes = 256 * 1_024
    /// How often this node sends a heartbeat (pulse) to each peer.
    package let pulseInterval: Duration = .milliseconds(250)
    /// How often this node runs its periodic tasks, such as checking whether a heartbeat is due. This is half of
    /// ``pulseInterval``.
    package let tickInterval: Duration = .milliseconds(125)
    /// How often this node sends its clock reading to each peer.
    package let clockInterval: Duration = .seconds(10)
    /// How long to wait for an acknowledgement before the unacknowledged frames are sent again or probed for.
    package let resendInterval: Duration = .milliseconds(250)
    /// How long this node may delay the acknowledgement of a frame. The delay lets one acknowledgement report both that
    /// the frame has arrived and that it is synced. The delay must be much shorter than ``resendInterval``, or the
    /// sender would resend the frame.
    package let acknowledgementDelay: Duration = .milliseconds(20)
    /// If a peer is silent for this long, this node requests that peer's records from other nodes.
    package let stallInterval: Duration = .seconds(1)
    /// How long a peer may stay silent, or leave frames unacknowledged. After this time, event loops stop sending
    /// requests and group messages to the peer's clients.
    package let silenceLimit: Duration = .seconds(2)
    /// If a peer grants no flow control credit for this long, this node assumes that the peer cannot write to disk.
    /// Other nodes then take over the peer's scheduled actions.
    package let noCreditLimit: Duration = .seconds(2)
    /// How long one direction of a connection may be silent before the connection is replaced. If the new connection
    /// stays silent for this long, it is replaced too.
    ///
    /// With the default of 2 s, this node tries to reach a silent but living peer once per second. It opens a new
    /// connection every 2 s, and TCP repeats each connection request (SYN) after 1 s.
    package let cycleInterval: Duration = .seconds(2)
    /// This node logs a warning if its connection to a living member has been down for this long. A connection is down
    /// if it was never opened, or once one direction has been silent for ``cycleInterval``.
    package let outageInterval: Duration = .seconds(5)
    /// The minimum time between two full reports to the same peer. A full report lists which records this node has
    /// synced to disk. Nodes normally exchange only a hash of that list, and send a full report when their hashes
    /// differ.
    package let vectorInterval: Duration = .seconds(1)
    /// How long all members must agree on which records they have on disk. They compare a hash (digest) of those
    /// records. After this time, this node assumes that it has every record written by node processes that have since
    /// exited.
    package var agreementInterval: Duration = .seconds(5)
    /// How long this node waits for records that it has requested from a peer. If none arrive in this time, it asks
    /// another peer.
    package let pullTimeout: Duration = .seconds(5)
    /// The maximum number of requests for records (pulls) that this node queues for one peer. The node ignores further
    /// requests, and the peer repeats them later.
    package let maximumWaitingPulls = 256
    /// The maximum length of the queue of control items for one peer. Control items are, for example, requests and
    /// confirmations.
    ///
    /// While the queue is full, this node sends the peer no new requests for records. It also cannot confirm a change
    /// to the peer's subscription filters. So if the peer sends such a change, this node forgets all of the peer's
    /// filters. The peer sends them again later.
    package let maximumControlItems = 1_024
    /// The maximum number of frames on one connection that the receiver has not yet synced.
    ///
    /// The limit applies in both directions. If a peer has this many unsynced frames from this node, this node stops
    /// sending. If this node has this many from a peer, it gives the peer no more flow control credit.
    package let maximumUnsyncedFrames = 65_536
    /// The maximum number of frames in flight to a peer that has acknowledged nothing for ``stallInterval``. Further
    /// records are held back and later sent in large frames. This keeps thousands of small frames from piling up during
    /// a long network partition.
    package let maximumStalledFrames = 256
    /// The limit for records that are waiting to be synced to disk, in bytes. At this limit, the node gives its peers
    /// no more flow control credit.
    package var unsyncedBytes = 64 * 1_024 * 1_024
    /// Replaces ``unsyncedBytes`` while this node is short of memory.
    var unsyncedBytesInShortage: Int { unsyncedBytes / 4 }
    /// How long this node keeps requesting the missing messages of a memory topic before it reports them as lost.
    package let fetchTimeout: Duration = .seconds(10)
    /// For each peer, the maximum number of memory-topic partitions whose missing messages this node tries to fetch. If
    /// a further partition has missing messages, they are reported as lost.
    package var maximumMemoryGaps = 16_384
    /// How many repair requests, and how many of each peer's gaps in memory topics, this node checks in one step. The
    /// others wait for the next step.
    package let checksPerStep = 1_024
    /// The time between two steps of a round of checks. With ``maximumMemoryGaps`` gaps, a round ends within
    /// ``tickInterval``.
    package let checkStepInterval: Duration = .milliseconds(5)
    /// When a peer subscribes to new wildcards, this node scans its memory topics for matches. This is the number of
    /// topics that it checks in each step of the scan. One step runs per ``interestScanInterval``. The same limit
    /// applies to the filters that have piled up during a scan, and to listing and sorting the topics of a node that
    /// started alone.
    package var interestScanTopics = 512
    /// The time between two steps of the scan that finds the memory topics matching a peer's new wildcards.
    package var interestScanInterval: Duration = .milliseconds(5)
    /// The time between two rounds of removing the presence entries that a peer no longer has; default 10 ms.
    package let presenceRemovalInterval: Duration = .milliseconds(10)
    /// The time between two steps of searching the registry for the next records of a snapshot.
    package let snapshotStepInterval: Duration = .milliseconds(1)
    /// The size in bytes of the queue that holds messages for one peer's event loops. If the queue is full, each
    /// further message is returned to the local event loop that sent it.
    package var peerMessageBytes = 16 * 1_024 * 1_024
    /// Extra queue space in bytes, on top of ``peerMessageBytes``. It is reserved for messages that revoke rights or
    /// confirm a revocation. These messages can then be sent even if clients have filled the queue with requests.
    /// Messages that move a consumer between nodes may use the first half, but no more, because clients cause them.
    package var reservedPeerMessageBytes = 4 * 1_024 * 1_024
    /// How many bytes of revocations may wait for a peer that is dead or has long been silent. It misses further ones.
    package var outagePeerMessageBytes = 1_024 * 1_024
    /// How many bytes of out-of-order records from memory topics are buffered per peer. Further records are dropped and
    /// fetched again later.
    package var earlyBytes = 1_024 * 1_024

    /// How long this node waits for a peer to send the requested lost records before it asks another peer.
    package let repairTimeout: Duration = .seconds(5)
    /// How long to wait for unreachable peers before readers are told that records are lost.
    package let repairReportDelay: Duration = .seconds(10)
    /// How long to wait before damaged records are read from the log again.
    package let damagedReadRetryDelay: Duration = .milliseconds(250)

    package init() {}
}
