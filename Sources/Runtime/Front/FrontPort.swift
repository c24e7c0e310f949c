import Broker
import Logging
import Model
import NIOCore
import Synchronization

/// Lets other threads run code on an event loop. The calls run in the order in which they were made.
///
/// This is a class because a struct with so many references is slow to copy.
package final class FrontPort: MailboxReader {
    /// The loop's index.
    let index: Int
    package let eventLoop: any EventLoop
    private let loop: NIOLoopBoundBox<FrontLoop?>
    /// The local sequence number up to which records are durable on this node's disk.
    let storage = DurabilityGauge()
    /// The local sequence number up to which this node's own records are on disk on a majority of the replicas.
    let replicas = DurabilityGauge()
    /// Limits the total size of the messages that other loops have queued for this loop.
    let payloads: PayloadBudget
    /// Limits the number of requests, replies and group messages that other loops have queued for this loop.
    private let requests: RequestBacklog
    /// Limits the total size of the typing events that wait for this loop.
    let typing = TypingBudget()
    /// Tracks the total size of the presence events that are queued for this loop, except for typing events.
    let presence: PresenceBacklog
    let fence = DeliveryFence()
    private let memoryLimit: Int?
    /// Whether the port refuses new tasks. After ``stop()``, the event loop may shut down at any time.
    private let isStopped = Atomic(false)
    /// The number of threads that are inside ``enqueue(_:)``.
    private let enqueuing = Atomic(0)

    private init(index: Int, eventLoop: any EventLoop, queueBytes: Int, memoryLimit: Int?) {
        self.index = index
        self.memoryLimit = memoryLimit
        self.eventLoop = eventLoop
        loop = NIOLoopBoundBox(nil, eventLoop: eventLoop)
        payloads = PayloadBudget(limit: queueBytes)
        requests = RequestBacklog(queueBytes: queueBytes)
        presence = PresenceBacklog(limit: queueBytes / 2)
    }

    /// Creates the ``FrontLoop`` of an event loop. Must be called on that event loop.
    package static func start(
        loop index: Int, on eventLoop: any EventLoop, settings: FrontSettings, shardSettings: ShardSettings,
        access: AccessPolicy, services: any NodeServices, authentication: Authentication, exchange: FrameExchange,
        logger: Logger
    ) throws -> FrontPort {
        let poller = try SocketPoller(on: eventLoop)
        let port = FrontPort(
            index: index, eventLoop: eventLoop, queueBytes: settings.queueBytes, memoryLimit: settings.memoryLimit)
        let start = services.register(port, loop: index)
        port.fence.follow(start.lastSequence)
        let loop = FrontLoop(
            index: index, eventLoop: eventLoop, poller: poller, port: port, start: start, settings: settings,
            shardSettings: shardSettings, access: access, services: services, authentication: authentication,
            exchange: exchange, logger: logger)
        port.loop.value = loop
        loop.startShard()
        loop.startPinging()
        return port
    }

    /// The loop's state. Only code that runs on the loop may use it. Nil after the loop has stopped.
    var confined: FrontLoop? { loop.value }

    /// Schedules `task` on the event loop. Returns false instead if the port has stopped, because an event loop that
    /// has shut down drops its tasks and reports an error.
    func enqueue(_ task: @escaping @Sendable () -> Void) -> Bool {
        enqueuing.add(1, ordering: .sequentiallyConsistent)
        defer { enqueuing.subtract(1, ordering: .sequentiallyConsistent) }
        guard !isStopped.load(ordering: .sequentiallyConsistent) else { return false }
        eventLoop.execute(task)
        return true
    }

    /// Schedules `body` on the loop. Does nothing if the loop has stopped.
    func run(_ body: @escaping @Sendable (FrontLoop) -> Void) {
        _ = enqueue { [loop] in loop.value?.runTask(body) }
    }

    /// Schedules `body` on the loop. Records that reach the node after this call are not delivered until `body` has
    /// run. `body` gets the local sequence number of the node's newest record at the time of this call.
    private func runBeforeNewRecords(_ body: @escaping @Sendable (FrontLoop, UInt64) -> Void) {
        let position = fence.raise()
        run { [fence] loop in
            body(loop, position)
            fence.lower(position)
        }
    }

    /// Runs `body` on the loop and returns its result; nil if the loop has stopped.
    ///
    /// No budget limits these calls, so `body` must be cheap if an ordinary client can cause it to run.
    private func ask<Answer: Sendable>(_ body: @escaping @Sendable (FrontLoop) -> Answer) async -> Answer? {
        await withCheckedContinuation { continuation in
            let isQueued = enqueue { [loop] in continuation.resume(returning: loop.value.map(body)) }
            if !isQueued { continuation.resume(returning: nil) }
        }
    }

    /// Tells the loop that its mailbox is no longer empty.
    package func wake() { run { $0.mailboxFilled() } }

    /// Reports that everything up to this local sequence number is on this node's disk.
    package func durable(through sequence: UInt64) {
        if storage.advance(to: sequence) { run { $0.durabilityHasAdvanced() } }
    }

    /// Tells the loop that a majority of the replicas has stored this node's own records, up to the local sequence
    /// number `sequence`.
    package func replicated(through sequence: UInt64) {
        if replicas.advance(to: sequence) { run { $0.durabilityHasAdvanced() } }
    }

    /// Tells the loop about presence events from any node: joins, leaves, state changes, and the start or end of
    /// typing. Typing events are dropped if too many already wait for the loop (``TypingBudget``).
    package func presenceChanged(_ reported: [PresenceEvent]) {
        let events = typing.admit(reported)
        guard !events.isEmpty else { return }
        presence.add(events)
        // If an event is about a group member, the loop must handle it before any newer records. Otherwise a new member
        // could miss messages that were published after it joined.
        guard events.contains(where: { [.groupMember, .sharingConsumer].contains($0.key.scope.kind) }) else {
            return run { $0.presence.eventsArrived(events, on: $0) }
        }
        runBeforeNewRecords { $0.presence.eventsArrived(events, sentAt: $1, on: $0) }
    }

    /// Delivers a message from another event loop to this loop. The sender may be on this node or on a peer. If this
    /// loop's queue is full, the message is dropped or refused (``RequestBacklog``, ``PayloadBudget``).
    ///
    /// - Parameter services: used to tell the sender that a message for a group member was refused. This loop cannot
    ///   send that answer itself, because it may be blocked.
    package func deliver(_ peerMessage: PeerMessage, answeringThrough services: some NodeServices) {
        switch requests.admit(peerMessage) {
        case .counted(let kind): enqueue(peerMessage, countedAs: kind)
        case .exempt: enqueue(peerMessage, countedAs: nil)
        case .dropped: break
        case .declined(let answer, let node, let sender):
            services.send(answer, to: node, loop: sender, from: index, as: nil)
        case .replaced(let failure):
            run { [requests] loop in
                loop.peerMessages.deliver(failure, on: loop) { requests.release(failure: failure) }
            }
        }
    }

    private func enqueue(_ peerMessage: PeerMessage, countedAs kind: RequestBacklog.Kind?) {
        switch payloads.admit(peerMessage) {
        case .admitted(.instruction(let instruction), let reserved):
            runBeforeNewRecords { [payloads] loop, _ in
                loop.peerMessages.deliver(.instruction(instruction), on: loop) { payloads.release(reserved) }
            }
        case .admitted(let message, let reserved):
            run { [requests, payloads] loop in
                loop.peerMessages.deliver(message, hasOwnLimit: kind != nil, on: loop) {
                    if let kind { requests.release(kind) }
                    payloads.release(reserved)
                }
            }
        case .declined(let answer, let node, let sender):
            run { [requests] loop in
                if let kind { requests.release(kind) }
                loop.services.send(answer, to: node, loop: sender, from: loop.index, as: nil)
            }
        }
    }

    /// Gives an undeliverable message back to the loop that sent it, if that loop needs it.
    package func returnUndelivered(_ peerMessage: PeerMessage) {
        guard let report = peerMessage.lossReport else { return }
        run { $0.peerMessages.returnUndelivered(report, on: $0) }
    }

    /// Reports which other nodes are alive and reachable.
    package func peersChanged(_ peers: LivingPeers) { run { $0.peersChanged(peers) } }

    /// Replaces the roles and their permissions.
    package func setAccess(_ policy: AccessPolicy) { runBeforeNewRecords { loop, _ in loop.setAccess(policy) } }

    /// Tells the loop whether the node is short of memory, so that its groups use less.
    func setShortOfMemory(_ isShort: Bool) { run { $0.setShortOfMemory(isShort) } }

    /// Replaces the keys, users and rules that authenticate new connections.
    func setAuthentication(_ authentication: Authentication) { run { $0.authentication = authentication } }

    /// Runs commands in order on behalf of one principal, as if a client had sent them. Returns one reply for each.
    ///
    /// - Parameters:
    ///   - address: the client's address; nil for internal commands.
    ///   - earlierBytes: the memory still used by earlier replies to the same HTTP request.
    ///   - requestBytes: the memory of the parsed request. It counts for eviction, but not for the limit on replies.
    ///   - isClientGone: returns true once the client has disconnected. The remaining commands are then refused,
    ///     provided that none of them changes anything.
    package func perform(
        _ commands: [Command], as principal: Principal, from address: NetworkAddress? = nil,
        holding earlierBytes: Int = 0, requestBytes: Int = 0, isClientGone: (@Sendable () -> Bool)? = nil
    ) async -> [Reply] {
        let memory = HandlerGuard(limit: address == nil ? nil : memoryLimit)
        guard memory.allows(requestBytes + earlierBytes) else { return commands.map { _ in HandlerGuard.refusal } }
        let replies: [Reply] = await withCheckedContinuation { continuation in
            let refuse: @Sendable () -> Void = {
                continuation.resume(returning: commands.map { _ in .refused(.draining) })
            }
            let isQueued = enqueue { [loop] in
                guard let loop = loop.value, !loop.isStopping else { return refuse() }
                loop.perform(
                    commands, as: principal, from: address, holding: earlierBytes, requestBytes: requestBytes,
                    isClientGone: isClientGone, answer: { continuation.resume(returning: memory.limiting($0)) })
            }
            if !isQueued { refuse() }
        }
        // Check again, because the caller is about to encode the replies, which can make them several times larger.
        return memory.limiting(replies)
    }

    /// Runs one command.
    package func perform(
        _ command: Command, as principal: Principal, from address: NetworkAddress? = nil
    ) async -> Reply {
        await perform([command], as: principal, from: address)[0]
    }

    /// Number of connections on this loop that are subscribed to a topic.
    package func subscriberCount(of topic: TopicName) async -> Int { await subscriberCounts(of: [topic]).first ?? 0 }

    /// Number of subscribed connections for each of these topics; empty if the loop has stopped.
    func subscriberCounts(of topics: [TopicName]) async -> [Int] {
        await withCheckedContinuation { continuation in
            let isQueued = enqueue { [loop] in
                guard let loop = loop.value else { return continuation.resume(returning: []) }
                loop.subscriberCounter.count(topics, on: loop) { continuation.resume(returning: $0) }
            }
            if !isQueued { continuation.resume(returning: []) }
        }
    }

    /// Number of subscribed connections for each topic. Topics without subscribers are omitted.
    package func subscriberCounts() async -> [TopicName: UInt64] {
        var counts: [TopicName: UInt64] = [:]
        var walk = SubscriberCountWalk()
        while !walk.isComplete {
            let step = await ask { [walk] loop -> (counts: [TopicName: UInt64], walk: SubscriberCountWalk) in
                var walk = walk
                let counts = loop.shard.subscriberCounts(continuing: &walk)
                return (counts, walk)
            }
            guard let step else { return [:] }
            counts.merge(step.counts, uniquingKeysWith: +)
            walk = step.walk
        }
        return counts
    }

    /// The topics whose names start with `prefix`, and that have subscriptions with the option
    /// ``OccupancyOptions/counted`` on any node. See ``OccupiedTopics/page(startingWith:after:limit:)``.
    func occupiedTopics(startingWith prefix: TopicName?, after last: TopicName?, limit: Int) async
        -> [(name: TopicName, count: Int)]
    {
        await ask { $0.occupiedTopics.page(startingWith: prefix, after: last, limit: limit) } ?? []
    }

    /// Describes up to `limit` of the loop's queue groups for `topic`, or for all topics if `topic` is nil.
    func groups(of topic: TopicName?, limit: Int) async -> [GroupSummary] {
        await ask { $0.groups(of: topic, limit: limit) } ?? []
    }

    /// Lists the loop's client connections starting at an index.
    func connections(from first: UInt32, _ search: ConnectionSearch) async -> ConnectionPage {
        await ask { $0.connections(from: first, search) } ?? ConnectionPage()
    }

    /// Closes a client's connection. Returns the client's user, or nil if the connection no longer exists.
    func disconnect(_ connection: ConnectionID) async -> String? { await ask { $0.disconnect(connection) } ?? nil }

    /// Closes a user's connections. One call checks a limited number of connections, starting at index `first`. Returns
    /// how many were closed, and the index at which to continue.
    func disconnect(user: String, from first: UInt32) async -> (count: Int, next: UInt32?) {
        await ask { $0.disconnect(user: user, from: first) } ?? (0, nil)
    }

    /// Returns a refusal if the principal may not see statistics and connections.
    func refusalOfMonitoring(to principal: Principal) async -> Refusal? {
        await ask { $0.refusalOfMonitoring(to: principal) } ?? .draining
    }

    /// The roles that are in effect, by name.
    func roles() async -> [String: [Grant]] { await ask { $0.roles } ?? [:] }

    /// Returns the loop's counters and gauges.
    package func figures() async -> FrontFigures {
        await ask { loop in
            var counters = loop.counters
            counters[.openConnections] = UInt64(clamping: loop.sessions.clientCount)
            counters[.activeSubscriptions] = UInt64(clamping: loop.subscriptionCount)
            return FrontFigures(counters: counters, shard: loop.shardCounters)
        } ?? FrontFigures()
    }

    /// Starts to move the loop's clients to other nodes. Each move begins within `window`, and ends by closing the
    /// connection with code 1012.
    package func drain(within window: Duration, nodes: [String]) async {
        _ = await ask { $0.drain.startNodeDrain(of: $0.sessions.clients, within: window, nodes: nodes) }
    }

    /// Pauses the loop's queue groups and saves their progress. Returns true if no message is in flight.
    package func pauseGroups() async -> Bool { await ask { $0.pauseGroups() } ?? true }

    /// Whether the loop is still encoding the final state of closed consumers.
    func isSavingClosedConsumers() async -> Bool { await ask { $0.isSavingClosedConsumers } ?? false }

    /// Whether the loop has webhooks to send right now.
    func isSendingWebhooks() async -> Bool { await ask { $0.webhooks?.isBusy == true } ?? false }

    /// Makes the loop accept clients again and resume its queue groups, after the node has tried to stop or to leave
    /// the cluster. Does not end a drain that an operator has started (see ``LoopDrain``).
    package func reopen() { run { $0.reopen() } }

    /// Returns a refusal if the principal may not perform the action.
    package func refusal(of action: AccessAction, on name: TopicName, to principal: Principal) async -> Refusal? {
        await ask { $0.refusal(of: action, on: name, to: principal) } ?? .draining
    }

    /// Whether the principal may read a topic. If the topic exists, its own permissions count too.
    func isReadable(_ name: TopicName, by principal: Principal) async -> Bool {
        await ask { $0.isReadable(name, by: principal) } ?? false
    }

    /// Cancels the loop's timers, closes its connections, and then releases its state.
    package func stop() async {
        let closed = await ask { $0.stop() } ?? []
        // Ignore errors: a connection is closed even if its future fails.
        for future in closed { _ = try? await future.get() }
        isStopped.store(true, ordering: .sequentiallyConsistent)
        // Let concurrent calls add their tasks first, so that these run before the event loop shuts down.
        while enqueuing.load(ordering: .sequentiallyConsistent) > 0 { await Task.yield() }
        await withCheckedContinuation { continuation in
            eventLoop.execute { [loop] in
                loop.value = nil
                continuation.resume()
            }
        }
    }
}
