import Model

/// How a node identifies itself to its peers.
package struct LinkIdentity: Sendable {
    /// The maximum number of bytes that headers and metadata add to a message's payload in a frame.
    package static let messageEnvelope = 64 * 1024

    /// The node's permanent id.
    package let node: NodeID
    /// Identifies the node's current process.
    package let boot: Boot
    /// The cluster's name, which is the same on all nodes.
    package let cluster: String
    /// Maximum size of messages that this node accepts from clients, in bytes.
    package let messageLimit: Int
    /// The address at which other nodes reach this node's bus.
    package let advertised: HostPort
    /// The wire format versions that this node can use.
    package let versions: WireVersions

    package init(
        node: NodeID, boot: Boot, cluster: String, messageLimit: Int, advertised: HostPort,
        versions: WireVersions = .spoken
    ) {
        precondition(node.rawValue != 0, "the node id must not be 0")
        precondition(!cluster.isEmpty, "the cluster name must not be empty")
        self.node = node
        self.boot = boot
        self.cluster = cluster
        self.messageLimit = messageLimit
        self.advertised = advertised
        self.versions = versions
    }

    /// The node's id together with the id of its current process. Peers identify this node by that pair.
    package var end: LinkEnd { LinkEnd(node: node, boot: boot) }
}

extension Boot {
    /// Creates a random 16-byte id for this process.
    package static func random(using random: LinkRandom) -> Boot { Boot(high: random(), low: random()) }
}

/// Returns 8 random bytes. Tests replace it with a seeded generator.
package typealias LinkRandom = @Sendable () -> UInt64

/// The system's cryptographic random generator.
package let systemLinkRandom: LinkRandom = {
    var source = SystemRandomNumberGenerator()
    return source.next()
}
