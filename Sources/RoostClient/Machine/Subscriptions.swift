import JSON

/// Maps the application's subscribers to subscriptions on the node.
///
/// Each `subscribe` call of the application creates a *subscriber*. All subscribers of the same topic or wildcard share
/// one *subscription* on the node. Two subscriptions *overlap* if they may match the same topic, such as `orders/new`
/// and `orders/+`.
///
/// For each topic, the node keeps only one read position for the whole connection. If a new subscriber moved that
/// position to its own cursor, the other subscribers could miss messages. So the client resubscribes from the earliest
/// cursor of any subscriber. Each subscriber skips the messages that it has already received.
struct Subscriptions {
    /// The maximum number of attempts to resume after a temporary error, for example if the node does not know the
    /// topic yet. The client tries twice per second.
    static let maxResumeAttempts = 60
    /// A value for `since` that starts after the newest message of each topic.
    private static let afterNewest: JSONValue = ["time": "9999-01-01T00:00:00Z"]
    /// Errors after which the client tries again to resume a subscription.
    static let transientErrors: Set<RoostError.Code> = [
        .topicNotFound, "RATE_LIMIT_EXCEEDED", "INTERNAL_ERROR", "NOT_REPLICATED", .timeout,
    ]

    /// Whether any failed resume or presence request is waiting for a retry.
    private(set) var hasPendingRetries = false
    private var subscribers: [SubscriberID: Subscriber] = [:]
    private var subscriptions: [String: ServerSubscription] = [:]
    private var wildcards: [String] = []
    private var lastNumber = 0
    private var copies = RecentMessages<Copies>()
    /// Subscribers that are waiting to start. A subscriber cannot start while an overlapping subscription has a request
    /// in flight or queued.
    private var queuedSubscribers: [SubscriberID] = []
    /// Subscribers that receive no messages for now, because the application reads too slowly. They rejoin their
    /// subscription when the application has caught up.
    private var paused: [SubscriberID] = []
    /// Subscriptions that are waiting for their turn to be resumed. If two subscriptions can match the same topic, the
    /// client resumes them one at a time. The order matters, because each request moves the topic's read position on
    /// the node. If the client sent both requests at once, the node could process them in either order.
    private var queuedResumes: [String] = []
    /// The subscriptions whose messages the client ignores until it has subscribed again from the correct position.
    ///
    /// The node keeps only one read position for subscribers that share a topic. A new subscriber with its own cursor
    /// can move that position, which is then wrong for the others.
    private var repositioned: Set<String> = []

    private var subscriptionsInOrder: [ServerSubscription] { subscriptions.values.sorted { $0.number < $1.number } }

    // MARK: API calls

    /// Adds a subscriber. Returns an error if that is not possible.
    mutating func add(_ id: SubscriberID, _ subscriber: Subscriber, _ context: inout MachineContext) -> RoostError? {
        let topic = subscriber.topic
        if let error = RoostError(commaIn: topic) { return error }
        let subscription = subscriptions[topic]
        let isSubscribed = subscription != nil || paused.contains { subscribers[$0]?.topic == topic }
        if subscription?.group != nil || (subscriber.options.group != nil && isSubscribed) {
            return RoostError(.alreadySubscribed, "A queue group on \(topic) needs its own client.")
        }
        subscribers[id] = subscriber
        addToSubscription(id)
        queuedSubscribers.append(id)
        sendQueuedSubscribes(&context)
        return nil
    }

    /// Removes a subscriber. `error` is the reason, or `nil` if the application unsubscribed.
    mutating func remove(_ id: SubscriberID, _ error: RoostError?, _ context: inout MachineContext) {
        guard let subscriber = subscribers.removeValue(forKey: id) else { return }
        paused.removeAll { $0 == id }
        queuedSubscribers.removeAll { $0 == id }
        let position = subscriptions[subscriber.topic]?.subscribers.firstIndex(of: id)
        if let position { subscriptions[subscriber.topic]?.subscribers.remove(at: position) }
        context.reportEnd(id, error)
        if position != nil { subscriberLeft(subscriber.topic, &context) }
    }

    mutating func endAll(_ context: inout MachineContext) {
        for subscription in subscriptionsInOrder { end(subscription.topic, nil, &context) }
        for id in paused { remove(id, nil, &context) }
    }

    /// Pauses delivery to a slow reader. `unpause` later resumes from the same cursor.
    mutating func pause(_ id: SubscriberID, _ context: inout MachineContext) {
        guard let subscriber = subscribers[id], !subscriber.isPaused else { return }
        subscribers[id]?.isPaused = true
        queuedSubscribers.removeAll { $0 == id }
        // If the subscriber uses presence, keep its subscription open. Unsubscribing would remove this client from the
        // topic's member list.
        if subscriber.options.presence || paused.contains(id) { return }
        subscribers[id]?.isLive = false
        paused.append(id)
        subscriptions[subscriber.topic]?.subscribers.removeAll { $0 == id }
        subscriberLeft(subscriber.topic, &context)
    }

    /// Resumes delivery to a paused subscriber after the application has caught up.
    mutating func unpause(_ id: SubscriberID, _ context: inout MachineContext) {
        guard subscribers[id]?.isPaused == true else { return }
        subscribers[id]?.isPaused = false
        subscribers[id]?.isLive = false
        queuedSubscribers.append(id)
        sendQueuedSubscribes(&context)
    }

    /// Stores this client's presence state for a topic. Returns true if the subscription is not active yet. In that
    /// case, the state is sent when the subscription becomes active.
    mutating func storePresence(_ state: JSONValue, in topic: String) -> Bool {
        guard let subscription = subscriptions[topic] else { return false }
        subscriptions[topic]?.presence.state = state
        return !subscription.subscribers.contains { subscribers[$0]?.isLive == true }
    }

    // MARK: The connection

    /// Resumes all subscriptions on a new connection.
    mutating func connected(_ context: inout MachineContext) {
        repositioned = []
        queuedResumes = []
        // Subscribers that have a cursor need not stay in the queue, because the call to `resume` below starts them.
        // Paused subscribers do stay.
        queuedSubscribers.removeAll { !paused.contains($0) && subscribers[$0]?.hasCursor == true }
        let known = Set(queuedSubscribers)
        for subscription in subscriptionsInOrder {
            subscriptions[subscription.topic]?.isBusy = false
            subscriptions[subscription.topic]?.sentOptions = nil
            subscriptions[subscription.topic]?.resumeAttempts = 0
            queuedSubscribers += subscription.subscribers.filter {
                subscribers[$0]?.hasCursor == false && !known.contains($0)
            }
        }
        for subscription in subscriptionsInOrder where hasCursor(subscription.topic) {
            resume(subscription.topic, &context)
        }
        sendQueuedSubscribes(&context)
    }

    mutating func disconnected() {
        for id in subscribers.keys { subscribers[id]?.isLive = false }
    }

    /// Retries failed resumes and presence requests. Called twice per second.
    mutating func retryResumes(_ context: inout MachineContext) {
        hasPendingRetries = false
        for subscription in subscriptionsInOrder where subscriptions[subscription.topic]?.isRetryPending == true {
            resume(subscription.topic, &context)
        }
        for subscription in subscriptionsInOrder where subscription.presence.isRetryPending {
            guard subscription.subscribers.contains(where: { subscribers[$0]?.isLive == true }) else { continue }
            if subscription.presence.listRequest == nil {
                syncPresence(subscription.topic, &context)
            } else {
                hasPendingRetries = true
            }
        }
    }

    // MARK: Frames

    mutating func received(_ event: Event, _ context: inout MachineContext) {
        if event.group != nil {
            for id in subscriptions[event.topic]?.subscribers ?? [] { context.deliver(id, .event(event)) }
            return
        }
        for id in receivers(of: event.topic) {
            guard case .new(let gap, let shouldDeliver)? = subscribers[id]?.recordEvent(event, &copies) else {
                continue
            }
            if let gap { context.deliver(id, .gap(gap)) }
            if shouldDeliver {
                context.deliver(id, .event(event))
            } else {
                context.deliver(id, .cursorUpdated(.advanced([event.topic: [event.partition: event.offset]])))
            }
        }
    }

    mutating func receivedCursor(_ frame: JSONView, _ context: inout MachineContext) {
        guard let topic = frame["topic"]?.string, let cursor = frame["cursor"]?.offsets else { return }
        for id in receivers(of: topic) { advance(id, [topic: cursor], &context) }
    }

    mutating func receivedGap(_ frame: JSONView, _ context: inout MachineContext) {
        guard let topic = frame["topic"]?.string, let partition = frame["partition"]?.string,
            let first = frame["from"]?.unsigned, let last = frame["to"]?.unsigned
        else { return }
        for id in receivers(of: topic) {
            let lastOffset = subscribers[id]?.offset(topic, partition) ?? 0
            guard last > lastOffset else { continue }
            subscribers[id]?.advance(topic, to: [partition: last])
            let reason = frame["reason"]?.string ?? ""
            context.deliver(
                id,
                .gap(
                    Gap(
                        topic: topic, partition: partition, reason: reason, first: max(first, lastOffset + 1),
                        last: last)))
        }
    }

    /// Handles a node's notice that it has stopped sending a topic's messages. This affects the subscription to that
    /// topic and all wildcard subscriptions that match it.
    mutating func receivedUnsubscribed(_ frame: JSONView, _ context: inout MachineContext) {
        guard let topic = frame["topic"]?.string else { return }
        let error = RoostError(frame)
        if error.code == "INTERNAL_ERROR" {
            // The node could not read the next messages. The client subscribes again to get them.
            for affected in subscriptions[topic]?.group == nil ? overlapping(topic) : [topic] {
                let isBusy = subscriptions[affected]?.isBusy ?? false
                subscriptions[affected]?.isRetryPending = !isBusy
            }
            hasPendingRetries = true
            return
        }
        for id in wildcards.flatMap({ subscriptions[$0]?.subscribers ?? [] }) {
            for update in subscribers[id]?.markTopicDeleted(topic, at: context.now) ?? [] {
                context.deliver(id, .cursorUpdated(update))
            }
        }
        // If a request for this subscription is in flight, do not end the subscription yet. The response will show
        // whether the topic is still available.
        if let subscription = subscriptions[topic], !subscription.isBusy {
            end(topic, error, &context)
        } else if error.code == "CONNECTION_LIMIT" {
            context.reportError(error)
        }
    }

    mutating func receivedPresence(_ frame: JSONView, _ context: inout MachineContext) {
        guard let topic = frame["topic"]?.string, let subscription = subscriptions[topic],
            subscription.presence.listRequest == nil,
            let event = frame["event"]?.string, let data = frame["data"]
        else { return }
        if event != "count", subscription.presence.isCountOnly { return syncPresence(topic, &context) }
        guard
            let presence = subscriptions[topic]?.presence.update(
                event, data, previousSessions: context.previousSessions)
        else { return }
        deliverToAll(topic, .presence(presence), &context)
    }

    mutating func receivedTyping(_ frame: JSONView, _ context: inout MachineContext) {
        guard let topic = frame["topic"]?.string, let data = frame["data"] else { return }
        subscriptions[topic]?.presence.setTyping(data, isTyping: frame["event"]?.string == "start")
        if let subscription = subscriptions[topic] {
            deliverToAll(topic, .typing(subscription.presence.typists), &context)
        }
    }

    /// Passes a request to this client's responder.
    func receivedRequest(_ frame: JSONView, _ context: inout MachineContext) {
        let subscription = frame["topic"]?.string.flatMap { subscriptions[$0] }
        guard let responder = subscription?.subscribers.first(where: { subscribers[$0]?.options.respond == true })
        else { return }
        context.addEffect(.respond(responder, frame, connection: context.connectionNumber))
    }

    /// Returns the subscribers that currently receive messages of a topic.
    private func receivers(of topic: String) -> [SubscriberID] {
        if !repositioned.isEmpty, repositioned.contains(where: { topicMatches($0, topic) }) { return [] }
        var found = subscriptions[topic]?.subscribers ?? []
        for wildcard in wildcards where wildcard != topic && topicMatches(wildcard, topic) {
            found += subscriptions[wildcard]?.subscribers ?? []
        }
        return found.filter { id in subscribers[id].map { $0.isLive && !$0.isPaused } ?? false }
    }

    // MARK: Requests to the node

    private func hasCursor(_ topic: String) -> Bool {
        subscriptions[topic]?.subscribers.contains { subscribers[$0]?.hasCursor == true } ?? false
    }

    private mutating func addToSubscription(_ id: SubscriberID) {
        guard let subscriber = subscribers[id] else { return }
        let topic = subscriber.topic
        if subscriptions[topic] == nil {
            lastNumber += 1
            subscriptions[topic] = ServerSubscription(number: lastNumber, topic: topic, group: subscriber.options.group)
            if isWildcard(topic) { wildcards.append(topic) }
        }
        if subscriptions[topic]?.subscribers.contains(id) == false { subscriptions[topic]?.subscribers.append(id) }
    }

    /// Updates a subscription after a subscriber has left. Unsubscribes on the node if no subscribers remain.
    private mutating func subscriberLeft(_ topic: String, _ context: inout MachineContext) {
        guard let subscription = subscriptions[topic] else { return }
        guard subscription.subscribers.isEmpty else { return resubscribeIfOptionsChanged(topic, &context) }
        subscriptions[topic] = nil
        wildcards.removeAll { $0 == topic }
        queuedResumes.removeAll { $0 == topic }
        if subscription.sentOptions != nil, context.isConnected {
            context.sendInternal("unsubscribe", ["topicName": JSONValue(stringLiteral: topic)])
        }
        let wasRepositioned = repositioned.remove(topic) != nil
        if wasRepositioned || subscription.isBusy { resumeOverlapping(topic, &context) }
        sendQueuedSubscribes(&context)
    }

    /// Ends a subscription and all of its subscribers, without sending an unsubscribe request.
    private mutating func end(_ topic: String, _ error: RoostError?, _ context: inout MachineContext) {
        subscriptions[topic]?.isEnding = true
        subscriptions[topic]?.sentOptions = nil
        for id in subscriptions[topic]?.subscribers ?? [] { remove(id, error, &context) }
    }

    /// Sends the queued subscribe requests, starting with those that resume a subscription. A request stays in the
    /// queue while another request for overlapping topics is in flight.
    private mutating func sendQueuedSubscribes(_ context: inout MachineContext) {
        guard context.isConnected else { return }
        for topic in queuedResumes where queuedResumes.contains(topic) { resume(topic, &context) }
        for id in queuedSubscribers {
            guard queuedSubscribers.contains(id), let topic = subscribers[id]?.topic else { continue }
            let isBlocked = overlapping(topic).contains { each in
                subscriptions[each].map { $0.isBusy || $0.isRetryPending || queuedResumes.contains(each) } ?? false
            }
            if isBlocked { continue }
            queuedSubscribers.removeAll { $0 == id }
            startSubscriber(id, &context)
        }
    }

    private mutating func startSubscriber(_ id: SubscriberID, _ context: inout MachineContext) {
        guard let subscriber = subscribers[id] else { return }
        let topic = subscriber.topic
        paused.removeAll { $0 == id }
        addToSubscription(id)
        if subscriber.hasCursor { return resume(topic, &context) }
        let isShared = subscriber.options.group == nil && !overlappingSubscribers(topic).isEmpty
        var since = subscriber.options.since
        // Without `since`, the node would return the shared read position, which may be far back in the history.
        if isShared, since == nil { since = Self.afterNewest }
        sendSubscribe(topic, since: since, .start(id, isShared: isShared), &context)
    }

    /// Called after a subscriber has unsubscribed from `topic`. Subscribes again to every topic or wildcard that
    /// overlaps with `topic`.
    ///
    /// This is necessary because the node keeps only one read position for overlapping subscriptions. The departed
    /// subscriber may have moved that position. Subscribing again resets it to the earliest cursor of the remaining
    /// subscribers.
    private mutating func resumeOverlapping(_ topic: String, _ context: inout MachineContext) {
        guard context.isConnected else { return }
        for each in overlapping(topic).filter(hasCursor) {
            repositioned.insert(each)
            resume(each, &context)
        }
    }

    /// Subscribes to a topic again. Several subscribers in this client may need the topic's messages. The subscription
    /// starts from the earliest of their cursors, so that no subscriber misses a message.
    private mutating func resume(_ topic: String, _ context: inout MachineContext) {
        subscriptions[topic]?.isRetryPending = false
        queuedResumes.removeAll { $0 == topic }
        guard hasCursor(topic), let subscription = subscriptions[topic] else {
            // There is nothing to resume: the subscription has ended, or none of its subscribers has a cursor.
            if repositioned.remove(topic) != nil { resumeOverlapping(topic, &context) }
            return sendQueuedSubscribes(&context)
        }
        if subscription.isBusy || overlapping(topic).contains(where: { subscriptions[$0]?.isBusy == true }) {
            queuedResumes.append(topic)
            return
        }
        sendSubscribe(topic, since: subscription.group == nil ? earliestCursor(topic) : nil, .resume, &context)
    }

    /// Sends a subscribe request. If the subscription ends before the response arrives, the response is ignored.
    private mutating func sendSubscribe(
        _ topic: String, since: JSONValue?, _ purpose: SubscriptionRequest.Purpose, _ context: inout MachineContext
    ) {
        guard let subscription = subscriptions[topic] else { return }
        let options = Array(subscribeOptions(topic).view.bytes)
        subscriptions[topic]?.isBusy = true
        subscriptions[topic]?.sentOptions = options
        let request = SubscriptionRequest(topic: topic, subscriptionNumber: subscription.number, purpose: purpose)
        context.sendInternal(
            "subscribe", subscribeOptions(topic, since: since), for: .subscription(request),
            failedAttempts: subscription.failedAttempts)
    }

    mutating func receivedResponse(
        to request: SubscriptionRequest, _ outcome: Result<JSONView?, RoostError>, failedAttempts: Int,
        _ context: inout MachineContext
    ) {
        let topic = request.topic
        guard subscriptions[topic]?.number == request.subscriptionNumber else { return }
        subscriptions[topic]?.isBusy = false
        if case .failure(let error) = outcome, error.code == .disconnected, failedAttempts > 0 {
            subscriptions[topic]?.failedAttempts = failedAttempts
            if failedAttempts >= Outbox.maxAttempts { end(topic, error, &context) }
            return  // the request is retried on the next node
        }
        subscriptions[topic]?.failedAttempts = 0
        guard context.isConnected else { return }
        switch (request.purpose, outcome) {
        case (.start(let id, _), .failure(let error)): remove(id, error, &context)
        case (.start(let id, let isShared), .success(let data)):
            subscribeSucceeded(id, topic, isShared: isShared, data, &context)
        case (.resume, .failure(let error)): resumeFailed(topic, error, &context)
        case (.resume, .success(let data)): resumeSucceeded(topic, data, &context)
        }
        if subscriptions[topic]?.number == request.subscriptionNumber { resubscribeIfOptionsChanged(topic, &context) }
        sendQueuedSubscribes(&context)
    }

    private mutating func subscribeSucceeded(
        _ id: SubscriberID, _ topic: String, isShared: Bool, _ data: JSONView?, _ context: inout MachineContext
    ) {
        guard subscriptions[topic]?.subscribers.contains(id) == true else { return resumeOverlapping(topic, &context) }
        setStartCursor(id, cursors(data, topic), data, &context)
        guard isShared else { return markLive(topic, &context) }
        repositioned.insert(topic)
        resume(topic, &context)
    }

    private mutating func setStartCursor(
        _ id: SubscriberID, _ cursors: [String: Offsets], _ data: JSONView?, _ context: inout MachineContext
    ) {
        guard subscribers[id] != nil else { return }
        advance(id, cursors, &context)
        subscribers[id]?.hasCursor = true
        deliverRecoveryStatus(id, data, &context)
    }

    private mutating func resumeFailed(_ topic: String, _ error: RoostError, _ context: inout MachineContext) {
        guard hasCursor(topic) else { return resume(topic, &context) }
        if error.code == "CURSOR_TOO_OLD", dropExpiredOffsets(topic, error, &context) { return resume(topic, &context) }
        subscriptions[topic]?.resumeAttempts += 1
        guard Self.transientErrors.contains(error.code), let subscription = subscriptions[topic],
            subscription.resumeAttempts < Self.maxResumeAttempts
        else {
            return end(topic, error, &context)
        }
        subscriptions[topic]?.isRetryPending = true
        hasPendingRetries = true
    }

    private mutating func resumeSucceeded(_ topic: String, _ data: JSONView?, _ context: inout MachineContext) {
        if queuedResumes.contains(topic) { return }  // this response is outdated: another resume follows
        repositioned.remove(topic)
        subscriptions[topic]?.resumeAttempts = 0
        let cursors = cursors(data, topic)
        for id in subscriptions[topic]?.subscribers ?? []
        where context.pendingSubscribes[id] == nil && !queuedSubscribers.contains(id) {
            for (topic, cursor) in cursors {
                if subscribers[id]?.resetTableCursor(topic, at: cursor) == true {
                    context.deliver(id, .cursorUpdated(.replaced(topic: topic, cursor)))
                    continue
                }
                // These subscribers share one response, but each may have read up to a different offset. So ignore the
                // ordinary offsets in the response's cursor. Apply only the entries that mark a partition as fully read
                // (`Offsets.complete`), because they hold for all subscribers.
                let complete = cursor.filter { $0.value == Offsets.complete }
                if !complete.isEmpty { advance(id, [topic: complete], &context) }
            }
            deliverRecoveryStatus(id, data, &context)
        }
        markLive(topic, &context)
    }

    /// Returns the cursors in a response, by topic.
    private func cursors(_ data: JSONView?, _ topic: String) -> [String: Offsets] {
        guard let cursor = data?["cursor"] else { return isWildcard(topic) ? [:] : [topic: [:]] }
        guard isWildcard(topic) else { return [topic: cursor.offsets] }
        return Dictionary(cursor.members().map { ($0.key, $0.value.offsets) }) { first, _ in first }
    }

    private mutating func advance(_ id: SubscriberID, _ cursors: [String: Offsets], _ context: inout MachineContext) {
        for (topic, cursor) in cursors { subscribers[id]?.advance(topic, to: cursor) }
        context.deliver(id, .cursorUpdated(.advanced(cursors)))
    }

    private func deliverRecoveryStatus(_ id: SubscriberID, _ data: JSONView?, _ context: inout MachineContext) {
        let missed = data?["missed"]?.integer.map(Int.init) ?? 0
        context.deliver(id, .resumed(isRecovered: data?["recovered"]?.bool ?? true, missed: missed))
    }

    /// Marks the subscribers as active, and completes their `subscribe` calls. Skips subscribers that are still waiting
    /// to start.
    private mutating func markLive(_ topic: String, _ context: inout MachineContext) {
        var wantsPresence = false
        for id in subscriptions[topic]?.subscribers ?? [] {
            guard let subscriber = subscribers[id] else { continue }
            wantsPresence = wantsPresence || subscriber.options.presence
            guard subscriber.hasCursor, !queuedSubscribers.contains(id) else { continue }
            subscribers[id]?.isLive = true
            context.resolveSubscribe(id)
        }
        if wantsPresence { syncPresence(topic, &context) }
    }

    /// Subscribes again if the combined options of the subscribers have changed.
    private mutating func resubscribeIfOptionsChanged(_ topic: String, _ context: inout MachineContext) {
        guard let subscription = subscriptions[topic], context.isConnected, !subscription.isEnding, !subscription.isBusy
        else { return }
        let hasCursor = hasCursor(topic)
        if subscription.isRetryPending && hasCursor { return }
        if subscription.isRetryPending
            || (hasCursor && subscription.sentOptions != Array(subscribeOptions(topic).view.bytes))
        {
            resume(topic, &context)
        }
    }

    /// Returns the options for a subscribe request. They combine the needs of all subscribers that share the
    /// subscription.
    private func subscribeOptions(_ topic: String, since: JSONValue? = nil) -> JSONValue {
        let allOptions = subscriptions[topic]?.subscribers.compactMap { subscribers[$0]?.options } ?? []
        return JSONValue { writer in
            writer.beginObject()
            writer.key("topicName")
            writer.string(topic)
            if let since {
                writer.key("since")
                writer.raw(since.view.bytes)
            }
            if let first = allOptions.first, let group = first.group {
                writer.key("group")
                writer.string(group)
                writer.key("ack")
                writer.bool(first.acknowledges)
                if let timeout = first.acknowledgementTimeout {
                    writer.key("ackTimeout")
                    writer.integer(timeout.wholeMilliseconds)
                }
            } else if let first = allOptions.first {
                if !first.filters.isEmpty, allOptions.allSatisfy({ $0.filters == first.filters }) {
                    writer.key("filters")
                    writer.beginObject()
                    for (key, value) in first.filters.sorted(by: { $0.key < $1.key }) {
                        writer.key(key)
                        writer.raw(value.view.bytes)
                    }
                    writer.endObject()
                }
                if allOptions.contains(where: \.presence) {
                    writer.key("presence")
                    writer.bool(true)
                }
                if allOptions.contains(where: \.respond) {
                    writer.key("respond")
                    writer.bool(true)
                }
            }
            writer.endObject()
        }
    }

    /// Returns the subscriptions that may receive the same messages as `topic`, which is a topic name or a filter with
    /// wildcards. The result includes the subscription to `topic` itself. Subscriptions of queue groups are left out.
    private func overlapping(_ topic: String) -> [String] {
        let candidates: [String]
        let isWildcardTopic = isWildcard(topic)
        if isWildcardTopic {
            candidates = subscriptionsInOrder.map(\.topic)
        } else {
            candidates = (subscriptions[topic] == nil ? [] : [topic]) + wildcards
        }
        return candidates.filter { other in
            subscriptions[other]?.group == nil
                && (isWildcardTopic && isWildcard(other) || topicMatches(topic, other) || topicMatches(other, topic))
        }
    }

    /// Returns the subscribers that may receive the same messages as a subscriber to `topic`. Leaves out those that
    /// have no cursor yet.
    private func overlappingSubscribers(_ topic: String) -> [SubscriberID] {
        overlapping(topic).flatMap { subscriptions[$0]?.subscribers ?? [] }.filter {
            subscribers[$0]?.hasCursor == true
        }
    }

    /// Returns the earliest cursor among the subscribers that receive a topic. If `filter` is a wildcard, returns one
    /// cursor for each matching topic.
    private func earliestCursor(_ filter: String) -> JSONValue {
        let candidates = overlappingSubscribers(filter).compactMap { subscribers[$0] }
        func earliest(_ topic: String) -> Offsets {
            let cursors = candidates.filter { topicMatches($0.topic, topic) }.map { $0.cursors[topic] ?? [:] }
            var earliest: Offsets = [:]
            for partition in Set(cursors.flatMap(\.keys)) {
                let offset = cursors.map { $0.offset(of: partition) }.min() ?? 0
                if offset > 0 { earliest[partition] = offset }
            }
            return earliest
        }
        return JSONValue { writer in
            guard isWildcard(filter) else { return writer.write(earliest(filter)) }
            let topics = Set(candidates.flatMap(\.cursors.keys)).filter { topicMatches(filter, $0) }
            writer.write(Dictionary(uniqueKeysWithValues: topics.map { ($0, earliest($0)) }))
        }
    }

    /// Handles the error `CURSOR_TOO_OLD`, whose message names the partitions that the node has forgotten. Removes the
    /// offsets of those partitions from the subscribers' cursors, and reports a gap for each partition. Returns whether
    /// any offset was removed.
    private mutating func dropExpiredOffsets(_ topic: String, _ error: RoostError, _ context: inout MachineContext)
        -> Bool
    {
        var hasFound = false
        for id in overlappingSubscribers(topic) {
            for (topic, cursor) in subscribers[id]?.cursors ?? [:] {
                let partitions = cursor.keys.filter(error.message.contains).sorted()
                guard !partitions.isEmpty else { continue }
                hasFound = true
                subscribers[id]?.removeOffsets(partitions, of: topic)
                context.deliver(id, .cursorUpdated(.removed(topic: topic, partitions: partitions)))
                for partition in partitions {
                    context.deliver(id, .gap(Gap(topic: topic, partition: partition, reason: error.code.rawValue)))
                }
            }
        }
        return hasFound
    }

    // MARK: Presence

    /// Sends this client's presence state, and requests the member list. Both are needed each time the client
    /// subscribes: a node treats a new connection as a new member, and the list may have changed in the meantime.
    private mutating func syncPresence(_ topic: String, _ context: inout MachineContext) {
        guard let subscription = subscriptions[topic] else { return }
        let name = JSONValue(stringLiteral: topic)
        if subscriptions[topic]?.presence.clearTypists() == true { deliverToAll(topic, .typing([]), &context) }
        subscriptions[topic]?.presence.isRetryPending = false
        if let state = subscription.presence.state {
            context.sendInternal(
                "set-presence", ["topicName": name, "state": state], for: .presenceState(topic: topic))
        }
        lastNumber += 1
        subscriptions[topic]?.presence.listRequest = lastNumber
        context.sendInternal("presence", ["topicName": name], for: .memberList(topic: topic, listRequest: lastNumber))
    }

    /// Schedules another `syncPresence` if one of its requests has failed with a temporary error.
    mutating func retryPresenceIfTransient(_ outcome: Result<JSONView?, RoostError>, in topic: String) {
        guard case .failure(let error) = outcome, Self.transientErrors.contains(error.code) else { return }
        subscriptions[topic]?.presence.isRetryPending = true
        hasPendingRetries = true
    }

    mutating func receivedMemberList(
        of topic: String, listRequest: Int, _ outcome: Result<JSONView?, RoostError>, _ context: inout MachineContext
    ) {
        guard subscriptions[topic]?.presence.listRequest == listRequest else { return }
        subscriptions[topic]?.presence.listRequest = nil
        retryPresenceIfTransient(outcome, in: topic)
        guard case .success(let data?) = outcome, let count = data["count"]?.integer else { return }
        let list = data["members"]?.elements().map(Member.init) ?? []
        guard
            let presence = subscriptions[topic]?.presence.replace(
                list, count: Int(count), previousSessions: context.previousSessions)
        else { return }
        deliverToAll(topic, .presence(presence), &context)
    }

    private func deliverToAll(_ topic: String, _ delivery: Delivery, _ context: inout MachineContext) {
        for id in subscriptions[topic]?.subscribers ?? [] {
            guard let subscriber = subscribers[id], subscriber.isLive, subscriber.options.presence else { continue }
            context.deliver(id, delivery)
        }
    }
}

extension RoostError {
    /// Creates an error from a node's response or message.
    init(_ frame: JSONView) {
        self.init(Code(rawValue: frame["code"]?.string ?? "REFUSED"), frame["error"]?.string ?? "No reason was given.")
    }
}

extension Duration {
    /// The duration in milliseconds, rounded, and limited to values that a node can parse.
    var wholeMilliseconds: Int64 {
        let (seconds, attoseconds) = components
        guard seconds.magnitude < 1 << 40 else { return seconds < 0 ? -(1 << 50) : 1 << 50 }
        return seconds * 1_000 + (attoseconds + 500_000_000_000_000) / 1_000_000_000_000_000
    }
}
