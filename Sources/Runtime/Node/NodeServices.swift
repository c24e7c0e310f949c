import Broker
import Model

/// What the client-facing server (``Front``) needs from the rest of the node. The methods never block. Replies may
/// arrive on any thread.
package protocol NodeServices: Sendable {
    var identity: NodeIdentity { get }

    /// Registers a client event loop. Called once per loop, on that loop, before it accepts connections.
    func register(_ port: FrontPort, loop: Int) -> LoopStart

    /// Tells the node that an event loop has started to wait until some records are replicated. The loop may call this
    /// before the records are on this node's disk. See ``FrontPort/replicated(through:)``.
    func replicasAreAwaited()

    /// Reads from the log.
    func read(
        _ read: TopicRead, cancellation: ReadCancellation?,
        reply: @escaping @Sendable (Result<TopicPage, Refusal>) -> Void)

    /// Whether any read of the log waits for a repair, or for records to be written.
    var hasParkedReads: Bool { get }

    /// Describes topics, in the given order. The subscriber counts cover the whole cluster.
    func describe(
        _ topics: [TopicDefinition], reply: @escaping @Sendable (Result<[TopicDescription], Refusal>) -> Void)

    /// Runs an SQL query, and passes the result to `deliver` in chunks. If the query fails, `deliver` gets a refusal
    /// and is not called again.
    ///
    /// - Parameter owner: the user or address whose quota the query uses.
    func query(
        _ task: QueryTask, for owner: QuotaOwner, deliver: @escaping @Sendable (Result<QueryChunk, Refusal>) -> Void
    ) -> any QueryHandle

    /// Tells the other nodes that an event loop has changed its subscriptions to memory topics (topics that are not
    /// stored on disk). Calls `confirmed` when every reachable member has acknowledged the change.
    func announceInterest(
        loop: Int, added: [TopicFilter], removed: [TopicFilter], confirmed: @escaping @Sendable () -> Void)

    /// Announces presence changes from one event loop: a user joined, left, changed state, or started or stopped
    /// typing. Every loop receives the changes in the same order, through ``FrontPort/presenceChanged(_:)``.
    func announce(_ changes: [PresenceChange])

    /// Whether too many presence events wait for an event loop (``PresenceBacklog``) or for the control plane.
    var hasPresenceBacklog: Bool { get }

    /// Whether too much of this traffic waits for the control plane (``ControlBacklog``).
    func hasControlBacklog(of traffic: ControlTraffic) -> Bool

    /// Calls `confirmed` when every reachable member has acknowledged all earlier subscription and presence changes.
    func confirmAnnouncements(loop: Int, confirmed: @escaping @Sendable () -> Void)

    /// Sends a message to an event loop on this node or on a peer. The target loop receives it in
    /// ``FrontPort/deliver(_:)``. A message that cannot be sent goes back to the sender's
    /// ``FrontPort/returnUndelivered(_:)``, if its ``ReturnPolicy`` asks for that.
    func send(_ peerMessage: PeerMessage, to node: NodeID, loop: Int, from sender: Int, as traffic: ClientTraffic?)

    /// Calls `done` when the control plane has processed all earlier calls of ``send(_:to:loop:from:as:)``. It does not
    /// wait for peers to receive the messages.
    func afterSending(_ done: @escaping @Sendable () -> Void)

    /// Lists the clients that are present in a topic, across all nodes. If there are more than `limit`, returns only
    /// their number. The result reflects all presence changes that were announced before this call.
    func presence(
        of topic: TopicName, limit: Int, reply: @escaping @Sendable (Result<PresenceList, Refusal>) -> Void)

    /// Collects this node's statistics and the state of the cluster.
    func report(reply: @escaping @Sendable (Result<StatusReport, Refusal>) -> Void)

    /// The cluster as this node sees it now.
    func clusterStatus() async -> ClusterStatus

    /// Waits until the other members have copied this node's data, then leaves the cluster permanently. On success, the
    /// node stops.
    func leave(user: String) async -> Result<RemovedMember, Refusal>

    /// Permanently removes a member that is dead, shut down (`away`), or not seen since this node started (`absent`).
    /// `member` is its id or name.
    ///
    /// - Parameter isForced: allows the removal even if this node cannot reach a majority of the members. This is
    ///   risky, because this node may be on the smaller side of a network partition.
    func forget(_ member: String, isForced: Bool, user: String) async -> Result<RemovedMember, Refusal>

    /// Saves memory by making every node replace the names of deleted topics with short hashes. This also applies to
    /// topics that are deleted later. Returns how many names have been replaced.
    func forgetDeletedNames(user: String) async -> Result<Int, Refusal>

    /// Records a user's action in the audit topic `$audit`. If that fails, the error is logged.
    func record(_ entry: AuditEntry)

    /// Starts a backup of the current state. Only one backup can exist at a time.
    func beginBackup() async -> Result<BackupDescription, Refusal>

    /// Reads a part of a backup file.
    func readBackup(_ id: String, file: String, at position: Int, count: Int) async -> Result<[UInt8], Refusal>

    /// Deletes the backup. Returns false if there is none with this id.
    func endBackup(_ id: String) async -> Bool

    /// The schedules that a user has created, in order of creation. Pass nil for those of all users.
    func schedules(of user: String?) -> [Schedule]

    /// The schedule with this id; nil if there is none.
    func schedule(_ id: String) -> Schedule?

    /// Creates a schedule with a new id. Returns when it is stored.
    func addSchedule(_ schedule: Schedule) async -> Result<Schedule, Refusal>

    /// Replaces a schedule. The old one is permanently removed. Returns when the change is stored.
    func replaceSchedule(_ id: String, by schedule: Schedule) async -> Result<Schedule, Refusal>

    /// Permanently removes a schedule. Returns when the change is stored.
    func removeSchedule(_ id: String) async -> Result<Void, Refusal>

    /// Returns why the node is not ready, or nil if it is ready. Dead peers do not affect readiness.
    func unreadiness() async -> String?

    /// The statistics for the last hour, oldest first.
    var recentFigures: [RecentFigures.Sample] { get }

    /// All metrics except those of the client-facing server (``Front``).
    func metrics() async -> [Metric]
}

extension NodeServices {
    /// By default, a node never reports a backlog of presence events.
    package var hasPresenceBacklog: Bool { false }

    package func hasControlBacklog(of traffic: ControlTraffic) -> Bool { false }

    /// Describes one topic.
    func describe(_ topic: TopicDefinition, reply: @escaping @Sendable (Result<TopicDescription, Refusal>) -> Void) {
        describe([topic]) { result in reply(result.map { $0[0] }) }
    }

    /// Describes topics, in the given order.
    func describe(_ topics: [TopicDefinition]) async throws -> [TopicDescription] {
        try await withCheckedThrowingContinuation { continuation in describe(topics) { continuation.resume(with: $0) } }
    }
}

/// Controls a running query. Calls after the query has ended do nothing.
package protocol QueryHandle: Sendable {
    /// Requests the next chunk.
    func resume()

    /// Aborts the query. Nothing is delivered after this.
    func cancel()
}

/// A node's id and name, and the name of its cluster.
package struct NodeIdentity: Sendable, Equatable {
    package let id: NodeID
    package let name: String
    package let cluster: String

    package init(id: NodeID, name: String, cluster: String) {
        self.id = id
        self.name = name
        self.cluster = cluster
    }
}

/// The initial state of an event loop that serves clients. It is a consistent snapshot of the node, and covers all
/// records up to the local sequence number `deliveredThrough`. The loop receives later records in its mailbox.
package struct LoopStart {
    package let ledger: any Ledger
    package let location: ShardLocation
    package let topics: [TopicDefinition]
    package let heads: [TopicName: Cursor]
    /// The topics that have private rows.
    package let restrictedTopics: [TopicName]
    package let deliveredThrough: UInt64
    /// Reads the node's last local sequence number, from any thread. See ``DeliveryFence``.
    package let lastSequence: @Sendable () -> UInt64

    package init(
        ledger: any Ledger, location: ShardLocation = ShardLocation(), topics: [TopicDefinition] = [],
        heads: [TopicName: Cursor] = [:], restrictedTopics: [TopicName] = [],
        deliveredThrough: UInt64 = 0, lastSequence: @escaping @Sendable () -> UInt64 = { .max }
    ) {
        self.lastSequence = lastSequence
        self.ledger = ledger
        self.location = location
        self.topics = topics
        self.heads = heads
        self.restrictedTopics = restrictedTopics
        self.deliveredThrough = deliveredThrough
    }
}

/// A node that was removed from the cluster.
package struct RemovedMember: Sendable, Equatable {
    package let id: NodeID
    package let name: String
    /// How many members remain.
    package let members: Int

    package init(id: NodeID, name: String, members: Int) {
        self.id = id
        self.name = name
        self.members = members
    }
}
