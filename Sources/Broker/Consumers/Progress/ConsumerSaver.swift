import Model

/// Saves a consumer's progress, and then runs the actions that were waiting for the save. Also removes finished
/// deliveries.
final class ConsumerSaver {
    private let context: ShardContext
    private let consumers: Consumers

    init(context: ShardContext, consumers: Consumers) {
        self.context = context
        self.consumers = consumers
    }

    /// Saves the consumer, and runs `action` once the save has been replicated. If the consumer is not durable, runs
    /// `action` at once.
    func save(_ consumer: Consumer, then action: ConsumerSaves.Action, _ turn: inout Turn) {
        if consumer.isDurable {
            consumer.saves?.value.saveSoon(then: action, &turn)
        } else {
            run(action, consumer, &turn)
        }
    }

    func run(_ action: ConsumerSaves.Action, _ consumer: Consumer, _ turn: inout Turn) {
        switch action {
        case .reply(let reply, let reference):
            guard let connection = consumer.connection else { return }
            context.sessions.completeConsumerReply(of: connection)
            turn.answer(.consumer(reply), connection, reference)
        case .send(let serial): consumer.window.markSaved(through: serial)
        case .release(let id):
            guard consumer.window.contains(id) else { return }
            consumer.window.setStage(.released, of: id.number)
            // If the delivery is in flight, send the client the `released` notice (MQTT's PUBREL) now. Otherwise, the
            // notice is sent when the delivery reaches the front of the queue.
            if consumer.window[id.number]?.deadline != nil { consumer.notify(.consumer(.released(id.number)), &turn) }
        case .admitMembers: consumers.groups[consumer.key]?.start(&turn)
        }
    }

    /// Abandons a delivery.
    ///
    /// A client remembers the number of each exactly-once delivery that it receives, and ignores another message with
    /// that number as a duplicate. So if the delivery may have been sent, the node first sends `released`, which makes
    /// the client forget the number. Only then can the number be reused.
    func drop(_ delivery: PendingDelivery, of consumer: Consumer, _ turn: inout Turn) {
        let number = delivery.id.number
        if delivery.guarantee == .exactlyOnce, delivery.wasSent || delivery.item == nil {
            consumer.window.setStage(.received, of: number)
            save(consumer, then: .release(delivery.id), &turn)
        } else {
            remove(number, of: consumer, isCompleted: false, &turn)
        }
    }

    func remove(_ number: UInt16, of consumer: Consumer, isCompleted: Bool, _ turn: inout Turn) {
        guard let assignment = consumer.window.remove(number)?.assignment else {
            consumer.saves?.value.noteProgress(&turn)
            return
        }
        turn.send(.returned(assignment, isCompleted: isCompleted), to: assignment.dispatcher)
    }
}
