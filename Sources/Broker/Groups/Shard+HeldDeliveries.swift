import Model

extension Shard {
    /// Passes a delivery to its group member. The publishing node may have changed a topic before it sent the message.
    /// If that change has not reached this node yet, the delivery waits for it.
    func deliverOrHold(_ delivery: HeldDeliveries.Delivery, _ turn: inout Turn) {
        let record = delivery.record
        if record.origin == location.origin { return deliverNow(delivery, &turn) }
        // If an earlier message from the same node is waiting, this one must wait too, so that they stay in order.
        if !heldDeliveries.origins.contains(record.origin), record.seen <= ledger.registryPosition(of: record.origin) {
            // The position check above may have counted a topic change that has only just arrived. Apply the changes
            // now, so that the delivery is checked against them.
            applyTopicChanges(&turn)
            if record.message.map({ isOutdated($0.topic) }) != true { return deliverNow(delivery, &turn) }
        }
        guard !heldDeliveries.isFull else { return decline(delivery, &turn) }
        let now = turn.now.monotonic
        if heldDeliveries.isEmpty { turn.schedule(.heldDeliveries, at: now + HeldDeliveries.checkInterval) }
        heldDeliveries.append(HeldDeliveries.Entry(delivery: delivery, deadline: now + HeldDeliveries.timeLimit))
    }

    /// Passes on the held deliveries whose topic changes have arrived. Declines the deliveries that have waited too
    /// long.
    func heldDeliveriesAreDue(_ turn: inout Turn) {
        var positions: [Origin: UInt64] = [:]
        for origin in heldDeliveries.origins { positions[origin] = ledger.registryPosition(of: origin) }
        applyTopicChanges(&turn)
        let now = turn.now.monotonic
        let outdated = heldDeliveries.topics.filter(isOutdated)
        let ready = heldDeliveries.remove(where: { entry in
            let record = entry.delivery.record
            return record.seen <= positions[record.origin]!
                && record.message.map { outdated.contains($0.topic) } != true
        })
        let expired = heldDeliveries.remove(where: { $0.deadline <= now })
        for delivery in ready { deliverNow(delivery, &turn) }
        for delivery in expired { decline(delivery, &turn) }
        if !heldDeliveries.isEmpty { turn.schedule(.heldDeliveries, at: now + HeldDeliveries.checkInterval) }
    }

    /// Removes a member from its queue group in a topic, and returns its waiting deliveries to the group.
    func leaveGroup(in name: TopicName, _ participant: Participant, _ turn: inout Turn) {
        declineHeldDeliveries(to: participant.connection, in: name, &turn)
        memberships.leave(name, participant, &turn)
    }

    /// Declines the held deliveries of a queue group member in the topic `name`, or in all topics if `name` is nil.
    ///
    /// Call this before the member leaves. Otherwise, the group would assume that the member has received these
    /// messages.
    func declineHeldDeliveries(to connection: ConnectionID, in name: TopicName?, _ turn: inout Turn) {
        let removed = heldDeliveries.remove(where: { entry in
            guard case .queueGroup(let work) = entry.delivery else { return false }
            return work.connection == connection && (name == nil || work.key.topic == name)
        })
        for delivery in removed { decline(delivery, &turn) }
    }

    private func deliverNow(_ delivery: HeldDeliveries.Delivery, _ turn: inout Turn) {
        switch delivery {
        case .queueGroup(let work): deliverToMember(work, &turn)
        case .consumerGroup(let id, let group, let assignment, let record, let isRedelivery):
            accept(record, assignment, from: group, for: id, isRedelivery: isRedelivery, &turn)
        }
    }

    /// Returns a delivery to its group, which pauses the member for ``ShardSettings/groupPause``. This does not count
    /// as a delivery attempt.
    private func decline(_ delivery: HeldDeliveries.Delivery, _ turn: inout Turn) {
        switch delivery {
        case .queueGroup(let work):
            let declined = PeerMessage.deliveryDeclined(work.id, from: work.session)
            turn.emit(.peerMessage(declined, to: work.id.origin.node, loop: work.id.loop))
        case .consumerGroup(_, _, let assignment, _, _):
            turn.send(.returned(assignment, isCompleted: false), to: assignment.dispatcher)
        }
    }
}
