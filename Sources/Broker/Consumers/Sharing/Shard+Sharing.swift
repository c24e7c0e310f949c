import Model

extension Shard {
    // MARK: Members

    /// Why a consumer cannot join the group of a subscription; nil if it can, or if there is no group.
    func membershipRefusal(_ id: ConsumerSubscription.ID, of consumer: Consumer) -> Refusal? {
        guard let name = id.group, consumer.subscriptions[id] == nil, let member = member(id, of: consumer) else {
            return nil
        }
        do throws(Refusal) {
            try Self.checkSize(name.utf8.count, of: "\"group\"", in: 1...settings.textBytes)
            try Self.checkSize(
                member.encoded.count, of: "the list of this user's roles, groups and topics",
                in: 0...ConsumerLimits.announcementBytes)
        } catch {
            return error
        }
        if let state = id.filter.exact.flatMap({ topics[$0] }), !state.isShareable {
            return .notSupported("topic \"\(state.name)\" cannot be shared: \"group\" works only with ordinary streams")
        }
        return capacityRefusal(of: member)
    }

    /// Returns an error if adding the member would exceed a limit of the user, the group or this event loop.
    private func capacityRefusal(of member: SharingMember) -> Refusal? {
        if !access.isAdmin(member.principal),
            let refusal = consumers.groups.ofUsers.refusal(of: member.group, for: member.principal.user)
        {
            return refusal
        }
        guard consumers.groups.hasRoom(in: member.group, for: member.principal.user) else {
            return .presenceLimit(ConsumerLimits.membersPerGroup)
        }
        return announcedCount(for: member.principal.user) < settings.presences
            ? nil : .presenceLimit(settings.presences)
    }

    /// The maximum number of unacknowledged messages that a consumer may have from one group.
    private func share(of consumer: Consumer) -> Int { min(consumer.window.size, settings.groupWindow) }

    private func member(_ id: ConsumerSubscription.ID, of consumer: Consumer) -> SharingMember? {
        guard let group = ConsumerKey(groupOf: id), let sessionIndex = session(of: consumer) else { return nil }
        return SharingMember(
            group: group, address: consumer.address, window: share(of: consumer),
            ackTimeout: consumer.options.ackTimeout ?? ConsumerLimits.groupAckTimeout,
            principal: sessions[sessionIndex].principal)
    }

    func announceMembership(_ id: ConsumerSubscription.ID, of consumer: Consumer, _ turn: inout Turn) {
        guard let member = member(id, of: consumer), let session = consumer.sessions.last else { return }
        let known = consumer.subscriptions.memberships[id]
        let key = known ?? PresenceKey(.sharingConsumer, in: .consumers, connection: "\(session)/\(turn.nextNumber())")
        consumer.subscriptions.setMembership(key, of: id)
        // The limits were checked when the consumer subscribed. Check them again, because a consumer that resumes or
        // gets a new token can exceed them.
        if !consumers.groups.isAnnounced(key), let refusal = capacityRefusal(of: member) {
            if known == nil { notify(consumer, .refused(refusal), &turn) }
            return turn.schedule(.consumer(consumer.id, .rejoin), at: turn.now.monotonic + ConsumerLimits.rejoinDelay)
        }
        let state = member.encoded
        guard state.count <= ConsumerLimits.announcementBytes else {
            notify(consumer, .refused(.presenceLimit(settings.presences)), &turn)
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
        guard let message = record.message, let topic = find(message.topic, &turn), let consumer = consumers[id],
            let sessionIndex = session(of: consumer), let subscription = consumer.subscriptions[group],
            consumer.window.acceptsEnqueued, consumeRefusal(sessionIndex, topic) == nil,
            // If the message has a newer generation, this loop has checked the permissions of a deleted topic.
            topics[topic].definition.generation >= message.generation,
            // After each timeout, the group assigns an unacknowledged message again. Without this limit, the copies
            // would pile up in a member that has stopped acknowledging.
            consumer.window.assignedCount < share(of: consumer) * consumer.subscriptions.memberships.count
        else { return turn.send(.returned(assignment, isCompleted: false), to: assignment.dispatcher) }
        // Groups must not deliver table rows, but an older node may still assign one. Report the row as completed, so
        // that it is not assigned again.
        guard message.row == nil else {
            return turn.send(.returned(assignment, isCompleted: true), to: assignment.dispatcher)
        }
        let guarantee = consumer.guarantee(of: message, for: [subscription])
        var delivery = PendingDelivery(Sequenced(sequence: 0, record: record), message, guarantee, for: [subscription])
        (delivery.assignment, delivery.wasSent) = (assignment, isRedelivery)
        consumer.window.append(delivery)
        serve(consumer, &turn)
    }

    // MARK: Dispatchers

    /// Handles a member that joined, left or changed, on any node.
    func sharingMemberChanged(_ event: PresenceEvent, _ turn: inout Turn) {
        guard let key = consumers.groups.apply(event, &turn) else { return }
        directory?.setUsers(consumers.groups[key]?.counts.userNames ?? [], of: key, &turn)
        placeDispatcher(of: key, &turn)
        if let dispatcher = consumers.requeueDeliveries(of: key, after: event) { serve(dispatcher, &turn) }
    }

    /// Opens a group's dispatcher if the group's oldest member is on this loop. Otherwise, closes the dispatcher.
    func placeDispatcher(of key: ConsumerKey, _ turn: inout Turn) {
        let (oldest, running) = (consumers.groups[key]?.oldestMember, consumers.dispatcher(of: key))
        guard let oldest, oldest.address.origin == location.origin, oldest.address.loop == location.loop else {
            if let running { close(running, &turn) }
            if oldest == nil { consumers.groups[key] = nil }
            return
        }
        if let running { return suspendIfOverLimit(running, &turn) }
        if staysSuspended(key) {
            return turn.schedule(.consumerGroup(key), at: turn.now.monotonic + settings.groupRetry)
        }
        // A group does not expire. The directory ends it when no consumer is subscribed to it.
        let options = ConsumerOptions(name: "", resumes: true, expiry: .seconds(Int32.max), window: .max)
        let dispatcher = Consumer(key, at: newConsumerAddress(&turn), options: options, client: nil)
        let admin = consumers.groups[key]?.principal(where: access.isAdmin)
        claim(dispatcher, for: admin ?? oldest.principal, will: nil, &turn)
        assignMemory(of: dispatcher)
    }

    /// Makes all group dispatchers retry their waiting messages. Call this when roles have changed, or when the set of
    /// reachable nodes has changed.
    func wakeDispatchers(_ turn: inout Turn) {
        for dispatcher in consumers.dispatchers {
            dispatcher.resumePostponed()
            retry(dispatcher, after: .zero, &turn)
        }
    }

    /// Returns a closure that tells whether a group member may receive the topic's messages.
    func mayShare(_ topic: TopicIndex) -> (Principal) -> Bool {
        guard topics[topic].isShareable else { return { _ in false } }
        let (name, definition) = (topics[topic].name, topics.readDefinition(of: topics[topic]))
        return { [access] in access.refusal(of: .consume, on: name, definition, for: $0) == nil }
    }

    /// Gives a dispatcher's next delivery to a member. Returns false if it must wait.
    func dispatch(_ delivery: PendingDelivery, of dispatcher: Consumer, _ turn: inout Turn) -> Bool {
        guard let topic = topics.index(of: delivery.topic) else { return false }
        // If the group's cursor was moved back to before this message, drop the delivery. The group will read the
        // message from the log again.
        if dispatcher.key.isWildcardGroup, dispatcher.reader.isBehind(in: delivery.topic),
            !dispatcher.reader.hasRead(delivery.offset, of: delivery.partition, in: delivery.topic)
        {
            dispatcher.window.remove(delivery.id.number)
            return true
        }
        // If earlier deliveries of this topic were set aside, set this one aside too, so that the topic stays in order.
        if dispatcher.window.hasSetAside(delivery.topic) {
            setNextAside(of: dispatcher, &turn)
            return true
        }
        let (key, isAllowed) = (dispatcher.key, mayShare(topic))
        // Read a message from the log only when a member can take it. Until then, it would only use memory.
        if delivery.needsMessage, hasFreeMember(in: dispatcher, where: isAllowed) {
            if loadMessage(of: delivery, dispatcher, &turn) { return false }
            drop(delivery, of: dispatcher, &turn)
            return true
        }
        func canTake(_ member: Principal) -> Bool { dispatcher.window.hasRoom(for: member.user) && isAllowed(member) }
        guard let item = delivery.item,
            let (name, member) = consumers.groups[key]?.assign(avoiding: peers.unreachable.nodes, where: canTake)
        else {
            guard blocksOthers(topic, of: dispatcher) else { return false }
            wait(delivery.topic, for: isAllowed, in: dispatcher, &turn)
            setNextAside(of: dispatcher, &turn)
            return true
        }
        dispatcher.window.markNextSent(
            until: turn.now.monotonic + member.ackTimeout, to: name, of: member.principal.user)
        let assignment = ConsumerMessage.Assignment(dispatcher: dispatcher.address, delivery: delivery.id)
        turn.send(
            .assigned(member.address.id, group: key, assignment, item.record, isRedelivery: delivery.wasSent),
            to: member.address)
        return true
    }

    /// Whether a topic's messages would block the group's queue: some members have room for messages, but none of them
    /// may consume this topic.
    private func blocksOthers(_ topic: TopicIndex, of dispatcher: Consumer) -> Bool {
        dispatcher.key.isWildcardGroup && hasFreeMember(in: dispatcher, where: { _ in true })
            && !hasFreeMember(in: dispatcher, where: mayShare(topic))
    }

    private func hasFreeMember(in dispatcher: Consumer, where isAllowed: (Principal) -> Bool) -> Bool {
        consumers.groups[dispatcher.key]?.hasFreeMember(avoiding: peers.unreachable.nodes) {
            dispatcher.window.hasRoom(for: $0.principal.user) && isAllowed($0.principal)
        } ?? false
    }

    /// Moves a dispatcher's next delivery from the queue to ``SetAsideDeliveries``. If that collection grows too large,
    /// the dispatcher drops some deliveries from it, and later reads their messages from the log again.
    private func setNextAside(of dispatcher: Consumer, _ turn: inout Turn) {
        dispatcher.window.setNextAside()
        while let excess = dispatcher.window.removeExcess() {
            for delivery in excess { dispatcher.reader.rewind(before: delivery) }
            dispatcher.saves.noteProgress(&turn)
            // Finding the deliveries to drop costs about as much as assigning 32 messages.
            dispatcher.count(steps: 32, &turn)
        }
    }

    /// Postpones reading a topic's backlog if the group cannot dispatch the topic's messages at the moment. Returns
    /// whether it postponed the topic.
    func postponeBacklog(_ topic: TopicIndex, of dispatcher: Consumer, _ turn: inout Turn) -> Bool {
        let name = topics[topic].name
        guard dispatcher.window.hasSetAside(name) || blocksOthers(topic, of: dispatcher) else { return false }
        wait(name, for: mayShare(topic), in: dispatcher, &turn)
        dispatcher.reader.park(name)
        return true
    }

    private func wait(
        _ topic: TopicName, for isAllowed: (Principal) -> Bool, in dispatcher: Consumer, _ turn: inout Turn
    ) {
        guard consumers.groups[dispatcher.key]?.wait(topic, for: isAllowed) == true else { return }
        turn.schedule(.consumer(dispatcher.id, .poll), at: turn.now.monotonic + settings.groupRetry)
    }

    func resumePolledTopics(of dispatcher: Consumer, _ turn: inout Turn) {
        for name in consumers.groups[dispatcher.key]?.removePolledTopics() ?? [] { dispatcher.resumePostponed(name) }
        serve(dispatcher, &turn)
    }

    /// Resumes the postponed topics that can continue because a member has room again. Returns whether it resumed any
    /// topic.
    @discardableResult
    func resumeReadyTopics(of dispatcher: Consumer) -> Bool {
        guard dispatcher.key.isGroup, consumers.groups[dispatcher.key]?.hasWaitingTopics == true else { return false }
        let ready = consumers.groups[dispatcher.key]!.removeReadyTopics(avoiding: peers.unreachable.nodes) {
            dispatcher.window.hasRoom(for: $0)
        }
        for name in ready { dispatcher.resumePostponed(name) }
        return !ready.isEmpty
    }

    /// Handles a group member's report that it has completed a message, or that it could not accept the message.
    func returned(_ assignment: ConsumerMessage.Assignment, isCompleted: Bool, _ turn: inout Turn) {
        guard let dispatcher = consumers[assignment.dispatcher.id], dispatcher.address == assignment.dispatcher,
            dispatcher.window.contains(assignment.delivery)
        else { return }
        let number = assignment.delivery.number
        let member = dispatcher.window[number]?.member
        if let member { consumers.groups[dispatcher.key]?.unassign(from: member) }
        if isCompleted {
            dispatcher.window.remove(number)
            dispatcher.saves.noteProgress(&turn)
        } else if let member {
            dispatcher.window.requeue(number, wasDeclined: true)
            consumers.groups[dispatcher.key]?.pause(member)
            retry(dispatcher, after: settings.groupPause, &turn)
        }
        serve(dispatcher, &turn)
    }
}

extension TopicState {
    /// Whether a consumer group can read this topic. Groups cannot read tables, or topics in which some messages are
    /// visible only to certain readers.
    fileprivate var isShareable: Bool { definition.kind == .stream && !isRestricted }
}
