import Broker
import DequeModule
import Model

/// Publishes a client's messages, and acknowledges them in their order of arrival (§4.6).
struct MQTTPublisher {
    /// The Receive Maximum that the node announces: how many messages a client may publish before it must wait for an
    /// acknowledgement.
    ///
    /// Many clients ignore this limit. The node does not disconnect such a client, but pauses reading from it.
    ///
    /// There is one exception: the node disconnects a client if too many of its QoS 2 messages are waiting for PUBREL.
    static let receiveMaximum = 1_024
    /// The Topic Alias Maximum that the node announces.
    static let aliasMaximum: UInt32 = 10
    /// The longest topic name that can have an alias, in bytes. Without this limit, a tiny packet with an alias could
    /// make the node process a very long name.
    static let aliasedNameLimit = 1_024
    /// The limit for the total size of the messages in `held`, in bytes. Above it, the node stops reading from the
    /// client.
    private static let heldByteLimit = 1 << 20

    /// For each alias, the MQTT topic name and the broker's escaped form of that name. The escaped form is cached,
    /// because escaping a long name is expensive.
    private var aliases: [UInt32: (name: String, topic: TopicName?)] = [:]
    private var exchanges: MQTTExchanges
    /// Tracks the saving of the QoS 2 state. It is nil for a non-persistent session, which saves nothing.
    @Indirect private var saves: Saves?
    private var answers = Deque<Answer>()
    /// The request number of the first entry in `answers`. The following entries have consecutive numbers.
    private var firstNumber: UInt32 = 0

    /// Tracks the saving of the client's QoS 2 state. Only one save runs at a time. If the state changes during a save,
    /// another save follows.
    private struct Saves {
        var needed: UInt64 = 0
        var started: UInt64 = 0
        var finished: UInt64 = 0
        /// The actions that cannot run until the state has been saved. While the queue is not empty, the client's later
        /// messages join it too, so that they stay in order.
        var held = Deque<(action: Action, save: UInt64)>()
        var waitingBytes = 0
    }

    private enum Action {
        /// `number` identifies the publish's entry in `answers`. It is nil at QoS 0, where the client gets no answer.
        case publish(Command.Publish, number: UInt32?)
        case complete(id: UInt16)
    }

    private struct Answer {
        let kind: MQTTPacket.Kind
        let id: UInt16
        /// The acknowledgement to send; nil until the outcome of the publish is known.
        var packet: [UInt8]?
    }

    init(_ exchanges: MQTTExchanges, isLasting: Bool) {
        self.exchanges = exchanges
        saves = isLasting ? Saves() : nil
    }

    private var heldCount: Int { saves?.held.count ?? 0 }

    private var waitingBytes: Int { saves?.waitingBytes ?? 0 }

    /// Whether the publisher is at its limits, so that the client's next packets must wait.
    var isFull: Bool { max(answers.count, heldCount) >= Self.receiveMaximum || waitingBytes > Self.heldByteLimit }

    /// The approximate memory of the waiting messages and the QoS 2 state, in bytes.
    var heldBytes: Int { waitingBytes + exchanges.heldBytes }

    mutating func publish(_ packet: MQTTPacket.Publish, _ node: ConversationContext.Node, _ turn: inout MQTTTurn)
        throws(MQTTFailure)
    {
        var packet = packet
        let sentNameBytes = packet.topic.utf8.count
        let topic = try resolveAlias(in: &packet)
        turn.aliasedBytes += packet.topic.utf8.count - sentNameBytes
        let number = packet.qos == .atMostOnce ? nil : firstNumber &+ UInt32(answers.count)
        var messageID: String?
        if packet.qos == .exactlyOnce {
            let capacity = saves == nil ? Int(UInt16.max) : MQTTExchanges.storedLimit
            let limit = turn.encoder.version == .v5 ? Self.receiveMaximum : capacity
            messageID = try exchanges.register(packet.id, isResent: packet.isDuplicate, limit: limit)
            let repeated = messageID == nil ? turn.encoder.acknowledgement(.pubrec, id: packet.id) : nil
            answers.append(Answer(kind: .pubrec, id: packet.id, packet: repeated))
            if messageID == nil { return sendAnswers(&turn) }
        } else if packet.qos == .atLeastOnce {
            answers.append(Answer(kind: .puback, id: packet.id))
        }
        var command: Command.Publish
        do { command = try Command.Publish(packet, to: topic, node.mqtt) } catch {
            if let number { try answer(number, refusal: error, isExplained: turn.encoder.wantsReasons == true, &turn) }
            return
        }
        command.messageID = messageID
        performOrHold(.publish(command, number: number), until: messageID == nil ? 0 : requireSave(), &turn)
    }

    /// Handles PUBREL. The node removes the packet id from its QoS 2 state and saves that state. Only then does it send
    /// PUBCOMP. The order matters, because the client may reuse the id as soon as it gets PUBCOMP.
    mutating func release(_ id: UInt16, _ turn: inout MQTTTurn) {
        exchanges.release(id)
        performOrHold(.complete(id: id), until: requireSave(), &turn)
    }

    /// Handles the outcome of a publish.
    ///
    /// - Throws: if the broker refused the publish for a temporary reason. The error closes the connection on purpose,
    ///   because MQTT clients resend a message only after they reconnect.
    mutating func answer(
        _ number: UInt32, refusal: Refusal?, isExplained: Bool = true, _ turn: inout MQTTTurn
    ) throws(MQTTFailure) {
        let index = Int(number &- firstNumber)
        guard index < answers.count else { return }
        let (answer, reason) = (answers[index], refusal.map { MQTTReason($0) } ?? .success)
        // Before MQTT 5, an ack has no reason code. It would tell a client over its quota that the message is stored.
        let mustResend = reason.isTemporary || (reason == .quotaExceeded && turn.encoder.version != .v5)
        if let refusal, mustResend { throw MQTTFailure(refusal) }
        answers[index].packet = turn.encoder.acknowledgement(
            answer.kind, id: answer.id, reason, sentence: isExplained ? refusal?.sentence : nil)
        if answer.kind == .pubrec {
            if refusal == nil { exchanges.markPublished(answer.id) } else { exchanges.release(answer.id) }
            _ = requireSave()
        }
        sendAnswers(&turn)
    }

    /// Starts to save the state of the QoS 2 messages, if the state has changed and no save operation is running.
    mutating func saveIfNeeded(_ turn: inout MQTTTurn) {
        guard let count = saves, count.needed > count.started, count.started == count.finished else { return }
        saves?.started += 1
        turn.request(.consumer(.setState(exchanges.stored)), for: .save)
    }

    /// Called when the saved state of the QoS 2 messages has been replicated.
    mutating func saved(_ turn: inout MQTTTurn) {
        saves?.finished += 1
        while let next = saves?.held.first, next.save <= saves?.finished ?? 0 {
            saves?.held.removeFirst()
            saves?.waitingBytes -= Self.size(of: next.action)
            Self.perform(next.action, &turn)
        }
    }

    /// Called when the connection ends. QoS 2 messages that are still queued are dropped: the client will send them
    /// again.
    mutating func connectionEnded(_ turn: inout MQTTTurn) {
        for entry in saves?.held ?? [] where entry.save == 0 { Self.perform(entry.action, &turn) }
        saves?.held = []
        saves?.waitingBytes = 0
        if let saves, saves.needed > saves.started { turn.request(.consumer(.setState(exchanges.stored))) }
    }

    /// Notes that the QoS 2 state has changed and must be saved.
    ///
    /// - Returns: the number of the save operation that will store this change; 0 if the session is not persistent.
    private mutating func requireSave() -> UInt64 {
        guard let started = saves?.started else { return 0 }
        saves?.needed = started + 1
        return started + 1
    }

    private mutating func performOrHold(_ action: Action, until save: UInt64, _ turn: inout MQTTTurn) {
        guard save > 0 || heldCount > 0 else { return Self.perform(action, &turn) }
        saves?.held.append((action, save))
        saves?.waitingBytes += Self.size(of: action)
    }

    private static func perform(_ action: Action, _ turn: inout MQTTTurn) {
        switch action {
        case .publish(let command, let number): turn.request(.publish(command), for: .publish, number: number)
        case .complete(let id): turn.send(.pubcomp, id: id)
        }
    }

    private static func size(of action: Action) -> Int {
        if case .publish(let command, _) = action { command.payload.count + command.headers.memorySize } else { 0 }
    }

    private mutating func sendAnswers(_ turn: inout MQTTTurn) {
        while let packet = answers.first?.packet {
            turn.send(packet)
            answers.removeFirst()
            firstNumber &+= 1
        }
    }

    /// Handles the packet's topic alias (§3.3.2.3.4). A packet with a topic name defines the alias. A packet without
    /// one gets its name from the alias.
    ///
    /// - Returns: the broker's name for the topic, or nil if the packet has no alias.
    private mutating func resolveAlias(in packet: inout MQTTPacket.Publish) throws(MQTTFailure) -> TopicName? {
        guard let alias = packet.properties.number(.topicAlias) else { return nil }
        guard (1...Self.aliasMaximum).contains(alias), packet.topic.utf8.count <= Self.aliasedNameLimit else {
            throw MQTTFailure(
                .invalidTopicAlias,
                "a topic alias must be 1 to \(Self.aliasMaximum), for a name of at most \(Self.aliasedNameLimit) bytes")
        }
        if !packet.topic.isEmpty { aliases[alias] = (packet.topic, try? TopicName(escaping: packet.topic)) }
        guard let known = aliases[alias] else { throw .violation("topic alias \(alias) needs a topic name first") }
        packet.topic = known.name
        return known.topic
    }
}
