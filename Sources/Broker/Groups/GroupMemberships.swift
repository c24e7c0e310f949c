import Model

/// Tracks which of an event loop's connections are in queue groups, and which messages they have yet to acknowledge.
///
/// A member subscribes to the topic like any other subscriber, but receives only the messages that are dispatched to
/// it. The member acknowledges each message with a number that is valid only on the member's connection.
package struct GroupMemberships {
    private let settings: ShardSettings
    private let location: ShardLocation
    /// Per-connection state. Only group members have an entry, because most connections never join a group.
    private var clients: [ConnectionID: Client] = [:]
    /// The number of memberships that this loop has announced.
    private(set) var counts = AnnouncementCounts<ConnectionID>()
    private var joined = JoinedGroups()

    private struct Client {
        var groups: [TopicName: Membership] = [:]
        /// The messages that the client must acknowledge, keyed by the number that the client sees.
        var work = OpenItems<DeliveryID>()
        /// Whether the client is about to move to another node. If so, it gets no new messages.
        var isMoving = false

        var isEmpty: Bool { groups.isEmpty && work.isEmpty }
    }

    private struct Membership {
        let key: GroupKey
        /// The user who joined. The connection may have logged in as another user since then.
        let user: String
        var announcement: [UInt8]
        /// The longest acknowledgement timeout that the member has asked for.
        var ackTimeout: Duration
        /// Whether the subscription is active, so that the member can receive messages.
        var isLive = false
        /// For each partition, the highest offset that this node has reported to the member.
        var reported = Cursor()
    }

    package init(settings: ShardSettings, location: ShardLocation) {
        self.settings = settings
        self.location = location
    }

    /// True if no connection is in a group, and no connection has messages left to acknowledge.
    var isEmpty: Bool { clients.isEmpty }

    /// The group through which a connection receives a topic's messages; nil if it is in none.
    package func group(of connection: ConnectionID, in topic: TopicName) -> GroupKey? {
        clients.isEmpty ? nil : clients[connection]?.groups[topic]?.key
    }

    /// Returns a refusal if joining a queue group would exceed a limit; otherwise nil. Each member of a group uses one
    /// presence entry, so the limits on presence entries apply.
    ///
    /// - Parameter announced: the number of presence entries, of any kind, that count towards this loop's limit.
    package func refusal(_ topic: TopicName, _ connection: ConnectionID, announced: Int) -> Refusal? {
        if clients[connection]?.groups[topic] != nil { return nil }
        let limit = settings.presence.perConnection
        guard (clients[connection]?.groups.count ?? 0) < limit else { return .presenceLimit(limit) }
        return announced < settings.presence.perLoop ? nil : .presenceLimit(settings.presence.perLoop)
    }

    /// Returns a refusal if joining this group would put the user in too many queue groups, in the topic or in total.
    /// Groups that use acknowledgements do not count.
    func limitRefusal(of key: GroupKey, to user: String) -> Refusal? {
        guard joined.hasRoom(for: key, user: user, totalLimit: settings.groups.joinedPerUser) else {
            return .consumerGroupLimit(settings.groups.joinedPerUser, isPerTopic: false)
        }
        let limit = settings.groups.joinedPerTopic
        return joined.hasRoom(for: key, user: user, limit: limit) ? nil : .consumerGroupLimit(limit, isPerTopic: true)
    }

    /// Whether a connection is already announced as a member of this group, with this timeout.
    func hasJoined(_ key: GroupKey, ackTimeout: Duration, _ participant: Participant) -> Bool {
        clients[participant.connection]?.groups[key.topic]?.announcement
            == announcement(of: participant, in: key, ackTimeout: ackTimeout)
    }

    private func announcement(of participant: Participant, in key: GroupKey, ackTimeout: Duration) -> [UInt8] {
        let address = ConnectionAddress(participant, at: location)
        return GroupMemberAnnouncement(key: key, address: address, ackTimeout: ackTimeout).encoded
    }

    /// Announces a connection as a group member. The connection receives no messages until its subscription is active.
    package mutating func join(_ key: GroupKey, ackTimeout: Duration, _ participant: Participant, _ turn: inout Turn) {
        let (connection, topic) = (participant.connection, key.topic)
        let announcement = announcement(of: participant, in: key, ackTimeout: ackTimeout)
        let before = clients[connection]?.groups[topic]
        guard before?.announcement != announcement else { return }
        if before == nil { counts.add(to: connection, user: participant.user) }
        if before?.key == key {
            clients[existing: connection].groups[existing: topic].announcement = announcement
            clients[existing: connection].groups[existing: topic].ackTimeout = max(before!.ackTimeout, ackTimeout)
        } else {
            // If the connection is switching from another group on this topic, it can still have unacknowledged
            // messages from that group. Stop tracking them, because the old group redelivers them to other members.
            endDeliveries(in: topic, of: connection, &turn)
            clients[connection, default: Client()].groups[topic] = Membership(
                key: key, user: participant.user, announcement: announcement, ackTimeout: ackTimeout)
            if let before { joined.removeMember(of: before.key, user: before.user) }
            joined.addMember(of: key, user: participant.user)
        }
        let entry = PresenceEntry(user: participant.user, since: turn.now.wall, state: announcement)
        turn.emit(.announce([.set(PresenceKey(.groupMember, in: topic, connection: participant.session), entry)]))
    }

    /// Marks a member's subscription as active, so that it can receive messages.
    ///
    /// - Parameter heads: the topic's latest offsets, as sent to the client in the reply to its subscription.
    package mutating func activate(in topic: TopicName, _ connection: ConnectionID, heads: Cursor?) {
        guard !clients[existing: connection].groups[existing: topic].isLive else { return }
        clients[existing: connection].groups[existing: topic].isLive = true
        if let heads { clients[existing: connection].groups[existing: topic].reported = heads }
    }

    /// Removes a connection from its group in a topic. Messages that it has not acknowledged go to other members.
    package mutating func leave(_ topic: TopicName, _ participant: Participant, _ turn: inout Turn) {
        guard !clients.isEmpty, let membership = clients[participant.connection]?.groups[topic] else { return }
        joined.removeMember(of: membership.key, user: membership.user)
        counts.remove(from: participant.connection)
        endDeliveries(in: topic, of: participant.connection, &turn)
        edit(participant.connection) { $0.groups[topic] = nil }
        turn.emit(.announce([.remove(PresenceKey(.groupMember, in: topic, connection: participant.session))]))
    }

    /// Removes a closing connection from all its groups.
    package mutating func closed(_ participant: Participant, _ turn: inout Turn) {
        guard !clients.isEmpty else { return }
        for topic in clients[participant.connection]?.groups.keys.sorted() ?? [] {
            leave(topic, participant, &turn)
        }
    }

    // MARK: Messages

    /// Whether a member can accept a message that was dispatched to it.
    package func accepts(_ work: GroupDelivery) -> Bool {
        guard let client = clients[work.connection], !client.isMoving, let membership = client.groups[work.key.topic]
        else {
            return false
        }
        return membership.isLive && membership.key == work.key
            && client.work.count < settings.requests.openPerConnection
    }

    /// Stops delivering group messages to a connection. This loop declines any further group message for that
    /// connection. Returns true if the connection has nothing left to acknowledge.
    package mutating func stopDeliveries(to connection: ConnectionID) -> Bool {
        clients[connection]?.isMoving = true
        return clients[connection]?.work.isEmpty ?? true
    }

    /// Records that a member must acknowledge a message.
    ///
    /// - Parameter number: the number that the member uses to acknowledge the message.
    package mutating func add(_ work: GroupDelivery, as number: UInt64, _ turn: inout Turn) {
        let (connection, topic) = (work.connection, work.key.topic)
        let deadline = turn.now.monotonic + clients[existing: connection].groups[existing: topic].ackTimeout
        clients[existing: connection].work.insert(.init(id: work.id, topic: topic, deadline: deadline), as: number)
        turn.expire(.openDelivery(connection, number), at: deadline)
    }

    /// Returns a cursor update that moves a group member past the messages that went to other members. `offset` and
    /// `partition` identify the member's next message. Send the update before that message.
    ///
    /// - Parameter unseen: the offsets that have not been reported to the member yet. The reported offsets are removed
    ///   from it.
    package mutating func reportPassedOffsets(
        _ unseen: inout Cursor, before offset: UInt64, of partition: Partition, _ connection: ConnectionID,
        in topic: TopicName
    ) -> Cursor {
        let reported = clients[existing: connection].groups[existing: topic].reported[partition]
        var passed = unseen.offsets
        unseen = Cursor()
        if let last = passed[partition], last >= offset {
            passed[partition] = offset - 1 > reported ? offset - 1 : nil
            if last > offset { unseen.advance(partition, to: last) }
        }
        clients[existing: connection].groups[existing: topic].reported.advance(partition, to: offset)
        for (partition, offset) in passed {
            clients[existing: connection].groups[existing: topic].reported.advance(partition, to: offset)
        }
        return Cursor(passed)
    }

    package mutating func acknowledge(
        _ number: UInt64, _ reference: RequestReference, _ participant: Participant, _ turn: inout Turn
    ) {
        let connection = participant.connection
        guard let work = clients[connection]?.work[number], work.deadline > turn.now.monotonic else {
            let refusal = Refusal.invalidMessage(
                "\"ackId\" matches no unacknowledged message of this connection: the message was already "
                    + "acknowledged, or it timed out and will be redelivered")
            return turn.refuse(refusal, connection, reference)
        }
        end(number, of: connection, &turn)
        turn.emit(
            .peerMessage(
                .deliveryAcknowledged(work.id, from: participant.session), to: work.id.origin.node, loop: work.id.loop))
        turn.answer(.acknowledged(number), connection, reference)
    }

    /// Forgets a message that a member did not acknowledge in time.
    package mutating func recall(_ id: DeliveryID, from connection: ConnectionID, _ turn: inout Turn) {
        if let number = clients[connection]?.work.number(of: id) { end(number, of: connection, &turn) }
    }

    package mutating func expired(_ number: UInt64, of connection: ConnectionID) {
        edit(connection) { $0.work.remove(number) }
    }

    /// Forgets the unacknowledged messages whose dispatching node has stopped or restarted. Another node redelivers
    /// these messages.
    package mutating func forgetDeliveries(ofRunsExcept living: Set<Origin>, _ turn: inout Turn) {
        let own = location.origin
        for connection in clients.keys.sorted() {
            let lost = clients[connection]?.work.numbers(where: {
                $0.id.origin != own && !living.contains($0.id.origin)
            })
            for number in lost ?? [] { end(number, of: connection, &turn) }
        }
    }

    private mutating func endDeliveries(in topic: TopicName, of connection: ConnectionID, _ turn: inout Turn) {
        for number in clients[connection]?.work.numbers(of: topic) ?? [] { end(number, of: connection, &turn) }
    }

    private mutating func end(_ number: UInt64, of connection: ConnectionID, _ turn: inout Turn) {
        guard let open = clients[connection]?.work[number] else { return }
        turn.cancel(.openDelivery(connection, number), at: open.deadline)
        edit(connection) { $0.work.remove(number) }
    }

    /// Updates a connection's state, and removes the state if it is then empty.
    private mutating func edit(_ connection: ConnectionID, _ change: (inout Client) -> Void) {
        guard clients[connection] != nil else { return }
        change(&clients[existing: connection])
        if clients[existing: connection].isEmpty { clients[connection] = nil }
    }
}
