import Model

/// Tracks which nodes are in the cluster and which of them answer, using SWIM with Lifeguard.
///
/// This is a state machine without I/O. The caller passes in the current time and received packets, reports new
/// sessions with peers, and performs the returned effects. The caller must call ``advance(to:into:)`` no later than
/// ``nextDeadline``.
///
/// The work is split among components such as ``Prober`` and ``Seeds``, each with one task and private state. This type
/// passes packets and times to the components, and turns their results into effects.
///
/// Das, Gupta, Motivala: "SWIM", DSN 2002. Dadgar, Phillips, Currey: "Lifeguard", DSN-W 2018. The formulas are those of
/// HashiCorp's memberlist.
package struct Membership: Sendable {
    package private(set) var counters = MembershipCounters()

    private let settings: MembershipSettings
    /// The only source of random numbers.
    private var random: RandomSource
    private var view: ClusterView
    private var prober: Prober
    private var relayedPings = RelayedPings()
    private var challenges: Challenges
    private var seeds: Seeds
    private var pingNumbers = PingNumbers()
    /// Sends queued updates in dedicated gossip packets.
    private var gossip: PeriodicTask
    /// Exchanges member lists.
    private var sync: PeriodicTask
    /// Sends hellos to members that are `dead` or `away`.
    private var reconnect: PeriodicTask
    /// Whether this process has stopped taking part in the cluster. That happens if another process owns this node's
    /// id, or if an operator removed the node.
    private var hasEnded = false
    /// Nodes that an operator removed, according to the replicated metadata. If such a node makes contact, this node
    /// only tells it that it was removed.
    private var removed: Set<NodeID> = []

    /// Creates a membership in which this node is the only known member.
    package init(local: LocalMember, settings: MembershipSettings, random: RandomSource, at now: MonotonicTime) {
        settings.assertSound()
        self.settings = settings
        self.random = random
        view = ClusterView(local: local.member, settings: settings)
        prober = Prober(settings: settings, at: now)
        challenges = Challenges(settings: settings)
        seeds = Seeds(local: local.member.id, settings: settings)
        gossip = PeriodicTask(every: settings.gossipInterval, first: now)
        sync = PeriodicTask(every: settings.syncInterval, first: now + settings.syncInterval)
        reconnect = PeriodicTask(every: settings.reconnectInterval, first: now + settings.reconnectInterval)
    }

    /// This node's own record.
    package var local: Member { view.local }

    /// All known members including this node, sorted by id. Members that have left the cluster stay in the list until
    /// it is full and a new member needs the room.
    package var members: [Member] { view.members }

    /// The record of a member; nil if it is unknown.
    package func member(_ id: NodeID) -> Member? { view.member(id) }

    // MARK: Joining

    /// Whether an unknown node may be running at one of the seed addresses.
    package var hasUnknownSeeds: Bool { seeds.hasUnknown(members: view.others) }

    /// Sets the addresses at which other nodes may be found. Replaces earlier ones.
    ///
    /// This node keeps sending hellos to each address, with exponential backoff, until it knows a live node at that
    /// address. At most ``Seeds/maximumCount`` addresses are used.
    package mutating func join(_ hostPorts: [HostPort], at now: MonotonicTime, into effects: inout [MembershipEffect]) {
        seeds.replace(with: hostPorts, at: now)
        greetSeeds(at: now, into: &effects)
    }

    /// Called when this node has completed a handshake with a peer. If this node did not already know that the peer's
    /// process is alive, the two nodes exchange member lists.
    package mutating func helloAnswered(
        _ node: NodeID, boot: Boot, at hostPort: HostPort, at now: MonotonicTime, into effects: inout [MembershipEffect]
    ) {
        guard !hasEnded else { return }
        seeds.answered(hostPort, by: node)
        let address = ProcessAddress(node: node, boot: boot, hostPort: hostPort)
        if node == local.id {
            // The peer has the same node id as this node. If it is a different process, ping it to learn which process
            // started first.
            if boot != local.boot { send(.ping(pingNumbers.next()), to: address, into: &effects) }
            return
        }
        if let known = view.others[node], known.boot == boot, known.state.isLiving { return }
        sendList(wantsReply: true, to: address, into: &effects)
    }

    private mutating func greetSeeds(at now: MonotonicTime, into effects: inout [MembershipEffect]) {
        effects += seeds.due(at: now, members: view.others).map { .greet($0) }
    }

    // MARK: Time

    /// The latest time at which ``advance(to:into:)`` must be called.
    package var nextDeadline: MonotonicTime {
        guard !hasEnded else { return .distantFuture }
        let next = min(nextTimeout, seeds.nextDeadline(members: view.others))
        return view.hasUnsentChanges ? min(next, gossip.nextAt) : next
    }

    /// The earliest time at which a timeout expires or a periodic task is due.
    private var nextTimeout: MonotonicTime {
        min(
            sync.nextAt, reconnect.nextAt, prober.nextDeadline, view.nextDeadline, relayedPings.nextDeadline,
            challenges.nextDeadline)
    }

    /// Performs everything that is due.
    package mutating func advance(to now: MonotonicTime, into effects: inout [MembershipEffect]) {
        guard !hasEnded else { return }
        allowForStall(at: now)
        greetSeeds(at: now, into: &effects)
        advanceChallenges(to: now, into: &effects)
        for ping in relayedPings.unanswered(at: now) {
            send(.nack(ping.requestNumber), to: ping.requester, into: &effects)
        }
        advanceProbe(to: now, into: &effects)
        advanceSuspicions(to: now, into: &effects)
        sendChanges(at: now, into: &effects)
        syncWithRandomMember(at: now, into: &effects)
        greetAbsentMembers(at: now, into: &effects)
        let isolation = seeds.isolation(at: now, members: view.others)
        if !isolation.isEmpty { effects.append(.isolated(isolation)) }
    }

    /// Checks whether this process has just been stalled. If so, postpones the timers and allows more time for future
    /// probes. Answers may have arrived during the stall and still be unread, so a timeout now could blame a healthy
    /// member.
    private mutating func allowForStall(at now: MonotonicTime) {
        let stall = now - nextTimeout
        guard stall > settings.stallTolerance else { return }
        counters.stalls += 1
        prober.distrustOwnTiming()
        let shift = stall + settings.probeTimeout
        prober.postpone(by: shift)
        relayedPings.postpone(by: shift)
        view.postponeSuspicions(by: shift)
        challenges.postpone(by: shift)
        sync.postpone(by: shift)
        reconnect.postpone(by: shift)
    }

    /// Exchanges member lists with one random member. This repairs what gossip has missed.
    private mutating func syncWithRandomMember(at now: MonotonicTime, into effects: inout [MembershipEffect]) {
        guard sync.startIfDue(at: now), let member = view.others.randomLiving(1, using: &random).first else { return }
        sendList(wantsReply: true, to: member.address, into: &effects)
    }

    /// Sends a hello to a few random members that are `dead` or `away`. They may still be running, and the network may
    /// have recovered.
    private mutating func greetAbsentMembers(at now: MonotonicTime, into effects: inout [MembershipEffect]) {
        guard reconnect.startIfDue(at: now) else { return }
        let absent = view.others.members.filter { $0.state == .dead || $0.state == .away }
        for member in absent.shuffled(using: &random).prefix(settings.reconnectFanOut) {
            effects.append(.greet(member.gossip))
        }
    }

    // MARK: Failure detection

    /// Continues or ends the current probe, and starts the next one.
    private mutating func advanceProbe(to now: MonotonicTime, into effects: inout [MembershipEffect]) {
        switch prober.advance(to: now, members: view.others, using: &random) {
        case .askRelays(let relays, let target, let number):
            send(.ping(number), to: target.address, into: &effects)
            for relay in relays {
                send(.pingRequest(number, target: target.id, boot: target.boot), to: relay.address, into: &effects)
            }
        case .failed(let target):
            counters.probesFailed += 1
            if let target, target.state.isLiving {
                merge(target.with(state: .suspect), accusers: [local.id], at: now, into: &effects)
                view.pingSuspect(target.id, at: now)
            }
        case nil: break
        }
        // While this node is shutting down or leaving, it starts no probes, so that it does not suspect other members.
        let next = prober.startNext(
            among: view.others, isPaused: local.state != .alive, numbers: &pingNumbers, using: &random, at: now)
        guard let next else { return }
        counters.probes += 1
        send(.ping(next.number), to: next.target.address, into: &effects)
    }

    /// Pings the suspected members that did not answer this node's own probe. Declares a member dead if it has been
    /// suspected for too long.
    private mutating func advanceSuspicions(to now: MonotonicTime, into effects: inout [MembershipEffect]) {
        for (node, isExpired) in view.dueSuspicions(at: now) {
            guard let member = view.others[node] else { continue }
            if isExpired {
                counters.deathsDeclared += 1
                merge(member.with(state: .dead), at: now, into: &effects)
            } else {
                send(.ping(pingNumbers.next()), to: member.address, into: &effects)
            }
        }
    }

    // MARK: Receiving

    /// Processes a packet. The caller must already have verified that the packet comes from `node`, is addressed to
    /// this process, and was not tampered with.
    package mutating func applyPacket(
        _ packet: ArraySlice<UInt8>, from node: NodeID, at hostPort: HostPort, at now: MonotonicTime,
        into effects: inout [MembershipEffect]
    ) {
        guard !hasEnded else { return }
        allowForStall(at: now)
        counters.packetsReceived += 1
        let decoded: GossipPacket
        do {
            decoded = try GossipPacket(reading: packet)
        } catch {
            counters.packetsMalformed += 1
            return effects.append(.malformed(error, from: node))
        }
        let sender = ProcessAddress(node: node, boot: decoded.sender.run.boot, hostPort: hostPort)
        guard accepts(decoded, from: sender, at: now, into: &effects) else { return }
        mergeUpdates(of: decoded, from: node, at: now, into: &effects)
        guard !hasEnded else { return }
        answer(decoded, from: sender, at: now, into: &effects)
        if case .sync = decoded.body { return }
        // If this node still does not know the sender, exchange member lists with the sender. A `.sync` packet needs no
        // such exchange, because it already carries the sender's list.
        if view.others[node]?.run != decoded.sender.run { sendList(wantsReply: true, to: sender, into: &effects) }
    }

    /// Returns whether the caller should go on processing the packet. This method also handles these special cases:
    ///
    /// - The packet reveals that two processes use the same node id.
    /// - The packet says that this process was refused or removed from the cluster.
    /// - The packet comes from a node that was removed from the cluster.
    private mutating func accepts(
        _ packet: GossipPacket, from sender: ProcessAddress, at now: MonotonicTime,
        into effects: inout [MembershipEffect]
    ) -> Bool {
        let run = packet.sender.run
        switch packet.body {
        case .refused(let refused, let owner):
            if refused == local.run, owner != local.run { yield(to: owner, into: &effects) }
            return false
        case .removed(let removed):
            if removed == local.run { endAsRemoved(into: &effects) }
            return false
        default: break
        }
        if sender.node == local.id {
            // The sender has the same node id as this node. If two processes share an id, the older process keeps it.
            // The sender can also be this very process, because a seed address may point to this node. In that case,
            // just ignore the packet.
            if run < local.run { yield(to: run, into: &effects) }
            if run > local.run { refuse(run, owner: local.run, at: sender, into: &effects) }
            return false
        }
        // Refuse packets from a removed node, unless the node is announcing that it is leaving.
        if removed.contains(sender.node), packet.sender.state != .left {
            counters.processesRefused += 1
            send(.removed(run), to: sender, into: &effects)
            return false
        }
        guard let known = view.others[sender.node], known.run != run else { return true }
        if run < known.run {
            refuse(run, owner: known.run, at: sender, into: &effects)
            return false
        }
        guard known.state.isLiving else { return true }
        if case .ping(let number) = packet.body { send(.acknowledgement(number), to: sender, into: &effects) }
        challenge(known, by: run, at: sender, now: now, into: &effects)
        return false
    }

    private mutating func answer(
        _ packet: GossipPacket, from sender: ProcessAddress, at now: MonotonicTime,
        into effects: inout [MembershipEffect]
    ) {
        switch packet.body {
        case .ping(let number):
            send(.acknowledgement(number), to: sender, into: &effects)
        case .acknowledgement(let number):
            let run = packet.sender.run
            prober.acknowledge(number, from: sender.node, run: run)
            if let ping = relayedPings.acknowledge(number, from: sender.node) {
                send(.acknowledgement(ping.requestNumber), to: ping.requester, into: &effects)
            }
            if let challenge = challenges.acknowledge(number, from: sender.node, run: run) {
                refuse(challenge.newcomer, owner: run, at: challenge.address, into: &effects)
            }
        case .nack(let number):
            prober.recordNack(number, from: sender.node)
        case .pingRequest(let number, let target, let boot):
            guard let member = view.others[target], member.boot == boot else {
                return send(.nack(number), to: sender, into: &effects)
            }
            let own = pingNumbers.next()
            relayedPings.insert(own, to: target, for: sender, requestNumber: number, settings: settings, at: now)
            send(.ping(own), to: member.address, into: &effects)
        case .sync(let wantsReply):
            if wantsReply { sendList(wantsReply: false, to: sender, into: &effects) }
        case .gossip, .refused, .removed:
            break
        }
    }

    // MARK: Merging reports

    private mutating func mergeUpdates(
        of packet: GossipPacket, from node: NodeID, at now: MonotonicTime, into effects: inout [MembershipEffect]
    ) {
        let isList: Bool
        if case .sync = packet.body { isList = true } else { isList = false }
        for update in packet.updates where !hasEnded {
            merge(update, from: node, isList: isList, at: now, into: &effects)
        }
        guard !hasEnded, let known = view.others[node], known.run == packet.sender.run else { return }
        // Every packet header contains the sender's own state. Apply that state. This is usually how a member that is
        // suspected of having failed proves that it is alive.
        let reported = known.with(incarnation: packet.sender.incarnation, state: packet.sender.state)
        merge(reported, at: now, into: &effects)
    }

    /// Merges what `sender` reports about a member.
    ///
    /// If a full member list (`isList`) says that a member is dead, this node only marks the member as suspect. The
    /// reason is that after a network partition, each side lists the other side as dead. Marking the member as suspect
    /// gives it time to show that it is alive.
    private mutating func merge(
        _ update: MemberUpdate, from sender: NodeID, isList: Bool, at now: MonotonicTime,
        into effects: inout [MembershipEffect]
    ) {
        var claim = update.member
        var accusers = update.accusers
        guard claim.id != local.id else { return refute(claim, into: &effects) }
        guard !removed.contains(claim.id) else { return }
        let known = view.others[claim.id]
        if isList, claim.state == .dead, let known, known.run == claim.run, known.state.isLiving {
            claim.state = .suspect
            accusers = [sender]
        }
        merge(claim, accusers: accusers, at: now, into: &effects)
        // If a member has just joined or come back, start the handshake with it now. The encrypted session is then
        // ready in time for the first ping.
        let isNews = known?.run != claim.run || known?.state.isLiving != true
        if isNews, claim.state.isLiving, sender != claim.id, view.others[claim.id] == claim {
            effects.append(.greet(claim.gossip))
        }
    }

    /// Stores information about a member if it is newer than what this node knows, and reports the change.
    private mutating func merge(
        _ record: Member, accusers: [NodeID] = [], at now: MonotonicTime, into effects: inout [MembershipEffect]
    ) {
        switch view.merge(record, accusers: accusers, at: now) {
        case .outdated: break
        case .listFull: counters.membersRefused += 1
        case .stored(let previous):
            if record.state == .suspect { counters.suspicions += 1 }
            if record.state.isLiving, previous?.state.isLiving != true { prober.insert(record.id, using: &random) }
            if previous?.state != record.state || previous?.run != record.run {
                effects.append(.changed(record, from: previous?.state))
            }
        }
    }

    /// Handles another member's claim about this node. If the claim is false, for example that this node is dead, this
    /// node gossips a correction. If the claim is that this node was removed, or that a newer process has its node id,
    /// this process stops taking part in the cluster.
    private mutating func refute(_ claim: Member, into effects: inout [MembershipEffect]) {
        if claim.run > local.run { return yield(to: claim.run, into: &effects) }
        if claim.run < local.run { return view.resendLocal() }
        guard claim.precedence > local.precedence else { return }
        if claim.state == .left { return endAsRemoved(into: &effects) }
        view.updateLocal(after: claim.incarnation, state: local.state)
        counters.refutations += 1
        prober.distrustOwnTiming()
    }

    // MARK: Conflicts

    /// Handles a new process that claims the node id of a living member. Starts pinging the member to see whether it is
    /// still running, unless that check is already in progress.
    private mutating func challenge(
        _ incumbent: Member, by newcomer: Run, at address: ProcessAddress, now: MonotonicTime,
        into effects: inout [MembershipEffect]
    ) {
        guard !challenges.contains(incumbent.id) else { return }
        counters.challenges += 1
        challenges.insert(incumbent.run, newcomer: newcomer, at: address, number: pingNumbers.next(), now: now)
        advanceChallenges(to: now, into: &effects)
    }

    /// Continues to resolve conflicts in which a new process claims the node id of an older process. This node pings
    /// the older process several times. If no ping is answered, the new process gets the id.
    private mutating func advanceChallenges(to now: MonotonicTime, into effects: inout [MembershipEffect]) {
        for step in challenges.advance(to: now, members: view.others) {
            switch step {
            case .ping(let incumbent, let number): send(.ping(number), to: incumbent.address, into: &effects)
            case .accept(let newcomer, let incumbent):
                merge(incumbent.with(state: .dead), at: now, into: &effects)
                sendList(wantsReply: true, to: newcomer, into: &effects)
            }
        }
    }

    /// Tells the process `run` that it cannot use its node id, because the process `owner` already has that id.
    private mutating func refuse(
        _ run: Run, owner: Run, at address: ProcessAddress, into effects: inout [MembershipEffect]
    ) {
        counters.processesRefused += 1
        send(.refused(run, owner: owner), to: address, into: &effects)
    }

    /// Gives up the node id, because another process owns it.
    private mutating func yield(to owner: Run, into effects: inout [MembershipEffect]) {
        hasEnded = true
        effects.append(.conflict(local.id, with: owner))
    }

    // MARK: Leaving

    /// Announces that this node is shutting down but remains a member.
    ///
    /// Call it after the node has stopped accepting work. Then keep the membership running for a few gossip intervals,
    /// so that the announcement is repeated in case a packet is lost.
    package mutating func announceAway(at now: MonotonicTime, into effects: inout [MembershipEffect]) {
        guard local.state == .alive else { return }
        announce(.away, at: now, into: &effects)
    }

    /// Leaves the cluster for good, because an operator asked for it.
    package mutating func leave(at now: MonotonicTime, into effects: inout [MembershipEffect]) {
        guard local.state != .left else { return }
        announce(.left, at: now, into: &effects)
    }

    private mutating func announce(
        _ state: MemberState, at now: MonotonicTime, into effects: inout [MembershipEffect]
    ) {
        guard !hasEnded else { return }
        let before = local
        view.updateLocal(after: before.incarnation, state: state)
        effects.append(.changed(local, from: before.state))
        gossip.makeDue(at: now)
        sendChanges(at: now, into: &effects)
    }

    /// Sets the state of `nodes` to `left`, because the replicated metadata lists them as removed. Later gossip about
    /// them is ignored.
    package mutating func remove(_ nodes: Set<NodeID>, at now: MonotonicTime, into effects: inout [MembershipEffect]) {
        let news = nodes.subtracting(removed).sorted()
        removed.formUnion(news)
        for node in news where !hasEnded {
            if node == local.id {
                // This node itself was removed, so it must stop. The exception is a node that is leaving voluntarily:
                // it keeps running to tell the other members.
                if local.state != .left { endAsRemoved(into: &effects) }
            } else if let known = view.others[node], known.state != .left {
                merge(known.with(state: .left), at: now, into: &effects)
            }
        }
    }

    /// Stops taking part in the cluster, because an operator removed this node.
    private mutating func endAsRemoved(into effects: inout [MembershipEffect]) {
        hasEnded = true
        effects.append(.removed)
    }

    // MARK: Sending

    /// Sends unsent changes to a few random members.
    private mutating func sendChanges(at now: MonotonicTime, into effects: inout [MembershipEffect]) {
        guard view.hasUnsentChanges, gossip.startIfDue(at: now) else { return }
        for member in view.others.randomLiving(settings.gossipFanOut, using: &random) where view.hasUnsentChanges {
            send(.gossip, to: member.address, into: &effects)
        }
        if view.others.livingCount == 0 { view.dropUnsentChanges() }
    }

    /// Sends one packet, piggybacking as many unsent changes as fit.
    private mutating func send(
        _ body: GossipPacket.Body, to address: ProcessAddress, into effects: inout [MembershipEffect]
    ) {
        emit(view.packet(body, to: address.node, boot: address.boot), to: address, into: &effects)
    }

    /// Sends the whole member list. If `wantsReply`, the recipient answers with its own list.
    private mutating func sendList(
        wantsReply: Bool, to address: ProcessAddress, into effects: inout [MembershipEffect]
    ) {
        for packet in view.listPackets(wantsReply: wantsReply) { emit(packet, to: address, into: &effects) }
    }

    private mutating func emit(
        _ packet: [UInt8], to address: ProcessAddress, into effects: inout [MembershipEffect]
    ) {
        counters.packetsSent += 1
        counters.bytesSent += UInt64(packet.count)
        effects.append(.send(packet, to: address.node, boot: address.boot, at: address.hostPort))
    }
}
