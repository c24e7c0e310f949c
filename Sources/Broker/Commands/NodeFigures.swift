import Model

/// The metrics of a node, for users who may `monitor`.
package struct NodeFigures: Equatable, Sendable {
    package let node: String
    /// The version of the node's software.
    package let version = Version.text
    /// CPU use since the previous reading, in percent of one core. May exceed 100.
    package let cpu: Double
    /// Resident private memory of the process, in bytes.
    package let memory: UInt64
    /// Open WebSocket connections.
    package let connections: UInt64
    package let subscriptions: UInt64
    /// Messages received from clients since the node started.
    package let messagesIn: UInt64
    /// Messages delivered to receivers since the node started.
    package let messagesOut: UInt64
    package let topics: UInt64

    package init(
        node: String, cpu: Double, memory: UInt64, connections: UInt64, subscriptions: UInt64, messagesIn: UInt64,
        messagesOut: UInt64, topics: UInt64
    ) {
        self.node = node
        self.cpu = cpu
        self.memory = memory
        self.connections = connections
        self.subscriptions = subscriptions
        self.messagesIn = messagesIn
        self.messagesOut = messagesOut
        self.topics = topics
    }
}

/// The cluster as one node sees it.
package struct ClusterSummary: Equatable, Sendable {
    /// The node that produced this summary.
    package let node: String
    package let cluster: String
    /// A hash of all data on the node. Nodes with the same data have the same digest. Nil if it is hidden.
    package private(set) var digest: String?
    /// All members that this node has ever known, including itself, ordered by name.
    package private(set) var members: [Member]

    /// A cluster member as this node sees it.
    package struct Member: Equatable, Sendable {
        package let id: String
        package let name: String
        /// `alive`, `suspect`, `dead`, `away` or `left`.
        package let state: String
        package let incarnation: UInt64
        /// The address at which the member accepts clients; nil if it is not known yet.
        package let listen: String?
        /// How many of this node's records the member has not acknowledged yet; nil if unknown or hidden.
        package fileprivate(set) var lag: UInt64?
        /// Whether this node has a connection to the member.
        package let isConnected: Bool

        package init(
            id: String, name: String, state: String, incarnation: UInt64, listen: String?, lag: UInt64?,
            isConnected: Bool
        ) {
            self.id = id
            self.name = name
            self.state = state
            self.incarnation = incarnation
            self.listen = listen
            self.lag = lag
            self.isConnected = isConnected
        }
    }

    package init(node: String, cluster: String, digest: String, members: [Member]) {
        self.node = node
        self.cluster = cluster
        self.digest = digest
        self.members = members
    }

    /// The summary for a user who may not monitor. It hides the values that show when private topics are written.
    var withoutPositions: ClusterSummary {
        var summary = self
        summary.digest = nil
        for index in members.indices { summary.members[index].lag = nil }
        return summary
    }
}

/// A node's metrics and its view of the cluster, both taken at the same moment.
package struct StatusReport: Equatable, Sendable {
    package let figures: NodeFigures
    package let cluster: ClusterSummary

    package init(figures: NodeFigures, cluster: ClusterSummary) {
        self.figures = figures
        self.cluster = cluster
    }
}
