import Model

/// Delivers the records that are waiting in the event loop's mailbox. Lower layers of the shard call this protocol so
/// that they need not depend on the higher layer that does the delivery.
protocol RecordDeliverer: AnyObject {
    /// Delivers waiting records, up to the work limit of one delivery step. Does nothing if a delivery is already in
    /// progress.
    func deliverPending(_ turn: inout Turn)

    /// Delivers waiting records, except those that the ``DeliveryFence`` holds back. This call may do more work than a
    /// normal delivery step.
    func deliverUrgently(_ turn: inout Turn)
}

/// Counts the presence entries that a shard has announced.
protocol AnnouncementCounter: AnyObject {
    /// Returns the total number of presence entries, and how many of them belong to `user`.
    func announcementCounts(of user: String) -> (total: Int, own: Int)

    /// The number of topics whose subscribers the shard counts for the other nodes.
    var countedTopicCount: Int { get }
}

/// What all parts of a shard share: the settings, the ledger, and the tables of sessions, topics and subscriptions.
///
/// State that only one part needs belongs in that part, not here.
package final class ShardContext {
    let settings: ShardSettings
    let location: ShardLocation
    /// The ledger puts the messages from this loop's clients in order, and gives them their offsets. The ledger also
    /// holds the loop's mailbox, which is the queue of records to deliver.
    let ledger: any Ledger
    /// Returns whether the node can spare this many bytes for subscriptions.
    let hasMemory: (Int) -> Bool
    /// Measures the memory that the work for each connection takes; nil for no measuring.
    let growthMeter: (any GrowthMeter)?
    /// Returns true if an event loop or the control plane has too many presence events in its queue. Clients may
    /// then leave topics and groups, but may not join them or change their presence.
    let hasPresenceBacklog: () -> Bool
    /// Returns true if too much of this traffic waits for the control plane.
    let hasControlBacklog: (ControlTraffic) -> Bool
    /// Returns this event loop's ``GroupInbox/positions``.
    let groupInboxPositions: () -> Range<Int>
    private(set) var access: AccessPolicy
    private(set) var peers = Peers()

    package var sessions: Sessions
    package var topics: Topics
    var subscriptions: Subscriptions
    /// Swift's runtime exclusivity checks are off for speed: they would run several times for each message. That is
    /// safe because no code calls another part of the shard while it accesses this property.
    @exclusivity(unchecked) var counters = ShardCounters()
    /// Swift's runtime exclusivity checks are off, as for ``counters``.
    @exclusivity(unchecked) var delayedPublishers = DelayedPublishers()

    /// See ``admitJoins(_:of:at:)``.
    private var joinRates: UserRates
    /// See ``admitWildcards(_:of:at:)``.
    private var wildcardRates: UserRates
    private var announcementAllowance: AnnouncementAllowance
    /// Typing and presence states have their own allowance, so that they cannot keep a user from subscribing.
    private var presenceUpdateAllowance: AnnouncementAllowance

    private unowned var recordDeliverer: (any RecordDeliverer)?
    private unowned var announcementCounter: (any AnnouncementCounter)?

    package init(
        settings: ShardSettings = ShardSettings(), access: AccessPolicy, ledger: any Ledger,
        location: ShardLocation = ShardLocation(), topics: [TopicDefinition] = [], heads: [TopicName: Cursor] = [:],
        deliveredThrough: UInt64 = 0, hasMemory: @escaping (Int) -> Bool = { _ in true },
        hasPresenceBacklog: @escaping () -> Bool = { false },
        hasControlBacklog: @escaping (ControlTraffic) -> Bool = { _ in false },
        groupInboxPositions: @escaping () -> Range<Int> = { 0..<0 }, growthMeter: (any GrowthMeter)? = nil
    ) {
        self.hasMemory = hasMemory
        self.growthMeter = growthMeter
        self.hasPresenceBacklog = hasPresenceBacklog
        self.hasControlBacklog = hasControlBacklog
        self.groupInboxPositions = groupInboxPositions
        self.settings = settings
        self.access = access
        self.ledger = ledger
        self.location = location
        joinRates = UserRates(
            perSecond: max(1, Self.joinsPerSecond / location.loops),
            burst: max(Self.joinBurst, settings.presence.perLoop))
        wildcardRates = UserRates(perSecond: max(1, settings.wildcardBurst / 8), burst: settings.wildcardBurst)
        announcementAllowance = AnnouncementAllowance(limit: settings.announcementAllowance)
        presenceUpdateAllowance = AnnouncementAllowance(limit: settings.announcementAllowance)
        sessions = Sessions(settings: settings)
        self.topics = Topics(deliveredThrough: deliveredThrough)
        subscriptions = Subscriptions(interestLimit: settings.interestLimit, loops: location.loops)
        for definition in topics { self.topics.insert(definition, heads: heads[definition.name] ?? Cursor()) }
    }

    /// Sets `recordDeliverer` and `announcementCounter`, which are created after the context. The context does not keep
    /// them alive.
    func connect(to deliverer: any RecordDeliverer, _ counter: any AnnouncementCounter) {
        recordDeliverer = deliverer
        announcementCounter = counter
    }

    /// Whether this loop has yet to apply a topic's creation, change or deletion.
    var hasUnappliedTopicChange: Bool { ledger.lastTopicChange > topics.deliveredThrough }

    /// Finds a topic by name. If the topic is unknown, the records in this loop's mailbox are processed first, because
    /// one of them may create the topic.
    func find(_ name: TopicName, _ turn: inout Turn) -> TopicIndex? {
        if let topic = topics.indexWithoutCopying(of: name) { return topic }
        deliverPending(&turn)
        return topics.index(of: name)
    }

    /// Applies the topic changes that are waiting in the event loop's mailbox. If there is such a change, the other
    /// records in the mailbox are delivered too.
    ///
    /// Call this before checking permissions. Otherwise, a busy loop could still allow access to a topic after another
    /// loop has told a client that the topic is private.
    ///
    /// If the ``DeliveryBacklog`` is long, this call may not get through all the changes. That is safe: a client's
    /// input waits until all changes that arrived before it have been applied (``Prerequisite``, ``WaitingInputs``).
    func applyTopicChanges(_ turn: inout Turn) { if hasUnappliedTopicChange { deliverPending(&turn) } }

    /// Whether this loop has yet to apply a change that may affect the permissions of a topic.
    func isOutdated(_ name: TopicName) -> Bool {
        guard hasUnappliedTopicChange else { return false }
        if topics[name]?.definition != ledger.definition(of: name) { return true }
        // A dead-letter topic inherits its read permissions from the original topic.
        return name.deadLetterSource.map(isOutdated) ?? false
    }

    /// Returns a refusal if adding `entries` would exceed the connection's limit on cursor entries; nil otherwise.
    func cursorsRefusal(adding entries: Int, _ sessionIndex: SessionIndex) -> Refusal? {
        let count = sessions[sessionIndex].pendingCursorEntries + entries
        guard entries > 0, count > settings.connections.pendingCursorEntries else { return nil }
        return .invalidMessage(
            "the \"since\" cursors of this connection name \(count) topics and partitions that this node may not know; "
                + "the limit is \(settings.connections.pendingCursorEntries): unsubscribe from something first")
    }

    /// The session of the client that has opened a consumer. Returns nil for a dispatcher, which is an internal
    /// consumer that has no client.
    func session(of consumer: Consumer) -> SessionIndex? {
        consumer.connection.flatMap { sessions.index(of: $0) }
    }

    /// The newest deleted generation of a topic; 0 if none is known. A topic gets a new generation each time it is
    /// created.
    func deletedGeneration(of name: TopicName) -> UInt32 {
        topics.index(of: name).map { max(1, topics[$0].definition.generation) - 1 }
            ?? ledger.deletedGeneration(of: name)
    }

    /// Whether this event loop has delivered all messages of the partitions that `cursor` marks as completely read.
    ///
    /// The client has already seen these messages, and must not get them again. But they may still be arriving at this
    /// node, if the node is new or was offline.
    func holdsCompleteRuns(of cursor: Cursor) -> Bool {
        cursor.completePartitions.allSatisfy { partition in
            guard let last = peers.ended.reachableComplete[partition.origin.node] else { return false }
            return partition.origin.epoch <= last && topics.deliveredThrough >= peers.ended.through
        }
    }

    /// Returns a refusal if a text field is longer than ``ShardSettings/textBytes``.
    func checkLength(of field: StaticString, _ text: String?) -> Refusal? {
        guard let count = text?.utf8.count, count > settings.textBytes else { return nil }
        return .invalidMessage("\"\(field)\" has \(count) bytes; at most \(settings.textBytes) are allowed")
    }

    /// Sends a message to loop 0 of every reachable node, including this one. The sender does not know how many event
    /// loops the other nodes have, so loop 0 must pass the message on with ``forwardToOtherLoops(_:_:)``.
    func sendToAllLoops(_ message: PeerMessage, _ turn: inout Turn) {
        for node in [location.origin.node] + peers.reachable { turn.emit(.peerMessage(message, to: node, loop: 0)) }
    }

    /// Passes a message from loop 0 to the node's other event loops. Does nothing if called on another loop.
    func forwardToOtherLoops(_ message: PeerMessage, _ turn: inout Turn) {
        guard location.loop == 0 else { return }
        for loop in (0..<location.loops).dropFirst() {
            turn.emit(.peerMessage(message, to: location.origin.node, loop: loop))
        }
    }

    /// Records an action in the audit log. Actions of internal users, whose names start with `$`, are not recorded.
    func record(_ action: AuditedAction, _ sessionIndex: SessionIndex, refusal: Refusal? = nil, _ turn: inout Turn) {
        var action = action
        action.refusal = refusal
        let session = sessions[sessionIndex]
        guard action.isWorthRecording, session.principal.user.utf8.first != UInt8(ascii: "$") else { return }
        turn.emit(.record(action, by: session.principal.user, session.connection))
    }

    /// Refuses a request to change something, and records the attempt in the audit log.
    func refuse(
        _ action: AuditedAction, _ refusal: Refusal, _ reference: RequestReference, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) {
        record(action, sessionIndex, refusal: refusal, &turn)
        turn.refuse(refusal, sessions[sessionIndex].connection, reference)
    }

    /// Delivers waiting records, up to the work limit of one delivery step. This can change any topic, subscription or
    /// consumer. Does nothing if a delivery is already in progress.
    func deliverPending(_ turn: inout Turn) {
        let mark = beginStep()
        recordDeliverer?.deliverPending(&turn)
        endStep(mark, of: nil, &turn)
    }

    /// Delivers pending records now, so that an urgent request can run. If the backlog is long, some records may remain
    /// undelivered.
    func deliverUrgently(_ turn: inout Turn) {
        let mark = beginStep()
        recordDeliverer?.deliverUrgently(&turn)
        endStep(mark, of: nil, &turn)
    }

    /// Returns how many presence entries count towards this event loop's limit when `user` wants to add one. Each topic
    /// member, responder and group member has one entry.
    ///
    /// Normally, all entries on the loop count. If the user has only a few entries, a reserve is subtracted from the
    /// total. Such a user can then add entries even after other users have used up the limit.
    func announcedCount(for user: String) -> Int {
        guard let (total, own) = announcementCounter?.announcementCounts(of: user) else { return 0 }
        return max(0, total - reserve(beyond: settings.presence.perLoop, forUserWith: own))
    }

    package func setAccess(_ policy: AccessPolicy) {
        access = policy
        topics.withoutLiveConsumers = [:]
    }

    /// A reply that needs at most this much memory is sent even in a shortage.
    private static let smallReplyBytes = 256 << 10

    /// Returns whether the node can spare `byteCount` bytes to build and encode a reply.
    func canAffordReply(ofBytes byteCount: Int) -> Bool { byteCount <= Self.smallReplyBytes || hasMemory(byteCount) }

    func updatePeers(_ living: LivingPeers, at now: Now) -> Peers.Change { peers.update(living, at: now) }
}

extension ShardContext {
    /// The rate for one user on one node. The loops divide it, because each must apply the changes of all of them.
    private static let joinsPerSecond = 1_000
    /// Enough for the most responders and members that a loop can have, if they all reconnect at once.
    private static let joinBurst = 25_000

    /// Counts subscriptions as a responder, group member or topic member. Returns false if the user has exceeded the
    /// rate for them.
    ///
    /// Every node must apply each join, and so must each of its event loops. Leaving needs no limit, because it follows
    /// a join.
    func admitJoins(_ count: Int, of sessionIndex: SessionIndex, at now: MonotonicTime) -> Bool {
        count == 0 || joinRates.admit(count, from: account(of: sessionIndex), at: now)
    }

    /// Counts wildcards that are new to the other nodes. Returns false if the user has exceeded the rate for them.
    ///
    /// Each peer keeps a copy, and cannot refuse it. Without a rate, a user could fill all nodes with wildcards before
    /// the copies arrive, and so before any node knows that it is short of memory.
    func admitWildcards(_ count: Int, of sessionIndex: SessionIndex, at now: MonotonicTime) -> Bool {
        guard count > 0, case let copies = count * (ledger.memberCount - 1), copies > 0 else { return true }
        return wildcardRates.admit(copies, from: account(of: sessionIndex), at: now)
    }

    /// Counts subscriptions that the other nodes must remember, if one of those nodes is short of memory. Returns false
    /// if the subscriptions must be refused.
    func admitAnnouncements(_ count: @autoclosure () -> Int, of sessionIndex: SessionIndex) -> Bool {
        guard let shortage = ledger.peerShortage, case let count = count(), count > 0 else { return true }
        guard admitChanges(count, of: sessionIndex) else { return false }
        let entries = announcementCounter.map { $0.announcementCounts(of: "").total + $0.countedTopicCount } ?? 0
        return announcementAllowance.admit(
            count, from: account(of: sessionIndex), total: entries + subscriptions.interestCount, shortage: shortage,
            nodes: ledger.memberCount)
    }

    /// Like ``admitAnnouncements(_:of:)``, for a new typing indicator or a presence state of another size.
    ///
    /// - Parameter total: the loop's number of typing indicators.
    func admitPresenceUpdate(of sessionIndex: SessionIndex, total: Int) -> Bool {
        guard let shortage = ledger.peerShortage else { return true }
        return presenceUpdateAllowance.admit(
            1, from: account(of: sessionIndex), total: total, shortage: shortage, nodes: ledger.memberCount)
    }

    /// Counts a session's changes, if a node is short of memory. See ``Ledger/admitChanges(_:by:)``.
    func admitChanges(_ count: Int, of sessionIndex: SessionIndex) -> Bool {
        ledger.admitChanges(
            count, by: ForeignUser.name(of: sessions[sessionIndex].principal) ?? account(of: sessionIndex))
    }

    /// Whom a session's requests count against. Anonymous clients count by address. No token has a user name that
    /// starts with `$`.
    private func account(of sessionIndex: SessionIndex) -> String {
        let user = sessions[sessionIndex].principal.user
        return user.isEmpty ? "$\(sessions[sessionIndex].address)" : user
    }
}
