import Model

/// Serves the queue group members that are connected to this event loop.
///
/// The handler also holds back messages that arrive too early, for both queue groups and consumer groups. Suppose that
/// somebody changes a topic and then publishes to it. The message can reach this node before the topic change does. The
/// message then waits until the topic change has arrived.
final class GroupMemberHandler {
    private let context: ShardContext
    private let monitoring: MonitoringHandler
    private let sharing: SharingHandler
    private(set) var memberships: GroupMemberships
    private var heldDeliveries = HeldDeliveries()

    init(context: ShardContext, monitoring: MonitoringHandler, sharing: SharingHandler) {
        self.context = context
        self.monitoring = monitoring
        self.sharing = sharing
        memberships = GroupMemberships(settings: context.settings, location: context.location)
    }

    /// Passes a message to its group member, or holds it back.
    ///
    /// Suppose that node A changes a topic's permissions and then publishes a message. The new permissions must apply
    /// to that message. So this node holds the message back until A's change has arrived.
    func deliverOrHold(_ delivery: HeldDeliveries.Delivery, _ turn: inout Turn) {
        let record = delivery.record
        if record.origin == context.location.origin { return deliverNow(delivery, &turn) }
        // If an earlier message from the same node is waiting, this one must wait too, so that they stay in order.
        if !heldDeliveries.origins.contains(record.origin),
            record.seen <= context.ledger.registryPosition(of: record.origin)
        {
            // First apply any pending topic changes, so that the delivery is checked against the topic's current state.
            context.applyTopicChanges(&turn)
            if record.message.map({ context.isOutdated($0.topic) }) != true { return deliverNow(delivery, &turn) }
        }
        guard !heldDeliveries.isFull else { return decline(delivery, &turn) }
        let now = turn.now.monotonic
        if heldDeliveries.isEmpty { turn.schedule(.heldDeliveries, at: now + HeldDeliveries.checkInterval) }
        heldDeliveries.append(HeldDeliveries.Entry(delivery: delivery, deadline: now + HeldDeliveries.timeLimit))
    }

    /// Rechecks the ``HeldDeliveries``, which wait until this node has the latest changes to their topics. If the
    /// changes have arrived, sends the delivery to the group member. If the delivery has waited too long, returns it to
    /// the group.
    ///
    /// - Parameter enforceChangedRights: ends the subscriptions of clients that have lost the right to a topic. A
    ///   member can lose that right while its delivery waits.
    func heldDeliveriesAreDue(_ turn: inout Turn, enforceChangedRights: (TopicName, inout Turn) -> Void) {
        var positions: [Origin: UInt64] = [:]
        for origin in heldDeliveries.origins { positions[origin] = context.ledger.registryPosition(of: origin) }
        context.applyTopicChanges(&turn)
        let now = turn.now.monotonic
        let outdated = heldDeliveries.topics.filter(context.isOutdated)
        let ready = heldDeliveries.remove(where: { entry in
            let record = entry.delivery.record
            return record.seen <= positions[existing: record.origin]
                && record.message.map { outdated.contains($0.topic) } != true
        })
        let expired = heldDeliveries.remove(where: { $0.deadline <= now })
        for delivery in ready {
            if case .queueGroup(let work) = delivery { enforceChangedRights(work.key.topic, &turn) }
            deliverNow(delivery, &turn)
        }
        for delivery in expired { decline(delivery, &turn) }
        if !heldDeliveries.isEmpty { turn.schedule(.heldDeliveries, at: now + HeldDeliveries.checkInterval) }
    }

    /// Removes a member from its queue group in a topic, and returns its waiting deliveries to the group.
    func leaveGroup(in name: TopicName, _ participant: Participant, _ turn: inout Turn) {
        declineHeldDeliveries(to: participant.connection, in: name, &turn)
        memberships.leave(name, participant, &turn)
    }

    /// Gives messages back to their queue groups if they are still waiting to be sent to this member. If `name` is not
    /// nil, only that topic's messages are given back.
    ///
    /// Call this before the member leaves. Otherwise, the group would assume that the member has received these
    /// messages.
    private func declineHeldDeliveries(to connection: ConnectionID, in name: TopicName?, _ turn: inout Turn) {
        for delivery in heldDeliveries.removeWork(for: connection, in: name) { decline(delivery, &turn) }
    }

    private func deliverNow(_ delivery: HeldDeliveries.Delivery, _ turn: inout Turn) {
        switch delivery {
        case .queueGroup(let work): deliverToMember(work, &turn)
        case .consumerGroup(let id, let group, let assignment, let record, let isRedelivery):
            sharing.accept(record, assignment, from: group, for: id, isRedelivery: isRedelivery, &turn)
        }
    }

    /// Gives a delivery back to its group, without counting a delivery attempt. The group then sends nothing to this
    /// member for at least ``ShardSettings/GroupSettings/pause``.
    private func decline(_ delivery: HeldDeliveries.Delivery, _ turn: inout Turn) {
        switch delivery {
        case .queueGroup(let work):
            let declined = PeerMessage.deliveryDeclined(work.id, from: work.session)
            turn.emit(.peerMessage(declined, to: work.id.origin.node, loop: work.id.loop))
        case .consumerGroup(_, _, let assignment, _, _):
            turn.send(.returned(assignment, isCompleted: false), to: assignment.dispatcher)
        }
    }

    /// Updates a connection's group membership after its subscription has become active. If the new subscription names
    /// no group, the connection leaves its previous group.
    func updateMembership(
        _ name: TopicName, _ options: Command.GroupOptions?, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        if case nil = options, memberships.isEmpty { return }
        let participant = context.sessions[sessionIndex].participant
        if memberships.group(of: participant.connection, in: name) != options.map({ GroupKey(name, $0) }) {
            declineHeldDeliveries(to: participant.connection, in: name, &turn)
        }
        guard let options else { return memberships.leave(name, participant, &turn) }
        memberships.join(GroupKey(name, options), ackTimeout: options.timeout, participant, &turn)
        memberships.activate(in: name, participant.connection, heads: context.topics[name]?.heads)
    }

    /// Delivers a message to the group member that was chosen for it, or declines the message.
    private func deliverToMember(_ work: GroupDelivery, _ turn: inout Turn) {
        let (connection, name) = (work.connection, work.key.topic)
        guard let sessionIndex = context.sessions.index(of: connection),
            context.sessions[sessionIndex].name == work.session, !context.sessions[sessionIndex].isCongested,
            memberships.accepts(work), let message = work.item.record.message,
            // Compare the generations: if the topic was deleted and created again, this loop may not know the new topic
            // yet.
            let topic = context.topics.index(of: name),
            context.topics[topic].definition.generation == message.generation
        else {
            let declined = PeerMessage.deliveryDeclined(work.id, from: work.session)
            return turn.emit(.peerMessage(declined, to: work.id.origin.node, loop: work.id.loop))
        }
        // Groups must not deliver table rows, but an older node may still dispatch one. Acknowledge the row, so that it
        // is not sent again.
        guard message.row == nil else {
            let acknowledgement = PeerMessage.deliveryAcknowledged(work.id, from: work.session)
            return turn.emit(.peerMessage(acknowledgement, to: work.id.origin.node, loop: work.id.loop))
        }
        let location = context.location
        let number: UInt64? = work.key.acknowledges ? context.sessions[sessionIndex].nextItemNumber(at: location) : nil
        if let number {
            memberships.add(work, as: number, &turn)
        } else {
            let acknowledgement = PeerMessage.deliveryAcknowledged(work.id, from: work.session)
            turn.emit(.peerMessage(acknowledgement, to: work.id.origin.node, loop: work.id.loop))
        }
        if context.sessions[sessionIndex].feeds[topic] != nil {
            let passed = memberships.reportPassedOffsets(
                &context.sessions[sessionIndex].feeds[existing: topic].unseen, before: message.offset,
                of: work.item.record.partition(of: message), connection, in: name)
            if !passed.offsets.isEmpty { turn.emit(.notify(connection, .cursor(name, passed))) }
        }
        if monitoring.isTracing { monitoring.trace(work, sessionIndex, topic, &turn) }
        context.counters[.delivered] += 1
        let notice = DeliveryNotice(
            item: work.item, group: work.key.name, attempt: work.attempt, acknowledgementID: number)
        turn.emit(.notify(connection, .work(notice)))
    }

    /// Called when a group has stopped waiting for a member's acknowledgement.
    func ackTimedOut(_ id: DeliveryID, _ connection: ConnectionID, session: String, _ turn: inout Turn) {
        guard let sessionIndex = context.sessions.index(of: connection), context.sessions[sessionIndex].name == session
        else { return }
        memberships.recall(id, from: connection, &turn)
    }

    /// Removes a closing connection from its queue groups. Messages that were still waiting to be sent to the
    /// connection go back to their groups.
    func closed(_ participant: Participant, _ turn: inout Turn) {
        declineHeldDeliveries(to: participant.connection, in: nil, &turn)
        memberships.closed(participant, &turn)
    }

    // MARK: Calls that are passed on to `GroupMemberships`

    /// Checks whether the user, the connection and the event loop have room for a member of a queue group.
    func limitRefusal(of key: GroupKey, _ sessionIndex: SessionIndex) -> Refusal? {
        let connection = context.sessions[sessionIndex].connection
        guard memberships.group(of: connection, in: key.topic) != key else { return nil }
        let user = context.sessions[sessionIndex].principal.user
        return memberships.limitRefusal(of: key, to: user)
            ?? memberships.refusal(key.topic, connection, announced: context.announcedCount(for: user))
    }

    /// Tells all nodes that a connection has joined a queue group.
    func join(_ key: GroupKey, ackTimeout: Duration, _ participant: Participant, _ turn: inout Turn) {
        memberships.join(key, ackTimeout: ackTimeout, participant, &turn)
    }

    /// Makes this loop decline all further group messages for a connection.
    func stopDeliveries(to connection: ConnectionID) -> Bool { memberships.stopDeliveries(to: connection) }

    func acknowledge(_ number: UInt64, _ reference: RequestReference, _ participant: Participant, _ turn: inout Turn) {
        memberships.acknowledge(number, reference, participant, &turn)
    }

    func expired(_ number: UInt64, of connection: ConnectionID) { memberships.expired(number, of: connection) }

    /// Forgets the unacknowledged messages whose dispatching node has stopped or restarted.
    func forgetDeliveries(ofRunsExcept living: Set<Origin>, _ turn: inout Turn) {
        memberships.forgetDeliveries(ofRunsExcept: living, &turn)
    }
}
