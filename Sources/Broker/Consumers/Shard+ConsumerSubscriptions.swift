import Model

/// A part of a consumer's request that can take several iterations of the event loop.
enum ConsumerStep {
    /// Visits the topics that match a filter. Each iteration of the event loop visits a limited number of them.
    case scan(TopicFilter, Scan, after: TopicName? = nil)
    /// Waits until the other nodes confirm that they forward the messages that match the filter. Messages of in-memory
    /// topics reach this node only if it has asked for them.
    case awaitInterest(TopicFilter)
    /// Waits until the subscription's group has started.
    case awaitAdmission(ConsumerSubscription.ID, until: MonotonicTime)
    case finishOpening(OpenedConsumer)
    case finishSubscribing([(id: ConsumerSubscription.ID, result: Result<Bool, Refusal>)], RequestReference)
    case save(ConsumerSaves.Action)

    enum Scan {
        /// Makes a new subscription start at the current end of each topic.
        case start
        /// Finds the topics in which a resumed consumer is behind.
        case resume
        /// Forgets the topics that no subscription matches any more.
        case forget
    }

    /// The `subscribe` or `unsubscribe` request that this step answers.
    var request: RequestReference? {
        switch self {
        case .finishSubscribing(_, let request), .save(.reply(_, let request)): request
        default: nil
        }
    }
}

extension Shard {
    /// Adds subscriptions, which start to receive messages at once. The reply is sent only after the start position of
    /// each subscription has been saved and replicated.
    func subscribe(
        _ consumer: Consumer, to subscriptions: [ConsumerSubscription], _ reference: RequestReference,
        _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) throws(Refusal) {
        guard consumer.steps.count + subscriptions.count < ConsumerLimits.steps else { throw .rateLimited }
        // First deliver the messages that this node has already accepted, so that the new subscriptions start after
        // them.
        deliverPending(&turn)
        var results: [(id: ConsumerSubscription.ID, result: Result<Bool, Refusal>)] = []
        for subscription in subscriptions {
            if let refusal = refusal(of: subscription, for: consumer, sessionIndex) {
                monitoring.watches.noteRefusal(of: subscription.id.filter, refusal, sessions[sessionIndex], &turn)
                results.append((subscription.id, .failure(refusal)))
            } else {
                results.append((subscription.id, .success(start(subscription, of: consumer, &turn))))
            }
        }
        let bytes = subscriptions.reduce(reference.pendingBytes) { $0 + $1.id.pendingBytes }
        sessions[sessionIndex].deferConsumerReply(bytes: bytes)
        consumer.steps.append(.finishSubscribing(results, reference))
        runSteps(of: consumer, &turn)
    }

    /// Removes subscriptions. Deliveries that are in flight must still be acknowledged.
    func unsubscribe(
        _ consumer: Consumer, from ids: [ConsumerSubscription.ID], _ reference: RequestReference,
        _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) throws(Refusal) {
        guard consumer.steps.count + ids.count < ConsumerLimits.steps else { throw .rateLimited }
        let results = ids.map { removeSubscription($0, of: consumer, &turn) }
        sessions[sessionIndex].deferConsumerReply(bytes: reference.pendingBytes + results.count)
        consumer.steps.append(.save(.reply(.unsubscribed(results), reference)))
        runSteps(of: consumer, &turn)
        serve(consumer, &turn)
    }

    /// Restores a consumer's subscriptions. Called while the consumer is being opened, once the record that names its
    /// new connection has been replicated.
    func resume(_ consumer: Consumer, as opened: OpenedConsumer, _ turn: inout Turn) {
        for subscription in opened.subscriptions {
            if let refusal = shapeRefusal(subscription.id, of: consumer) {
                return close(consumer, because: refusal, &turn)
            }
            guard register(subscription, of: consumer, &turn) else { continue }
            consumer.subscriptions.markStarted(subscription.id)
            if subscription.id.group == nil { consumer.steps.append(.scan(subscription.id.filter, .resume)) }
        }
        consumer.steps.append(.finishOpening(opened))
        runSteps(of: consumer, &turn)
    }

    private func refusal(
        of subscription: ConsumerSubscription, for consumer: Consumer, _ sessionIndex: SessionIndex
    ) -> Refusal? {
        let (id, principal) = (subscription.id, sessions[sessionIndex].principal)
        let denial =
            if let name = id.filter.exact {
                access.refusal(
                    of: id.group == nil ? .read : .consume, on: name,
                    topics[name].map({ topics.readDefinition(of: $0) })
                        ?? expectedDefinition(of: name, for: principal),
                    for: principal)
            } else if id.group != nil {
                access.wildcardGroupRefusal(id.filter, for: principal)
            } else {
                access.wildcardRefusal(id.filter, for: principal)
            }
        let limit = settings.subscriptionsPerConnection - sessions[sessionIndex].subscriptions.count
        return denial ?? consumer.subscriptions.refusal(of: subscription, limit: limit, isStored: consumer.isDurable)
            ?? shapeRefusal(id, of: consumer) ?? membershipRefusal(id, of: consumer)
    }

    private func shapeRefusal(_ id: ConsumerSubscription.ID, of consumer: Consumer) -> Refusal? {
        id.group == nil ? consumers.shapes.refusal(of: id.filter, for: consumer.key) : nil
    }

    /// Adds or replaces a subscription, and queues the steps that start it. Returns whether it is new.
    @discardableResult
    private func start(_ subscription: ConsumerSubscription, of consumer: Consumer, _ turn: inout Turn) -> Bool {
        guard register(subscription, of: consumer, &turn) else { return false }
        let id = subscription.id
        if id.group != nil {
            consumer.steps.append(.awaitAdmission(id, until: turn.now.monotonic + ConsumerLimits.admissionWait))
        } else {
            if consumer.isDurable { consumer.steps.append(.scan(id.filter, .start)) }
            consumer.steps.append(.awaitInterest(id.filter))
        }
        return true
    }

    private func register(
        _ subscription: ConsumerSubscription, of consumer: Consumer, _ turn: inout Turn
    ) -> Bool {
        guard consumer.subscriptions.insert(subscription) else { return false }
        if subscription.id.group == nil {
            consumers.add(subscription.id.filter, of: consumer)
            holdInterest(in: subscription.id.filter, for: consumer, &turn)
        } else {
            announceMembership(subscription.id, of: consumer, &turn)
        }
        return true
    }

    /// Asks the other nodes to forward the messages that match a filter. Does nothing if the filter is the name of a
    /// topic that is stored on disk, because the messages of such a topic reach every node anyway.
    func holdInterest(in filter: TopicFilter, for consumer: Consumer, _ turn: inout Turn) {
        guard filter.exact.flatMap({ topics[$0] })?.definition.durability != .disk,
            consumer.subscriptions.addInterest(filter), let announcement = subscriptions.holdInterest(in: filter, &turn)
        else { return }
        subscriptions.wait(consumer.id, for: announcement)
    }

    /// Returns whether the subscription existed.
    @discardableResult
    func removeSubscription(_ id: ConsumerSubscription.ID, of consumer: Consumer, _ turn: inout Turn) -> Bool {
        guard let removed = consumer.subscriptions.remove(id) else { return false }
        if removed.holdsInterest { subscriptions.releaseInterest(in: id.filter, &turn) }
        if let membership = removed.membership { consumers.groups.withdraw(membership, &turn) }
        guard id.group == nil else { return true }
        consumers.remove(id.filter, of: consumer)
        consumer.steps.append(.scan(id.filter, .forget))
        return true
    }

    // MARK: Steps

    /// Runs a consumer's queued steps. Stops when a step must wait, or when the work limit for one iteration of the
    /// event loop is reached.
    func runSteps(of consumer: Consumer, _ turn: inout Turn) {
        var budget = settings.topicsPerTurn
        while budget > 0, let step = consumer.steps.popFirst() {
            switch step {
            case .scan(let filter, let scan, let last):
                budget -= self.scan(filter, scan, after: last, limit: budget, consumer, &turn)
            case .awaitInterest(let filter):
                let isWaiting = consumer.subscriptions.holdsInterest(filter) && !subscriptions.isForwarded(filter)
                if isWaiting { return consumer.steps.prepend(step) }
            case .awaitAdmission(let id, let deadline):
                guard consumer.subscriptions.isStarting(id) else { break }
                guard deadline <= turn.now.monotonic else {
                    consumer.steps.prepend(step)
                    return turn.schedule(.consumer(consumer.id, .steps), at: deadline)
                }
                let reason = "the group could not start: it needs a majority of the nodes, and room for its position"
                fail(id, of: consumer, because: .unavailable(reason), &turn)
            case .finishOpening(let opened): finishOpening(consumer, as: opened, &turn)
            case .finishSubscribing(let entries, let reference):
                let results = entries.map { id, result in
                    consumer.subscriptions.removeFailure(of: id).map { .failure($0) } ?? result
                }
                save(consumer, then: .reply(.subscribed(results), reference), &turn)
            case .save(let action): save(consumer, then: action, &turn)
            }
            budget -= 1
        }
        guard !consumer.steps.isEmpty else { return }
        turn.schedule(.consumer(consumer.id, .steps), at: turn.now.monotonic + TopicWork.pause)
    }

    /// Starts the pending subscriptions of a consumer that is closing, because some clients subscribe and then
    /// disconnect without waiting for the reply. Stops at the work limit for one iteration of the event loop.
    func startPendingSubscriptions(_ consumer: Consumer, _ turn: inout Turn) {
        var budget = settings.namesPerTurn
        for step in consumer.steps where budget > 0 {
            if case .awaitAdmission(let id, _) = step { consumer.subscriptions.markStarted(id) }
            guard case .scan(let filter, .start, let last) = step else { continue }
            budget -= scan(filter, .start, after: last, limit: budget, consumer, &turn)
        }
    }

    private func finishOpening(_ consumer: Consumer, as opened: OpenedConsumer, _ turn: inout Turn) {
        if case .group(let filter, _) = consumer.key {
            deliverPending(&turn)
            start(ConsumerSubscription(.init(filter), guarantee: .atLeastOnce), of: consumer, &turn)
            consumer.steps.append(.save(.admitMembers))
        }
        consumer.stage = .open
        reportRights(of: consumer, &turn)
        // The consumer's record marks some of the restored deliveries as not yet sent. They are about to be sent, so
        // schedule a save to update the record.
        if consumer.window.hasQueued { consumer.saves.noteProgress(&turn) }
        if let client = consumer.client { run(.reply(.opened(opened), client.request), consumer, &turn) }
        serve(consumer, &turn)
    }

    /// Visits the next batch of topics that match a filter. If more topics remain, queues another step for them.
    /// Returns how many names were checked.
    private func scan(
        _ filter: TopicFilter, _ scan: ConsumerStep.Scan, after last: TopicName?, limit: Int, _ consumer: Consumer,
        _ turn: inout Turn
    ) -> Int {
        let id = ConsumerSubscription.ID(filter)
        guard scan != .start || consumer.subscriptions.isStarting(id) else { return 0 }
        let portion = topics.portion(matching: filter, after: last, limit: limit)
        consumer.count(steps: portion.count, &turn)
        for name in portion.names {
            guard let topic = topics.index(of: name) else { continue }
            switch scan {
            case .start:
                guard consumer.key.isGroup || mayRead(topic, consumer) else { continue }
                consumer.reader.advance(to: topics[topic].delivered, in: name)
            case .resume: consumer.reader.catchUp(in: name)
            case .forget: if consumer.subscriptions.matching(name).isEmpty { consumer.reader.forget(name, &topics) }
            }
        }
        limitMemory(of: consumer, &turn)
        if scan == .start, consumer.reader.cursors.count > ConsumerLimits.topics {
            let reason = "a stored consumer can follow at most \(ConsumerLimits.topics) topics: use a narrower filter"
            fail(id, of: consumer, because: .invalidMessage(reason), &turn)
        } else if let last = portion.last {
            consumer.steps.prepend(.scan(filter, scan, after: last))
        } else if scan == .start {
            consumer.subscriptions.markStarted(id)
        }
        return portion.count
    }

    private func fail(
        _ id: ConsumerSubscription.ID, of consumer: Consumer, because refusal: Refusal, _ turn: inout Turn
    ) {
        guard !consumer.key.isGroup else { return close(consumer, expiry: .zero, &turn) }
        removeSubscription(id, of: consumer, &turn)
        consumer.subscriptions.noteFailure(refusal, of: id)
    }
}
