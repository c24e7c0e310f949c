import Model

/// Coordinates cluster membership and replication on one node.
///
/// ``Membership`` runs separately, so that gossip never waits for ``Replication``. The control plane links the two: it
/// connects to members that become alive, and tells replication which members are dead.
package struct ControlPlane {
    /// A copy of the membership, as of the latest ``Input/membership(_:_:)``.
    package private(set) var membership: Membership
    package private(set) var replication: Replication
    /// The local sequence number of the newest record that removes a member; nil once that record is synced.
    private var unsyncedDeparture: UInt64?
    /// When to disconnect from members that were removed from the cluster; nil if there is nothing to do. The node sets
    /// this time once a removal is on disk. The initial value lies in the past, so a restarted node disconnects from
    /// them at once.
    private var departuresAt: MonotonicTime? = .zero
    /// The version of the peer list that was last sent to the event loops, or nil if the list must be resent.
    private var toldPeers: UInt64?
    /// Whether this node is leaving at an operator's request. A node normally stops as soon as it learns that it was
    /// removed, but a leaving node keeps running for a while.
    private var isLeaving = false
    /// Whether another member has confirmed this node's removal. Only set while this node is leaving the cluster.
    package private(set) var isReleased = false

    /// How long this node stays connected to a removed member after syncing the removal record to disk. The delay lets
    /// this node's confirmation reach the removed member.
    private static let removalGracePeriod: Duration = .milliseconds(250)

    package init(membership: Membership, replication: Replication) {
        self.membership = membership
        self.replication = replication
    }

    /// Replaces each record that is kept for peers with the result of `duplicate`, which must be equal.
    package mutating func defragment(using duplicate: (Record) -> Record) { replication.defragment(using: duplicate) }

    /// An event that the control plane must process.
    package enum Input: Sendable {
        /// The membership protocol has a new state. The case carries that state and the effects of the change. The
        /// caller has already performed the effects that send a packet or a handshake message.
        indirect case membership(Membership, [MembershipEffect])
        /// The bus (the TCP transport between nodes) has opened a session with a peer's process.
        case opened(NodeID, boot: Boot, version: UInt8)
        case frame([UInt8], from: NodeID, boot: Boot)
        /// The bus has spent this time receiving frames from a peer.
        case transferred(from: NodeID, for: Duration)
        case sequenced([Sequenced])
        case synced(through: UInt64)
        case chunk(JournalChunk, for: PeerReadPurpose)
        /// Messages that a peer has requested, read from a memory topic's ring buffer.
        case ring(RingChunk, for: NodeID, boot: Boot)
        /// The log could not be read. The read is retried later.
        case unreadable(PeerReadPurpose)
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
        /// The node is about to leave the cluster permanently. Normally, a node stops as soon as it learns that it was
        /// removed from the cluster. After this input, the node expects its removal and keeps running.
        case leaving
        /// The node's departure is cancelled.
        case staying
        /// Time has passed.
        case tick
    }

    /// An action that the caller of the control plane must perform. Actions are performed in order.
    package enum Effect: Sendable {
        /// Pass these removed members to ``Membership/remove(_:at:into:)``.
        case removeMembers(Set<NodeID>)
        case connect(NodeID, at: HostPort)
        case disconnect(NodeID)
        case memberChanged(Member, from: MemberState?)
        /// None of the addresses that this node was told to join has ever answered.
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
        min(departuresAt ?? .distantFuture, replication.nextDeadline(after: now))
    }

    /// Whether this node has a replication connection to any peer.
    ///
    /// This method changes nothing. It is `mutating` to keep the compiler from copying the control plane.
    package mutating func hasLanes() -> Bool { replication.hasLanes }

    /// See ``Replication/needsBackpressure``. It is `mutating` for the same reason as ``hasLanes()``.
    package mutating func needsBackpressure() -> Bool { replication.needsBackpressure }

    /// See ``NetworkRoom/bytes``. It is `mutating` for the same reason as ``hasLanes()``.
    package mutating func networkRoom() -> Int { replication.networkRoom.bytes }

    /// See ``Replication/renewLease(from:at:)``.
    package mutating func renewLease(from start: MonotonicTime, at now: MonotonicTime) -> MonotonicTime {
        replication.renewLease(from: start, at: now)
    }

    /// All members including this node, sorted by id.
    package var members: [Member] { membership.members }

    /// The living members whose disks accept records. These members run the schedules.
    package var writableMembers: [NodeID] {
        members.filter { $0.state.isLiving && replication.isWritable($0.id) }.map(\.id)
    }

    /// What a starting node still needs from its peers.
    ///
    /// - Parameters:
    ///   - held: which records this node has received, including those that are not on disk yet.
    ///   - members: the members in this node's registry.
    package func startupLag(held: VersionVector, members: [NodeID]) -> StartupLag {
        let lag = replication.startupLag(held: held)
        guard lag == .caughtUp else { return lag }
        let hasUnknown = membership.hasUnknownSeeds || members.contains { membership.member($0) == nil }
        return hasUnknown ? .unknownPeers : .caughtUp
    }

    package mutating func apply(
        _ input: Input, at now: MonotonicTime, ledger: any ReplicaLedger, into effects: inout [Effect]
    ) {
        var turn = ReplicationTurn(at: now, ledger: ledger)
        switch input {
        case .membership(let latest, let changes):
            membership = latest
            apply(changes, in: &turn, into: &effects)
        case .opened(let node, let boot, let version):
            replication.opened(node, boot: boot, version: version, in: &turn)
        case .frame(let frame, let node, let boot):
            replication.applyFrame(frame, from: node, boot: boot, in: &turn)
        case .transferred(let node, let time): replication.transferred(from: node, for: time, in: &turn)
        case .sequenced(let batch):
            replication.sequenced(batch, in: &turn)
            for index in batch.indices where batch[index].record.isDeparture {
                unsyncedDeparture = batch[index].sequence
            }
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
        case .leaving: isLeaving = true
        case .staying: isLeaving = false
        case .tick:
            applyDepartures(in: &turn, into: &effects)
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

    /// Tells membership and replication which members the registry lists as removed.
    private mutating func applyDepartures(in turn: inout ReplicationTurn, into effects: inout [Effect]) {
        guard let due = departuresAt, due <= turn.now else { return }
        departuresAt = nil
        let roster = turn.ledger.roster
        let others = Set(roster.departed.keys).subtracting([membership.local.id])
        replication.depart(others, in: &turn)
        let isOwn = roster.departed[membership.local.id] != nil && !isLeaving
        effects.append(.removeMembers(isOwn ? others.union([membership.local.id]) : others))
    }

    /// Converts each ``MembershipEffect`` to the control plane's own effects. Also tells `Replication` which members
    /// have changed.
    private mutating func apply(
        _ changes: [MembershipEffect], in turn: inout ReplicationTurn, into effects: inout [Effect]
    ) {
        for effect in changes {
            switch effect {
            case .send, .greet: break
            case .changed(let member, let before): changed(member, from: before, in: &turn, into: &effects)
            case .isolated(let seeds): effects.append(.isolated(seeds))
            case .conflict(let node, _): effects.append(.conflict(node))
            case .removed where isLeaving: isReleased = true
            case .removed: effects.append(.removed)
            case .malformed(let error, let node): effects.append(.malformed(error, from: node))
            }
        }
    }

    /// Converts the effects of replication to effects of the control plane.
    private mutating func collectEffects(_ turn: inout ReplicationTurn, into effects: inout [Effect]) {
        // Update the event loops' list of peers first. The effects below may tell a loop that its messages to a peer
        // were not delivered. By then, the loop must know that the peer is unreachable.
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

    /// The subscriber counts that peers have announced, as presence events. A newly started event loop needs them to
    /// catch up.
    package var peerSubscribers: [PresenceEvent] {
        replication.presence.peerSubscribers.map { event(of: $0) }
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
        replication.setAway(member.state == .away, for: member.id)
        replication.reachable(member.id, member.state.isLiving, in: &turn)
        effects.append(.memberChanged(member, from: before))
    }
}
