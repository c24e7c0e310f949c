import Model

/// What this node knows about the members of the cluster, and which changes it must still send to the others.
package struct ClusterView: Sendable {
    /// What happened when the view merged a report about a member.
    package enum Change: Equatable {
        /// The report contains nothing newer than the known record.
        case outdated
        /// The reported member is unknown, and the view has no room for another member. The report is ignored.
        case listFull
        /// The record was stored. `previous` is the record that it replaced; nil if the member was unknown.
        case stored(previous: Member?)
    }

    /// This node's own record.
    package private(set) var local: Member
    /// All other known nodes.
    package private(set) var others = MemberList()

    private let settings: MembershipSettings
    private var suspicions = Suspicions()
    private var queue = GossipQueue()

    package init(local: Member, settings: MembershipSettings) {
        self.local = local
        self.settings = settings
    }

    /// All known members including this node, sorted by id.
    package var members: [Member] {
        let index = others.members.firstIndex { local.id < $0.id } ?? others.members.endIndex
        var all = others.members
        all.insert(local, at: index)
        return all
    }

    /// The record of a member or of this node; nil if it is unknown.
    package func member(_ id: NodeID) -> Member? { id == local.id ? local : others[id] }

    // MARK: Changes

    /// Stores `record` if it is newer than the known record of that member.
    ///
    /// - Parameter accusers: the nodes that suspect the member of having failed. They are recorded even if this node
    ///   already knows of the suspicion.
    package mutating func merge(_ record: Member, accusers: [NodeID] = [], at now: MonotonicTime) -> Change {
        let known = others[record.id]
        if let known, record.precedence <= known.precedence {
            if record.precedence == known.precedence, record.state == .suspect,
                suspicions.add(accusers, to: record.id)
            {
                queue.enqueue(record.id)
            }
            return .outdated
        }
        guard known != nil || makeRoom() else { return .listFull }
        others.set(record)
        suspicions.end(of: record.id)
        if record.state == .suspect {
            suspicions.start(
                Suspicion(of: record.id, accusers: accusers, members: livingCount, settings: settings, at: now))
        }
        queue.enqueue(record.id)
        return .stored(previous: known)
    }

    /// Sets this node's state, and raises the version of its member record to `incarnation` + 1. The new record
    /// overrides all gossip about this node that has version `incarnation` or lower.
    package mutating func updateLocal(after incarnation: UInt64, state: MemberState) {
        local = local.with(incarnation: min(incarnation + 1, GossipPacket.maximumIncarnation), state: state)
        queue.enqueue(local.id)
    }

    /// Gossips this node's record again, because another member has an outdated copy.
    package mutating func resendLocal() { queue.enqueue(local.id) }

    private mutating func makeRoom() -> Bool {
        if others.members.count + 1 < settings.maximumMembers { return true }
        guard let node = others.removeOneThatLeft() else { return false }
        // Also take the removed member out of the gossip queue, because there is no record left to send.
        queue.remove(node)
        return true
    }

    /// The number of members that are alive or suspect, including this node.
    private var livingCount: Int { others.livingCount + 1 }

    // MARK: Suspicions

    /// The earliest time at which ``dueSuspicions(at:)`` returns something.
    package var nextDeadline: MonotonicTime { suspicions.nextDeadline }

    /// Starts to ping a suspected member regularly.
    package mutating func pingSuspect(_ node: NodeID, at now: MonotonicTime) { suspicions.ping(node, at: now) }

    /// Returns the suspected members that need action now, sorted by id. If `isExpired` is true, the member did not
    /// refute the suspicion in time. Otherwise the member must be pinged.
    package mutating func dueSuspicions(at now: MonotonicTime) -> [(node: NodeID, isExpired: Bool)] {
        suspicions.due(at: now, pingInterval: settings.suspectPingInterval)
    }

    /// Postpones the deadlines of all suspicions by `stall`, the time for which this process was paused.
    package mutating func postponeSuspicions(by stall: Duration) { suspicions.postpone(by: stall) }

    // MARK: Packets

    /// Whether there are changes that must still be sent.
    package var hasUnsentChanges: Bool { !queue.isEmpty }

    /// Drops the changes that have not been gossiped yet. Call it when this node is the only living member. Members
    /// that come back later do not need the changes, because they get the whole member list.
    package mutating func dropUnsentChanges() { queue = GossipQueue() }

    /// Encodes a packet and piggybacks unsent changes on it.
    ///
    /// If this node does not list the recipient as `alive`, the packet starts with the recipient's own record. This way
    /// a suspected member learns of the suspicion from the next ping (Lifeguard §4.3, buddy system).
    package mutating func packet(_ body: GossipPacket.Body, to node: NodeID, boot: Boot) -> [UInt8] {
        var writer = GossipPacketWriter(from: sender, body)
        if let recipient = others[node], recipient.boot == boot, recipient.state != .alive {
            _ = writer.append(update(of: recipient))
        }
        let limit = GossipQueue.retransmitLimit(multiplier: settings.retransmitMultiplier, members: livingCount)
        for candidate in queue.order {
            guard let record = member(candidate), writer.append(update(of: record)) else { break }
            queue.recordTransmission(of: candidate, limit: limit)
        }
        return writer.encoded()
    }

    /// Encodes the whole member list, in as many packets as needed. Each packet starts with this node's own record.
    ///
    /// - Parameter wantsReply: whether the recipient answers with its own list.
    package func listPackets(wantsReply: Bool) -> [[UInt8]] {
        var packets: [[UInt8]] = []
        var writer = GossipPacketWriter(from: sender, .sync(wantsReply: wantsReply))
        _ = writer.append(MemberUpdate(member: local))
        for member in others.members where !writer.append(update(of: member)) {
            packets.append(writer.encoded())
            writer = GossipPacketWriter(from: sender, .sync(wantsReply: false))
            _ = writer.append(MemberUpdate(member: local))
            _ = writer.append(update(of: member))
        }
        return packets + [writer.encoded()]
    }

    private var sender: GossipPacket.Sender {
        GossipPacket.Sender(run: local.run, incarnation: local.incarnation, state: local.state)
    }

    private func update(of member: Member) -> MemberUpdate {
        MemberUpdate(member: member, accusers: member.state == .suspect ? suspicions.accusers(of: member.id) : [])
    }
}
