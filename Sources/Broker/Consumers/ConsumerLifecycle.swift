import Model

/// Opens and closes consumers, and starts and ends their subscriptions.
final class ConsumerLifecycle {
    /// How often a resuming consumer checks whether the queue of announcements has room again, and for how long.
    private static let backlogWait: (interval: Duration, limit: Duration) = (.milliseconds(50), .seconds(1))

    private let context: ShardContext
    private let consumers: Consumers
    private let authorizer: Authorizer
    private let monitoring: MonitoringHandler
    private let validator: PublishValidator
    private let saver: ConsumerSaver
    private let memoryLimiter: GroupMemoryLimiter
    private let loader: ConsumerLoader
    private let consumerSender: ConsumerSender
    private let sharing: SharingHandler
    private let closedConsumers: ClosedConsumers
    private let finalSaves: FinalSaves
    /// The stored states of the consumers that are resuming with an expiry of 0. The directory has already deleted such
    /// a state, and gets it back if the node is too overloaded to resume the consumer.
    private var deletedSnapshots: [ConsumerID: ConsumerSnapshot] = [:]

    init(
        context: ShardContext, consumers: Consumers, authorizer: Authorizer, monitoring: MonitoringHandler,
        validator: PublishValidator, saver: ConsumerSaver, memoryLimiter: GroupMemoryLimiter, loader: ConsumerLoader,
        consumerSender: ConsumerSender, sharing: SharingHandler, closedConsumers: ClosedConsumers,
        finalSaves: FinalSaves
    ) {
        self.context = context
        self.consumers = consumers
        self.authorizer = authorizer
        self.monitoring = monitoring
        self.validator = validator
        self.saver = saver
        self.memoryLimiter = memoryLimiter
        self.loader = loader
        self.consumerSender = consumerSender
        self.sharing = sharing
        self.closedConsumers = closedConsumers
        self.finalSaves = finalSaves
    }

    // MARK: Opening

    func openConsumer(
        _ options: ConsumerOptions, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) throws(Refusal) {
        let (connection, principal) = (
            context.sessions[sessionIndex].connection, context.sessions[sessionIndex].principal
        )
        guard consumers[connection] == nil else {
            throw .invalidMessage("this connection already has an open consumer: close it, or use another connection")
        }
        try ConsumerLimits.checkSize(
            options.name.utf8.count, of: "the consumer's name", in: 1...ConsumerLimits.nameBytes)
        var will: StoredWill?
        if let wanted = options.will { will = try prepare(wanted, sessionIndex, &turn) }
        let key = ConsumerKey.exclusive(user: Array(principal.user.utf8), name: Array(options.name.utf8))
        let consumer = Consumer(
            key, at: newConsumerAddress(&turn), options: options, client: (connection, reference),
            window: consumers.emptyWindow(size: options.window, of: key))
        consumer.sessionName = context.sessions[sessionIndex].name
        consumer.reportedPrincipal = principal
        context.sessions[sessionIndex].deferConsumerReply(bytes: reference.pendingBytes)
        claim(consumer, options, for: principal, will: will, &turn)
    }

    func newConsumerAddress(_ turn: inout Turn) -> ConsumerAddress {
        ConsumerAddress(origin: context.location.origin, loop: context.location.loop, id: turn.nextNumber())
    }

    /// Asks the directory to open a consumer.
    func claim(
        _ consumer: Consumer, _ options: ConsumerOptions, for principal: Principal, will: StoredWill?,
        _ turn: inout Turn
    ) {
        consumers.insert(consumer)
        let request = DirectoryMessage.OpenRequest(
            address: consumer.address, account: principal.user, isAdmin: context.access.isAdmin(principal),
            resumes: options.resumes, expiry: options.expiry, will: will,
            rights: consumer.key.isGroup ? nil : ConsumerRights(of: principal))
        turn.send(.open(consumer.key, request), toDirectoryOf: context.location.origin)
    }

    /// Validates a will message in the same way as a publish. The checks must run now, because the session no longer
    /// exists when the will message is published. Only the topic's permission mask is checked again then.
    private func prepare(_ will: LastWill, _ sessionIndex: SessionIndex, _ turn: inout Turn) throws(Refusal)
        -> StoredWill
    {
        var message = will.message
        message.acknowledgement = .none
        let size = message.payload.count + message.headers.byteCount
        try ConsumerLimits.checkSize(size, of: "the will", in: 0...ConsumerLimits.willBytes)
        if let refusal = validator.check(message, sessionIndex, &turn) { throw refusal }
        guard let topic = context.topics[message.topic]?.definition, topic.kind == .stream else {
            throw .notSupported("topic \"\(message.topic)\" is a table: a will must go to a stream")
        }
        let session = context.sessions[sessionIndex].participant
        let draft = Draft(
            topic: message.topic, event: message.event, key: message.key, publisher: session.user,
            source: session.session, messageID: "will/" + unguessableID(for: "\(session.session)/\(turn.nextNumber())"),
            timeToLive: message.timeToLive, payload: message.payload,
            metadata: MessageMetadata(contentType: message.contentType, headers: message.headers))
        // Count the will now. Refusing it when it is due would keep its client from reconnecting.
        let (bytes, principal) = (
            draft.memorySize * (draft.isRetained ? 2 : 1), context.sessions[sessionIndex].principal
        )
        if let refusal = context.ledger.admitWrite(ofBytes: bytes, for: .wills, by: principal) { throw refusal }
        // The ledger can be ahead of this loop. Its version counts only if it has the permissions that were checked.
        var version: TopicVersion?
        if let entry = context.ledger.topicEntry(message.topic), entry.revision > 0,
            entry.live?.hasSamePermissions(as: topic) == true
        {
            version = TopicVersion(of: entry)
        }
        return StoredWill(
            draft: draft, delay: will.delay, generation: topic.generation,
            classes: context.access.classes(of: principal, in: topic), topicVersion: version)
    }

    func restore(_ consumer: Consumer, generation: UInt64, from snapshot: ConsumerSnapshot?, _ turn: inout Turn) {
        if let snapshot, !consumer.isDurable { deletedSnapshots[consumer.id] = snapshot }
        let resumption = Resumption(generation: generation, from: snapshot)
        consumer.stage = .resuming(resumption)
        consumer.steps.append(.decode(resumption))
        runSteps(of: consumer, &turn)
    }

    func saved(_ consumer: Consumer, _ refusal: Refusal?, _ turn: inout Turn) {
        switch (consumer.stage, refusal) {
        case (.open, nil):
            for action in consumer.saves?.value.succeeded(&turn) ?? [] { saver.run(action, consumer, &turn) }
            consumerSender.serve(consumer, &turn)
        case (.open, let refusal?):
            refuse(consumer.saves?.value.failed(&turn) ?? [], of: consumer, because: refusal, &turn)
        case (_, let refusal?): close(consumer, because: refusal, &turn)
        case (.resuming(let resumption), nil):
            consumer.steps.append(.checkSubscriptions(resumption, from: 0))
            runSteps(of: consumer, &turn)
        case (.claiming, nil): preconditionFailure("the directory grants a consumer before it confirms the write")
        }
    }

    // MARK: Resuming

    /// Decodes up to `limit` subscriptions and cursors of the stored progress, and returns their number.
    private func decode(_ resumption: Resumption, of consumer: Consumer, limit: Int, _ turn: inout Turn) -> Int {
        let remaining: Int = resumption.decoder.remainingBytes
        let isShort = remaining > 0 && !context.hasMemory(remaining * ConsumerLimits.progressExpansion)
        if isShort, resumption.size > ConsumerLimits.smallBytes {
            close(consumer, because: .shortOfMemory, &turn)
            return 0
        }
        let portion: (count: Int, cursors: [(TopicName, Cursor)])
        do throws(FormatError) { portion = try resumption.decoder.decode(upTo: limit) } catch {
            close(consumer, because: .internal("the consumer's record is damaged (\(error)): reset it"), &turn)
            return limit
        }
        for (name, cursor) in portion.cursors {
            let deleted = context.deletedGeneration(of: name)
            let rest = deleted == 0 ? cursor : cursor.generations { $0 > deleted }
            if !rest.isEmpty { consumer.reader.restore(rest, in: name) }
        }
        if resumption.decoder.isFinished {
            finishDecoding(resumption, of: consumer, at: turn.now.monotonic)
        } else {
            consumer.steps.prepend(.decode(resumption))
        }
        let bytes = consumer.byteCount + resumption.decoder.subscriptions.count * Session.subscriptionBytes
        if isShort, bytes > ConsumerLimits.smallBytes { close(consumer, because: .shortOfMemory, &turn) }
        return portion.count
    }

    private func finishDecoding(_ resumption: Resumption, of consumer: Consumer, at now: MonotonicTime) {
        consumer.reader.noteOpening(after: context.topics.deliveredThrough, at: now)
        // A new consumer has nothing to restore, and keeps sharing its empty window.
        guard resumption.isResumed else { return }
        let progress: ConsumerProgress = resumption.decoder.progress
        consumer.state = progress.state
        consumer.earlierSessions = progress.sessions.suffix(ConsumerLimits.sessions - 1)
        consumer.window.restore(progress.deliveries, lastNumber: progress.lastNumber)
    }

    /// Adds some stored subscriptions to the consumer's demand. After the last one, charges the demand to the user.
    ///
    /// The demand is charged in one piece. Otherwise, the first portions of a large consumer could use up a rate, and
    /// the consumer could never resume.
    private func check(
        _ portion: ArraySlice<ConsumerSubscription>, of resumption: Resumption, _ consumer: Consumer, _ turn: inout Turn
    ) {
        guard let sessionIndex = context.session(of: consumer) else {
            return consumer.steps.prepend(.registerSubscriptions(resumption, from: 0))
        }
        guard !addsToBacklog(portion, of: consumer) else { return close(consumer, because: .loopIsBehind, &turn) }
        for id in portion.lazy.map(\.id) {
            if id.group != nil { resumption.demand.groups.append(id) }
            guard countsAsAnnouncement(id, for: context.sessions[sessionIndex].principal) else { continue }
            resumption.demand.announcements += 1
            if id.filter.hasWildcard { resumption.demand.wildcards += 1 }
        }
        if portion.endIndex < resumption.decoder.subscriptions.count {
            consumer.steps.prepend(.checkSubscriptions(resumption, from: portion.endIndex))
        } else if let refusal = charge(resumption.demand, of: consumer, sessionIndex, at: turn.now.monotonic) {
            close(consumer, because: refusal, &turn)
        } else {
            consumer.steps.prepend(.registerSubscriptions(resumption, from: 0))
        }
    }

    /// Counts the demand of a resuming consumer towards its user's limits. Every refusal reports a brief overload, so
    /// the consumer keeps its state, and MQTT clients try again.
    private func charge(
        _ demand: Resumption.Demand, of consumer: Consumer, _ sessionIndex: SessionIndex, at now: MonotonicTime
    ) -> Refusal? {
        guard sharing.hasMemory(toAnnounce: demand.groups, of: consumer) else { return .shortOfMemory }
        guard context.admitJoins(demand.groups.count, of: sessionIndex, at: now),
            context.admitWildcards(demand.wildcards, of: sessionIndex, at: now)
        else { return .loopIsBehind }
        return context.admitAnnouncements(demand.announcements, of: sessionIndex) ? nil : .peerIsShortOfMemory
    }

    /// Whether a client's subscriptions need announcements, while too many of them are queued already.
    private func addsToBacklog(_ portion: ArraySlice<ConsumerSubscription>, of consumer: Consumer) -> Bool {
        consumer.connection != nil && context.hasControlBacklog(.announcements)
            && portion.contains { needsAnnouncement($0.id) }
    }

    /// Pauses a resuming consumer while too many announcements are queued. Its own subscriptions may have filled the
    /// queue, so the node refuses it only if the queue stays full.
    private func awaitRoomForAnnouncements(_ resumption: Resumption, of consumer: Consumer, _ turn: inout Turn) {
        let now: MonotonicTime = turn.now.monotonic
        let deadline: MonotonicTime = resumption.backlogDeadline ?? now + Self.backlogWait.limit
        guard now < deadline else { return close(consumer, because: .loopIsBehind, &turn) }
        resumption.backlogDeadline = deadline
        turn.schedule(.consumer(consumer.id, .steps), at: now + Self.backlogWait.interval)
    }

    /// Registers some stored subscriptions, and queues the searches for their unread messages.
    private func register(
        _ portion: ArraySlice<ConsumerSubscription>, of resumption: Resumption, _ consumer: Consumer, _ turn: inout Turn
    ) {
        let total: Int = resumption.decoder.subscriptions.count
        let isLarge = total * Session.subscriptionBytes > ConsumerLimits.smallBytes
        for subscription in portion {
            if !context.hasMemory(Session.subscriptionBytes), isLarge {
                return close(consumer, because: .shortOfMemory, &turn)
            }
            if let refusal = shapeRefusal(subscription.id, of: consumer) {
                return close(consumer, because: refusal, &turn)
            }
            guard register(subscription, of: consumer, privately: false, &turn) != nil else { continue }
            consumer.subscriptions.markStarted(subscription.id)
            if subscription.id.group == nil { consumer.steps.append(.scan(subscription.id.filter, .resume)) }
        }
        if portion.endIndex < total {
            consumer.steps.prepend(.registerSubscriptions(resumption, from: portion.endIndex))
        } else {
            consumer.steps.append(.finishOpening(resumption.opened))
        }
    }

    // MARK: Closing

    /// Closes a consumer. ``FinalSaves`` stores its final state and releases it, which can take several turns.
    ///
    /// - Parameter refusal: the error for the consumer's pending requests; nil if the consumer's connection has closed.
    func close(
        _ consumer: Consumer, expiry: Duration? = nil, keepsWill: Bool = true,
        because refusal: Refusal? = .unavailable("the consumer was closed, or another connection has opened it"),
        _ turn: inout Turn
    ) {
        if consumer.connection != nil, !consumer.isOutOfMemory { startPendingSubscriptions(consumer, &turn) }
        let release = FinalSaves.Release(
            key: consumer.key, address: consumer.address, expiry: expiry,
            keepsWill: keepsWill && consumer.isOpen && consumer.hasWill)
        // Skip the final save if the client closes with an expiry of 0, because the directory deletes the state.
        if consumer.isOpen, consumer.isDurable, expiry != .zero {
            finalSaves.save(consumer, then: release, &turn)
            if consumer.isInTakeoverGrace { finalSaves.prioritize(consumer.id) }
        } else {
            let deleted: ConsumerSnapshot? = deletedSnapshots.removeValue(forKey: consumer.id)
            let isOverloaded = refusal?.isBriefOverload == true || consumer.isOutOfMemory
            finalSaves.send(release, with: isOverloaded ? deleted : nil, &turn)
        }
        if let refusal {
            let pending = (consumer.saves?.value.requests ?? []) + consumer.steps.compactMap(\.request)
            refuse(consumer.openRequest.map { [$0] } ?? pending, of: consumer, because: refusal, &turn)
        }
        closedConsumers.removeSubscriptions(of: consumer, &turn)
        closedConsumers.stopReading(consumer, &turn)
        consumer.steps = []
        for deadline in ConsumerDeadline.allCases { turn.cancel(.consumer(consumer.id, deadline)) }
        consumers.remove(consumer, reopenDispatcherAfter: context.settings.groups.retryDelay, &turn)
    }

    /// Gives up a consumer that another connection wants. The consumer may be closing already. If it has a will, this
    /// waits for ``ConsumerLimits/takeoverGrace``, so that the client can still withdraw the will.
    func handOverSoon(_ id: ConsumerID, _ turn: inout Turn) {
        guard let consumer = consumers[id], consumer.isOpen, consumer.hasWill else { return handOver(id, &turn) }
        guard !consumer.isInTakeoverGrace else { return }
        consumer.isInTakeoverGrace = true
        turn.schedule(.consumer(id, .takeover), at: turn.now.monotonic + ConsumerLimits.takeoverGrace)
    }

    /// Gives up a consumer at once.
    func handOver(_ id: ConsumerID, _ turn: inout Turn) {
        if let consumer = consumers[id] { evict(consumer, &turn) }
        finalSaves.prioritize(id)
    }

    private func evict(_ consumer: Consumer, _ turn: inout Turn) {
        if consumer.isOpen { consumer.notify(.consumer(.takenOver), &turn) }
        close(consumer, &turn)
    }

    private func refuse(
        _ requests: [RequestReference], of consumer: Consumer, because refusal: Refusal, _ turn: inout Turn
    ) {
        guard let connection = consumer.connection else { return }
        for request in requests {
            context.sessions.completeConsumerReply(of: connection)
            turn.refuse(refusal, connection, request)
        }
    }

    /// Updates a session's consumer after the session's permissions have changed. If the session now belongs to a
    /// different user, it loses the consumer.
    func checkConsumer(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        guard let consumer = consumers[context.sessions[sessionIndex].connection],
            case .exclusive(let user, _) = consumer.key
        else { return }
        guard user.elementsEqual(context.sessions[sessionIndex].principal.user.utf8) else {
            return evict(consumer, &turn)
        }
        consumer.reader.rightsChangedAfter = context.topics.deliveredThrough
        let principal = context.sessions[sessionIndex].principal
        let ids: [ConsumerSubscription.ID] = Array(consumer.subscriptions.memberships.keys)
        // New rights must reach the groups even if a join would be refused. So stop a client that keeps changing them.
        if !ids.isEmpty, consumer.reportedPrincipal?.hasRights(of: principal) == false {
            let isAdmitted =
                !context.hasPresenceBacklog() && context.admitJoins(ids.count, of: sessionIndex, at: turn.now.monotonic)
            consumer.excessRightsChanges = isAdmitted ? 0 : consumer.excessRightsChanges + 1
            if consumer.excessRightsChanges > ConsumerLimits.excessRightsChanges { return evict(consumer, &turn) }
        }
        // A reload of the roles also leads here. It must not close a client whose token has stayed the same.
        let isUnchanged: Bool = consumer.isOpen && consumer.reportedPrincipal?.hasRights(of: principal) == true
        guard sharing.hasMemory(toAnnounce: ids, of: consumer) else {
            if !isUnchanged { evict(consumer, &turn) }
            return
        }
        for id in ids { sharing.announceMembership(id, of: consumer, &turn) }
        if consumer.isOpen { reportRights(of: consumer, &turn) }
    }

    /// Reports the rights of the consumer's session to the directory, if they have changed since the last report.
    private func reportRights(of consumer: Consumer, _ turn: inout Turn) {
        guard let principal = context.session(of: consumer).map({ context.sessions[$0].principal }),
            consumer.reportedPrincipal?.hasRights(of: principal) == false
        else { return }
        consumer.reportedPrincipal = principal
        turn.send(.rightsChanged(consumer.key, consumer.address, principal), toDirectoryOf: context.location.origin)
        consumer.saves?.value.noteProgress(&turn)
    }

    /// Adds subscriptions, which start to receive messages at once. The reply is sent only after the start position of
    /// each subscription has been saved and replicated.
    func subscribe(
        _ consumer: Consumer, to wanted: [ConsumerSubscription], _ reference: RequestReference,
        _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) throws(Refusal) {
        guard consumer.steps.count + wanted.count < ConsumerLimits.steps else { throw .rateLimited }
        // The new subscriptions must not receive messages that this node accepted earlier. So deliver those messages to
        // the existing subscribers first.
        context.deliverPending(&turn)
        var results: [(id: ConsumerSubscription.ID, result: Result<Bool, Refusal>)] = []
        for subscription in wanted {
            if let refusal = refusal(of: subscription, for: consumer, sessionIndex)
                ?? chargeRates(subscription.id, of: consumer, at: turn.now.monotonic)
            {
                monitoring.noteRefusal(of: subscription.id.filter, refusal, context.sessions[sessionIndex], &turn)
                results.append((subscription.id, .failure(refusal)))
            } else {
                let principal = context.sessions[sessionIndex].principal
                let isPrivate = context.access.hidesSubscribers(of: subscription.id.filter, from: principal)
                let isNew = start(subscription, of: consumer, privately: isPrivate, &turn)
                results.append((subscription.id, .success(isNew)))
            }
        }
        let bytes = wanted.reduce(reference.pendingBytes) { $0 + $1.id.pendingBytes }
        context.sessions[sessionIndex].deferConsumerReply(bytes: bytes)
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
        context.sessions[sessionIndex].deferConsumerReply(bytes: reference.pendingBytes + results.count)
        consumer.steps.append(.save(.reply(.unsubscribed(results), reference)))
        runSteps(of: consumer, &turn)
        consumerSender.serve(consumer, &turn)
    }

    private func refusal(of subscription: ConsumerSubscription, for consumer: Consumer, _ sessionIndex: SessionIndex)
        -> Refusal?
    {
        let (id, principal) = (subscription.id, context.sessions[sessionIndex].principal)
        let denial =
            if let name = id.filter.exact {
                context.access.refusal(
                    of: id.group == nil ? .read : .consume, on: name,
                    context.topics[name].map({ context.topics.readDefinition(of: $0) })
                        ?? authorizer.expectedDefinition(of: name, for: principal), for: principal)
            } else if id.group != nil { context.access.wildcardGroupRefusal(id.filter, for: principal) } else {
                context.access.wildcardRefusal(id.filter, for: principal)
            }
        if denial == nil, consumer.subscriptions[id] == nil, let refusal = overloadRefusal(of: id, principal) {
            return refusal
        }
        let limit = context.settings.connections.subscriptions - context.sessions[sessionIndex].subscriptions.count
        let refusal: Refusal? =
            denial ?? consumer.subscriptions.refusal(of: subscription, limit: limit, isStored: consumer.isDurable)
            ?? shapeRefusal(id, of: consumer) ?? sharing.membershipRefusal(id, of: consumer)
        guard refusal == nil, consumer.subscriptions[id] == nil else { return refusal }
        let isAdmitted = context.admitAnnouncements(countsAsAnnouncement(id, for: principal) ? 1 : 0, of: sessionIndex)
        return isAdmitted ? nil : .peerIsShortOfMemory
    }

    /// Counts a subscription that adds a group or a wildcard towards its user's rates. The refusal reports a brief
    /// overload, so MQTT clients try again.
    private func chargeRates(_ id: ConsumerSubscription.ID, of consumer: Consumer, at now: MonotonicTime) -> Refusal? {
        guard let sessionIndex = context.session(of: consumer), consumer.subscriptions[id] == nil else { return nil }
        let isWildcard =
            id.filter.hasWildcard && countsAsAnnouncement(id, for: context.sessions[sessionIndex].principal)
        let isAdmitted =
            context.admitJoins(id.group == nil ? 0 : 1, of: sessionIndex, at: now)
            && context.admitWildcards(isWildcard ? 1 : 0, of: sessionIndex, at: now)
        return isAdmitted ? nil : .loopIsBehind
    }

    private func overloadRefusal(of id: ConsumerSubscription.ID, _ principal: Principal) -> Refusal? {
        guard context.hasMemory(Session.subscriptionBytes) else { return .shortOfMemory }
        guard context.hasControlBacklog(.announcements) else { return nil }
        return countsAsAnnouncement(id, for: principal) ? .loopIsBehind : nil
    }

    /// Whether the limits on announcements apply to a subscription. If the client may not learn of other subscribers,
    /// the result does not depend on whether they use the same filter.
    private func countsAsAnnouncement(_ id: ConsumerSubscription.ID, for principal: Principal) -> Bool {
        needsAnnouncement(id) || context.access.hidesSubscribers(of: id.filter, from: principal)
    }

    /// Whether the other nodes may have to be told about a subscription.
    private func needsAnnouncement(_ id: ConsumerSubscription.ID) -> Bool {
        if id.group != nil { return true }
        if let name = id.filter.exact, context.topics[name]?.definition.durability == .disk { return false }
        return !context.subscriptions.isForwarded(id.filter)
    }

    private func shapeRefusal(_ id: ConsumerSubscription.ID, of consumer: Consumer) -> Refusal? {
        id.group == nil ? consumers.shapes.refusal(of: id.filter, for: consumer.key) : nil
    }

    /// Adds or replaces a subscription, and queues the steps that start it. Returns true if the subscription is new.
    ///
    /// - Parameter privately: see ``Subscriptions/holdInterest(in:privately:_:)``.
    @discardableResult private func start(
        _ subscription: ConsumerSubscription, of consumer: Consumer, privately: Bool, _ turn: inout Turn
    ) -> Bool {
        guard let registration = register(subscription, of: consumer, privately: privately, &turn) else { return false }
        let id = subscription.id
        if id.group != nil {
            consumer.steps.append(.awaitAdmission(id, until: turn.now.monotonic + ConsumerLimits.admissionWait))
        } else {
            if consumer.isDurable { consumer.steps.append(.scan(id.filter, .start)) }
            if consumer.subscriptions.holdsInterest(id.filter) { consumer.subscriptions.markUnconfirmed(id.filter) }
            consumer.steps.append(.awaitInterest(id.filter, registration.announcement))
        }
        return true
    }

    private struct Registration {
        /// The announcement that the other nodes have yet to confirm, if any.
        var announcement: InterestID?
    }

    /// Returns nil if the subscription replaces an existing one.
    private func register(
        _ subscription: ConsumerSubscription, of consumer: Consumer, privately: Bool, _ turn: inout Turn
    ) -> Registration? {
        guard consumer.subscriptions.insert(subscription) else { return nil }
        guard subscription.id.group == nil else {
            sharing.announceMembership(subscription.id, of: consumer, &turn)
            return Registration()
        }
        consumers.add(subscription.id.filter, of: consumer)
        let announcement = holdInterest(in: subscription.id.filter, for: consumer, privately: privately, &turn)
        closedConsumers.removeNextFilter(&turn)
        return Registration(announcement: announcement)
    }

    /// Asks the other nodes to forward the messages that match a filter. Does nothing if the filter names a single
    /// on-disk topic, because on-disk topics are replicated to every node anyway.
    ///
    /// - Returns: the announcement that the other nodes have yet to confirm, if any.
    @discardableResult func holdInterest(
        in filter: TopicFilter, for consumer: Consumer, privately: Bool = false, _ turn: inout Turn
    ) -> InterestID? {
        guard filter.exact.flatMap({ context.topics[$0] })?.definition.durability != .disk,
            consumer.subscriptions.addInterest(filter),
            let announcement = context.subscriptions.holdInterest(in: filter, privately: privately, &turn)
        else { return nil }
        context.subscriptions.wait(consumer.id, for: announcement)
        return announcement
    }

    /// Returns whether the subscription existed.
    @discardableResult private func removeSubscription(
        _ id: ConsumerSubscription.ID, of consumer: Consumer, _ turn: inout Turn
    ) -> Bool {
        guard let removed = consumer.subscriptions.remove(id) else { return false }
        if removed.holdsInterest { context.subscriptions.releaseInterest(in: id.filter, &turn) }
        if let membership = removed.membership { consumers.groups.withdraw(membership, &turn) }
        guard id.group == nil else { return true }
        consumers.remove(id.filter, of: consumer)
        // Removing the filter has invalidated every entry in this cache. Clear the cache to free its memory.
        context.topics.withoutLiveConsumers = [:]
        consumer.steps.append(.scan(id.filter, .forget))
        return true
    }

    // MARK: Steps

    /// Runs a consumer's queued steps. Stops when a step must wait, or when the work limit for one iteration of the
    /// event loop is reached.
    func runSteps(of consumer: Consumer, _ turn: inout Turn) {
        guard !consumer.isOutOfMemory else { return }
        guard turn.queuedStepBudget > 0 else {
            return turn.schedule(.consumer(consumer.id, .steps), at: turn.now.monotonic + TopicWork.pause)
        }
        var budget = context.settings.topics.perTurn
        defer { turn.queuedStepBudget -= context.settings.topics.perTurn - budget }
        while budget > 0, let step = consumer.steps.popFirst() {
            switch step {
            case .scan(let filter, let scan, let last):
                let before = consumer.reader.byteCount
                budget -= self.scan(filter, scan, after: last, limit: budget, consumer, &turn)
                checkGrowth(of: consumer, from: before, scanning: filter, &turn)
            case .awaitInterest(let filter, let announcement):
                guard consumer.subscriptions.holdsInterest(filter) else { break }
                let isPending: Bool = announcement.map { context.subscriptions.isPending($0) } ?? false
                if isPending || !context.subscriptions.isForwarded(filter) { return consumer.steps.prepend(step) }
                consumer.subscriptions.markConfirmed(filter)
            case .awaitAdmission(let id, let deadline):
                guard consumer.subscriptions.isStarting(id) else { break }
                guard deadline <= turn.now.monotonic else {
                    consumer.steps.prepend(step)
                    return turn.schedule(.consumer(consumer.id, .steps), at: deadline)
                }
                let reason =
                    "the group could not start: it needs a majority of the nodes, room for its position, "
                    + "and a user who is within the rate limit for starting groups"
                fail(id, of: consumer, because: .unavailable(reason), &turn)
            case .decode(let resumption): budget -= decode(resumption, of: consumer, limit: budget, &turn)
            case .checkSubscriptions(let resumption, let start):
                let portion = resumption.subscriptions(from: start, limit: budget)
                check(portion, of: resumption, consumer, &turn)
                budget -= portion.count
            case .registerSubscriptions(let resumption, let start):
                let portion = resumption.subscriptions(from: start, limit: budget)
                guard !addsToBacklog(portion, of: consumer) else {
                    consumer.steps.prepend(step)
                    return awaitRoomForAnnouncements(resumption, of: consumer, &turn)
                }
                resumption.backlogDeadline = nil
                register(portion, of: resumption, consumer, &turn)
                budget -= portion.count
            case .finishOpening(let opened): finishOpening(consumer, as: opened, &turn)
            case .finishSubscribing(let entries, let reference):
                let results = entries.map { id, result in
                    consumer.subscriptions.removeFailure(of: id).map { .failure($0) } ?? result
                }
                saver.save(consumer, then: .reply(.subscribed(results), reference), &turn)
            case .save(let action): saver.save(consumer, then: action, &turn)
            }
            budget -= 1
        }
        guard !consumer.steps.isEmpty else {
            // Replace the empty queue to free its memory. Otherwise it would keep its peak capacity.
            consumer.steps = []
            return
        }
        turn.schedule(.consumer(consumer.id, .steps), at: turn.now.monotonic + TopicWork.pause)
    }

    /// Refuses the request that has caused a scan, if the node has no memory for the topics that the scan finds.
    ///
    /// - Parameter before: the size of the consumer's reader before the last part of the scan, in bytes.
    private func checkGrowth(of consumer: Consumer, from before: Int, scanning filter: TopicFilter, _ turn: inout Turn)
    {
        let bytes = consumer.reader.byteCount
        guard bytes > before, !context.hasMemory(bytes - before), bytes > ConsumerLimits.smallBytes else { return }
        guard consumer.isOpen else { return close(consumer, because: .shortOfMemory, &turn) }
        // Failing would delete a group. `GroupMemoryLimiter` limits the cursors of an open group instead.
        let id = ConsumerSubscription.ID(filter)
        if !consumer.key.isGroup, consumer.subscriptions[id] != nil {
            fail(id, of: consumer, because: .shortOfMemory, &turn)
        }
    }

    /// Starts the pending subscriptions of a closing consumer, so that they are saved with the consumer. A subscription
    /// can still be pending if the client subscribed and then disconnected without waiting for the reply.
    ///
    /// To keep the event loop responsive, all closing consumers share ``ClosedConsumers/nameBudget``. This method
    /// starts nothing once that is used up, or while the node has no memory for new subscriptions.
    private func startPendingSubscriptions(_ consumer: Consumer, _ turn: inout Turn) {
        guard consumer.isDurable, !consumer.steps.isEmpty, context.hasMemory(Session.subscriptionBytes) else { return }
        for step in consumer.steps {
            let budget: Int = closedConsumers.nameBudget
            guard budget > 0 else { return }
            if case .awaitAdmission(let id, _) = step {
                consumer.subscriptions.markStarted(id)
                closedConsumers.charge(names: 1, &turn)
            }
            guard case .scan(let filter, .start, let last) = step else { continue }
            let count: Int = scan(filter, .start, after: last, limit: budget, consumer, &turn)
            // A scan takes time even if it finds no names, especially if the filter has many levels.
            closedConsumers.charge(names: count + 1 + filter.memorySize / 64, &turn)
        }
    }

    private func finishOpening(_ consumer: Consumer, as opened: OpenedConsumer, _ turn: inout Turn) {
        if case .group(let filter, _) = consumer.key {
            context.deliverPending(&turn)
            let subscription = ConsumerSubscription(.init(filter), guarantee: .atLeastOnce)
            start(subscription, of: consumer, privately: filter.hasWildcard, &turn)
            consumer.steps.append(.save(.admitMembers))
        }
        consumer.stage = .open
        deletedSnapshots[consumer.id] = nil
        reportRights(of: consumer, &turn)
        // The queued deliveries are about to be sent, but the saved state of the consumer lists them as "not yet sent".
        // So arrange to save the consumer again.
        if consumer.window.hasQueued { consumer.saves?.value.noteProgress(&turn) }
        if let request = consumer.openRequest.take() { saver.run(.reply(.opened(opened), request), consumer, &turn) }
        consumerSender.serve(consumer, &turn)
    }

    /// Visits the next batch of topics that match a filter. If more topics remain, queues another step for them.
    /// Returns how many names were checked.
    private func scan(
        _ filter: TopicFilter, _ scan: ConsumerStep.Scan, after last: TopicName?, limit: Int, _ consumer: Consumer,
        _ turn: inout Turn
    ) -> Int {
        let id = ConsumerSubscription.ID(filter)
        guard scan != .start || consumer.subscriptions.isStarting(id) else { return 0 }
        let portion = context.topics.portion(matching: filter, after: last, limit: limit)
        consumer.count(steps: portion.count, &turn)
        if scan == .resume { closedConsumers.endBacklogs(upTo: portion.count) }
        for name in portion.names {
            guard let topic = context.topics.index(of: name) else { continue }
            switch scan {
            case .start:
                guard consumer.key.isGroup || loader.mayRead(topic, consumer) else { continue }
                consumer.reader.advance(to: context.topics[topic].delivered, in: name)
            case .resume: consumer.reader.catchUp(in: name)
            case .forget:
                if !consumer.subscriptions.hasMatch(for: name) { consumer.forget(name, &context.topics, &turn) }
            }
        }
        memoryLimiter.limitMemory(of: consumer, &turn)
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
