import Broker
import Clustering
import Journal
import Model
import Synchronization

/// The input queues of the log thread and the control plane. Every new record goes to both.
package protocol RecordQueues: Sendable {
    /// Why writes must be refused because a queue is full; nil if all queues have room.
    var unavailableReason: String? { get }
    /// Whether a queue is filling up, or the peers lag behind.
    var hasBacklog: Bool { get }
    /// See ``Ledger/isNetworkSaturated``.
    var isNetworkSaturated: Bool { get }
    /// Whether the node may have missed confirmed changes to topics, because its control plane has stalled.
    var isFenced: Bool { get }
    /// Adds a batch to all queues. Called while the sequencer's lock is held, so it must not block.
    func enqueue(_ batch: [Sequenced])
    /// Wakes the log thread and the control plane if queued batches are waiting for them. Call this without holding the
    /// sequencer's lock.
    ///
    /// - Parameter defersLog: pass true to let the log thread sleep until a later call.
    func wakeReaders(defersLog: Bool)
}

extension RecordQueues {
    /// Queues without a control plane are never fenced.
    package var isFenced: Bool { false }

    /// By default, queues do not slow down publishers.
    package var hasBacklog: Bool { false }

    package var isNetworkSaturated: Bool { false }
}

/// An event loop that reads new records from its mailbox. ``FrontPort`` implements this protocol.
package protocol MailboxReader: AnyObject, Sendable {
    /// Tells the loop that its mailbox is no longer empty. Called from any thread, without the sequencer's lock.
    func wake()
}

/// Holds the sequencer, which numbers new records, and protects it with a lock that all event loops share.
///
/// While the lock is held, each sequenced record is added to the mailbox of every event loop and to `queues`. So the
/// loops, the log thread and the control plane see the same order. The lock is held for one batch at a time, and never
/// during disk or network I/O.
package final class SharedLedger: Sendable {
    private let state: Mutex<State>
    private let clock: @Sendable () -> WallTime
    private let queues: any RecordQueues
    private let mailboxReaders: Mutex<[Int: any MailboxReader]>
    /// Identifies this process as the writer of its records. The value changes at every restart.
    let origin: Origin
    /// The last local sequence number that was assigned before this process started.
    private let restart: UInt64
    /// The topics that had private rows when this process started.
    private let restrictedAtStart: Set<TopicGeneration>
    /// The oldest version of the inter-node wire format that a live member still uses.
    let lowestWireVersion = Atomic(WireVersions.spoken.highest)
    /// See ``Ledger/lastTopicChange``. Event loops read it for every input, so it is atomic and needs no lock.
    let lastTopicChange = Atomic<UInt64>(0)
    /// Whether some event loop might have a backlog of topic changes. The loops check this flag on every request. It is
    /// atomic, so that they do not need to take the lock.
    private let mayHaveTopicChangeBacklog = Atomic(false)
    /// A copy of ``LoopMailboxes/isFullForPeers``. Replication checks this flag for every frame. The copy is atomic, so
    /// the check needs no lock.
    let isFullForPeers = Atomic(false)
    /// See ``Ledger/peerShortage``; 0 stands for nil. The loops read it for every subscription.
    private let peerShortageNumber = Atomic<UInt64>(0)
    /// See ``ReplicaLedger/isShortOfMemory``. The log thread reads it in every iteration.
    let isShortOfMemory = Atomic(false)
    /// See ``LogObserver/isFarAboveMemoryLimit``.
    let isFarAboveMemoryLimit = Atomic(false)
    /// See ``Ledger/withNetworkShares(_:)``.
    let networkShares = Mutex(PublishShares.ofNetwork)

    /// How often the settings of one owner's topics may change while the disk is full. Further changes are refused.
    private static let fullDiskChangeLimit = 1_000

    /// Whom a change counts against. Other users who may manage a topic cannot use up the changes of its owner.
    private struct ChangeAccount: Hashable {
        let owner: String
        let isByOwnerOrAdmin: Bool
    }

    private struct State {
        var sequencer: Sequencer
        var mailboxes: LoopMailboxes
        /// Why the disk does not accept records at present; nil while it accepts them.
        var diskProblem: String?
        /// Whether clients can still delete topics while `diskProblem` is set. This is allowed when the disk is full,
        /// because deleting topics frees space.
        var allowsDeletions = false
        /// How often the settings of topics have changed since the disk became full.
        var changesOnFullDisk: [ChangeAccount: Int] = [:]
        /// Why the node has deliberately stopped accepting writes, for example because it is leaving the cluster.
        var closed: String?
        /// How many periods there have been in which peers were short of memory.
        var peerShortageCount: UInt64 = 0
        var severities = (own: ShortageSeverity.low, ofPeers: ShortageSeverity.low)
    }

    /// - Parameters:
    ///   - queues: the queues that receive every batch of records, in sequence order.
    ///   - mailboxLimit: how many bytes of records may wait for one event loop.
    ///   - recovered: what the log contained when this process started.
    package init(
        sequencer: Sequencer, loops: Int, clock: @escaping @Sendable () -> WallTime, queues: any RecordQueues,
        mailboxLimit: Int = LoopMailboxes.defaultLimit, recovered: Recovered = Recovered()
    ) {
        origin = sequencer.origin
        restart = sequencer.sequence
        let restricted: [TopicGeneration: [ComposedKey: RowHead]] = recovered.rows.filter { table in
            table.value.values.contains { $0.readers != nil }
        }
        restrictedAtStart = Set(restricted.keys)
        let mailboxes = LoopMailboxes(loops: loops, limit: mailboxLimit, own: sequencer.origin)
        state = Mutex(State(sequencer: sequencer, mailboxes: mailboxes))
        self.clock = clock
        self.queues = queues
        mailboxReaders = Mutex([:])
    }

    /// Sets the reader to wake whenever records arrive in the loop's empty mailbox.
    package func setMailboxReader(_ reader: any MailboxReader, for loop: Int) {
        mailboxReaders.withLock { $0[loop] = reader }
    }

    /// Makes this node refuse new records because its disk has a problem.
    ///
    /// - Parameters:
    ///   - problem: a description of the problem; nil when the problem is over.
    ///   - allowsDeletions: if true, clients can still delete topics and change retention settings. Pass true if the
    ///     only problem is a full disk.
    package func setDiskProblem(_ problem: String?, allowsDeletions: Bool = false) {
        state.withLock {
            $0.diskProblem = problem
            $0.allowsDeletions = allowsDeletions
            if problem == nil { $0.changesOnFullDisk = [:] }
        }
    }

    /// Makes this node refuse writes from its clients, for example while it leaves the cluster. The clients receive
    /// `reason` in the error. Pass nil to accept writes again.
    package func setClosed(_ reason: String?) { state.withLock { $0.closed = reason } }

    /// Sets which writes this node refuses to save memory.
    func setMemoryPressure(_ pressure: MemoryPressure) { state.withLock { $0.sequencer.memoryPressure = pressure } }

    /// Sets how short of memory this node is; nil if it has enough. In a shortage, the node tells its peers, and limits
    /// what its own clients add.
    func setShortage(_ severity: ShortageSeverity?) {
        state.withLock { state in
            state.sequencer.isShortOfMemory = severity != nil
            state.mailboxes.isShortOfMemory = severity != nil
            state.severities.own = severity ?? .low
            noteSize(of: state.mailboxes)
            state.sequencer.setShortageSeverity(max(state.severities.own, state.severities.ofPeers))
        }
        isShortOfMemory.store(severity != nil, ordering: .relaxed)
        isFarAboveMemoryLimit.store((severity ?? .low) >= .medium, ordering: .relaxed)
    }

    /// Sets the worst shortage of memory among the other nodes; nil if there is none. In a shortage, this node limits
    /// what its clients add.
    func setPeerShortage(_ severity: ShortageSeverity?) {
        let isShort = severity != nil
        state.withLock { state in
            if isShort, !state.sequencer.isPeerShortOfMemory { state.peerShortageCount += 1 }
            state.sequencer.isPeerShortOfMemory = isShort
            state.severities.ofPeers = severity ?? .low
            peerShortageNumber.store(isShort ? state.peerShortageCount : 0, ordering: .relaxed)
            state.sequencer.setShortageSeverity(max(state.severities.own, state.severities.ofPeers))
        }
    }

    /// See ``ReplicaLedger/shortageSeverity``.
    var shortageSeverity: ShortageSeverity { state.withLock { $0.severities.own } }

    /// See ``Ledger/admitChanges(_:by:)``.
    func admitChanges(_ count: Int, by user: String) -> Bool {
        !isAnyNodeShortOfMemory || state.withLock { $0.sequencer.admitChanges(count, by: user) }
    }

    /// Returns the users who have been suspended since the last call.
    func drainSuspendedUsers() -> [String] { state.withLock { $0.sequencer.drainSuspendedUsers() } }

    /// See ``Ledger/peerShortage``.
    var peerShortage: UInt64? {
        let number = peerShortageNumber.load(ordering: .relaxed)
        return number == 0 ? nil : number
    }

    /// Whether this node or a peer is short of memory.
    var isAnyNodeShortOfMemory: Bool { isShortOfMemory.load(ordering: .relaxed) || peerShortage != nil }

    /// See ``Ledger/chargeGrowth(_:to:)``.
    func chargeGrowth(_ bytes: Int, to user: String) {
        if isAnyNodeShortOfMemory { state.withLock { $0.sequencer.chargeGrowth(bytes, to: user) } }
    }

    /// See ``IndexShares/shortage``.
    func setIndexShortage(_ shortage: IndexShortage) { state.withLock { $0.sequencer.indexShares.shortage = shortage } }

    /// See ``IndexShares/reserve``.
    func setIndexReserve(_ reserve: IndexReserve?) { state.withLock { $0.sequencer.indexShares.reserve = reserve } }

    /// Sets the free space of a disk that is low on space; nil if it has enough. See ``DiskShares``.
    func setDiskShortage(freeBytes: Int?) { state.withLock { $0.sequencer.diskShares.freeBytesInShortage = freeBytes } }

    /// Whether users may write only their shares of the disk.
    var isLowOnDiskSpace: Bool { read { $0.diskShares.freeBytesInShortage != nil } }

    /// See ``Ledger/admitWrite(ofBytes:from:)``.
    func admitWrite(ofBytes bytes: Int, from account: DiskAccount) -> Refusal? {
        let now = now
        return state.withLock { $0.sequencer.diskShares.admit(bytes, from: account, at: now) } ? nil : .diskShareUsedUp
    }

    /// See ``Ledger/reserveMemory(for:)``.
    func reserveMemory(for draft: Draft) -> Refusal? {
        let now = now
        return state.withLock { $0.sequencer.reserveMemory(for: draft, at: now) }.map { Refusal($0, draft.topic) }
    }

    /// See ``Ledger/expectPrivateRows(in:)``.
    func expectPrivateRows(in tables: [TopicGeneration]) {
        state.withLock { $0.sequencer.expectPrivateRows(in: tables) }
    }

    /// Runs `body` with exclusive access to the sequencer, which numbers new records. Then passes the new records to
    /// the event loops, the log and the control plane.
    ///
    /// - Parameters:
    ///   - loop: the caller's own event loop. It is already running, so this method does not wake it.
    ///   - defersWakeup: if true, this method does not wake the log thread. Call ``wakeLog()`` later.
    func sequence<Result: Sendable>(
        from loop: Int?, defersWakeup: Bool = false, _ body: (inout Sequencer, inout [Sequenced]) -> sending Result
    ) -> Result {
        let (result, woken, hasMail) = state.withLock { state in
            var batch: [Sequenced] = []
            let result = body(&state.sequencer, &batch)
            if state.sequencer.isShortOfMemory, batch.contains(where: { $0.record.message != nil }) {
                // Keep the messages away from long-lived data, so that they cannot fragment the heap any further.
                RecordCopier.withCopying { state.sequencer.copyMessages(in: &batch, using: $0) }
            }
            if let change = batch.last(where: \.changesTopic) {
                mayHaveTopicChangeBacklog.store(true, ordering: .relaxed)
                lastTopicChange.store(change.sequence, ordering: .releasing)
            }
            let woken = state.mailboxes.append(batch, from: loop)
            noteSize(of: state.mailboxes)
            if !batch.isEmpty { queues.enqueue(batch) }
            return (result, woken, !batch.isEmpty)
        }
        if hasMail { queues.wakeReaders(defersLog: defersWakeup) }
        wake(woken)
        return result
    }

    /// Wakes the log thread if its wakeup was deferred.
    func wakeLog() { queues.wakeReaders(defersLog: false) }

    /// Gives `body` read-only access to the sequencer, while holding the lock.
    package func read<Result: Sendable>(_ body: (borrowing Sequencer) -> sending Result) -> Result {
        state.withLock { body($0.sequencer) }
    }

    /// Why the node refuses all new records at present; nil if it accepts them.
    package var unavailableReason: String? {
        let reason = state.withLock { state in
            state.closed ?? state.diskProblem
                ?? (state.mailboxes.isFull
                    ? "too many messages wait to be delivered on this node: try again soon" : nil)
        }
        return reason ?? queues.unavailableReason
    }

    /// See ``Ledger/hasWriteBacklog``. It is false while the node refuses writes, so that refusals are not delayed.
    var hasWriteBacklog: Bool {
        guard queues.hasBacklog || state.withLock({ $0.mailboxes.needsBackpressure }) else { return false }
        return unavailableReason == nil && !queues.isFenced
    }

    /// See ``Ledger/isNetworkSaturated``.
    var isNetworkSaturated: Bool { queues.isNetworkSaturated }

    /// See ``Ledger/fenceReason``.
    var fenceReason: String? {
        queues.isFenced ? "this node has stalled and must catch up with the cluster: try again soon" : nil
    }

    /// Why the node currently refuses ordinary messages; nil if it accepts them. The reason is ``unavailableReason``, a
    /// stall or a lack of memory. In the last two cases, the node can still write its internal records.
    var notAcceptingReason: String? {
        if let reason = fenceReason { return reason }
        return unavailableReason ?? read { $0.memoryPressure == .critical ? "this node has run out of memory" : nil }
    }

    /// Whether the disk is full, but otherwise works.
    var isDiskFull: Bool { state.withLock { $0.allowsDeletions } }

    /// Why the node cannot delete topics at present; nil if it can. Deletions can be possible even while publishes are
    /// refused.
    package var deletionUnavailableReason: String? {
        state.withLock { $0.closed == nil && $0.allowsDeletions } ? nil : unavailableReason
    }

    /// Counts a change to a topic's settings if the disk is full. Returns false if the change must be refused.
    ///
    /// On a full disk, such changes bypass the limits of all queues. Without a limit of their own, they could use up
    /// the disk's reserve and then the memory. Deletions need no limit, because nobody can create topics meanwhile.
    func admitChange(of name: TopicName, isByOwnerOrAdmin: Bool) -> Bool {
        state.withLock { state in
            guard state.allowsDeletions, let topic = state.sequencer.registry.topic(name) else { return true }
            let account = ChangeAccount(owner: topic.owner, isByOwnerOrAdmin: isByOwnerOrAdmin)
            let count = state.changesOnFullDisk[account, default: 0]
            guard count < Self.fullDiskChangeLimit else { return false }
            state.changesOnFullDisk[account] = count + 1
            return true
        }
    }

    /// Returns an event loop's initial state. In the same atomic step, discards the records that are queued for the
    /// loop, because the returned state already includes them.
    func start(_ loop: Int, of loops: Int) -> LoopStart {
        state.withLock { state in
            var restricted = restrictedAtStart
            for item in state.mailboxes.drain(loop) {
                guard let message = item.record.message, message.row?.readers != nil else { continue }
                restricted.insert(TopicGeneration(name: message.topic, generation: message.generation))
            }
            noteSize(of: state.mailboxes)
            let topics = state.sequencer.registry.liveTopics
            var heads: [TopicName: Cursor] = [:]
            for topic in topics { heads[topic.name] = state.sequencer.heads(of: topic.name) }
            let restrictedTopics: [TopicName] = topics.compactMap { topic in
                restricted.contains(TopicGeneration(name: topic.name, generation: topic.generation)) ? topic.name : nil
            }
            return LoopStart(
                ledger: LoopLedger(shared: self, loop: loop),
                location: ShardLocation(origin: origin, loop: loop, loops: loops, restart: restart),
                topics: topics, heads: heads, restrictedTopics: restrictedTopics,
                deliveredThrough: state.sequencer.sequence,
                lastSequence: { [weak self] in self?.read { $0.sequence } ?? .max })
        }
    }

    /// See ``Ledger/hasTopicChangeBacklog``.
    var hasTopicChangeBacklog: Bool {
        guard mayHaveTopicChangeBacklog.load(ordering: .relaxed) else { return false }
        return state.withLock { state in
            let hasBacklog = state.mailboxes.hasTopicChangeBacklog
            mayHaveTopicChangeBacklog.store(hasBacklog, ordering: .relaxed)
            return hasBacklog
        }
    }

    func setWildcardCount(_ count: Int, of loop: Int) {
        state.withLock { $0.mailboxes.setWildcardCount(count, of: loop) }
    }

    func isMailboxFilling(_ loop: Int) -> Bool { state.withLock { $0.mailboxes.isFilling(loop) } }

    func suspendWakeups(of loop: Int) { state.withLock { $0.mailboxes.suspendWakeups(of: loop) } }

    func drainMailbox(_ loop: Int) -> [Sequenced] { drainMailbox(loop, atMost: .max).batch }

    func drainMailbox(_ loop: Int, atMost count: Int) -> (batch: [Sequenced], hasMore: Bool) {
        state.withLock { state in
            defer { noteSize(of: state.mailboxes) }
            return state.mailboxes.drain(loop, atMost: count)
        }
    }

    /// Empties a loop's mailbox, and calls `heads` under the same lock.
    func drainMailbox<Heads: Sendable>(_ loop: Int, reading heads: (inout Sequencer) -> Heads) -> (
        heads: Heads, sequence: UInt64, batch: [Sequenced]
    ) {
        state.withLock { state in
            let batch = state.mailboxes.drain(loop)
            noteSize(of: state.mailboxes)
            return (heads(&state.sequencer), state.sequencer.sequence, batch)
        }
    }

    /// Updates `isFullForPeers`. Call this method after each change to the mailboxes, while holding the lock.
    private func noteSize(of mailboxes: LoopMailboxes) {
        isFullForPeers.store(mailboxes.isFullForPeers, ordering: .relaxed)
    }

    var now: WallTime { clock() }

    private func wake(_ loops: [Int]) {
        guard !loops.isEmpty else { return }
        let readers = mailboxReaders.withLock { readers in loops.compactMap { readers[$0] } }
        for reader in readers { reader.wake() }
    }
}

/// One event loop's access to the shared sequencer (``SharedLedger``).
package final class LoopLedger: Ledger, Sendable {
    private let shared: SharedLedger
    private let loop: Int
    /// Whether the log thread must be woken once the loop has finished handling its current input.
    private let mustWakeLog = Atomic<Bool>(false)
    package let origin: Origin

    package init(shared: SharedLedger, loop: Int) {
        self.shared = shared
        self.loop = loop
        origin = shared.origin
    }

    private static let upgradeNeeded = Refusal.unavailable(
        "text, bytes, headers and \"except\" need wire version \(WireVersions.contentTypes): upgrade all nodes first")

    package var memberCount: Int { shared.read { $0.registry.members.count } }

    package var topicCount: Int { shared.read { $0.registry.liveCount } }

    package var lowestWireVersion: UInt8 { shared.lowestWireVersion.load(ordering: .relaxed) }

    package func deletedGeneration(of name: TopicName) -> UInt32 { shared.read { $0.registry.ended(name) } }

    package func topicEntry(_ name: TopicName) -> TopicEntry? { shared.read { $0.registry.entry(name) } }

    package func registryPosition(of origin: Origin) -> UInt64 { shared.read { $0.vector[origin, .system] } }

    package func positions(of origins: [Origin]) -> VersionVector { shared.read { $0.vector.restricted(to: origins) } }

    package var skipCount: UInt64 { shared.read { $0.skipCount } }

    package func expectPrivateRows(in tables: [TopicGeneration]) { shared.expectPrivateRows(in: tables) }

    package func expectsPrivateRows(in table: TopicGeneration) -> Bool {
        shared.read { $0.expectsPrivateRows(in: table) }
    }

    package var unavailableReason: String? { shared.unavailableReason }

    package func topicWriters(since oldest: WallTime) -> [Origin: UInt64] {
        shared.read { $0.topicWriters }.positions(since: oldest)
    }

    package var fenceReason: String? { shared.fenceReason }

    /// Writes internal records, such as the progress of consumers. A fenced node accepts them.
    package func publish(_ drafts: [Draft]) -> [Result<Receipt, Refusal>] {
        var results: [Result<Receipt, Refusal>] = []
        append(drafts, into: &results)
        return results
    }

    /// Writes the messages of clients.
    package func publish(_ drafts: [Draft], into results: inout [Result<Receipt, Refusal>]) {
        guard let reason = shared.fenceReason else { return append(drafts, into: &results) }
        results.append(contentsOf: repeatElement(.failure(.unavailable(reason)), count: drafts.count))
    }

    private func append(_ drafts: [Draft], into results: inout [Result<Receipt, Refusal>]) {
        if let reason = shared.unavailableReason {
            return results.append(contentsOf: repeatElement(.failure(.unavailable(reason)), count: drafts.count))
        }
        let now = shared.now
        let allowsMetadata = shared.lowestWireVersion.load(ordering: .relaxed) >= WireVersions.contentTypes
        // If no publisher is waiting for a disk sync, deliver the messages before waking the log thread. Otherwise the
        // log thread could take this event loop's CPU core and delay the deliveries.
        let isSyncDeferred = !drafts.contains { $0.isAwaited }
        if isSyncDeferred { mustWakeLog.store(true, ordering: .relaxed) }
        shared.sequence(from: loop, defersWakeup: isSyncDeferred) { sequencer, batch in
            batch.reserveCapacity(drafts.count)
            for draft in drafts {
                // Refuse a message with metadata while any live node runs an older version that does not support
                // metadata. Replication to that node would be stuck at this message until the node is upgraded.
                guard draft.metadata == nil || allowsMetadata else {
                    results.append(.failure(Self.upgradeNeeded))
                    continue
                }
                let result = sequencer.publish(draft, at: now, into: &batch)
                results.append(result.mapError { Refusal($0, draft.topic, key: draft.key) })
            }
        }
    }

    package func admitWrite(ofBytes bytes: Int, from account: DiskAccount) -> Refusal? {
        shared.admitWrite(ofBytes: bytes, from: account)
    }

    package func reserveMemory(for draft: Draft) -> Refusal? { shared.reserveMemory(for: draft) }

    package func createTopic(_ topic: TopicCreation) -> Result<TopicWrite, Refusal> {
        if let reason = shared.unavailableReason { return .failure(.unavailable(reason)) }
        // Require Unicode normal form C. The node treats two Unicode forms of the same text as one name, but clients
        // compare code points and would see two different names.
        guard topic.source != nil || UserName.isComposed(topic.name.text) else {
            return .failure(.invalidMessage("the name of a new topic must be in Unicode's normal form C (NFC)"))
        }
        let chooser: HeldNames.Chooser = !topic.mayWidenAccess ? .nobody : topic.isByAdmin ? .admin : .owner
        return write(topic.name) { sequencer, now, batch in
            guard sequencer.heldNames.allows(topic.preview, chosenBy: chooser, at: now) else {
                return .failure(.nameIsHeld)
            }
            return sequencer.create(
                topic.name, kind: topic.kind, durability: topic.durability, owner: topic.owner, groups: topic.groups,
                settings: topic.settings, source: topic.source, wireVersion: lowestWireVersion, at: now, into: &batch)
        }
    }

    package func changeTopic(
        _ name: TopicName, retention: Retention?, permission: PermissionMask?, authorizedBy known: TopicDefinition?,
        isByOwnerOrAdmin: Bool
    ) -> Result<TopicWrite, Refusal> {
        if let reason = shared.deletionUnavailableReason { return .failure(.unavailable(reason)) }
        guard shared.admitChange(of: name, isByOwnerOrAdmin: isByOwnerOrAdmin) else {
            return .failure(Self.tooManyChanges)
        }
        return write(name) { sequencer, now, batch in
            sequencer.change(
                name, retention: retention, permission: permission, authorizedBy: known,
                isByOwnerOrAdmin: isByOwnerOrAdmin, wireVersion: lowestWireVersion,
                at: now, into: &batch)
        }
    }

    package func destroyTopic(_ name: TopicName, authorizedBy known: TopicDefinition?) -> Result<TopicWrite, Refusal> {
        if let reason = shared.deletionUnavailableReason { return .failure(.unavailable(reason)) }
        return write(name) { sequencer, now, batch in
            sequencer.destroy(name, authorizedBy: known, at: now, into: &batch)
        }
    }

    package func replaceTopic(_ known: TopicDefinition) -> Result<TopicWrite, Refusal> {
        if let reason = shared.deletionUnavailableReason { return .failure(.unavailable(reason)) }
        guard shared.admitChange(of: known.name, isByOwnerOrAdmin: false) else { return .failure(Self.tooManyChanges) }
        return write(known.name) { sequencer, now, batch in sequencer.replace(known, at: now, into: &batch) }
    }

    private static var tooManyChanges: Refusal {
        .unavailable("this node's disk is too full for more changes: delete topics or free space")
    }

    package var lastTopicChange: UInt64 { shared.lastTopicChange.load(ordering: .acquiring) }

    package func definition(of name: TopicName) -> TopicDefinition? { shared.read { $0.registry.topic(name) } }

    package var lastSequence: UInt64 { shared.read { $0.sequence } }

    package var hasTopicChangeBacklog: Bool { shared.hasTopicChangeBacklog }

    package var hasWriteBacklog: Bool { shared.hasWriteBacklog }

    package var isNetworkSaturated: Bool { shared.isNetworkSaturated }

    package func withNetworkShares(_ body: (inout PublishShares) -> Void) {
        shared.networkShares.withLock { body(&$0) }
    }

    package var isOutOfMemory: Bool { shared.read { $0.memoryPressure == .critical } }

    package var peerShortage: UInt64? { shared.peerShortage }

    package func allowsGrowth(by user: String, isEssential: Bool) -> Bool {
        !shared.isAnyNodeShortOfMemory || shared.read { $0.allowsGrowth(by: user, isEssential: isEssential) }
    }

    package func chargeGrowth(_ bytes: Int, to user: String) { shared.chargeGrowth(bytes, to: user) }

    package func admitChanges(_ count: Int, by user: String) -> Bool { shared.admitChanges(count, by: user) }

    package var isMailboxFilling: Bool { shared.isMailboxFilling(loop) }

    package func setWildcardCount(_ count: Int) { shared.setWildcardCount(count, of: loop) }

    package func endTurn() {
        if mustWakeLog.exchange(false, ordering: .relaxed) { shared.wakeLog() }
    }

    package func suspendWakeups() { shared.suspendWakeups(of: loop) }

    package func drainMailbox() -> [Sequenced] { shared.drainMailbox(loop) }

    package func drainMailbox(atMost count: Int) -> (batch: [Sequenced], hasMore: Bool) {
        shared.drainMailbox(loop, atMost: count)
    }

    package func heads(of topics: [TopicName]) -> (heads: [Cursor], sequence: UInt64, batch: [Sequenced]) {
        shared.drainMailbox(loop) { sequencer in topics.map { sequencer.heads(of: $0) } }
    }

    package func heads(ofTopic name: TopicName) -> (heads: Cursor, sequence: UInt64, batch: [Sequenced]) {
        shared.drainMailbox(loop) { $0.heads(of: name) }
    }

    private func write(
        _ name: TopicName,
        _ body: (inout Sequencer, WallTime, inout [Sequenced]) -> Result<TopicDefinition, SequencerRefusal>
    ) -> Result<TopicWrite, Refusal> {
        if let reason = shared.fenceReason { return .failure(.unavailable(reason)) }
        let now = shared.now
        return shared.sequence(from: loop) { sequencer, batch in
            body(&sequencer, now, &batch)
                .map { TopicWrite(definition: $0, sequence: sequencer.sequence) }
                .mapError { Refusal($0, name) }
        }
    }
}

/// The control plane's access to the shared sequencer (``SharedLedger``).
package final class PeerLedger: ReplicaLedger, Sendable {
    private let shared: SharedLedger
    private let skipped: @Sendable (AbsentRange) -> Void
    package let origin: Origin

    /// Wraps the shared sequencer for use by the control plane.
    ///
    /// - Parameter skipped: called with each range of records that this node skips because a peer no longer has them.
    ///   They have expired, were removed by compaction, or were lost. The closure must pass the range on to the log.
    package init(shared: SharedLedger, skipped: @escaping @Sendable (AbsentRange) -> Void) {
        self.shared = shared
        self.skipped = skipped
        origin = shared.origin
    }

    package func admit(_ records: [Record], isSyncDeferred: Bool) -> (taken: [Bool], sequence: UInt64) {
        let now = shared.now
        return shared.sequence(from: nil) { sequencer, batch in
            let taken = sequencer.admit(records, isSyncDeferred: isSyncDeferred, at: now, into: &batch)
            return (taken, sequencer.sequence)
        }
    }

    package var hasRoom: Bool { !shared.isFullForPeers.load(ordering: .relaxed) }

    package var isShortOfMemory: Bool { shared.isShortOfMemory.load(ordering: .relaxed) }

    package var shortageSeverity: ShortageSeverity { shared.shortageSeverity }

    package func skip(_ run: AbsentRange) -> Bool {
        guard shared.sequence(from: nil, { sequencer, _ in sequencer.skip(run) }) else { return false }
        skipped(run)
        return true
    }

    package func raise(_ heads: [HighWatermark]) {
        shared.sequence(from: nil) { sequencer, batch in
            for head in heads { sequencer.raiseHead(of: head.topic, head.partition, to: head.offset, into: &batch) }
        }
    }

    package var wall: WallTime { shared.now }

    package func learn(_ clock: WallTime, of peer: NodeID) {
        let now = shared.now
        shared.sequence(from: nil) { sequencer, _ in sequencer.learn(clock, of: peer, at: now) }
    }

    package var vector: VersionVector { shared.read { $0.vector } }

    package var registry: Registry { shared.read { $0.registry } }

    package var roster: Roster { shared.read { Roster($0.registry) } }

    package func topicEntry(_ name: TopicName) -> TopicEntry? { shared.read { $0.registry.entry(name) } }

    package func highWatermark(of memoryPartition: MemoryPartition) -> UInt64? {
        shared.read { $0.highWatermark(of: memoryPartition.topic, memoryPartition.partition) }
    }

    package func highWatermarks(of names: [TopicName]) -> [HighWatermark] {
        stride(from: 0, to: names.count, by: Self.topicsPerLock).flatMap { start in
            highWatermarks(ofPart: names[start...].prefix(Self.topicsPerLock))
        }
    }

    /// The maximum number of topics to look up each time the lock is taken. It is limited because holding the lock
    /// blocks all publishers.
    private static let topicsPerLock = 1_024

    private func highWatermarks(ofPart names: ArraySlice<TopicName>) -> [HighWatermark] {
        shared.read { sequencer in
            names.compactMap { name -> HighWatermark? in
                guard let topic = sequencer.registry.topic(name), topic.durability == .memory else { return nil }
                let partition = Partition(origin: sequencer.origin, generation: topic.generation)
                let offset = sequencer.heads(of: topic.name)[partition]
                return offset > 0 ? HighWatermark(topic: topic.name, partition: partition, offset: offset) : nil
            }
        }
    }
}
