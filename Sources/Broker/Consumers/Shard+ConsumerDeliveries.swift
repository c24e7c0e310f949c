import Model

// How messages leave a consumer's window.
//
// An exactly-once delivery follows MQTT 5.0 §4.3.3 and needs two replicated writes:
//
// 1. The node stores the delivery's number, and only then sends the message. If the message is sent again, it has the
//    same number, so the client recognizes the duplicate.
// 2. The node stores the client's confirmation, and only then lets the client forget the number. After that, the
//    message is never sent again.

extension Shard {
    /// The minimum time between two searches for overdue deliveries.
    private static var timeoutResolution: Duration { .milliseconds(50) }

    /// Sends what a consumer can send now, and refills its window.
    func serve(_ consumer: Consumer, _ turn: inout Turn) {
        guard consumer.isOpen, session(of: consumer).map({ sessions[$0].isCongested }) != true else { return }
        let timeout = consumer.window.nextTimeout
        var budget = settings.topicsPerTurn
        var hasResumed: Bool
        // Resume a group's postponed topics first. Otherwise, a busy topic could take every free slot in a member's
        // window, and the postponed topics would wait forever.
        resumeReadyTopics(of: consumer)
        repeat {
            while !consumer.mustPause(turn), let delivery = consumer.window.next, send(delivery, of: consumer, &turn) {
                consumer.count(&turn)
            }
            consumer.count(&turn)
            budget = consumer.mustPause(turn) ? -1 : budget - 1
            let isIdle = !consumer.window.hasQueued && !consumer.reader.isReading
            hasResumed = budget >= 0 && isIdle && resumeReadyTopics(of: consumer)
        } while budget >= 0 && (readBacklog(of: consumer, &turn) || hasResumed)
        limitMemory(of: consumer, &turn)
        if budget < 0 { retry(consumer, after: TopicWork.pause, &turn) }
        if consumer.window.nextTimeout < timeout {
            turn.schedule(.consumer(consumer.id, .ackTimeout), at: consumer.window.nextTimeout)
        }
    }

    func retry(_ consumer: Consumer, after delay: Duration, _ turn: inout Turn) {
        turn.schedule(.consumer(consumer.id, .retry), at: turn.now.monotonic + delay)
    }

    /// Sends or drops the next delivery. Returns false if it must wait.
    private func send(_ delivery: PendingDelivery, of consumer: Consumer, _ turn: inout Turn) -> Bool {
        guard consumer.window.isOpen || delivery.guarantee == .unacknowledged else { return false }
        let deadline = consumer.options.ackTimeout.map { turn.now.monotonic + $0 } ?? .distantFuture
        guard delivery.stage == .unconfirmed else {
            consumer.window.markNextSent(until: deadline)
            if delivery.stage == .released { notify(consumer, .consumer(.released(delivery.id.number)), &turn) }
            return true
        }
        if consumer.key.isGroup, isWanted(delivery, by: consumer, at: turn.now) {
            return dispatch(delivery, of: consumer, &turn)
        }
        if delivery.needsMessage, loadMessage(of: delivery, consumer, &turn) { return false }
        guard let item = delivery.item, isWanted(delivery, by: consumer, at: turn.now) else {
            if !delivery.tag.isEmpty, !delivery.wasSent { notify(consumer, .consumer(.withdrawn), &turn) }
            drop(delivery, of: consumer, &turn)
            return true
        }
        if delivery.guarantee == .exactlyOnce, consumer.isDurable, delivery.id.serial > consumer.window.savedThrough {
            if !consumer.saves.isInFlight { consumer.saves.saveSoon(&turn) }
            return false
        }
        counters[.delivered] += 1
        let notice = ConsumerDelivery(
            item: item, number: delivery.id.number, guarantee: delivery.guarantee, isRedelivery: delivery.wasSent,
            subscriptions: delivery.subscriptions, tag: delivery.tag)
        notify(consumer, .consumer(.delivery(notice)), &turn)
        if delivery.guarantee == .unacknowledged {
            remove(delivery.id.number, of: consumer, isCompleted: true, &turn)
        } else {
            consumer.window.markNextSent(until: deadline)
        }
        return true
    }

    /// Whether a delivery should still be sent. While it waited, the message may have expired, or the consumer may have
    /// unsubscribed or lost its permission.
    private func isWanted(_ delivery: PendingDelivery, by consumer: Consumer, at now: Now) -> Bool {
        if let expiry = delivery.item?.record.message?.expiry, expiry <= now.wall { return false }
        guard delivery.tag.isEmpty else {
            guard let item = delivery.item, let retained = RetainedMessage(row: item) else { return true }
            guard let sessionIndex = session(of: consumer) else { return false }
            return mayReceive(retained, at: now.wall, sessionIndex)
        }
        guard let topic = topics.index(of: delivery.topic),
            topics[topic].definition.generation == delivery.partition.generation
        else { return false }
        if consumer.key.isGroup { return true }
        return mayRead(topic, consumer)
            && (delivery.wasSent || delivery.subscriptions.contains { consumer.subscriptions[$0.id] != nil })
    }

    /// Abandons a delivery.
    ///
    /// If an exactly-once delivery may have been sent, the client may still remember its number. The client would then
    /// mistake a later message with that number for a duplicate. To prevent this, the node sends `released` before it
    /// reuses the number. That notice makes the client forget the number.
    func drop(_ delivery: PendingDelivery, of consumer: Consumer, _ turn: inout Turn) {
        let number = delivery.id.number
        if delivery.guarantee == .exactlyOnce, delivery.wasSent || delivery.item == nil {
            consumer.window.setStage(.received, of: number)
            save(consumer, then: .release(delivery.id), &turn)
        } else {
            remove(number, of: consumer, isCompleted: false, &turn)
        }
    }

    private func remove(_ number: UInt16, of consumer: Consumer, isCompleted: Bool, _ turn: inout Turn) {
        guard let assignment = consumer.window.remove(number)?.assignment else {
            return consumer.saves.noteProgress(&turn)
        }
        turn.send(.returned(assignment, isCompleted: isCompleted), to: assignment.dispatcher)
    }

    func redeliverOverdue(_ consumer: Consumer, _ turn: inout Turn) {
        for delivery in consumer.window.overdueDeliveries(at: turn.now.monotonic) {
            consumer.count(&turn)
            if let member = delivery.member { consumers.groups[consumer.key]?.unassign(from: member) }
            // If a group assigned the message, do not requeue it here. The group's dispatcher uses the same timeout and
            // redelivers the message.
            if delivery.assignment == nil {
                consumer.window.requeue(delivery.id.number)
            } else {
                consumer.window.remove(delivery.id.number)
            }
        }
        let next = max(consumer.window.nextTimeout, turn.now.monotonic + Self.timeoutResolution)
        turn.schedule(.consumer(consumer.id, .ackTimeout), at: next)
        serve(consumer, &turn)
    }

    // MARK: Commands

    func acknowledge(_ number: UInt16, of consumer: Consumer, _ turn: inout Turn) throws(Refusal) {
        guard consumer.window[number]?.wasSent == true else {
            throw .invalidMessage("no delivery with the number \(number) is waiting for an acknowledgement")
        }
        remove(number, of: consumer, isCompleted: true, &turn)
        serve(consumer, &turn)
    }

    func confirmReceipt(_ number: UInt16, of consumer: Consumer, _ turn: inout Turn) throws(Refusal) {
        guard let delivery = consumer.window[number], delivery.wasSent, delivery.guarantee == .exactlyOnce else {
            throw .invalidMessage("no exactly-once delivery with the number \(number) is in flight")
        }
        switch delivery.stage {
        case .unconfirmed:
            consumer.window.setStage(.received, of: number)
            save(consumer, then: .release(delivery.id), &turn)
        case .received: break
        case .released: run(.release(delivery.id), consumer, &turn)
        }
    }

    func enqueue(
        _ item: Sequenced, _ guarantee: DeliveryGuarantee, tag: [UInt8], for consumer: Consumer, _ turn: inout Turn
    ) throws(Refusal) {
        guard let message = item.record.message else { preconditionFailure("protocols enqueue only messages") }
        try Self.checkSize(tag.count, of: "the tag", in: 1...ConsumerLimits.tagBytes)
        guard consumer.window.acceptsEnqueued else { throw .rateLimited }
        var delivery = PendingDelivery(item, message, guarantee, for: [])
        delivery.tag = tag
        consumer.window.append(delivery)
        consumer.saves.noteProgress(&turn)
        serve(consumer, &turn)
    }
}
