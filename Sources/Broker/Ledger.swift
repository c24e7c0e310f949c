import Model

/// The interface through which an event loop's broker (a shard) uses the node's sequencer. The sequencer puts all
/// records of the node in one order, and assigns offsets to new messages.
///
/// In production, all event loops share the sequencer, and a lock protects it. The simulator uses the same sequencer
/// without the lock.
///
/// Each loop has a *mailbox*: a queue that receives every record, whether it was written on this node or on a peer. The
/// records in a mailbox are ordered by local sequence number.
package protocol Ledger: AnyObject {
    /// This node's id and current epoch. Only this process assigns offsets in the partitions with this id and epoch.
    var origin: Origin { get }

    /// The number of cluster members, alive or not, including this node.
    var memberCount: Int { get }

    /// The number of topics, including those that this loop has not heard of yet.
    var topicCount: Int { get }

    /// The oldest version of the wire format that a live member uses.
    var lowestWireVersion: UInt8 { get }

    /// Returns the generation number that a topic had when it was last deleted, or 0 if it was never deleted. A topic
    /// gets a new generation number each time it is created.
    func deletedGeneration(of name: TopicName) -> UInt32

    /// Returns the registry's entry for a topic; nil if the name is unknown.
    func topicEntry(_ name: TopicName) -> TopicEntry?

    /// Publishes messages: puts them in order and assigns their offsets. Returns one result for each message, in the
    /// same order.
    func publish(_ drafts: [Draft]) -> [Result<Receipt, Refusal>]

    /// Like ``publish(_:)``, but appends the results to an array that the caller can reuse.
    func publish(_ drafts: [Draft], into results: inout [Result<Receipt, Refusal>])

    /// Counts a write against a user's share of the disk. Returns a refusal if the disk is low on space and the share
    /// is used up. A message with a ``Draft/account`` needs no such call: it is counted when it is published.
    func admitWrite(ofBytes bytes: Int, from account: DiskAccount) -> Refusal?

    /// Counts a message against the limits on memory before it is published, or returns their refusal. Publish it
    /// afterwards with ``Draft/isAdmitted``.
    func reserveMemory(for draft: Draft) -> Refusal?

    /// Creates a topic.
    func createTopic(_ topic: TopicCreation) -> Result<TopicWrite, Refusal>

    /// Changes a topic's settings.
    ///
    /// - Parameters:
    ///   - known: the topic definition that the caller used to authorize the client. The change is refused if the topic
    ///     now has different permissions. Pass nil to skip this check.
    ///   - isByOwnerOrAdmin: whether the user is the topic's owner or an admin. If two users revoke permissions
    ///     concurrently, the owner or admin wins.
    func changeTopic(
        _ name: TopicName, retention: Retention?, permission: PermissionMask?, authorizedBy known: TopicDefinition?,
        isByOwnerOrAdmin: Bool
    ) -> Result<TopicWrite, Refusal>

    /// Deletes a topic.
    ///
    /// - Parameter known: the topic definition that the caller used to check the client's permission. If the topic's
    ///   permissions have changed since then, the deletion is refused. Pass nil to skip this check.
    func destroyTopic(_ name: TopicName, authorizedBy known: TopicDefinition?) -> Result<TopicWrite, Refusal>

    /// Atomically replaces a topic with an empty one that has the same name and definition.
    ///
    /// - Parameter known: as for ``changeTopic(_:retention:permission:authorizedBy:isByOwnerOrAdmin:)``.
    func replaceTopic(_ known: TopicDefinition) -> Result<TopicWrite, Refusal>

    /// Returns the position of the latest registry record that this node has received from `origin`, or 0 if there is
    /// none. Registry records describe topics, cluster members and schedules.
    func registryPosition(of origin: Origin) -> UInt64

    /// Returns how far this node has got in the journals of some origins. The records may not be on disk yet.
    func positions(of origins: [Origin]) -> VersionVector

    /// How often this node has skipped records because a peer no longer had them. A skip advances the positions too.
    var skipCount: UInt64 { get }

    /// Notes, for all event loops, that these tables get private rows. See ``Barriers``.
    func expectPrivateRows(in tables: [TopicGeneration])

    /// Whether ``expectPrivateRows(in:)`` was called for a table.
    func expectsPrivateRows(in table: TopicGeneration) -> Bool

    /// Returns the other origins, including ended runs, from which this node may hold a topic change made since
    /// `oldest`. Each value is a registry position that covers the origin's changes.
    func topicWriters(since oldest: WallTime) -> [Origin: UInt64]

    /// The local sequence number of the newest record that created, changed or deleted a topic; 0 if there is none.
    var lastTopicChange: UInt64 { get }

    /// Returns a topic's latest definition, or nil if the topic does not exist. The result may be newer than this
    /// loop's own copy of the definition.
    func definition(of name: TopicName) -> TopicDefinition?

    /// The local sequence number of the newest record.
    var lastSequence: UInt64 { get }

    /// Whether any event loop has a long backlog of topic changes to apply. If so, callers should delay further
    /// changes, because many requests on that loop must wait until the changes are applied.
    var hasTopicChangeBacklog: Bool { get }

    /// Whether clients publish faster than the node can store, replicate and deliver their messages. Heavy publishers
    /// must then wait (``PublishShares``).
    var hasWriteBacklog: Bool { get }

    /// Whether replication is behind because the network is slow. This is one cause of ``hasWriteBacklog``.
    var isNetworkSaturated: Bool { get }

    /// Lets `body` use the node's ``PublishShares/ofNetwork``, which all event loops have in common.
    func withNetworkShares(_ body: (inout PublishShares) -> Void)

    /// Whether the node is so far above its memory limit that it refuses new messages.
    var isOutOfMemory: Bool { get }

    /// Identifies the current period in which other nodes are short of memory; nil if none is.
    var peerShortage: UInt64? { get }

    /// Whether a user may store more data. While a node is short of memory, each user has an allowance.
    ///
    /// - Parameter isEssential: whether existing data cannot work without this growth.
    func allowsGrowth(by user: String, isEssential: Bool) -> Bool

    /// Counts bytes towards a user's allowance. A negative number means freed bytes. The ledger counts topics and rows
    /// by itself.
    func chargeGrowth(_ bytes: Int, to user: String)

    /// Counts changes that other nodes must keep. Returns false if the user is *suspended*: a node is far above its
    /// memory limit, and the user is among those who make the most changes. The ledger counts topics
    /// and rows by itself.
    func admitChanges(_ count: Int, by user: String) -> Bool

    /// Why the node takes no content or topic changes from clients; nil if it takes them. After a stall, the node may
    /// not know that a topic has become private.
    var fenceReason: String? { get }

    /// Why the node refuses all new records, for example because its disk is full; nil if it accepts them.
    var unavailableReason: String? { get }

    /// Whether this loop's mailbox is more than a quarter full. A full mailbox makes the node refuse all writes.
    var isMailboxFilling: Bool { get }

    /// Tells the ledger how many wildcard subscriptions this loop has. The ledger uses the count to estimate how long
    /// the loop needs to apply a topic change.
    func setWildcardCount(_ count: Int)

    /// Runs deferred work. The event loop calls this at the end of each iteration, after it has sent its deliveries.
    func endTurn()

    /// Stops waking this loop for new messages, except those of system topics. The messages still enter the mailbox.
    /// Wake-ups resume when the loop next empties its mailbox.
    func suspendWakeups()

    /// Removes and returns all records in this loop's mailbox, ordered by local sequence number.
    func drainMailbox() -> [Sequenced]

    /// Removes and returns up to `count` records from the front of this loop's mailbox.
    ///
    /// - Returns: the records, and whether more are left. If `hasMore` is true, call this method again. Do not wait for
    ///   a wake-up, because the loop is woken only when a record arrives in an empty mailbox.
    func drainMailbox(atMost count: Int) -> (batch: [Sequenced], hasMore: Bool)

    /// In one atomic step, reads the latest offsets of the topics (`heads`) and removes the undelivered records from
    /// this loop's mailbox (`batch`).
    ///
    /// To add a subscriber, the caller first delivers `batch` to the existing subscribers. The new subscriber then
    /// receives exactly the messages after `heads`.
    func heads(of topics: [TopicName]) -> (heads: [Cursor], sequence: UInt64, batch: [Sequenced])

    /// Like ``heads(of:)`` for a single topic, without the cost of the arrays.
    func heads(ofTopic name: TopicName) -> (heads: Cursor, sequence: UInt64, batch: [Sequenced])
}

extension Ledger {
    package func heads(ofTopic name: TopicName) -> (heads: Cursor, sequence: UInt64, batch: [Sequenced]) {
        let moment = heads(of: [name])
        return (moment.heads[0], moment.sequence, moment.batch)
    }

    /// By default, a ledger has no cluster, so this node is the only member.
    package var memberCount: Int { 1 }

    package var topicCount: Int { 0 }

    /// Returns 0. This default is for ledgers that are not part of a cluster, and so receive no records from other
    /// nodes.
    package func registryPosition(of origin: Origin) -> UInt64 { 0 }

    /// By default, a ledger has no peers that could ask for its positions.
    package func positions(of origins: [Origin]) -> VersionVector { VersionVector() }

    /// By default, a ledger skips no records.
    package var skipCount: UInt64 { 0 }

    /// By default, a ledger has no peers that could announce private rows.
    package func expectPrivateRows(in tables: [TopicGeneration]) {}

    /// Always false by default. See ``expectPrivateRows(in:)``.
    package func expectsPrivateRows(in table: TopicGeneration) -> Bool { false }

    /// By default, a node accepts records.
    package var unavailableReason: String? { nil }

    /// By default, a ledger holds no records of other origins.
    package func topicWriters(since oldest: WallTime) -> [Origin: UInt64] { [:] }

    /// Changes a topic's settings unconditionally.
    package func changeTopic(
        _ name: TopicName, retention: Retention?, permission: PermissionMask?
    ) -> Result<TopicWrite, Refusal> {
        changeTopic(name, retention: retention, permission: permission, authorizedBy: nil, isByOwnerOrAdmin: true)
    }

    /// Deletes a topic unconditionally.
    package func destroyTopic(_ name: TopicName) -> Result<TopicWrite, Refusal> {
        destroyTopic(name, authorizedBy: nil)
    }

    /// Default implementation: deletes the topic and creates it again. These two steps are safe only if a single thread
    /// uses the ledger.
    package func replaceTopic(_ known: TopicDefinition) -> Result<TopicWrite, Refusal> {
        destroyTopic(known.name, authorizedBy: known).flatMap { _ in
            createTopic(
                TopicCreation(
                    name: known.name, kind: known.kind, durability: known.durability, owner: known.owner,
                    groups: known.groups, settings: known.settings))
        }
    }

    /// The oldest version of the wire format that a live member uses. This default implementation assumes that all
    /// peers run the same version as this node.
    package var lowestWireVersion: UInt8 { WireVersions.spoken.highest }

    /// Always returns 0. This default implementation suits ledgers that do not remember deleted topics.
    package func deletedGeneration(of name: TopicName) -> UInt32 { 0 }

    /// Ignores `count` and returns the whole mailbox. This default implementation suits ledgers with small mailboxes.
    package func drainMailbox(atMost count: Int) -> (batch: [Sequenced], hasMore: Bool) { (drainMailbox(), false) }

    /// By default, a ledger never reports a backlog of topic changes.
    package var hasTopicChangeBacklog: Bool { false }

    /// By default, publishers never wait.
    package var hasWriteBacklog: Bool { false }

    /// By default, a node has no network, and so no shares of it.
    package var isNetworkSaturated: Bool { false }

    package func withNetworkShares(_ body: (inout PublishShares) -> Void) {}

    /// By default, a node has no memory limit.
    package var isOutOfMemory: Bool { false }

    /// By default, peers have no memory limit.
    package var peerShortage: UInt64? { nil }

    /// By default, no node is short of memory.
    package func allowsGrowth(by user: String, isEssential: Bool) -> Bool { true }

    /// By default, there are no allowances.
    package func chargeGrowth(_ bytes: Int, to user: String) {}

    /// By default, no user is suspended.
    package func admitChanges(_ count: Int, by user: String) -> Bool { true }

    /// By default, a disk is never low on space.
    package func admitWrite(ofBytes bytes: Int, from account: DiskAccount) -> Refusal? { nil }

    /// By default, no node is short of memory.
    package func reserveMemory(for draft: Draft) -> Refusal? { nil }

    /// By default, a node never stalls.
    package var fenceReason: String? { nil }

    /// By default, a mailbox has no size limit.
    package var isMailboxFilling: Bool { false }

    /// Does nothing by default. A ledger needs the count only if it estimates how long the event loop will take to
    /// apply pending topic changes.
    package func setWildcardCount(_ count: Int) {}

    /// The default copies the results of ``publish(_:)``.
    package func publish(_ drafts: [Draft], into results: inout [Result<Receipt, Refusal>]) {
        results += publish(drafts)
    }

    /// The default for ledgers that defer no work.
    package func endTurn() {}

    /// The default does nothing, so new messages always wake the event loop.
    package func suspendWakeups() {}

    /// Like ``admitWrite(ofBytes:from:)``, for the account of `principal`. Admins are always admitted.
    func admitWrite(ofBytes bytes: Int, for purpose: DiskAccount.Purpose, by principal: Principal) -> Refusal? {
        principal.diskAccount(for: purpose).flatMap { admitWrite(ofBytes: bytes, from: $0) }
    }

    /// Publishes a message to a system topic. If the topic does not exist, creates it first.
    func write(_ draft: Draft, creating topic: TopicCreation) -> Result<Receipt, Refusal> {
        let result = publish([draft])[0]
        guard case .failure(.topicUnknown) = result else { return result }
        // It is safe to ignore a failure to create the topic. If another loop has just created it, the publish below
        // can succeed. Otherwise, that publish fails and reports the error.
        _ = createTopic(topic)
        return publish([draft])[0]
    }
}

/// A topic to be created.
package struct TopicCreation: Sendable {
    package let name: TopicName
    package let kind: TopicDefinition.Kind
    package let durability: TopicDefinition.Durability
    package let owner: String
    package let groups: [String]
    package let settings: TopicSettings
    /// The topic in which the messages failed, if the new topic is a dead-letter topic. Otherwise nil.
    ///
    /// The dead-letter topic cannot be created if `source` has been deleted. Its generation number will be at least as
    /// high as that of `source`.
    package let source: TopicDefinition?
    /// Whether the topic may have more readers than a deleted private topic of this name. The request must name the
    /// permission mask, with a token that may set it.
    package var mayWidenAccess = false
    /// Whether an admin has asked for the topic explicitly.
    package var isByAdmin = false

    package init(
        name: TopicName, kind: TopicDefinition.Kind, durability: TopicDefinition.Durability, owner: String,
        groups: [String], settings: TopicSettings, source: TopicDefinition? = nil
    ) {
        self.name = name
        self.kind = kind
        self.durability = durability
        self.owner = owner
        self.groups = groups
        self.settings = settings
        self.source = source
    }

    /// The definition that the topic will have once it is created. It is used to check permissions before the topic
    /// exists.
    package var preview: TopicDefinition {
        TopicDefinition(
            name: name, generation: 1, kind: kind, durability: durability, owner: owner, groups: groups,
            created: HybridTime(milliseconds: 0), creator: Origin(node: NodeID(rawValue: 0), epoch: Epoch(rawValue: 0)),
            settings: settings)
    }
}

/// The result of creating, changing or deleting a topic.
package struct TopicWrite: Sendable {
    package let definition: TopicDefinition
    /// The local sequence number of the write. The write is durable once the log has been synced up to this number.
    package let sequence: UInt64

    package init(definition: TopicDefinition, sequence: UInt64) {
        self.definition = definition
        self.sequence = sequence
    }
}
