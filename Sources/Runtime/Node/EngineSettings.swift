import Broker
import Clustering
import Journal
import Model

/// Settings of an ``Engine``, taken from the configuration.
package struct EngineSettings: Sendable {
    /// The data directory. It must exist.
    package let directory: String
    package let name: String
    package let cluster: String
    package let keys: ClusterKeyRing
    /// Listen addresses for gossip (UDP) and the bus (TCP).
    package let gossip: HostPort
    package let bus: HostPort
    /// The address to which peers send gossip for this node.
    package let advertisedGossip: HostPort
    package let advertisedBus: HostPort
    package let advertisedFronts: [HostPort]
    /// Gossip addresses of other nodes.
    package let join: [HostPort]
    /// Number of client event loops.
    package let loops: Int
    /// Largest message that a client may send, in bytes.
    package let messageLimit: Int
    package let replicas: Int
    /// The wire format versions to use with peers. Tests lower this to simulate an older build.
    package var versions = WireVersions.spoken
    /// How many bytes of records may wait for an event loop, or for the control plane. Default 64 MiB.
    package var backlogBytes = LoopMailboxes.defaultLimit
    /// See ``ReplicationSettings/unsyncedBytes``.
    package var unsyncedBytes = ReplicationSettings().unsyncedBytes
    package var sequencer = SequencerSettings()
    package var log = LogSettings()
    package var logThread = LogThread.Settings()
    package var queries = QuerySettings()
    package var membership = MembershipSettings()
    package var clock: @Sendable () -> Now = systemClock

    package init(
        directory: String, name: String, cluster: String, keys: ClusterKeyRing, gossip: HostPort, bus: HostPort,
        advertisedGossip: HostPort, advertisedBus: HostPort, advertisedFronts: [HostPort], join: [HostPort], loops: Int,
        messageLimit: Int, replicas: Int
    ) {
        self.directory = directory
        self.name = name
        self.cluster = cluster
        self.keys = keys
        self.gossip = gossip
        self.bus = bus
        self.advertisedGossip = advertisedGossip
        self.advertisedBus = advertisedBus
        self.advertisedFronts = advertisedFronts
        self.join = join
        self.loops = loops
        log.reserveBytes = 16 << 20
        self.messageLimit = messageLimit
        self.replicas = replicas
    }
}
