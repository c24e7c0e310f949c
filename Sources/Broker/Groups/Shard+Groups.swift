import Model

extension Shard {
    /// Starts the queue groups and the consumers: loads their progress from the log.
    package func startQueueGroups(at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        groups.loadProgress(&topics, &turn)
        directory?.load(topics, &turn)
    }

    /// Prepares a clean stop. Groups whose members acknowledge messages stop handing out messages, and their progress
    /// is written now.
    ///
    /// - Returns: true if no message is in flight. Otherwise, more acknowledgements can still arrive; call this again
    ///   later to save them.
    package func pauseGroups(at now: Now, into effects: inout [ShardEffect]) -> Bool {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        groups.pause(&turn)
        groupsAreDue(&turn)
        return !groups.hasMessagesInFlight
    }

    /// Prepares a connection to move to another node. From now on, its queue groups give new messages to other members.
    ///
    /// - Returns: true if the connection has no message left to acknowledge.
    package func stopGroupDeliveries(to connection: ConnectionID) -> Bool {
        memberships.stopDeliveries(to: connection)
    }

    /// Resumes dispatching after a shutdown was cancelled.
    package func resumeGroups(at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        groups.resume(&turn)
    }

    /// Does the scheduled work of the queue groups.
    func groupsAreDue(_ turn: inout Turn) {
        guard groups.beginRound(at: turn.now.monotonic) else { return }
        writeProgress(groups.recordsToWriteBeforeTakeover(at: turn.now.monotonic), &turn)
        if let living = groups.takeOver(&topics, &turn) { memberships.forgetDeliveries(ofRunsExcept: living) }
        writeDeadLetters(&turn)
        writeProgress(groups.recordsToWrite(&topics, &turn), &turn)
        deliverPending(&turn)
        groups.endRound(&topics, &turn)
    }

    private func writeProgress(_ records: [GroupRecord], _ turn: inout Turn) {
        guard !records.isEmpty else { return }
        for case .failure in ledger.publish(records.map { $0.draft() }) { groups.recordsNotWritten(&turn) }
    }

    // MARK: Members

    /// Returns the reason why a connection cannot join a group; nil if it can.
    func groupRefusal(_ filter: TopicFilter, _ command: Command.Subscribe, _ sessionIndex: SessionIndex) -> Refusal? {
        guard let options = command.group else { return nil }
        guard let name = filter.exact else {
            return .invalidMessage("\"group\" needs a topic name: \"\(filter)\" is a wildcard")
        }
        guard !options.name.isEmpty, options.name.utf8.count <= settings.textBytes else {
            return .invalidMessage("\"group\" must have 1 to \(settings.textBytes) bytes")
        }
        guard command.since == nil, command.conditions.isEmpty else {
            return .invalidMessage(
                "\"group\" cannot be combined with \"since\" or \"filters\": the members of a group share one "
                    + "position in the topic")
        }
        guard let topic = topics.index(of: name) else { return .topicUnknown(name) }
        if let refusal = memberRefusal(sessionIndex, topic, acknowledges: options.acknowledges) { return refusal }
        let key = GroupKey(name, options)
        if options.acknowledges {
            let principal = sessions[sessionIndex].principal
            let isManager = access.refusal(of: .manage, on: name, topics[topic].definition, for: principal) == nil
            let refusal = groups.refusal(
                of: key, to: principal.user, isManager: isManager, isAdmin: access.isAdmin(principal))
            if let refusal { return refusal }
        }
        let announced = announcedCount(for: sessions[sessionIndex].principal.user)
        return memberships.refusal(name, sessions[sessionIndex].connection, announced: announced)
    }

    /// Checks a topic's current definition, and returns why a session cannot be a group member there; nil if it can.
    ///
    /// Call this again after every wait. In the meantime, the topic may have been changed or replaced.
    func memberRefusal(_ sessionIndex: SessionIndex, _ topic: TopicIndex, acknowledges: Bool) -> Refusal? {
        if let refusal = consumeRefusal(sessionIndex, topic) { return refusal }
        guard let definition = topics[ifKnown: topic]?.definition else { return nil }
        let name = definition.name
        guard definition.kind == .stream else {
            return .notSupported("topic \"\(name)\" is a table: \"group\" works only with streams")
        }
        guard acknowledges else { return nil }
        if definition.durability == .memory {
            return .notSupported(
                "topic \"\(name)\" is kept in memory, so its messages cannot be redelivered: "
                    + "use \"group\" without \"ack\"")
        }
        guard !name.isSystem else {
            return .notSupported("topic \"\(name)\" is a system topic: use \"group\" without \"ack\"")
        }
        guard name.deadLetters != nil else {
            return .notSupported(
                "the topic name has \(name.text.utf8.count) bytes; with \"group\" and \"ack\" it may have at most "
                    + "\(TopicName.maximumLengthWithDeadLetters), because dead letters go to "
                    + "\"\(TopicName.deadLetterPrefix)\" followed by the name")
        }
        return nil
    }

    /// Makes sure that a group is stored durably, as a ``GroupRecord``, before a member joins. Only groups whose
    /// members acknowledge messages are stored. A new group's record contains its start position and must reach a
    /// majority of the replicas. From then on, the group loses no messages.
    func recordGroup(
        _ id: SubscribeTask.ID, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        guard let task = subscriptions[task: id], let name = task.filter.exact, let options = task.group else { return }
        subscriptions[task: id]!.isGroupRecorded = true
        deliverThroughHeads(of: [name], &turn)
        guard subscriptions[task: id] != nil else { return }
        guard let topic = topics.index(of: name) else { return abandon(id, .topicUnknown(name), &turn) }
        if let refusal = memberRefusal(sessionIndex, topic, acknowledges: true) { return abandon(id, refusal, &turn) }
        let generation = topics[topic].definition.generation
        subscriptions[task: id]!.groupGeneration = generation
        let key = GroupKey(topic: name, name: options.name, acknowledges: true)
        let record = groups.recordToJoin(
            key, generation: generation, user: sessions[sessionIndex].principal.user, start: topics[topic].heads,
            &topics, &turn)
        if let record {
            if find(GroupRecord.topic, &turn) == nil { _ = ledger.createTopic(Self.groupTopic) }
            let result = ledger.publish([record.draft(isAwaited: true)]).first
            if case .failure(let refusal)? = result { return abandon(id, refusal, &turn) }
            if case .success(let receipt)? = result { sessions[sessionIndex].noteWrite(receipt.sequence) }
            deliverPending(&turn)
        }
        awaitGroupRecord(id, through: sessions[sessionIndex].lastWrite, &turn)
    }

    /// Lets a joining member wait until its group's record is durable. First waits until this loop has delivered the
    /// records up to `sequence`, because the group is known only from its record.
    func awaitGroupRecord(_ id: SubscribeTask.ID, through sequence: UInt64, _ turn: inout Turn) {
        guard let task = subscriptions[task: id], let name = task.filter.exact, let options = task.group,
            let generation = task.groupGeneration
        else { return }
        if isBehind, deliveredThrough < sequence {
            return turn.schedule(.groupRecord(id, sequence: sequence), at: turn.now.monotonic + .milliseconds(2))
        }
        guard let known = groups.group(GroupKey(name, options), generation: generation) else {
            return abandon(id, .groupLimit(nil, own: 0, all: groups.knownCount), &turn)
        }
        let announcement = subscriptions.awaitRecord(for: id, &turn)
        awaitDurability(
            known.isOwn ? .replicated : .stored, known.sequence, .announcement(announcement), task.connection,
            task.reference, &turn)
    }

    private static var groupTopic: TopicCreation {
        TopicCreation(
            name: GroupRecord.topic, kind: .stream, durability: .disk, owner: "", groups: [],
            settings: TopicSettings(
                retention: Retention(messages: GroupRecord.retentionMessages), permission: .ownerOnly))
    }

    /// Updates a connection's group membership after its subscription has become active. If the new subscription names
    /// no group, the connection leaves its previous group.
    func updateMembership(
        _ name: TopicName, _ options: Command.GroupOptions?, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let participant = sessions[sessionIndex].participant
        if memberships.group(of: participant.connection, in: name) != options.map({ GroupKey(name, $0) }) {
            declineHeldDeliveries(to: participant.connection, in: name, &turn)
        }
        guard let options else { return memberships.leave(name, participant, &turn) }
        memberships.join(GroupKey(name, options), ackTimeout: options.timeout, participant, &turn)
        memberships.activate(in: name, participant.connection, heads: topics[name]?.heads)
    }

    /// Delivers a message to the group member that was chosen for it, or declines the message.
    func deliverToMember(_ work: GroupDelivery, _ turn: inout Turn) {
        let (connection, name) = (work.connection, work.key.topic)
        guard let sessionIndex = sessions.index(of: connection), sessions[sessionIndex].name == work.session,
            !sessions[sessionIndex].isCongested, memberships.accepts(work), let message = work.item.record.message,
            // Compare the generations. If the topic was deleted and created again, this loop may still have the old
            // topic.
            let topic = topics.index(of: name), topics[topic].definition.generation == message.generation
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
        var number: UInt64?
        if work.key.acknowledges {
            number = memberships.add(work, &turn)
        } else {
            let acknowledgement = PeerMessage.deliveryAcknowledged(work.id, from: work.session)
            turn.emit(.peerMessage(acknowledgement, to: work.id.origin.node, loop: work.id.loop))
        }
        if sessions[sessionIndex].feeds[topic] != nil {
            let passed = memberships.reportPassedOffsets(
                &sessions[sessionIndex].feeds[topic]!.unseen, before: message.offset,
                of: work.item.record.partition(of: message), connection, in: name)
            if !passed.offsets.isEmpty { turn.emit(.notify(connection, .cursor(name, passed))) }
        }
        if monitoring.isTracing { monitoring.watches.trace(work, sessionIndex, topic, view, &turn) }
        counters[.delivered] += 1
        let notice = DeliveryNotice(
            item: work.item, group: work.key.name, attempt: work.attempt, acknowledgementID: number)
        turn.emit(.notify(connection, .work(notice)))
    }
}
