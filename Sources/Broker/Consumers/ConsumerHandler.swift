import Model

/// Handles commands, internal messages and timers for consumers. For each consumer group, it also chooses the event
/// loop that hands out the group's messages. On the first event loop, it runs the node's ``ConsumerDirectory``.
final class ConsumerHandler {
    private let context: ShardContext
    private let consumers: Consumers
    private let acknowledger: Acknowledger
    private let saver: ConsumerSaver
    private let memoryLimiter: GroupMemoryLimiter
    private let loader: ConsumerLoader
    private let consumerSender: ConsumerSender
    private let sharing: SharingHandler
    private let consumerLifecycle: ConsumerLifecycle
    private let groupMembers: GroupMemberHandler
    /// The node's consumer directory. It lives on the first event loop, and is nil on all others.
    private var directory: ConsumerDirectory?
    /// The groups whose memory topics the other nodes forward to this node. Used only on the first event loop.
    private var forwardedGroups: Set<ConsumerKey> = []

    init(
        context: ShardContext, consumers: Consumers, acknowledger: Acknowledger, saver: ConsumerSaver,
        memoryLimiter: GroupMemoryLimiter, loader: ConsumerLoader, consumerSender: ConsumerSender,
        sharing: SharingHandler, consumerLifecycle: ConsumerLifecycle, groupMembers: GroupMemberHandler
    ) {
        self.context = context
        self.consumers = consumers
        self.acknowledger = acknowledger
        self.saver = saver
        self.memoryLimiter = memoryLimiter
        self.loader = loader
        self.consumerSender = consumerSender
        self.sharing = sharing
        self.consumerLifecycle = consumerLifecycle
        self.groupMembers = groupMembers
        directory =
            context.location.loop == ConsumerDirectory.loop
            ? ConsumerDirectory(settings: context.settings, ledger: context.ledger, hasMemory: context.hasMemory) : nil
    }

    func perform(
        _ command: ConsumerCommand, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = context.sessions[sessionIndex].connection
        do throws(Refusal) {
            switch command {
            case .open(let options): return try consumerLifecycle.openConsumer(options, reference, sessionIndex, &turn)
            case .subscribe(let wanted):
                return try consumerLifecycle.subscribe(
                    consumer(of: connection), to: wanted, reference, sessionIndex, &turn)
            case .unsubscribe(let ids):
                return try consumerLifecycle.unsubscribe(
                    consumer(of: connection), from: ids, reference, sessionIndex, &turn)
            case .setState(let state):
                context.delayedPublishers.saveStarted(by: context.sessions[sessionIndex].sender, at: turn.now.monotonic)
                let consumer = try consumer(of: connection)
                try ConsumerLimits.checkSize(state.count, of: "a consumer's state", in: 0...ConsumerLimits.stateBytes)
                consumer.state = state
                context.sessions[sessionIndex].deferConsumerReply(bytes: reference.pendingBytes)
                return saver.save(consumer, then: .reply(.done, reference), &turn)
            case .acknowledge(let number): try consumerSender.acknowledge(number, of: consumer(of: connection), &turn)
            case .confirmReceipt(let number):
                try consumerSender.confirmReceipt(number, of: consumer(of: connection), &turn)
            case .enqueue(let item, let guarantee, let tag):
                try consumerSender.enqueue(item, guarantee, tag: tag, for: consumer(of: connection), &turn)
            case .close(let expiry, let keepsWill):
                consumerLifecycle.close(try consumer(of: connection), expiry: expiry, keepsWill: keepsWill, &turn)
            }
            turn.answer(.consumer(.done), connection, reference)
        } catch { turn.refuse(error, connection, reference) }
    }

    private func consumer(of connection: ConnectionID) throws(Refusal) -> Consumer {
        guard let consumer = consumers[connection], consumer.isOpen else {
            throw .invalidMessage("this connection has no open consumer: open one, and wait for the response")
        }
        return consumer
    }

    func consumerIsDue(_ id: ConsumerID, _ deadline: ConsumerDeadline, _ turn: inout Turn) {
        guard let consumer = consumers[id] else { return }
        guard !consumer.mustPause(turn) else {
            return turn.schedule(.consumer(id, deadline), at: turn.now.monotonic + TopicWork.pause)
        }
        switch deadline {
        case .steps: consumerLifecycle.runSteps(of: consumer, &turn)
        case .retry: consumerSender.serve(consumer, &turn)
        case .throttle:
            consumers.groups[consumer.key]?.growWindows(context.settings.groups, &turn)
            consumerSender.serve(consumer, &turn)
        case .rejoin: sharing.rejoinGroups(consumer, &turn)
        case .poll: consumerSender.resumePolledTopics(of: consumer, &turn)
        case .ackTimeout: consumerSender.redeliverOverdue(consumer, &turn)
        case .takeover: consumerLifecycle.handOver(consumer.id, &turn)
        case .save: startSave(of: consumer, &turn)
        case .encoding:
            if var encoder = consumer.saves?.value.encoder.take() { continueSave(of: consumer, with: &encoder, &turn) }
        }
    }

    /// Starts to encode a consumer's state for the directory. Thousands of states can wait in the directory's queue, so
    /// a large save fails if the node has no memory for it. The consumer then tries again later.
    private func startSave(of consumer: Consumer, _ turn: inout Turn) {
        guard consumer.saves?.value.isInFlight == false else { return }
        // Check the previous size first, so that the retries do not keep encoding a state that is too large.
        guard hasMemory(toSave: consumer.saves?.value.lastSize ?? 0) else {
            consumer.saves?.value.started(through: 0)
            return consumerLifecycle.saved(consumer, Refusal.shortOfMemory, &turn)
        }
        var encoder = ProgressEncoder(consumer, isFinal: false)
        consumer.saves?.value.started(through: encoder.lastSerial)
        continueSave(of: consumer, with: &encoder, &turn)
    }

    /// Encodes the next part of a consumer's state. After the last part, sends the state to the directory.
    private func continueSave(of consumer: Consumer, with encoder: inout ProgressEncoder, _ turn: inout Turn) {
        consumer.count(steps: encoder.encode(upTo: context.settings.topics.perTurn), &turn)
        guard hasMemory(toSave: encoder.byteCount) else {
            consumer.saves?.value.encoded(size: encoder.byteCount, at: turn.now.monotonic)
            return consumerLifecycle.saved(consumer, Refusal.shortOfMemory, &turn)
        }
        guard let snapshot = encoder.snapshot else {
            consumer.saves?.value.encoder = encoder
            return turn.schedule(.consumer(consumer.id, .encoding), at: turn.now.monotonic + TopicWork.pause)
        }
        consumer.saves?.value.encoded(size: snapshot.progress.count, at: turn.now.monotonic)
        turn.send(.save(consumer.key, consumer.address, snapshot), toDirectoryOf: context.location.origin)
    }

    private func hasMemory(toSave size: Int) -> Bool { size <= ConsumerLimits.smallBytes || context.hasMemory(size) }

    func directoryIsDue(_ deadline: DirectoryDeadline, _ turn: inout Turn) {
        switch deadline {
        case .load: directory?.load(context.topics, &turn)
        case .claim(let key): directory?.retryClaim(key, &turn)
        case .reviews: directory?.reviewsAreDue(&turn)
        }
        deliverDirectoryWrites(&turn)
    }

    func route(_ message: DirectoryMessage, _ turn: inout Turn) {
        switch message {
        case .open(let key, let request): directory?.open(key, request, &turn)
        case .save(let key, let address, let snapshot):
            // Before saving, process the records that are waiting for this loop. One of them may say that another
            // connection has taken over the consumer.
            context.deliverPending(&turn)
            directory?.save(key, address, snapshot, &turn)
        case .close(let key, let address, let snapshot, let expiry, let keepsWill):
            directory?.close(key, address, snapshot, expiry: expiry, keepsWill: keepsWill, &turn)
        case .rightsChanged(let key, let address, let principal):
            directory?.rightsChanged(key, address, to: ConsumerRights(of: principal))
        case .redirected(let key, let request):
            guard let consumer = consumers[request.address.id] else { break }
            consumer.key = key
            turn.send(.open(key, request), toDirectoryOf: context.location.origin)
        case .granted(let id, let generation, let snapshot):
            if let consumer = consumers[id] {
                consumerLifecycle.restore(consumer, generation: generation, from: snapshot, &turn)
            }
        case .saved(let id, let refusal):
            if let consumer = consumers[id] { consumerLifecycle.saved(consumer, refusal, &turn) }
        case .throttled(let id, let time): consumers[id]?.saves?.value.postponeNext(until: time)
        case .evicted(let id): consumerLifecycle.handOverSoon(id, &turn)
        }
        deliverDirectoryWrites(&turn)
    }

    func route(_ message: ConsumerMessage, _ turn: inout Turn) {
        switch message {
        case .inquiry(let key, let inquiry, _):
            // Process pending records first, so that the answer reflects every record that this node has acknowledged.
            context.deliverPending(&turn)
            directory?.inquired(key, inquiry, &turn)
            deliverDirectoryWrites(&turn)
        case .answer(let key, let number, let peer, let record, let isTaken):
            context.deliverPending(&turn)
            directory?.answered(key, number: number, by: peer, record, isTaken: isTaken, &turn)
            deliverDirectoryWrites(&turn)
        case .denied(let key, let number): directory?.denied(key, number: number, &turn)
        case .admitted(let id, let group):
            guard let consumer = consumers[id], let subscription = consumer.subscriptions[group] else { return }
            consumer.subscriptions.markStarted(subscription.id)
            consumerLifecycle.runSteps(of: consumer, &turn)
        case .assigned(let id, let group, let assignment, let record, let isRedelivery):
            groupMembers.deliverOrHold(.consumerGroup(id, group, assignment, record, isRedelivery: isRedelivery), &turn)
        case .returned(let assignment, let isCompleted):
            consumerSender.returned(assignment, isCompleted: isCompleted, &turn)
        }
    }

    func lost(_ message: ConsumerMessage, _ turn: inout Turn) {
        switch message {
        case .inquiry(let key, let inquiry, let peer):
            directory?.inquiryLost(key, number: inquiry.number, to: peer, &turn)
            deliverDirectoryWrites(&turn)
        case .assigned(_, _, let assignment, _, _): consumerSender.returned(assignment, isCompleted: false, &turn)
        // If one of these messages is lost, the side that waits for it times out. So there is nothing to do here.
        case .answer, .denied, .admitted, .returned: break
        }
    }

    /// Delivers the records that the consumer directory has just written. This must be done explicitly, because an
    /// event loop is not notified of the records that it writes itself.
    private func deliverDirectoryWrites(_ turn: inout Turn) {
        guard let writes = directory?.drainWrites(&turn) else { return }
        for (holder, sequence) in writes {
            // No client waits for this write, so pass a dummy `ConnectionID` and `RequestReference`.
            acknowledger.awaitDurability(
                .replicated, sequence, .consumerRecord(holder), ConnectionID(index: .max, generation: 0),
                RequestReference(id: nil, method: ""), &turn)
        }
        context.deliverPending(&turn)
    }

    /// Updates the consumers of a topic that was created or changed.
    func updateConsumers(of topic: TopicIndex, isNew: Bool, _ turn: inout Turn) {
        let name = context.topics[topic].name
        // A new topic may already have messages, because they can arrive before the topic's definition.
        let hasBacklog = isNew && !context.topics[topic].delivered.isEmpty
        if hasBacklog, name == .consumers { directory?.load(context.topics, &turn) }
        for consumer in turn.countingSteps(of: { consumers.reading(name, steps: &$0) }) {
            for match in consumer.subscriptions.matching(name) {
                turn.countUpdates(1)
                consumerLifecycle.holdInterest(in: match.id.filter, for: consumer, &turn)
            }
            let mustCatchUp: Bool =
                if isNew {
                    hasBacklog || consumer.reader.cursors[name] != nil
                } else {
                    loader.hasSkippedMessages(of: topic, consumer, at: turn.now.monotonic)
                }
            if mustCatchUp {
                guard consumerSender.admitMessage(in: name, to: consumer, &turn) else { continue }
                consumer.reader.catchUp(in: name)
            }
            if !isNew { consumer.resumePostponed(name) }
            consumerSender.serve(consumer, &turn)
        }
    }

    func removeConsumers(ofDeleted name: TopicName, _ turn: inout Turn) {
        if name == .consumers { directory?.tableDeleted() }
        let generation: UInt32 = context.topics[name]?.definition.generation ?? .max
        for consumer in turn.countingSteps(of: { consumers.reading(name, steps: &$0) }) {
            turn.countUpdates(1)
            consumer.window.requeueSetAside(of: name)
            consumers.groups[consumer.key]?.stopWaiting(name)
            consumer.forget(name, through: generation, &context.topics, &turn)
        }
    }

    /// Updates a consumer group when a member joins, leaves or changes. The member can be connected to any node.
    func sharingMemberChanged(_ event: PresenceEvent, _ turn: inout Turn) {
        guard let (key, user) = consumers.groups.apply(event, &turn) else { return }
        consumers.dispatcher(of: key)?.reader.rightsChangedAfter = context.topics.deliveredThrough
        if event.what == .left { directory?.memberLeft(key, on: event.nodeID, at: turn.now.monotonic) }
        directory?.updateUser(user, hasMembers: (consumers.groups[key]?.counts[user] ?? 0) > 0, in: key, &turn)
        if directory != nil { updateInterest(in: key, &turn) }
        placeDispatcher(of: key, &turn)
        if let dispatcher = consumers.requeueDeliveries(of: key, after: event) {
            consumerSender.serve(dispatcher, &turn)
        }
    }

    /// Makes this node receive a group's memory topics while the group has members anywhere. The dispatcher can move to
    /// any node, and would otherwise lose its backlog.
    private func updateInterest(in key: ConsumerKey, _ turn: inout Turn) {
        guard case .group(let filter, _) = key else { return }
        if consumers.groups[key]?.oldestMember != nil {
            guard filter.exact.flatMap({ context.topics[$0] })?.definition.durability != .disk else { return }
            if forwardedGroups.insert(key).inserted { _ = context.subscriptions.holdInterest(in: filter, &turn) }
        } else if forwardedGroups.remove(key) != nil {
            forwardedGroups.shrinkIfSparse()
            context.subscriptions.releaseInterest(in: filter, &turn)
        }
    }

    /// Starts or stops a group's dispatcher on this event loop. The dispatcher runs on the loop of the group's oldest
    /// member.
    func placeDispatcher(of key: ConsumerKey, _ turn: inout Turn) {
        let (oldest, running) = (consumers.groups[key]?.oldestMember, consumers.dispatcher(of: key))
        guard let oldest, oldest.address.origin == context.location.origin, oldest.address.loop == context.location.loop
        else {
            if let running { consumerLifecycle.close(running, &turn) }
            if oldest == nil { consumers.groups[key] = nil }
            return
        }
        if let running { return suspendIfOverLimit(running, &turn) }
        if memoryLimiter.staysSuspended(key) {
            return turn.schedule(.consumerGroup(key), at: turn.now.monotonic + context.settings.groups.retryDelay)
        }
        // A group does not expire. Instead, ``ConsumerDirectory`` ends the group when it has no members left.
        let options = ConsumerOptions(name: "", resumes: true, expiry: .seconds(Int32.max), window: .max)
        let dispatcher = Consumer(key, at: consumerLifecycle.newConsumerAddress(&turn), options: options, client: nil)
        let admin = consumers.groups[key]?.admin
        consumerLifecycle.claim(dispatcher, options, for: admin ?? oldest.principal, will: nil, &turn)
        memoryLimiter.assignMemory(of: dispatcher)
    }

    /// Makes all group dispatchers retry their waiting messages. Call this when roles have changed, or when the set of
    /// reachable nodes has changed.
    ///
    /// Members may have gained rights, so the dispatchers stop using what is now in a ``CatchUpBuffer``.
    func wakeDispatchers(_ turn: inout Turn) {
        for dispatcher in consumers.dispatchers {
            dispatcher.reader.rightsChangedAfter = context.topics.deliveredThrough
            dispatcher.resumePostponed()
            dispatcher.retry(after: .zero, &turn)
        }
    }

    func setShortOfMemory(_ isShort: Bool, _ turn: inout Turn) { memoryLimiter.setShortOfMemory(isShort, &turn) }

    /// Closes a group's dispatcher if its cursors use too much memory.
    ///
    /// Each user has a quota for this memory. The dispatcher stays open if one of the ``GroupPayers`` has quota left.
    private func suspendIfOverLimit(_ dispatcher: Consumer, _ turn: inout Turn) {
        memoryLimiter.assignMemory(of: dispatcher)
        guard memoryLimiter.exceedsPositions(dispatcher) else {
            return memoryLimiter.limitMemory(of: dispatcher, &turn)
        }
        context.counters[.groupSuspensions] += 1
        consumerLifecycle.close(dispatcher, &turn)
        consumers.groups[dispatcher.key]?.suspend()
    }

    // MARK: The directory

    /// Starts to load the consumers' records from the log.
    func loadDirectory(_ turn: inout Turn) { directory?.load(context.topics, &turn) }

    /// Passes a page of consumer records from the log to the ``ConsumerDirectory``.
    func recordsRead(_ result: Result<TopicPage, Refusal>, _ turn: inout Turn) {
        directory?.page(result, context.topics, &turn)
        deliverDirectoryWrites(&turn)
    }

    /// Passes a new record of a consumer to the directory.
    func mergeRecord(_ item: Sequenced, _ turn: inout Turn) { directory?.merge(item, &turn) }

    /// Tells the ``ConsumerDirectory`` which nodes are alive and reachable.
    func peersChanged(_ turn: inout Turn) { directory?.peersChanged(context.peers, &turn) }
}
