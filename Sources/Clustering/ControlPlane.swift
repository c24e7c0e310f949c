import Model

/// The cluster as one node sees it: its members, and what is replicated between them.
///
/// The control thread owns the control plane. ``Membership`` and ``Replication`` are independent of each other, and the
/// control plane links them. It opens connections to members that become alive, and tells replication which members are
/// dead.
package struct ControlPlane {
    package private(set) var membership: Membership
    package private(set) var replication: Replication
    private var membershipEffects: [MembershipEffect] = []
    /// A cache of `membership.nextDeadline`, because that value is needed after every frame. It is nil if membership
    /// may have changed.
    private var membershipDeadline: MonotonicTime?
    /// The local sequence number of the newest record that removes a member; nil once that record is synced.
    private var unsyncedDeparture: UInt64?
    /// When to disconnect from removed members; nil if no disconnect is pending. It is set once a removal is synced.
    /// The initial value means "at once", because the log may already contain removals when this process starts.
    private var departuresAt: MonotonicTime? = .zero
    /// The version of the peer list that the event loops have; nil if the list must be resent.
    private var toldPeers: UInt64?
    /// Whether this node is leaving at an operator's request. A node normally stops as soon as it learns that it was
    /// removed, but a leaving node keeps running for a while.
    private var isLeaving = false
    /// Whether this node is leaving the cluster, and another member has confirmed that this node was removed.
    package private(set) var isReleased = false

    /// How long the connection to a removed member stays open after the removal is synced. This gives the member time
    /// to learn that its removal was acknowledged.
    private static let removalGracePeriod: Duration = .milliseconds(250)

    package init(membership: Membership, replication: Replication) {
        self.membership = membership
        self.replication = replication
    }

    /// An event that the control plane must process.
    package enum Input: Sendable {
        /// Join the nodes at these addresses.
        case join([HostPort])
        /// A node has answered a gossip hello.
        case met(NodeID, boot: Boot, at: HostPort)
        case packet([UInt8], from: NodeID, at: HostPort)
        /// The bus (the TCP transport between nodes) has opened a session with a peer's process.
        case opened(NodeID, boot: Boot, version: UInt8)
        case frame([UInt8], from: NodeID, boot: Boot)
        case sequenced([Sequenced])
        case synced(through: UInt64)
        case chunk(JournalChunk, for: ReadPurpose)
        /// Messages that a peer has requested, read from a memory topic's ring buffer.
        case ring(RingChunk, for: NodeID, boot: Boot)
        /// The log could not be read. The read is retried later.
        case unreadable(ReadPurpose)
        /// The log is damaged and may have lost the records at these positions.
        case damaged([AbsentRange])
        case interested([InterestChange])
        case subscribers([TopicName: UInt64])
        /// Clients of this node joined, left, changed their state, or started or stopped typing.
        case presence([PresenceChange])
        /// An event loop asks to be told when every reachable member has received all earlier announcements.
        case confirmAnnouncements(loop: Int, id: UInt64)
        /// An event loop sends a message to an event loop of a peer.
        case peerMessage(Envelope)
        /// An event loop has started and needs the list of peers.
        case reportLivingPeers
        /// Whether the disk accepts records.
        case accepting(Bool)
        /// The node is shutting down normally. It remains a member.
        case stopping
        /// The node is about to leave the cluster permanently. When it later learns that it was removed, it keeps
        /// running for a while instead of stopping at once.
        case leaving
        /// The node leaves the cluster and announces its departure.
        case left
        /// The node's departure is cancelled.
        case staying
        /// Time has passed.
        case tick

        /// Whether this kind of input occurs for every batch of messages. These frequent inputs never change
        /// membership.
        fileprivate var isDataPath: Bool {
            switch self {
            case .frame, .sequenced, .synced: true
            default: false
            }
        }
    }

    /// An action that the caller of the control plane must perform. Actions are performed in order.
    package enum Effect: Sendable {
        case gossip([UInt8], to: NodeID, boot: Boot, at: HostPort)
        case greet(HostPort)
        case connect(NodeID, at: HostPort)
        case disconnect(NodeID)
        case memberChanged(Member, from: MemberState?)
        /// This node was told to join these addresses, but none of them has ever answered.
        case isolated([HostPort])
        /// Another process uses this node's id, so the current process must exit.
        case conflict(NodeID)
        /// An operator removed this node from the cluster. The node must stop, and then start again as a new node.
        case removed
        case replication(ReplicationEffect)
        /// Report presence changes to all event loops, which pass them on to clients.
        case presence([PresenceEvent])
        /// Report the living peers to all event loops.
        case peers(LivingPeers)
        case malformed(FormatError, from: NodeID)
    }

    /// When the next ``Input/tick`` is due.
    package mutating func nextDeadline(after now: MonotonicTime) -> MonotonicTime {
        let deadline = membershipDeadline ?? membership.nextDeadline
        membershipDeadline = deadline
        return min(deadline, replication.nextDeadline(after: now))
    }

    /// Whether there is a lane (a replication connection) to any peer.
    ///
    /// This method changes nothing. It is `mutating` only because the compiler would otherwise copy the control plane.
    package mutating func hasLanes() -> Bool { replication.hasLanes }

    /// All members including this node, sorted by id.
    package var members: [Member] { membership.members }

    /// The living members whose disks accept records. These members run the schedules.
    package var writableMembers: [NodeID] {
        members.filter { $0.state.isLiving && replication.isWritable($0.id) }.map(\.id)
    }

    package mutating func handle(
        _ input: Input, at now: MonotonicTime, ledger: any ReplicaLedger, into effects: inout [Effect]
    ) {
        var turn = ReplicationTurn(at: now, ledger: ledger)
        if !input.isDataPath { membershipDeadline = nil }
        switch input {
        case .join(let seeds): membership.join(seeds, at: now, into: &membershipEffects)
        case .met(let node, let boot, let hostPort):
            membership.helloAnswered(node, boot: boot, at: hostPort, at: now, into: &membershipEffects)
        case .packet(let packet, let node, let hostPort):
            membership.receive(packet[...], from: node, at: hostPort, at: now, into: &membershipEffects)
        case .opened(let node, let boot, let version):
            replication.opened(node, boot: boot, version: version, in: &turn)
        case .frame(let frame, let node, let boot):
            replication.receive(frame, from: node, boot: boot, in: &turn)
        case .sequenced(let batch):
            replication.sequenced(batch, in: &turn)
            if let last = batch.last(where: \.record.isDeparture) { unsyncedDeparture = last.sequence }
        case .synced(let sequence):
            replication.synced(through: sequence, in: &turn)
            if let departure = unsyncedDeparture, departure <= sequence {
                unsyncedDeparture = nil
                departuresAt = now + Self.removalGracePeriod
            }
        case .chunk(let chunk, let purpose):
            replication.chunk(chunk, for: purpose, in: &turn)
        case .ring(let chunk, let peer, let boot):
            replication.ring(chunk, for: peer, boot: boot, in: &turn)
        case .unreadable(let purpose): replication.unreadable(purpose)
        case .damaged(let runs): replication.repair(runs, in: &turn)
        case .interested(let changes): replication.interested(changes, in: &turn)
        case .subscribers(let counts): replication.counted(subscribers: counts)
        case .presence(let changes): replication.announced(changes, in: &turn)
        case .confirmAnnouncements(let loop, let id):
            replication.confirmAnnouncements(loop: loop, id: id, in: &turn)
        case .peerMessage(let envelope): replication.route(envelope, in: &turn)
        case .reportLivingPeers: toldPeers = nil
        case .accepting(let isAccepting): replication.isAccepting = isAccepting
        case .stopping: membership.announceAway(at: now, into: &membershipEffects)
        case .leaving: isLeaving = true
        case .left: membership.leave(at: now, into: &membershipEffects)
        case .staying: isLeaving = false
        case .tick:
            takeDepartures(in: &turn)
            membership.advance(to: now, into: &membershipEffects)
            replication.advance(in: &turn)
        }
        collectEffects(&turn, into: &effects)
    }

    /// Tells the event loops which peers are alive, if that has changed.
    private mutating func reportLivingPeers(into effects: inout [Effect]) {
        guard toldPeers != replication.peersVersion else { return }
        toldPeers = replication.peersVersion
        effects.append(.peers(replication.livingPeers))
    }

    /// Reads the removed members from the registry (the replicated cluster metadata), and reports them to membership
    /// and replication.
    private mutating func takeDepartures(in turn: inout ReplicationTurn) {
        guard let due = departuresAt, due <= turn.now else { return }
        departuresAt = nil
        let registry = turn.ledger.registry
        let others = Set(registry.departed.keys).subtracting([membership.local.id])
        replication.depart(others, in: &turn)
        let isOwn = registry.departed[membership.local.id] != nil && !isLeaving
        membership.remove(isOwn ? others.union([membership.local.id]) : others, at: turn.now, into: &membershipEffects)
    }

    /// Converts the effects of membership and replication to effects of the control plane. Also tells replication which
    /// members have changed.
    private mutating func collectEffects(_ turn: inout ReplicationTurn, into effects: inout [Effect]) {
        for effect in membershipEffects {
            switch effect {
            case .send(let packet, let node, let boot, let hostPort):
                effects.append(.gossip(packet, to: node, boot: boot, at: hostPort))
            case .greet(let hostPort): effects.append(.greet(hostPort))
            case .changed(let member, let before): changed(member, from: before, in: &turn, into: &effects)
            case .isolated(let seeds): effects.append(.isolated(seeds))
            case .conflict(let node, _): effects.append(.conflict(node))
            case .removed where isLeaving: isReleased = true
            case .removed: effects.append(.removed)
            case .malformed(let error, let node): effects.append(.malformed(error, from: node))
            }
        }
        membershipEffects.removeAll(keepingCapacity: true)
        // Update the event loops' list of peers first. A loop must know that a peer is unreachable before its
        // undelivered messages to that peer are returned.
        reportLivingPeers(into: &effects)
        for effect in turn.effects {
            guard case .presence(let shifts) = effect else {
                effects.append(.replication(effect))
                continue
            }
            effects.append(.presence(shifts.map { event(of: $0) }))
        }
    }

    private func event(of shift: PresenceShift) -> PresenceEvent {
        PresenceEvent(
            shift.what, shift.key, shift.entry, node: name(of: shift.node), id: shift.node, count: shift.count,
            isNewUser: shift.isNewUser, departedUser: shift.departedUser)
    }

    /// The subscriber counts that peers have announced, converted to presence events. These events are for an event
    /// loop that starts late and has missed the announcements.
    package var peerSubscribers: [PresenceEvent] {
        replication.presence.peerEntries.filter { $0.key.scope.kind == .subscribers }.map { event(of: $0) }
    }

    private func name(of node: NodeID) -> String {
        if node == membership.local.id { return membership.local.name }
        return membership.member(node)?.name ?? node.description
    }

    /// The clients that are present in a topic, across all living nodes. If there are more than `limit`, returns only
    /// their count.
    package func presence(of topic: TopicName, limit: Int) -> PresenceList {
        let count = replication.memberCount(of: topic)
        let members = (count <= limit ? replication.members(of: topic) : []).map {
            PresenceList.Member(node: name(of: $0.node), connection: $0.connection, entry: $0.entry)
        }
        return PresenceList(
            members: members.sorted {
                ($0.entry.since.milliseconds, $0.node, $0.connection)
                    < ($1.entry.since.milliseconds, $1.node, $1.connection)
            }, count: count, userCount: replication.presence.userCount(in: topic),
            subscribers: replication.presence.count(of: PresenceScope(kind: .subscribers, topic: topic)))
    }

    private mutating func changed(
        _ member: Member, from before: MemberState?, in turn: inout ReplicationTurn, into effects: inout [Effect]
    ) {
        guard member.id != membership.local.id else { return }
        if member.state == .left {
            effects.append(.disconnect(member.id))
        } else if member.state.isLiving {
            effects.append(.connect(member.id, at: member.bus))
        }
        replication.reachable(member.id, member.state.isLiving, in: &turn)
        effects.append(.memberChanged(member, from: before))
    }
}
