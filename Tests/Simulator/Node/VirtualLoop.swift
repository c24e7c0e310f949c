import Broker
import Clustering
import Dialects
import Journal
import Model

/// An event loop of a process, with its shard (its part of the broker state), its lists of receivers and its
/// connections.
final class VirtualLoop {
    private unowned let process: VirtualProcess
    private unowned let world: World
    private let index: Int
    private let ledger: LoopLedger
    private let shard: Shard
    private var effects: [ShardEffect] = []
    private var isRunningEffects = false
    private var later: [(VirtualLoop) -> Void] = []
    private var connections: [VirtualConnection?] = []
    /// The connection and branch of each additional session.
    private var branches: [ConnectionID: (connection: VirtualConnection, branch: BranchID)] = [:]
    private var lists: [ListID: [ConnectionID]] = [:]
    private var interests: [UInt64: InterestID] = [:]
    private var deadlineAt = MonotonicTime.distantFuture
    private var isWakeScheduled = false
    private var isStepScheduled = false
    private var waitingInputs = WaitingInputs()
    /// The requests that wait for the delivery of earlier records, oldest first.
    private var postponed: [(session: ConnectionID, requests: [Request], arrival: Arrival)] = []

    init(process: VirtualProcess, index: Int) {
        self.process = process
        world = process.world
        self.index = index
        ledger = LoopLedger(process.ledger, loop: index)
        let sequencer = process.ledger.sequencer
        let topics = sequencer.registry.sortedEntries.compactMap(\.live)
        var heads: [TopicName: Cursor] = [:]
        for topic in topics { heads[topic.name] = sequencer.heads(of: topic.name) }
        var settings = ShardSettings()
        settings.reads.pageMessages = 8
        // A very low limit, so that a wildcard subscription for two topics needs several iterations of the event loop.
        settings.topics.perTurn = 1
        if world.hasTinyGroupBudget { (settings.groups.memoryBytes, settings.groups.concurrentReads) = (600, 1) }
        // Most loops deliver in tiny steps, so that all other inputs also arrive in the middle of a backlog.
        let receiversPerStep = world.randomChance(0.2) ? Int.max : world.randomChance(0.5) ? 1 : 4
        // On these loops, even a short burst switches subscribers to the log.
        if receiversPerStep == 4 {
            (settings.lag.costlyChecks, settings.lag.steps) = (1, 3)
            (settings.lag.burstMessages, settings.lag.userSteps) = (1, 3)
        }
        // On these loops, closed sessions leave their topics in tiny steps, so that other inputs arrive meanwhile.
        if receiversPerStep == 1 {
            settings.cleanup.immediateItems = 0
            (settings.cleanup.subscriptionsPerRound, settings.cleanup.feedsPerRound) = (1, 1)
        }
        shard = Shard(
            settings: settings, access: .standard, ledger: ledger,
            location: ShardLocation(
                origin: process.identity.origin, loop: index, loops: process.node.settings.loops), topics: topics,
            heads: heads, deliveredThrough: sequencer.sequence, receiversPerStep: receiversPerStep)
    }

    private var now: Now { Now(monotonic: world.now, wall: process.node.wall) }

    // MARK: Shard input

    func open(
        _ peer: any VirtualPeer, session: String, as principal: Principal?, speaking conversation: any Dialect
    ) -> VirtualConnection {
        let id = ConnectionID(index: UInt32(connections.count), generation: 1)
        let connection = VirtualConnection(id: id, loop: self, world: world, peer: peer, conversation: conversation)
        connections.append(connection)
        shard.open(id, session: session, principal: principal, at: now, into: &effects)
        runEffects()
        connection.start()
        return connection
    }

    /// Opens an additional session for a connection.
    func open(_ branch: BranchID, of connection: VirtualConnection) -> ConnectionID {
        let id = ConnectionID(index: UInt32(connections.count), generation: 1)
        connections.append(nil)
        branches[id] = (connection, branch)
        shard.open(id, branching: connection.id)
        return id
    }

    func closed(_ connection: VirtualConnection) {
        afterEffects { loop in
            for session in connection.sessions { loop.closed(session) }
        }
    }

    /// Ends a session.
    func closed(_ session: ConnectionID) {
        shard.closed(session, into: &effects)
        connections[Int(session.index)] = nil
        branches[session] = nil
    }

    /// The properties of the broker state that still refer to closed sessions of this event loop.
    var sessionLeaks: [String] {
        func isOver(_ session: ConnectionID) -> Bool { connection(session) == nil && branches[session] == nil }
        return paths(in: shard) { value in
            if let address = value as? ConnectionAddress {
                return address.node == process.node.id && address.loop == index && isOver(address.connection)
            }
            return (value as? ConnectionID).map(isOver)
        }
    }

    func submit(_ requests: [Request], from connection: ConnectionID) {
        submit(requests, of: connection, arrival: nil)
        deliver()
    }

    /// Submits requests, and postpones those that must wait. The requests of one session stay in order.
    private func submit(_ requests: [Request], of session: ConnectionID, arrival: Arrival?) {
        var count = 0
        if !postponed.contains(where: { $0.session == session }) {
            count = shard.execute(
                requests.map { (session, $0) }, mayStopEarly: true, arrival: arrival, at: now, into: &effects)
        }
        guard count < requests.count else { return }
        postponed.append((session, Array(requests[count...]), arrival ?? shard.markArrival()))
    }

    /// Runs `input` once the shard has delivered the records up to the local sequence number `sequence`.
    private func afterDelivering(through sequence: UInt64, _ input: @escaping (VirtualLoop) -> Void) {
        afterEffects { loop in
            if loop.waitingInputs.isEmpty, loop.shard.deliveredThrough >= sequence { return input(loop) }
            loop.waitingInputs.append(needing: sequence) { [unowned loop] in input(loop) }
            loop.shard.holdRecords(after: loop.waitingInputs.nextSequence)
            loop.deliver()
        }
    }

    /// Reads the mailbox after a delay.
    func wake() {
        guard !isWakeScheduled else { return }
        isWakeScheduled = true
        process.after(world.randomDuration(world.network.conditions.wakeTime)) { [weak self] in
            self?.isWakeScheduled = false
            self?.deliver()
        }
    }

    func stored(through sequence: UInt64) { afterEffects { $0.shard.durable(through: sequence, into: &$0.effects) } }

    func replicated(through sequence: UInt64) {
        afterEffects { $0.shard.replicated(through: sequence, into: &$0.effects) }
    }

    func discardWill(of connection: ConnectionID) { shard.discardWill(of: connection) }

    func congested(_ connection: ConnectionID) { afterEffects { $0.shard.congested(connection, into: &$0.effects) } }

    func drained(_ connection: ConnectionID) {
        afterEffects { $0.shard.drained(connection, at: $0.now, into: &$0.effects) }
    }

    func interestConfirmed(_ number: UInt64) {
        guard let id = interests.removeValue(forKey: number) else { return }
        afterDelivering(through: ledger.lastSequence) { $0.shard.interestConfirmed(id, at: $0.now, into: &$0.effects) }
    }

    func presenceChanged(_ events: [PresenceEvent]) {
        afterDelivering(through: ledger.lastTopicChange) {
            $0.shard.presenceChanged(events, at: $0.now, into: &$0.effects)
        }
    }

    func start() { afterEffects { $0.shard.startQueueGroups(at: $0.now, into: &$0.effects) } }

    func peersChanged(_ peers: LivingPeers) {
        afterDelivering(through: ledger.lastTopicChange) {
            $0.shard.peersChanged(peers, at: $0.now, into: &$0.effects)
        }
    }

    func deliver(_ peerMessage: PeerMessage) {
        if peerMessage.skipsWaitingInputs {
            return afterEffects { $0.shard.route(peerMessage, at: $0.now, into: &$0.effects) }
        }
        afterDelivering(through: peerMessage.lastRecordNeeded(from: ledger)) {
            $0.shard.route(peerMessage, at: $0.now, into: &$0.effects)
        }
    }

    func lost(_ peerMessage: PeerMessage) {
        afterDelivering(through: ledger.lastTopicChange) {
            $0.shard.lost(peerMessage, at: $0.now, into: &$0.effects)
        }
    }

    func end() {
        for connection in connections { connection?.disconnectClient() }
        connections = []
    }

    /// Runs `body` on this loop after the current effects are performed.
    func afterEffects(_ body: @escaping (VirtualLoop) -> Void) {
        later.append(body)
        if !isRunningEffects { process.after(.zero) { [weak self] in self?.runEffects() } }
    }

    /// Delivers one step of records, and then continues the work that has waited for them.
    private func deliver() {
        if process.node.settings.flaw == .losesMail, world.randomChance(0.02) { ledger.loseOldestRecord() }
        shard.deliverStep(takingAtMost: .max, at: now, into: &effects)
        while let input = waitingInputs.removeNext(deliveredThrough: shard.deliveredThrough) {
            input()
            shard.holdRecords(after: waitingInputs.nextSequence)
        }
        for entry in exchange(&postponed, with: []) {
            submit(entry.requests, of: entry.session, arrival: entry.arrival)
        }
        runEffects()
    }

    private func scheduleStep() {
        guard shard.isBehind || !postponed.isEmpty, !isStepScheduled else { return }
        isStepScheduled = true
        process.after(world.randomDuration(.zero ... .microseconds(300))) { [weak self] in
            self?.isStepScheduled = false
            self?.deliver()
        }
    }

    private func runEffects() {
        guard !isRunningEffects, process.isRunning else { return }
        isRunningEffects = true
        while !effects.isEmpty || !later.isEmpty {
            let wanted = effects
            effects = []
            for effect in wanted { perform(effect) }
            let calls = later
            later = []
            for call in calls { call(self) }
        }
        isRunningEffects = false
        process.runControlPlane()
        scheduleStep()
        scheduleDeadline()
    }

    private func scheduleDeadline() {
        let deadline = shard.nextDeadline
        guard deadline < deadlineAt else { return }
        deadlineAt = deadline
        world.at(deadline) { [weak self] in
            guard let self, process.isRunning, deadlineAt == deadline else { return }
            deadlineAt = .distantFuture
            shard.advance(to: now, into: &effects)
            runEffects()
        }
    }

    // MARK: Shard output

    private func connection(_ id: ConnectionID) -> VirtualConnection? {
        Int(id.index) < connections.count ? connections[Int(id.index)] : nil
    }

    private func notify(_ notice: Notice, _ id: ConnectionID) {
        if let (connection, branch) = branches[id] {
            connection.notify(notice, on: branch)
        } else {
            connection(id)?.notify(notice)
        }
    }

    private func write(_ item: Sequenced, _ id: ConnectionID) {
        if let (connection, branch) = branches[id] {
            connection.write(item, on: branch)
        } else {
            connection(id)?.write(item)
        }
    }

    /// Verifies a token. In the simulation, a token is its remaining lifetime in milliseconds.
    private func verified(_ token: String) -> Result<Principal, Refusal> {
        guard let rest = Int64(token) else { return .failure(.authenticationFailed("no such tokens here")) }
        return .success(Principal(user: "somebody", roles: ["user"], expiry: now.wall + .milliseconds(rest)))
    }

    private func perform(_ effect: ShardEffect) {
        switch effect {
        case .reply(let id, let reference, let reply):
            (connection(id) ?? branches[id]?.connection)?.reply(reply, to: reference)
        case .notify(let id, let notice): notify(notice, id)
        case .join(let list, let id):
            precondition(lists[list]?.contains(id) != true, "a connection stands on a list once")
            lists[list, default: []].append(id)
        case .leave(let list, let id): lists[list]?.removeAll { $0 == id }
        case .dropList(let list): lists[list] = nil
        case .evict: preconditionFailure("no simulated node limits its memory or its delays")
        case .freeIndex: break  // This loop never reuses an index.
        case .fanOut(let list, let item): for receiver in lists[list] ?? [] { write(item, receiver) }
        case .fanOutGap(let list, let topic, let gap):
            for receiver in lists[list] ?? [] { notify(.gap(topic, gap), receiver) }
        case .fanOutCursor(let list, let topic, let cursor):
            for receiver in lists[list] ?? [] { notify(.cursor(topic, cursor), receiver) }
        case .verify(let id, let reference, let token):
            afterEffects { loop in
                loop.shard.verified(id, reference, loop.verified(token), at: loop.now, into: &loop.effects)
                for branch in loop.connection(id)?.branches.values.map(\.session).sorted() ?? [] {
                    loop.shard.adopt(branch, from: id, into: &loop.effects)
                }
            }
        case .read(let id, let read):
            process.disk.read(read) { [weak self] page in
                guard let self else { return }
                let result = Result<TopicPage, Refusal>.success(page)
                afterDelivering(through: shard.lastRecordNeeded(for: id, result)) {
                    $0.shard.page(id, result, at: $0.now, into: &$0.effects)
                }
                runEffects()
            }
        case .describe(let id, _):
            afterEffects { $0.shard.described(id, .failure(.internal("not simulated")), into: &$0.effects) }
        case .query(let id, _):
            afterEffects {
                $0.shard.queryRefused(
                    id, .notSupported("not simulated"), at: $0.now, into: &$0.effects)
            }
        case .resumeQuery, .cancelQuery: break
        case .report(let id):
            afterEffects { $0.shard.reported(id, .failure(.internal("not simulated")), at: $0.now, into: &$0.effects) }
        case .interest(let id, let added, let removed):
            let number = id.rawValue
            interests[number] = id
            process.post(.interested([InterestChange(loop: index, id: number, added: added, removed: removed)]))
        case .announce(let changes): process.post(.presence(changes))
        case .confirmAnnouncements(let id):
            interests[id.rawValue] = id
            process.post(.confirmAnnouncements(loop: index, id: id.rawValue))
        case .peerMessage(let peerMessage, let node, let loop, let traffic):
            process.send(peerMessage, to: node, loop: loop, from: index, as: traffic)
        case .retryRequests: break  // This loop retries in every step.
        case .confirmSending:
            process.after(.zero) { [weak self] in
                self?.afterDelivering(through: 0) { $0.shard.sendingConfirmed(into: &$0.effects) }
            }
        case .presence(let id, let topic, let limit):
            // Like the real control loop, answer after the earlier announcements are processed.
            process.after(.zero) { [weak self] in
                guard let self else { return }
                let list = process.plane.presence(of: topic, limit: limit)
                afterDelivering(through: ledger.lastTopicChange) {
                    $0.shard.presenceListed(id, .success(list), into: &$0.effects)
                }
            }
        case .hold, .release: preconditionFailure("no limit of requests a second is simulated")
        case .record: break  // The real node publishes it like any message.
        case .ping, .measureOutput: break
        case .close(let id, let code, let reason): connection(id)?.end(code: code, reason: reason)
        }
    }
}
