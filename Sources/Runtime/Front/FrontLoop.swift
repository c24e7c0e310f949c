import Broker
import Dialects
import Logging
import Model
import NIOCore
import WebSocket

/// Serves the clients of one event loop. It owns their connections, the loop's part of the broker (the *shard*), and
/// the lists of live subscribers (the ``Hub``). Confined to the loop, so it needs no locks.
///
/// The loop passes requests, records and answers to the shard. The shard returns *effects*, which describe the I/O to
/// do, and the loop performs them in order. If an effect closes a connection or makes it congested, the loop tells the
/// shard. The shard may then return more effects, which the loop adds to the end of the queue.
///
/// Four parts handle the work that involves other threads: ``LoopReads``, ``LoopQueries``, ``LoopPresence`` and
/// ``LoopPeerMessages``.
package final class FrontLoop {
    package let index: Int
    package let eventLoop: any EventLoop
    let poller: SocketPoller
    let settings: FrontSettings
    let services: any NodeServices
    private let logger: Logger
    var authentication: Authentication
    /// Checks the passwords that clients send on their connections. Set before the first connection is accepted.
    var logins: LoginService?
    let port: FrontPort
    /// Swift's exclusivity checks are off, because they would run several times for each message. Accesses must not
    /// overlap: a function that receives the counters as `inout` must not also use this property.
    @exclusivity(unchecked) var counters = FrontCounters()
    let encoder: MessageEncoder
    /// Watches the node's memory while this loop reads and writes; nil if the node has no memory limit.
    var bufferGuard: BufferGuard?
    let heapMeter: HeapMeter
    /// Watches the node's memory while this loop sends; nil if the node has no memory limit.
    var sendGuard: SendGuard?
    var hub = Hub()
    private(set) var sessions = SessionTable()
    /// The batches of frames that are waiting to be sent. All connections on a subscriber list share one batch.
    ///
    /// Swift's exclusivity checks are off because every delivery accesses this property. That is safe: accesses never
    /// overlap.
    @exclusivity(unchecked) var batches = SharedBatches()
    /// Swift's exclusivity checks are off for this property. That is safe: `FlushQueue` never calls back into other
    /// code, so two accesses cannot overlap.
    @exclusivity(unchecked) var flushQueue = FlushQueue()
    /// Swift's exclusivity checks are off, as for ``flushQueue``.
    @exclusivity(unchecked) var outputBudget = OutputBudget()
    let backlogs: BacklogScheduler
    var spareQueues = SpareQueues()
    let directSender: DirectSender
    let sessionlessChannels = SessionlessChannels()
    let lingering: LingeringSockets
    let headTimeouts: HeadTimeouts
    let dialectTimers: DialectTimers
    let handshakes: HandshakeScheduler
    let input: InputScheduler
    let retries: RetryTimers
    /// The arrays into which this loop's WebSocket connections decode their input.
    var scratch = (
        events: ScratchArray<MessageEvent>(), requests: ScratchArray<(connection: ConnectionID, request: Request)>()
    )

    let reads: LoopReads
    let queries: LoopQueries
    let subscriberCounter = SubscriberCounter()
    let presence = LoopPresence()
    let peerMessages: LoopPeerMessages
    /// Sends the node's webhooks. Set only on the first loop, and only if webhooks are configured.
    var webhooks: WebhookDriver?
    var queuedReplies = QueuedReplies()
    /// If a call to the shard can produce effects, code outside this class must make it through ``callShard(_:)``.
    let shard: Shard
    let ledger: any Ledger
    private var effects: [ShardEffect] = []
    /// Whether the loop is executing or deferring effects. New effects then run only after the current call returns.
    private(set) var isExecuting = false
    /// Whether the shard has received input since ``deferringEffects(_:)`` began.
    private var hasDeferredInput = false
    private var turn = DeliveryTurn()
    private var taskBudget = TaskBudget()
    let pause: LoopPause
    /// Whether the next delivery from the mailbox is already scheduled.
    private var isDeliveryDue = false
    /// Whether ``deliver()`` is running.
    private var isDelivering = false
    private var waitingInputs: WaitingInputs
    /// See ``pauseResults()``. If true, a delivery is scheduled, which ends the pause.
    private var areResultsPaused = false
    /// The number of wildcard subscriptions that this loop last reported to the ledger.
    private var reportedWildcardCount = 0
    private var polling = MailboxPolling()
    /// The earliest time at which each warning may be logged again.
    private var nextWarnings: [Warning: MonotonicTime] = [:]
    private var wakeUp: (at: MonotonicTime, timer: Scheduled<Void>)?
    private var pinging: RepeatedTask?
    private var pingRound = 0
    let drain: LoopDrain
    /// Whether the loop is closing all connections. New ones are closed at once.
    private(set) var isStopping = false

    init(
        index: Int, eventLoop: any EventLoop, poller: SocketPoller, port: FrontPort, start: LoopStart,
        settings: FrontSettings, shardSettings: ShardSettings, access: AccessPolicy, services: any NodeServices,
        authentication: Authentication, exchange: FrameExchange, logger: Logger
    ) {
        eventLoop.preconditionInEventLoop()
        settings.validate()
        self.index = index
        self.eventLoop = eventLoop
        self.poller = poller
        self.port = port
        self.settings = settings
        self.services = services
        self.authentication = authentication
        self.logger = logger
        directSender = DirectSender(ring: settings.output.sendBatching.wantsRing ? SendRing() : nil)
        pause = LoopPause(on: eventLoop, onNextPoll: poller.onNextPoll)
        drain = LoopDrain(on: eventLoop)
        backlogs = BacklogScheduler(pause: pause)
        handshakes = HandshakeScheduler(pause: pause)
        input = InputScheduler(on: eventLoop, pause: pause)
        retries = RetryTimers(on: eventLoop)
        headTimeouts = HeadTimeouts(settings.timeouts.head, on: port)
        dialectTimers = DialectTimers(on: port, pause: pause)
        lingering = LingeringSockets(
            on: eventLoop, countLimit: settings.output.lingeringSockets / start.location.loops,
            byteLimit: settings.output.lingeringBytes / start.location.loops)
        sendGuard = settings.memoryLimit.map(SendGuard.init)
        bufferGuard = settings.memoryLimit.map { limit in
            BufferGuard(limit: limit) { ProcessHeap.activeBytes().addingWithSaturation(SocketMemory.lastTotal) }
        }
        heapMeter = HeapMeter(
            counters: ProcessHeap.threadCounters(), canSpare: { [port] in port.confined?.canSpare($0) ?? true },
            timeIfCritical: { [port] in port.confined?.timeIfCritical() })
        peerMessages = LoopPeerMessages(queueBytes: settings.queueBytes)
        queries = LoopQueries(queueBytes: settings.queueBytes)
        waitingInputs = WaitingInputs(byteLimit: settings.queueBytes)
        reads = LoopReads(memory: settings.memoryLimit.map { $0 / start.location.loops })
        encoder = MessageEncoder(exchange: exchange, compressionThreshold: settings.output.compressionThreshold)
        ledger = start.ledger
        shard = Shard(
            settings: shardSettings, access: access, ledger: ledger, location: start.location, topics: start.topics,
            heads: start.heads, restrictedTopics: start.restrictedTopics, deliveredThrough: start.deliveredThrough,
            receiversPerStep: DeliveryTurn.receiversPerStep, fence: port.fence,
            hasMemory: { [port] in port.confined?.hasMemory(for: $0) ?? true },
            hasPresenceBacklog: { services.hasPresenceBacklog },
            hasControlBacklog: { services.hasControlBacklog(of: $0) },
            groupInboxPositions: { [port] in port.confined?.peerMessages.groupInboxPositions ?? 0..<0 },
            growthMeter: heapMeter)
        // Loading the topics must not begin an emergency: an admin may have restarted the node to delete some.
        _ = heapMeter.isMeasurementDue()
    }

    /// Returns a refusal if the principal may not perform the action on the topic. The topic does not have to exist.
    func refusal(of action: AccessAction, on name: TopicName, to principal: Principal) -> Refusal? {
        shard.refusal(of: action, on: name, to: principal)
    }

    func isReadable(_ name: TopicName, by principal: Principal) -> Bool { shard.isReadable(name, by: principal) }

    func refusalOfMonitoring(to principal: Principal) -> Refusal? { shard.refusalOfMonitoring(to: principal) }

    func summary(of connection: ConnectionID, branches: [ConnectionID]) -> SessionSummary? {
        shard.summary(of: connection, branches: branches)
    }

    func load(of connection: ConnectionID, branches: [ConnectionID]) -> (user: String, subscriptions: Int)? {
        shard.load(of: connection, branches: branches)
    }

    /// The session's user. A client that is anonymous or has no session counts by its `address`.
    func quotaOwner(of connection: ConnectionID?, at address: NetworkAddress?) -> QuotaOwner {
        let user = connection.flatMap { shard.load(of: $0, branches: []) }?.user
        return QuotaOwner(user: user ?? "", address: address?.subscriber)
    }

    func memory(of connection: ConnectionID, branches: [ConnectionID]) -> (user: String, bytes: Int)? {
        shard.memory(of: connection, branches: branches)
    }

    var roles: [String: [Grant]] { shard.roles }
    var shardCounters: ShardCounters { shard.counters }
    var subscriptionCount: Int { shard.subscriptionCount }

    var occupiedTopics: OccupiedTopics { shard.occupiedTopics }

    func groups(of topic: TopicName?, limit: Int) -> [GroupSummary] {
        shard.groupSummaries(of: topic, limit: limit, at: settings.clock().wall)
    }

    // MARK: Input of the shard

    /// Passes an input to the shard, and then performs the resulting effects.
    func callShard(_ input: (Shard, Now, inout [ShardEffect]) -> Void) {
        input(shard, settings.clock(), &effects)
        executeEffects()
    }

    /// Like ``callShard(_:)``, but also tracks the time spent. Use it when you pass many inputs to the shard in a row.
    ///
    /// Returns true if the loop has used up its time (``DeliveryTurn``). The caller must then let the loop check its
    /// sockets (``LoopPause``).
    func callShardWithinTurn(_ input: (Shard, Now, inout [ShardEffect]) -> Void) -> Bool {
        callShard { shard, now, effects in
            turn.startSlice(at: now.monotonic)
            input(shard, now, &effects)
        }
        return turn.end(at: settings.clock().monotonic)
    }

    /// Opens a session. `principal` is nil if the client has not authenticated yet.
    ///
    /// - Parameters:
    ///   - rate: the rate limit in requests per second, unless the operator has configured one.
    ///   - dialect: the name of the protocol, for operators.
    func open(
        _ owner: (ConnectionID) -> SessionOwner, principal: Principal?, rate: Int? = nil, speaking dialect: String
    ) -> ConnectionID {
        let connection = sessions.reserveID()
        sessions.setOwner(owner(connection), of: connection)
        let address = AddressKey(truncatingIfNeeded: client(connection)?.address?.subscriber.hashValue ?? 0)
        shard.open(
            connection, session: sessions.nextName(), principal: principal, rate: rate,
            speaking: dialect, from: address, at: settings.clock(), into: &effects)
        executeEffects()
        return connection
    }

    /// Opens an additional session (``BranchID``) on a client's connection. The session has the same user and roles as
    /// the client's main session.
    func open(_ branch: BranchID, of client: DuplexConnection, _ connection: ConnectionID) -> ConnectionID {
        let session = sessions.reserveID()
        sessions.setOwner(.branch(client, branch), of: session)
        shard.open(session, branching: connection)
        return session
    }

    /// Closes a session.
    ///
    /// - Parameter reason: why the session ended, as text for operators. Pass it only for a client's main session.
    func closed(_ connection: ConnectionID, because reason: String? = nil) {
        guard sessions.owner(of: connection) != nil else { return }
        let end = reason.map { SessionEnd(at: settings.clock().wall, because: $0) }
        shard.closed(connection, because: end, into: &effects)
        let keepsIndex = shard.keepsIndex(of: connection)
        executeEffects()
        directSender.disallow(connection)
        sessions.remove(connection)
        if !keepsIndex { sessions.freeIndex(of: connection) }
        reads.cancelWaiting(of: connection, on: self)
    }

    /// Frees the memory of all closed sessions without a pause. This can block the loop for seconds, so call it only
    /// when the node is short of memory.
    func freeClosedSessions() {
        while shard.freeClosedFeeds(into: &effects) { executeEffects() }
    }

    /// Lets a new session reuse the index of a closed one.
    func freeIndex(of connection: ConnectionID) { sessions.freeIndex(of: connection) }

    /// Submits all requests immediately. A request that would have to wait is refused instead of postponed. So use this
    /// method only if the requests never wait, or if their connection is closing.
    ///
    /// - Parameter arrival: see ``submit(_:arrival:postponing:)``.
    func submit(_ requests: [(connection: ConnectionID, request: Request)], arrival: Arrival? = nil) {
        catchUpIfPolling()
        let isDeliveryUnderway = isBehind && isDeliveryDue
        var requests = requests
        for index in (Self.indexAfterToken(in: requests) ?? requests.count)..<requests.count {
            let reference = requests[index].request.reference
            requests[index].request = Request(reference: reference, command: .refuse(.loopIsBehind))
        }
        shard.execute(requests, arrival: arrival, at: settings.clock(), into: &effects)
        // If the requests published messages, deliver them without waiting for a wakeup.
        if isDeliveryUnderway { executeEffects() } else { finishRequests() }
    }

    /// The index of the first request that follows a new token; nil if there is none.
    ///
    /// The loop verifies a token only after the shard has returned. Later requests must not be in the same call, or
    /// they would run as the connection's previous user.
    private static func indexAfterToken(in requests: [(connection: ConnectionID, request: Request)]) -> Int? {
        for index in requests.indices.dropLast() {
            if case .authenticate = requests[index].request.command { return index + 1 }
        }
        return nil
    }

    /// Performs the effects of the requests that just ran, and delivers the records that are still waiting. Usually
    /// there are none, because the shard delivers messages when it publishes them.
    private func finishRequests() {
        if isExecuting || !waitingInputs.isEmpty || shard.checkMailbox(takingAtMost: DeliveryTurn.slice) {
            deliver()
        } else {
            executeEffects()
        }
    }

    /// Whether records are waiting for delivery on this loop.
    var isBehind: Bool { shard.isBehind }

    /// Submits requests in order, and stops at the first one that must wait. A request waits in these cases:
    /// - The request must wait for row deletions in its table.
    /// - The request comes from a heavy publisher, and the node has a write backlog.
    /// - This event loop must first deliver earlier records.
    /// - The request may change a topic, and some loop has a long backlog of topic changes.
    /// - The request could expose private data while a node lags behind.
    /// - An earlier one of `requests` has a token to verify.
    /// - The queue of ``WaitingInputs`` is full.
    ///
    /// - Parameters:
    ///   - arrival: omit this parameter for new requests. For a retry, pass the value that `postpone` received.
    ///   - postpone: receives the remaining requests, if there are any. It is called before any reply is sent.
    func submit(
        _ requests: [(connection: ConnectionID, request: Request)], arrival: Arrival? = nil,
        postponing postpone: (ArraySlice<(connection: ConnectionID, request: Request)>, _ arrival: Arrival) -> Void
    ) {
        catchUpIfPolling()
        let isDeliveryUnderway = isBehind && isDeliveryDue
        var count = 0
        if !waitingInputs.isFull {
            var ready = requests
            if let end = Self.indexAfterToken(in: requests) { ready = Array(requests[..<end]) }
            count = shard.execute(ready, mayStopEarly: true, arrival: arrival, at: settings.clock(), into: &effects)
        }
        if count < requests.count { postpone(requests[count...], arrival ?? shard.markArrival()) }
        // If all requests ran and a delivery is already scheduled, just send the replies. Otherwise, deliver records
        // now. The time that this takes counts as part of this client's turn.
        if isDeliveryUnderway, count == requests.count { executeEffects() } else { finishRequests() }
    }

    /// If the loop is polling its mailbox, passes the waiting messages to the broker now. Messages can be waiting
    /// because a new message normally does not wake a polling loop. Call this method before you run requests: they must
    /// see every message that this node has received.
    ///
    /// This method queues the resulting effects, but does not perform them. Submit your requests before you perform the
    /// effects. Otherwise an effect could trigger new requests that overtake yours.
    private func catchUpIfPolling() {
        guard polling.isActive else { return }
        polling.stop()
        shard.deliverStep(takingAtMost: .max, at: settings.clock(), into: &effects)
    }

    /// If the loop is polling its mailbox, delivers the waiting messages now.
    func deliverIfPolling() { if polling.isActive { deliver() } }

    /// Called when the mailbox is no longer empty.
    func mailboxFilled() {
        // The loop may have postponed delivery so that it can check its sockets first. If so, leave the new records for
        // that later delivery.
        guard !isDeliveryDue else { return }
        deliver()
        if !shard.hasReceivers, polling.noteWakeup(at: settings.clock().monotonic) { startPolling() }
    }

    /// Switches to checking the mailbox on a timer, instead of being woken for new messages. See ``MailboxPolling``.
    private func startPolling() {
        guard !isDeliveryDue, !isStopping else { return }
        ledger.suspendWakeups()
        guard polling.start() else { return }
        eventLoop.assumeIsolated().scheduleTask(in: MailboxPolling.interval.timeAmount) { [port] in
            guard let loop = port.confined, loop.polling.timerFired() else { return }
            if loop.deliver(), !loop.shard.hasReceivers { loop.startPolling() }
        }
    }

    /// Delivers a limited number of records from the mailbox. If more records remain, or if the time limit
    /// (``DeliveryTurn``) is reached, schedules the next delivery for later. The loop can then check its sockets first.
    ///
    /// - Returns: whether there were any records.
    @discardableResult
    private func deliver() -> Bool {
        polling.stop()
        var now = settings.clock()
        // This method can be called while the loop is executing an effect. The effects of a delivery then run only
        // after this method returns, where the time limit below cannot measure them. So deliver just one step, or
        // nothing if the loop is already behind.
        guard !isExecuting else {
            hasDeferredInput = true
            return !isBehind && shard.deliverStep(takingAtMost: DeliveryTurn.slice, at: now, into: &effects)
        }
        turn.startSlice(at: now.monotonic)
        let end = now.monotonic + DeliveryTurn.length
        var hadRecords = false
        isDelivering = true
        repeat {
            if shard.deliverStep(takingAtMost: DeliveryTurn.slice, at: now, into: &effects) { hadRecords = true }
            executeEffects()
            now = settings.clock()
            while runWaitingInput() {
                now = settings.clock()
                if now.monotonic > end { break }
            }
        } while shard.hasBacklog && !shard.isDeliveryHeld && now.monotonic <= end
        isDelivering = false
        // Check whether the time for delivering is used up. Asking `turn` is not enough, because `runWaitingInput` may
        // have restarted it with a later deadline. `end` is the original deadline.
        let isOver = turn.end(at: now.monotonic) || now.monotonic > end
        if isOver || isBehind || !waitingInputs.isEmpty { scheduleDelivery(afterPause: isOver) }
        return hadRecords
    }

    /// Runs the oldest waiting input if it is ready, and returns whether it did.
    private func runWaitingInput() -> Bool {
        guard let input = waitingInputs.removeNext(deliveredThrough: shard.deliveredThrough) else { return false }
        input()
        // Release later records only now, after the input has run. The input can itself start a delivery, which must
        // not include those records.
        shard.holdRecords(after: waitingInputs.nextSequence)
        return true
    }

    private func scheduleDelivery(afterPause: Bool) {
        guard !isDeliveryDue else { return }
        isDeliveryDue = true
        if afterPause {
            pause.then { self.continueDelivery() }
        } else {
            eventLoop.assumeIsolated().execute {
                guard !self.taskBudget.isUsedUp else { return self.pause.then { self.continueDelivery() } }
                self.runTask { $0.continueDelivery() }
            }
        }
    }

    /// Runs a task, and charges its time to the ``TaskBudget``. If that is used up, deliveries and the inputs that can
    /// wait (``pauseResults()``) stop until the loop has polled its sockets.
    func runTask(_ task: (FrontLoop) -> Void) {
        let start = nanoseconds(of: .coarse)
        task(self)
        guard !isStopping, taskBudget.charge(nanoseconds: nanoseconds(of: .coarse) - start) else { return }
        pause.then { self.taskBudget = TaskBudget() }
        pauseResults()
    }

    /// Makes the results and messages from other threads wait in ``WaitingInputs`` until the next delivery. It is safe
    /// to call this method while the shard is running.
    ///
    /// Thousands of them can be queued as tasks, and each may allocate much. Without the pause, all would run before
    /// the loop answers the ``MemoryGuard`` or ends an evicted session.
    func pauseResults() {
        guard !isStopping else { return }
        areResultsPaused = true
        scheduleDelivery(afterPause: true)
    }

    private func continueDelivery() {
        areResultsPaused = false
        isDeliveryDue = false
        deliver()
    }

    /// Runs `input` once the broker has delivered all records up to the local sequence number `sequence`. Inputs run in
    /// the order in which they were passed. See ``WaitingInputs``.
    ///
    /// - Parameters:
    ///   - bytes: the size of the data that `input` holds. It counts towards the byte limit of ``WaitingInputs``. Pass
    ///     0 if the data is already limited elsewhere.
    ///   - hasOwnLimit: true if the number of such inputs is already limited elsewhere.
    @inline(__always)
    func afterDelivering(
        through sequence: UInt64, bytes: Int = 0, hasOwnLimit: Bool = false, _ input: @escaping () -> Void
    ) {
        // Try to deliver the missing records right now. Unless the loop has fallen behind, one delivery step is enough,
        // so `input` rarely has to be queued.
        if shard.deliveredThrough < sequence, waitingInputs.isEmpty, !isBehind, !isDeliveryDue {
            polling.stop()
            shard.deliverStep(takingAtMost: DeliveryTurn.slice, at: settings.clock(), into: &effects)
            executeEffects()
        }
        if waitingInputs.isEmpty, shard.deliveredThrough >= sequence, !areResultsPaused { return input() }
        waitingInputs.append(needing: sequence, bytes: bytes, hasOwnLimit: hasOwnLimit, input)
        shard.holdRecords(after: waitingInputs.nextSequence)
        if !isDeliveryDue { deliver() }
    }

    /// Runs the closure `input` once this loop's shard is up to date with the topics. The shard must first apply every
    /// topic change that the node received before this call.
    @inline(__always)
    func afterTopicChanges(bytes: Int = 0, _ input: @escaping () -> Void) {
        afterDelivering(through: ledger.lastTopicChange, bytes: bytes, input)
    }

    /// Called when more records are synced or replicated, if this loop is waiting for them.
    func durabilityHasAdvanced() { executeEffects() }

    func congested(_ connection: ConnectionID) {
        shard.congested(connection, into: &effects)
        executeEffects()
    }

    func drained(_ connection: ConnectionID) {
        shard.drained(connection, at: settings.clock(), into: &effects)
        executeEffects()
    }

    func pingAnswered(_ connection: ConnectionID, _ number: UInt64) {
        shard.pingAnswered(connection, number, at: settings.clock(), into: &effects)
        executeEffects()
    }

    func outputMeasured(_ connection: ConnectionID, _ state: OutputState) {
        shard.outputMeasured(connection, state, at: settings.clock(), into: &effects)
        executeEffects()
    }

    func setAccess(_ policy: AccessPolicy) {
        shard.setAccess(policy, into: &effects)
        executeEffects()
    }

    func setShortOfMemory(_ isShort: Bool) {
        ProcessHeap.setThreadCache(isOff: isShort)
        shard.setShortOfMemory(isShort, at: settings.clock(), into: &effects)
        executeEffects()
    }

    func interestConfirmed(_ id: InterestID) {
        afterDelivering(through: ledger.lastSequence) { [self] in
            shard.interestConfirmed(id, at: settings.clock(), into: &effects)
            executeEffects()
        }
    }

    /// Starts this loop's part of the broker (the shard). Call it once the loop can receive messages.
    func startShard() {
        shard.startQueueGroups(at: settings.clock(), into: &effects)
        executeEffects()
    }

    func peersChanged(_ peers: LivingPeers) {
        webhooks?.run { $0.peersChanged(peers, at: $1.monotonic, into: &$2) }
        afterTopicChanges { [self] in
            shard.peersChanged(peers, at: settings.clock(), into: &effects)
            executeEffects()
        }
    }

    func verified(_ connection: ConnectionID, _ reference: RequestReference, _ result: Result<Principal, Refusal>) {
        shard.verified(connection, reference, result, at: settings.clock(), into: &effects)
        executeEffects()
    }

    /// Copies a connection's new principal (user and roles) to the connection's additional sessions (``BranchID``).
    func updateBranches(of connection: ConnectionID) {
        for branch in client(connection)?.branchConnections ?? [] {
            shard.adopt(branch, from: connection, into: &effects)
        }
        executeEffects()
    }

    // MARK: Output of the shard

    /// Runs `body`, and then performs the I/O that the broker requested during `body`. Do not call this method from
    /// `executeEffects()`, which performs that I/O.
    func deferringEffects(_ body: () -> Void) {
        (isExecuting, hasDeferredInput) = (true, false)
        body()
        isExecuting = false
        if hasDeferredInput || !effects.isEmpty { executeEffects() }
    }

    /// Performs the effects (I/O actions) that the broker has requested, until none are left.
    private func executeEffects() {
        guard !isExecuting else { return hasDeferredInput = true }
        isExecuting = true
        repeat {
            while !effects.isEmpty {
                var batch: [ShardEffect] = []
                swap(&batch, &effects)
                // Move each effect out of the array to avoid copying it. `.confirmSending` is only a cheap placeholder
                // for the emptied element, and is not executed.
                for index in batch.indices { execute(exchange(&batch[index], with: .confirmSending)) }
                guard effects.isEmpty else { continue }
                batch.removeAllForReuse()
                swap(&batch, &effects)
            }
            if shard.awaitsStorage { shard.durable(through: port.storage.awaitMore(), into: &effects) }
            if shard.awaitsReplicas {
                shard.replicated(through: port.replicas.awaitMore(begun: services.replicasAreAwaited), into: &effects)
            } else {
                port.replicas.awaitNothing()
            }
        } while !effects.isEmpty
        isExecuting = false
        measureIfHeapHasGrown()
        if shard.wildcardCount != reportedWildcardCount {
            reportedWildcardCount = shard.wildcardCount
            ledger.setWildcardCount(reportedWildcardCount)
        }
        if polling.isActive, shard.hasReceivers {
            // The loop now has subscribers, so it stops polling and relies on new messages to wake it. A message wakes
            // the loop only if it arrives in an empty mailbox. The mailbox may not be empty now, so wake the loop once
            // to empty it.
            polling.stop()
            port.wake()
        }
        // After any call to the broker, some records may still be waiting for delivery. If so, schedule their delivery.
        if !isDelivering, isBehind || !waitingInputs.isEmpty { scheduleDelivery(afterPause: true) }
        if !flushQueue.isScheduled { endTurn() }
        scheduleWakeUp()
    }

    /// Does the work that was put off so that clients get their messages first, such as waking the log thread. Call
    /// this method after all client output has been written to the sockets.
    func endTurn() {
        ledger.endTurn()
        if shard.isMeasuring { shard.sent(at: settings.clock()) }
    }

    // MARK: Warnings

    /// A condition that the operator should know about. The raw value is the text for the log.
    enum Warning: String {
        case groupInboxFull =
            "an event loop cannot keep up with its consumer groups: they will deliver some messages later or twice"
        case memoryEmergency =
            "the node is far above limits.memory-bytes: it closes growing connections, and may refuse subscriptions"
    }

    /// Logs a warning, unless this loop has logged it in the last minute.
    func warn(_ warning: Warning) {
        let now = settings.clock().monotonic
        guard now >= nextWarnings[warning, default: .zero] else { return }
        nextWarnings[warning] = now + .seconds(60)
        logger.warning("\(warning.rawValue)", metadata: ["loop": "\(index)"])
    }

    // MARK: Timers

    private func scheduleWakeUp() {
        let next = shard.nextDeadline
        guard next < .distantFuture, wakeUp.map({ next < $0.at }) ?? true else { return }
        wakeUp?.timer.cancel()
        // Cap the delay at one day. The next deadline may be a token expiry centuries away, too far for a timer.
        let delay = min(max(.zero, next - settings.clock().monotonic), .seconds(86_400))
        let timer = eventLoop.assumeIsolated().scheduleTask(in: delay.timeAmount) { self.advance() }
        wakeUp = (next, timer)
    }

    private func advance() {
        wakeUp = nil
        let now = settings.clock()
        let end = now.monotonic + DeliveryTurn.length
        shard.advance(to: now, into: &effects, while: { self.settings.clock().monotonic < end })
        executeEffects()
        guard shard.nextDeadline <= settings.clock().monotonic + DeliveryTurn.pause else { return }
        // More work is already due, but the loop must check its sockets first. A timer could fire before that check, so
        // use `pause` instead. Setting `wakeUp.at` to zero keeps `scheduleWakeUp` from starting a new timer in the
        // meantime.
        wakeUp?.timer.cancel()
        wakeUp?.at = .zero
        pause.then { if !self.isStopping { self.advance() } }
    }

    /// Starts the pings. Each time the timer fires, it pings a thirtieth of the connections, to spread the work.
    func startPinging() {
        let step = TimeAmount.nanoseconds(max(1, settings.timeouts.pingInterval.nanoseconds / Int64(Self.pingRounds)))
        pinging = eventLoop.scheduleRepeatedTask(initialDelay: step, delay: step) { [port] _ in port.confined?.ping() }
    }

    private static let pingRounds = 30

    private func ping() {
        pingRound = (pingRound + 1) % Self.pingRounds
        // Clear the cache regularly, so that an idle loop does not keep large messages in memory.
        encoder.clearBodyCache()
        if services.hasParkedReads { reads.releaseSlowReads(on: self) }
        shard.shareUsers(at: settings.clock(), into: &effects)
        executeEffects()
        let now = settings.clock().monotonic
        for index in stride(from: pingRound, to: sessions.endIndex, by: Self.pingRounds) {
            guard let connection = sessions.client(at: index) else { continue }
            connection.messageRate.mark(at: now)
            connection.ping()
        }
    }

    // MARK: Shutdown

    /// Accepts clients again and resumes the queue groups, after the node has tried to stop or to leave the cluster.
    /// See *node drain* in ``LoopDrain``.
    func reopen() {
        drain.endNodeDrain()
        shard.resumeGroups(at: settings.clock(), into: &effects)
        executeEffects()
    }

    /// Pauses the queue groups and saves their progress. Returns true if no message is in flight.
    func pauseGroups() -> Bool {
        defer { executeEffects() }
        return shard.pauseGroups(at: settings.clock(), into: &effects)
    }

    var isSavingClosedConsumers: Bool { shard.isSavingClosedConsumers }

    /// Stops delivering queue group messages to a connection. Returns true if the connection has no messages left to
    /// acknowledge.
    func stopGroupDeliveries(to connection: ConnectionID) -> Bool { shard.stopGroupDeliveries(to: connection) }

    /// Discards the last will of a connection's consumer, so that the will is never published. This happens
    /// immediately, even if earlier requests of the connection are still waiting.
    func discardWill(of connection: ConnectionID) { shard.discardWill(of: connection) }

    /// Number of unanswered requests on a connection.
    func pendingCount(of connection: ConnectionID) -> Int { shard.pendingCount(of: connection) }

    /// Cancels timers and closes all connections. Returns the close future of each channel.
    func stop() -> [EventLoopFuture<Void>] {
        isStopping = true
        drain.stop()
        subscriberCounter.stop()
        pinging?.cancel()
        webhooks = nil
        wakeUp?.timer.cancel()
        wakeUp = nil
        let now = settings.clock().wall
        for (_, call) in sessions.httpCalls { call.end(because: "the node is stopping", at: now) }
        for client in sessions.clients { client.discardPostponedWork() }
        for socket in poller.clientSockets { socket.close() }
        var clients: [any Channel] = []
        for client in sessions.clients {
            if case .channel(let context) = client.transport { clients.append(context.channel) }
        }
        let open = sessionlessChannels.all + clients
        for channel in open { channel.close(promise: nil) }
        return open.map(\.closeFuture)
    }
}
