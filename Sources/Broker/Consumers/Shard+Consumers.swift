import Model

// Opening, saving and closing consumers, and routing their inputs.

extension Shard {
    func perform(
        _ command: ConsumerCommand, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = sessions[sessionIndex].connection
        do throws(Refusal) {
            switch command {
            case .open(let options): return try openConsumer(options, reference, sessionIndex, &turn)
            case .subscribe(let subscriptions):
                return try subscribe(consumer(of: connection), to: subscriptions, reference, sessionIndex, &turn)
            case .unsubscribe(let ids):
                return try unsubscribe(consumer(of: connection), from: ids, reference, sessionIndex, &turn)
            case .setState(let state):
                let consumer = try consumer(of: connection)
                try Self.checkSize(state.count, of: "a consumer's state", in: 0...ConsumerLimits.stateBytes)
                consumer.state = state
                sessions[sessionIndex].deferConsumerReply(bytes: reference.pendingBytes)
                return save(consumer, then: .reply(.done, reference), &turn)
            case .acknowledge(let number): try acknowledge(number, of: consumer(of: connection), &turn)
            case .confirmReceipt(let number): try confirmReceipt(number, of: consumer(of: connection), &turn)
            case .enqueue(let item, let guarantee, let tag):
                try enqueue(item, guarantee, tag: tag, for: consumer(of: connection), &turn)
            case .close(let expiry, let keepsWill):
                close(try consumer(of: connection), expiry: expiry, keepsWill: keepsWill, &turn)
            }
            turn.answer(.consumer(.done), connection, reference)
        } catch {
            turn.refuse(error, connection, reference)
        }
    }

    private func consumer(of connection: ConnectionID) throws(Refusal) -> Consumer {
        guard let consumer = consumers[connection], consumer.isOpen else {
            throw .invalidMessage("this connection has no open consumer: open one, and wait for the response")
        }
        return consumer
    }

    /// The session that holds a consumer; nil for a group's dispatcher.
    func session(of consumer: Consumer) -> SessionIndex? {
        consumer.client.flatMap { sessions.index(of: $0.connection) }
    }

    static func checkSize(_ size: Int, of subject: String, in range: ClosedRange<Int>) throws(Refusal) {
        guard !range.contains(size) else { return }
        throw .invalidMessage("\(subject) has \(size) bytes; it must have \(range.lowerBound) to \(range.upperBound)")
    }

    // MARK: Opening

    private func openConsumer(
        _ options: ConsumerOptions, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) throws(Refusal) {
        let (connection, principal) = (sessions[sessionIndex].connection, sessions[sessionIndex].principal)
        guard consumers[connection] == nil else {
            throw .invalidMessage("this connection already has an open consumer: close it, or use another connection")
        }
        try Self.checkSize(options.name.utf8.count, of: "the consumer's name", in: 1...ConsumerLimits.nameBytes)
        var (options, will) = (options, StoredWill?.none)
        if let wanted = options.will.take() { will = try prepare(wanted, sessionIndex, &turn) }
        let consumer = Consumer(
            .exclusive(user: Array(principal.user.utf8), name: Array(options.name.utf8)),
            at: newConsumerAddress(&turn), options: options, client: (connection, reference))
        consumer.sessions = [sessions[sessionIndex].name]
        consumer.reportedPrincipal = principal
        sessions[sessionIndex].deferConsumerReply(bytes: reference.pendingBytes)
        claim(consumer, for: principal, will: will, &turn)
    }

    func newConsumerAddress(_ turn: inout Turn) -> ConsumerAddress {
        ConsumerAddress(origin: location.origin, loop: location.loop, id: turn.nextNumber())
    }

    /// Asks the directory to open a consumer.
    func claim(_ consumer: Consumer, for principal: Principal, will: StoredWill?, _ turn: inout Turn) {
        consumers.insert(consumer)
        let request = DirectoryMessage.OpenRequest(
            address: consumer.address, account: principal.user, isAdmin: access.isAdmin(principal),
            resumes: consumer.options.resumes, expiry: consumer.options.expiry, will: will,
            rights: consumer.key.isGroup ? nil : ConsumerRights(of: principal))
        turn.send(.open(consumer.key, request), toDirectoryOf: location.origin)
    }

    /// Validates a will message in the same way as a publish. The checks must run now, because the session no longer
    /// exists when the will message is published.
    private func prepare(
        _ will: LastWill, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) throws(Refusal) -> StoredWill {
        var message = will.message
        message.acknowledgement = .none
        let size = message.payload.count + message.headers.byteCount
        try Self.checkSize(size, of: "the will", in: 0...ConsumerLimits.willBytes)
        if let refusal = check(message, sessionIndex, &turn) { throw refusal }
        guard let topic = topics[message.topic]?.definition, topic.kind == .stream else {
            throw .notSupported("topic \"\(message.topic)\" is a table: a will must go to a stream")
        }
        let session = sessions[sessionIndex].participant
        let draft = Draft(
            topic: message.topic, event: message.event, key: message.key, publisher: session.user,
            source: session.session, messageID: "will/\(session.session)/\(turn.nextNumber())",
            timeToLive: message.timeToLive, payload: message.payload,
            metadata: MessageMetadata(contentType: message.contentType, headers: message.headers))
        return StoredWill(draft: draft, delay: will.delay, generation: topic.generation)
    }

    private func restore(
        _ consumer: Consumer, generation: UInt64, from snapshot: ConsumerSnapshot?, _ turn: inout Turn
    ) {
        let progress: ConsumerProgress
        do throws(FormatError) { progress = try ConsumerProgress(snapshot?.progress ?? []) } catch {
            return close(consumer, because: .internal("the consumer's record is damaged (\(error)): reset it"), &turn)
        }
        consumer.stage = .resuming(
            OpenedConsumer(
                isResumed: snapshot != nil, generation: generation, subscriptions: progress.subscriptions,
                state: progress.state))
        consumer.state = progress.state
        consumer.sessions = (progress.sessions + consumer.sessions).suffix(ConsumerLimits.sessions)
        consumer.window.restore(progress.deliveries, lastNumber: progress.lastNumber)
        var cursors: [TopicName: Cursor] = [:]
        for (name, cursor) in progress.cursors {
            let deleted = deletedGeneration(of: name)
            let rest = deleted == 0 ? cursor : cursor.generations { $0 > deleted }
            if !rest.isEmpty { cursors[name] = rest }
        }
        consumer.reader.restore(cursors, after: topics.deliveredThrough, at: turn.now.monotonic)
    }

    /// The newest deleted generation of a topic; 0 if none is known. A topic gets a new generation each time it is
    /// created.
    func deletedGeneration(of name: TopicName) -> UInt32 {
        topics.index(of: name).map { max(1, topics[$0].definition.generation) - 1 }
            ?? ledger.deletedGeneration(of: name)
    }

    // MARK: Saving

    /// Saves the consumer, and runs `action` once the save has been replicated. If the consumer is not durable, runs
    /// `action` at once.
    func save(_ consumer: Consumer, then action: ConsumerSaves.Action, _ turn: inout Turn) {
        if consumer.isDurable { consumer.saves.saveSoon(then: action, &turn) } else { run(action, consumer, &turn) }
    }

    private func saved(_ consumer: Consumer, _ refusal: Refusal?, _ turn: inout Turn) {
        switch (consumer.stage, refusal) {
        case (.open, nil):
            for action in consumer.saves.succeeded(&turn) { run(action, consumer, &turn) }
            serve(consumer, &turn)
        case (.open, let refusal?): refuse(consumer.saves.failed(&turn), of: consumer, because: refusal, &turn)
        case (_, let refusal?): close(consumer, because: refusal, &turn)
        case (.resuming(let opened), nil): resume(consumer, as: opened, &turn)
        case (.claiming, nil): preconditionFailure("the directory grants a consumer before it confirms the write")
        }
    }

    func run(_ action: ConsumerSaves.Action, _ consumer: Consumer, _ turn: inout Turn) {
        switch action {
        case .reply(let reply, let reference):
            guard let connection = consumer.client?.connection else { return }
            sessions.completeConsumerReply(of: connection)
            turn.answer(.consumer(reply), connection, reference)
        case .send(let serial): consumer.window.markSaved(through: serial)
        case .release(let id):
            guard consumer.window.contains(id) else { return }
            consumer.window.setStage(.released, of: id.number)
            // Send `released` now only if the delivery is in flight. If the delivery is still queued, `released` is
            // sent when the delivery reaches the front of the queue.
            if consumer.window[id.number]?.deadline != nil { notify(consumer, .consumer(.released(id.number)), &turn) }
        case .admitMembers: consumers.groups[consumer.key]?.start(&turn)
        }
    }

    func notify(_ consumer: Consumer, _ notice: Notice, _ turn: inout Turn) {
        if let connection = consumer.client?.connection { turn.emit(.notify(connection, notice)) }
    }

    // MARK: Closing

    /// Stores a consumer's final state and releases the consumer.
    ///
    /// - Parameter refusal: the error for the consumer's pending requests; nil if the consumer's connection has closed.
    func close(
        _ consumer: Consumer, expiry: Duration? = nil, keepsWill: Bool = true,
        because refusal: Refusal? = .unavailable("the consumer was closed, or another connection has opened it"),
        _ turn: inout Turn
    ) {
        if consumer.client != nil { startPendingSubscriptions(consumer, &turn) }
        let snapshot = consumer.isOpen && consumer.isDurable ? consumer.snapshot(isFinal: true).snapshot : nil
        turn.send(
            .close(consumer.key, consumer.address, snapshot, expiry: expiry, keepsWill: keepsWill && consumer.isOpen),
            toDirectoryOf: location.origin)
        if let refusal, let client = consumer.client {
            let pending = consumer.saves.requests + consumer.steps.compactMap(\.request)
            refuse(consumer.isOpen ? pending : [client.request], of: consumer, because: refusal, &turn)
        }
        for id in Array(consumer.subscriptions.ids) { removeSubscription(id, of: consumer, &turn) }
        consumer.reader.stop(&topics)
        consumer.steps = []
        for deadline in ConsumerDeadline.allCases { turn.cancel(.consumer(consumer.id, deadline)) }
        consumers.remove(consumer, reopenDispatcherAfter: settings.groupRetry, &turn)
    }

    private func evict(_ consumer: Consumer, _ turn: inout Turn) {
        if consumer.isOpen { notify(consumer, .consumer(.takenOver), &turn) }
        close(consumer, &turn)
    }

    private func refuse(
        _ requests: [RequestReference], of consumer: Consumer, because refusal: Refusal, _ turn: inout Turn
    ) {
        guard let connection = consumer.client?.connection else { return }
        for request in requests {
            sessions.completeConsumerReply(of: connection)
            turn.refuse(refusal, connection, request)
        }
    }

    /// Updates a session's consumer after the session's permissions have changed. If the session now has a different
    /// user, it loses the consumer.
    func checkConsumer(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        guard let consumer = consumers[sessions[sessionIndex].connection], case .exclusive(let user, _) = consumer.key
        else { return }
        guard user.elementsEqual(sessions[sessionIndex].principal.user.utf8) else { return evict(consumer, &turn) }
        for id in consumer.subscriptions.memberships.keys { announceMembership(id, of: consumer, &turn) }
        if consumer.isOpen { reportRights(of: consumer, &turn) }
    }

    /// Reports the rights of the consumer's session to the directory, if they have changed since the last report.
    func reportRights(of consumer: Consumer, _ turn: inout Turn) {
        guard let principal = session(of: consumer).map({ sessions[$0].principal }),
            consumer.reportedPrincipal?.hasRights(of: principal) == false
        else { return }
        consumer.reportedPrincipal = principal
        turn.send(.rightsChanged(consumer.key, consumer.address, principal), toDirectoryOf: location.origin)
        consumer.saves.noteProgress(&turn)
    }

    // MARK: Inputs

    func consumerIsDue(_ id: ConsumerID, _ deadline: ConsumerDeadline, _ turn: inout Turn) {
        guard let consumer = consumers[id] else { return }
        guard !consumer.mustPause(turn) else {
            return turn.schedule(.consumer(id, deadline), at: turn.now.monotonic + TopicWork.pause)
        }
        switch deadline {
        case .steps: runSteps(of: consumer, &turn)
        case .retry:
            consumers.groups[consumer.key]?.endPauses()
            serve(consumer, &turn)
        case .rejoin: rejoinGroups(consumer, &turn)
        case .poll: resumePolledTopics(of: consumer, &turn)
        case .ackTimeout: redeliverOverdue(consumer, &turn)
        case .save:
            guard !consumer.saves.isInFlight else { return }
            let (snapshot, serial) = consumer.snapshot(isFinal: false)
            consumer.count(steps: consumer.reader.cursors.count, &turn)
            consumer.saves.started(size: snapshot.progress.count, through: serial, at: turn.now.monotonic)
            turn.send(.save(consumer.key, consumer.address, snapshot), toDirectoryOf: location.origin)
        }
    }

    func directoryIsDue(_ deadline: DirectoryDeadline, _ turn: inout Turn) {
        switch deadline {
        case .load: directory?.load(topics, &turn)
        case .claim(let key): directory?.retryClaim(key, &turn)
        case .reviews: directory?.reviewsAreDue(&turn)
        }
        deliverDirectoryWrites(&turn)
    }

    func route(_ message: DirectoryMessage, _ turn: inout Turn) {
        switch message {
        case .open(let key, let request): directory?.open(key, request, &turn)
        case .save(let key, let address, let snapshot):
            // Process the records that are waiting for this loop. One of them may say that another connection now holds
            // the consumer.
            deliverPending(&turn)
            directory?.save(key, address, snapshot, &turn)
        case .close(let key, let address, let snapshot, let expiry, let keepsWill):
            directory?.close(key, address, snapshot, expiry: expiry, keepsWill: keepsWill, &turn)
        case .rightsChanged(let key, let address, let principal):
            directory?.rightsChanged(key, address, to: ConsumerRights(of: principal))
        case .redirected(let key, let request):
            guard let consumer = consumers[request.address.id] else { break }
            consumer.key = key
            turn.send(.open(key, request), toDirectoryOf: location.origin)
        case .granted(let id, let generation, let snapshot):
            if let consumer = consumers[id] { restore(consumer, generation: generation, from: snapshot, &turn) }
        case .saved(let id, let refusal): if let consumer = consumers[id] { saved(consumer, refusal, &turn) }
        case .throttled(let id, let time): consumers[id]?.saves.postponeNext(until: time)
        case .evicted(let id): if let consumer = consumers[id] { evict(consumer, &turn) }
        }
        deliverDirectoryWrites(&turn)
    }

    func route(_ message: ConsumerMessage, _ turn: inout Turn) {
        switch message {
        case .inquiry(let key, let inquiry, _):
            // First process the records that are waiting for this loop. The answer to the inquiry must take into
            // account every record that this node has acknowledged.
            deliverPending(&turn)
            directory?.inquired(key, inquiry, &turn)
            deliverDirectoryWrites(&turn)
        case .answer(let key, let number, let peer, let record, let isTaken):
            deliverPending(&turn)
            directory?.answered(key, number: number, by: peer, record, isTaken: isTaken, &turn)
            deliverDirectoryWrites(&turn)
        case .denied(let key, let number): directory?.denied(key, number: number, &turn)
        case .admitted(let id, let group):
            guard let consumer = consumers[id], let subscription = consumer.subscriptions[group] else { return }
            consumer.subscriptions.markStarted(subscription.id)
            runSteps(of: consumer, &turn)
        case .assigned(let id, let group, let assignment, let record, let isRedelivery):
            deliverOrHold(.consumerGroup(id, group, assignment, record, isRedelivery: isRedelivery), &turn)
        case .returned(let assignment, let isCompleted): returned(assignment, isCompleted: isCompleted, &turn)
        }
    }

    func lost(_ message: ConsumerMessage, _ turn: inout Turn) {
        switch message {
        case .inquiry(let key, let inquiry, let peer):
            directory?.inquiryLost(key, number: inquiry.number, to: peer, &turn)
            deliverDirectoryWrites(&turn)
        case .assigned(_, _, let assignment, _, _): returned(assignment, isCompleted: false, &turn)
        // Nothing to do: the node that waits for one of these messages will time out.
        case .answer, .denied, .admitted, .returned: break
        }
    }

    /// Delivers the records that the consumer directory has written. This must be done here, because an event loop is
    /// not woken for records that it has written itself.
    func deliverDirectoryWrites(_ turn: inout Turn) {
        guard let writes = directory?.drainWrites(&turn) else { return }
        for (holder, sequence) in writes {
            // No client waits for this write, so the connection and the reference are placeholders.
            awaitDurability(
                .replicated, sequence, .consumerRecord(holder), ConnectionID(index: .max, generation: 0),
                RequestReference(id: nil, method: ""), &turn)
        }
        deliverPending(&turn)
    }
}
