import Broker
import Model

/// The cluster as one node sees it, for `/api/v1/cluster` and `roost cluster`.
package struct ClusterStatus: Sendable, Equatable {
    package let identity: NodeIdentity
    /// All known members including this node, sorted by name.
    package let members: [Member]
    /// How far this node's copy of the data has advanced: the position of the last record in each journal. A journal is
    /// a numbered sequence of records.
    package let vector: VersionVector
    /// A hash of `vector`. Nodes that hold the same records have the same digest.
    package let digest: UInt64

    /// A member of the cluster, as this node sees it.
    package struct Member: Sendable, Equatable {
        package let id: NodeID
        package let name: String
        /// The member's state: `alive`, `suspect`, `dead`, `away`, `left` or `absent`. `away` means that the member
        /// announced its shutdown. `absent` means that this node has not seen the member since this node started.
        package let state: String
        package let incarnation: UInt64
        /// Identifies the member's current process; nil if unknown.
        package let boot: Boot?
        package let gossip: HostPort?
        package let bus: HostPort?
        /// The address at which clients connect without TLS. With TLS, they use `tlsListen`.
        package let listen: HostPort?
        package let tlsListen: HostPort?
        /// The replication lag: how far the member is behind in syncing this node's records to its disk. The value is a
        /// difference between two local sequence numbers. It is 0 if the member is this node. It is nil if the two have
        /// never been connected, or if the member has left.
        package let lag: UInt64?
        /// Whether this node is connected to the member.
        package let isConnected: Bool
        /// The version of the wire format used with the member; nil if not connected.
        package let wireVersion: UInt8?

        package init(
            id: NodeID, name: String, state: String, incarnation: UInt64, boot: Boot?, gossip: HostPort?,
            bus: HostPort?, listen: HostPort?, tlsListen: HostPort? = nil, lag: UInt64?, isConnected: Bool,
            wireVersion: UInt8? = nil
        ) {
            self.id = id
            self.name = name
            self.state = state
            self.incarnation = incarnation
            self.boot = boot
            self.gossip = gossip
            self.bus = bus
            self.listen = listen
            self.tlsListen = tlsListen
            self.lag = lag
            self.isConnected = isConnected
            self.wireVersion = wireVersion
        }
    }

    package init(identity: NodeIdentity, members: [Member], vector: VersionVector, digest: UInt64) {
        self.identity = identity
        self.members = members
        self.vector = vector
        self.digest = digest
    }
}

extension ClusterStatus {
    /// The addresses at which clients can connect to the other members. Only members in the state `alive` are included.
    var alternativeAddresses: [String] {
        members.filter { $0.id != identity.id && $0.state == "alive" }.compactMap { $0.listen?.description }
    }
}
