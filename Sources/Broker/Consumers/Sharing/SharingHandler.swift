import Model

/// Lets consumers join consumer groups, and accepts the messages that a group assigns to them.
final class SharingHandler {
    private let context: ShardContext
    private let consumers: Consumers
    private let authorizer: Authorizer
    private let consumerSender: ConsumerSender

    init(context: ShardContext, consumers: Consumers, authorizer: Authorizer, consumerSender: ConsumerSender) {
        self.context = context
        self.consumers = consumers
        self.authorizer = authorizer
        self.consumerSender = consumerSender
    }

    /// Checks whether a consumer may join the group that a subscription names. Returns nil if it may, or if the
    /// subscription names no group.
    func membershipRefusal(_ id: ConsumerSubscription.ID, of consumer: Consumer) -> Refusal? {
        guard let name = id.group, consumer.subscriptions[id] == nil, let member = member(id, of: consumer) else {
            return nil
        }
        do throws(Refusal) {
            try ConsumerLimits.checkSize(name.utf8.count, of: "\"group\"", in: 1...context.settings.textBytes)
            try Self.checkSize(ofAnnouncement: member.encoded)
        } catch { return error }
        // Other nodes decode the filter with each message of the group, and would have to normalize it each time.
        guard id.filter.text.isComposed else {
            return .invalidMessage("with \"group\", the topic name must be in Unicode Normalization Form C (NFC)")
        }
        if let state = id.filter.exact.flatMap({ context.topics[$0] }), !state.isShareable {
            return .notSupported("topic \"\(state.name)\" cannot be shared: \"group\" works only with ordinary streams")
        }
        return capacityRefusal(of: member) ?? (context.hasPresenceBacklog() ? .loopIsBehind : nil)
    }

    private static func checkSize(ofAnnouncement state: [UInt8]) throws(Refusal) {
        try ConsumerLimits.checkSize(
            state.count, of: "the list of this user's roles, groups and topics",
            in: 0...ConsumerLimits.announcementBytes)
    }

    /// Returns an error if adding the member would exceed a limit of the user, the group or this event loop.
    private func capacityRefusal(of member: SharingMember) -> Refusal? {
        if !context.access.isAdmin(member.principal),
            let refusal = consumers.groups.refusal(of: member.group, for: member.principal.user)
        {
            return refusal
        }
        guard consumers.groups.hasRoom(in: member.group, for: member.principal.user) else {
            return .presenceLimit(ConsumerLimits.membersPerGroup)
        }
        return context.announcedCount(for: member.principal.user) < context.settings.presence.perLoop
            ? nil : .presenceLimit(context.settings.presence.perLoop)
    }

    /// The maximum number of unacknowledged messages that a consumer may have from one group.
    private func share(of consumer: Consumer) -> Int { min(consumer.window.size, context.settings.groups.window) }

    private func member(_ id: ConsumerSubscription.ID, of consumer: Consumer) -> SharingMember? {
        guard let group = ConsumerKey(groupOf: id), let sessionIndex = context.session(of: consumer) else { return nil }
        return SharingMember(
            group: group, address: consumer.address, window: share(of: consumer),
            ackTimeout: consumer.ackTimeout ?? ConsumerLimits.groupAckTimeout,
            principal: context.sessions[sessionIndex].principal)
    }

    /// Whether the node has memory to announce a consumer in the groups that these subscriptions name. Each
    /// announcement has its own copy of the client's rights, so all have about the same size.
    func hasMemory(toAnnounce ids: [ConsumerSubscription.ID], of consumer: Consumer) -> Bool {
        let shared: [ConsumerSubscription.ID] = ids.filter { $0.group != nil }
        guard let id = shared.first, let sample = member(id, of: consumer) else { return true }
        let bytes: Int = shared.count * sample.encoded.count
        return bytes <= ConsumerLimits.smallBytes || context.hasMemory(bytes)
    }

    func announceMembership(_ id: ConsumerSubscription.ID, of consumer: Consumer, _ turn: inout Turn) {
        guard let member = member(id, of: consumer), let session = consumer.sessionName else { return }
        let known = consumer.subscriptions.memberships[id]
        let key = known ?? PresenceKey(.sharingConsumer, in: .consumers, connection: "\(session)/\(turn.nextNumber())")
        consumer.subscriptions.setMembership(key, of: id)
        // The limits were checked when the consumer subscribed. Check them again, because a consumer that resumes or
        // gets a new token can exceed them.
        if !consumers.groups.isAnnounced(key), let refusal = capacityRefusal(of: member) {
            if known == nil { consumer.notify(.refused(refusal), &turn) }
            return turn.schedule(.consumer(consumer.id, .rejoin), at: turn.now.monotonic + ConsumerLimits.rejoinDelay)
        }
        let state = member.encoded
        do throws(Refusal) {
            try Self.checkSize(ofAnnouncement: state)
        } catch {
            consumer.notify(.refused(error), &turn)
            return consumers.groups.withdraw(key, &turn)
        }
        consumers.groups.announce(key, in: member.group, user: member.principal.user, state: state, &turn)
    }

    /// Tries again to join the groups that were full when the consumer resumed.
    func rejoinGroups(_ consumer: Consumer, _ turn: inout Turn) {
        for (id, key) in consumer.subscriptions.memberships where !consumers.groups.isAnnounced(key) {
            announceMembership(id, of: consumer, &turn)
        }
    }

    /// Queues a message that a group has assigned to a member on this loop. If the member cannot take the message,
    /// sends it back to the group.
    func accept(
        _ record: Record, _ assignment: ConsumerMessage.Assignment, from group: ConsumerKey, for id: ConsumerID,
        isRedelivery: Bool, _ turn: inout Turn
    ) {
        guard let message = record.message, let topic = context.find(message.topic, &turn),
            let consumer = consumers[id], let sessionIndex = context.session(of: consumer),
            let subscription = consumer.subscriptions[group], consumer.window.acceptsEnqueued, context.allowsGrowth(),
            authorizer.consumeRefusal(sessionIndex, topic) == nil,
            // Refuse the message if it belongs to a recreated topic that this loop has not learned about yet. The
            // `consumeRefusal` call above has then checked the permissions of the old, deleted topic.
            context.topics[topic].definition.generation >= message.generation,
            // Limit the number of messages assigned to this member. If a member stops acknowledging, its messages time
            // out and are assigned again. Without a limit, the member could collect more and more copies of the same
            // messages.
            consumer.window.assignedCount < share(of: consumer) * consumer.subscriptions.memberships.count
        else { return turn.send(.returned(assignment, isCompleted: false), to: assignment.dispatcher) }
        // Groups must not deliver table rows, but an older node may still assign a row to this member. Tell that node
        // that the row is completed, so that it does not try again.
        guard message.row == nil else {
            return turn.send(.returned(assignment, isCompleted: true), to: assignment.dispatcher)
        }
        let guarantee = consumer.guarantee(of: message, for: [subscription])
        var delivery = PendingDelivery(Sequenced(sequence: 0, record: record), message, guarantee, for: [subscription])
        (delivery.assignment, delivery.wasSent) = (assignment, isRedelivery)
        consumer.window.append(delivery)
        consumerSender.serve(consumer, &turn)
    }
}
