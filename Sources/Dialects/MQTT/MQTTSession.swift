import Broker
import Model

/// The state of a client after CONNACK. Routes packets, replies and notices to the component that handles them.
struct MQTTSession {
    private var publisher: MQTTPublisher
    /// Whether the session outlives its connection.
    let isLasting: Bool
    private var subscriptions: MQTTSubscriptions
    private var deliveries: MQTTDeliveries
    /// Nil unless retained messages are being sent.
    @Indirect private var retained: MQTTRetainedReader?
    /// Nil until the client subscribes to a `$SYS` topic.
    @Indirect private var systemTopics: MQTTSystemTopics?

    init(
        _ handshake: MQTTHandshake, _ consumer: OpenedConsumer, _ node: ConversationContext.Node,
        _ turn: inout MQTTTurn
    ) throws(MQTTFailure) {
        isLasting = handshake.expiry > .zero
        let name: String = handshake.connectionName
        var exchanges = MQTTExchanges(prefix: unguessableID(for: name))
        do throws(FormatError) {
            if !consumer.state.isEmpty { exchanges = try MQTTExchanges(stored: consumer.state, connectionName: name) }
        } catch {
            throw MQTTFailure(.implementationSpecific, "the stored session cannot be read (\(error)): start clean")
        }
        publisher = MQTTPublisher(exchanges, isLasting: isLasting)
        // The broker's fan-out sends the same bytes to all subscribers. Two kinds of session cannot use it:
        // - Persistent and resumed sessions, because fan-out cannot store messages for an offline client.
        // - Sessions with a lower packet size limit than the node's, because fan-out cannot skip a message that is too
        //   large for one client.
        let takesEveryMessage = turn.encoder.packetLimit >= node.mqttPacketLimit
        subscriptions = MQTTSubscriptions(allowsFanOut: !isLasting && !consumer.isResumed && takesEveryMessage)
        deliveries = MQTTDeliveries(aliasMaximum: handshake.connect.properties.number(.topicAliasMaximum) ?? 0)
        for subscription in consumer.subscriptions where subscription.id.group == nil {
            let options = MQTTSubscription.Options(stored: subscription.options)
            followSystemTopics(subscription.id.filter, options, &turn)
        }
    }

    /// Whether further packets must wait for a reply from the broker.
    var isBusy: Bool { subscriptions.isChanging || publisher.isFull || retained?.blocksInput == true }

    /// The approximate memory of the client's unfinished publishes and subscriptions, in bytes.
    var heldBytes: Int { publisher.heldBytes + (retained?.heldBytes ?? 0) }

    mutating func execute(_ packet: MQTTPacket, _ node: ConversationContext.Node, _ turn: inout MQTTTurn)
        throws(MQTTFailure)
    {
        switch packet {
        case .connect, .disconnect: preconditionFailure("the conversation must handle these packets")
        case .ping: turn.send(MQTTEncoder.pingResponse)
        case .publish(let publish): try publisher.publish(publish, node, &turn)
        case .acknowledgement(.pubrel, let id, _): publisher.release(id, &turn)
        case .acknowledgement(let kind, let id, let isFailure):
            try deliveries.acknowledged(kind, id: id, isFailure: isFailure, &turn)
        case .subscribe(let id, let wanted): subscriptions.subscribe(id, wanted, &turn)
        case .unsubscribe(let id, let filters):
            let ids = filters.map(MQTTSubscription.id(of:))
            for case let id? in ids where id.group == nil {
                retained?.cancel(id)
                systemTopics?.unsubscribe(id.filter)
            }
            subscriptions.unsubscribe(id, ids, &turn)
        }
    }

    mutating func complete(
        _ purpose: MQTTTurn.Purpose, number: UInt32?, with reply: Reply, _ clock: () -> WallTime, _ turn: inout MQTTTurn
    ) throws(MQTTFailure) {
        switch (purpose, reply, number) {
        case (.publish, .refused(let refusal), let number?): try publisher.answer(number, refusal: refusal, &turn)
        case (.publish, _, let number?): try publisher.answer(number, refusal: nil, &turn)
        case (.save, .refused(let refusal), _), (.retained, .refused(let refusal), _): throw MQTTFailure(refusal)
        case (.save, _, _): publisher.saved(&turn)
        case (.retained, .retained(let page), _):
            retained?.send(page, at: clock(), &turn)
            if retained?.isFinished == true { retained = nil }
        case (.receipt, .refused(let refusal), let id?): try deliveries.receiptRefused(UInt16(id), refusal, &turn)
        case (.subscribe, _, _):
            let granted = try subscriptions.answered(reply, at: number.map { Int($0) }, &turn)
            for subscription in granted where subscription.id.group == nil {
                followSystemTopics(subscription.id.filter, subscription.options, &turn)
                guard subscription.wantsRetained else { continue }
                if retained == nil { retained = MQTTRetainedReader() }
                try retained?.append(subscription, &turn)
            }
        default: break
        }
    }

    /// See ``Dialect/parts(of:)``.
    mutating func parts(of notice: Notice, _ clock: () -> WallTime, _ encoder: MQTTEncoder) -> EventParts? {
        switch notice {
        case .event(let item):
            guard let message = item.record.message,
                let packet = MQTTPacket.Publish(message, for: encoder, at: clock(), omitsHeaders: true),
                let head = encoder.head(of: packet, for: message)
            else { return nil }
            return EventParts(item, head: head, body: .mqttBody(encoder.version))
        case .consumer(.delivery(let delivery)): return deliveries.parts(of: delivery, at: clock(), encoder)
        default: return nil
        }
    }

    mutating func forward(
        _ notice: Notice, _ node: ConversationContext.Node, _ clock: () -> WallTime, _ turn: inout MQTTTurn
    ) throws(MQTTFailure) {
        switch notice {
        case .event(let item):
            guard let message = item.record.message,
                let packet = MQTTPacket.Publish(message, for: turn.encoder, at: clock())
            else { return }
            turn.send(turn.encoder.publish(packet))
        case .consumer(.delivery(let delivery)):
            deliveries.deliver(delivery, at: clock(), &turn)
            if !delivery.tag.isEmpty, !delivery.isRedelivery { retainedMessageDequeued(&turn) }
        case .consumer(.withdrawn): retainedMessageDequeued(&turn)
        case .consumer(.released(let id)): deliveries.release(id, &turn)
        // MQTT gives a server no way to end a single subscription, so close the connection. When the client reconnects
        // and subscribes again, SUBACK shows which subscriptions are still allowed.
        case .subscriptionEnded(let name, let refusal) where subscriptions.isFannedOut(name):
            throw MQTTFailure(refusal)
        case .figures(let report):
            systemTopics?.report(report, uptime: max(.zero, clock() - node.started), &turn)
        default: break
        }
    }

    private mutating func followSystemTopics(
        _ filter: TopicFilter, _ options: MQTTSubscription.Options, _ turn: inout MQTTTurn
    ) {
        guard MQTTSystemTopics.serves(filter) else { return }
        if systemTopics == nil {
            systemTopics = MQTTSystemTopics()
            turn.request(.followFigures)
        }
        systemTopics?.subscribe(filter, options)
    }

    private mutating func retainedMessageDequeued(_ turn: inout MQTTTurn) {
        retained?.dequeued(&turn)
        if retained?.isFinished == true { retained = nil }
    }

    /// Saves the state of the client's QoS 2 messages if it has changed. Called after each input that the connection
    /// handles.
    mutating func saveIfNeeded(_ turn: inout MQTTTurn) { publisher.saveIfNeeded(&turn) }

    /// Closes the client's session in the broker at once, without waiting for the socket to close. Waiting could delay
    /// the client's *will*: the message that MQTT publishes when a client disconnects unexpectedly.
    mutating func close(expiry: Duration? = nil, keepsWill: Bool, _ turn: inout MQTTTurn) {
        publisher.connectionEnded(&turn)
        turn.request(.consumer(.close(expiry: expiry, keepsWill: keepsWill)))
    }
}
