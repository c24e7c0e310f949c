import Broker
import Model

/// Carries out SUBSCRIBE and UNSUBSCRIBE, one packet at a time.
///
/// Messages reach a client in one of two ways:
///
/// - Through the broker's fan-out, which encodes a message once for all subscribers. QoS 0 subscriptions without
///   options use the fan-out.
/// - Through the client's stored session (its consumer), which prepares each delivery separately. Once a client asks
///   for a higher QoS, an option or a shared subscription, that subscription and all later ones use the consumer.
struct MQTTSubscriptions {
    /// A subscription that has just been granted.
    struct Granted {
        let id: ConsumerSubscription.ID
        private(set) var options: MQTTSubscription.Options
        fileprivate var isNew = false
        let usesFanOut: Bool
        private var retainHandling: MQTTSubscription.RetainHandling

        fileprivate init(id: ConsumerSubscription.ID, options: MQTTSubscription.Options, usesFanOut: Bool) {
            self.id = id
            self.options = options
            self.usesFanOut = usesFanOut
            retainHandling = options.retainHandling
        }

        /// Whether the client gets the retained messages that match the filter.
        var wantsRetained: Bool { retainHandling == .always || (retainHandling == .ifNew && isNew) }

        /// Call this when one SUBSCRIBE packet lists the same filter twice. The second entry's options replace the
        /// first entry's.
        ///
        /// If the first entry asked for retained messages, the client still gets them. The second entry can ask for
        /// them only with `.always`, because the subscription is no longer new.
        fileprivate mutating func replaceOptions(with later: MQTTSubscription.Options) {
            options = later
            if later.retainHandling == .always { retainHandling = .always }
        }
    }

    /// A client's SUBSCRIBE or UNSUBSCRIBE that is waiting for the broker's replies.
    private struct Change {
        let answer: MQTTPacket.Kind
        let id: UInt16
        /// The reason code of each filter.
        var codes: [UInt8]
        /// The subscriptions that the client has asked for and that have not been refused. The key is the filter's
        /// position in the packet.
        var granted: [Int: Granted] = [:]
        /// The filters that the client's durable consumer handles, given as positions in the packet.
        var ofConsumer: [Int] = []
        /// For each repetition of a filter: its position in the packet, and the position where the filter first occurs.
        var repetitions: [(position: Int, first: Int)] = []
        var unanswered = 0
        var sentence: String?
    }

    private var usesFanOut: Bool
    private var fannedOut = SmallDictionary<TopicFilter, Void>()
    @Indirect private var change: Change?

    init(allowsFanOut: Bool) { usesFanOut = allowsFanOut }

    /// Whether a SUBSCRIBE or UNSUBSCRIBE is unanswered. Later packets wait for the answer. For example, a PUBLISH
    /// right after a SUBSCRIBE waits until the subscription is active, so the client receives its own message.
    var isChanging: Bool { change != nil }

    /// Whether the client receives this topic through the broker's fan-out (see ``MQTTSubscriptions``). Wildcard
    /// subscriptions do not count.
    func isFannedOut(_ name: TopicName) -> Bool { fannedOut.contains(TopicFilter(name)) }

    /// Starts to handle a client's SUBSCRIBE packet.
    ///
    /// If the packet lists a filter several times, the broker gets only one request for it, with the options of the
    /// last occurrence. Otherwise a small packet could use a lot of memory, because each queued request takes about 1
    /// KB.
    mutating func subscribe(_ id: UInt16, _ wanted: [MQTTSubscription], _ turn: inout MQTTTurn) {
        let ids = wanted.map { MQTTSubscription.id(of: $0.text) }
        usesFanOut = usesFanOut && wanted.allSatisfy(\.options.isPlain) && ids.allSatisfy { $0?.group == nil }
        var change = Change(answer: .suback, id: id, codes: wanted.map { _ in MQTTReason.success.rawValue })
        var firstPositions: [ConsumerSubscription.ID: Int] = [:]
        for (index, options) in wanted.map(\.options).enumerated() {
            guard let id = ids[index] else {
                change.codes[index] = MQTTReason.invalidFilter.rawValue
                change.sentence = "a filter with wildcards may have at most \(TopicName.maximumLength) bytes"
                continue
            }
            change.codes[index] = MQTTQoS(ConsumerSubscription(id, guarantee: options.qos.guarantee).guarantee).rawValue
            if let first = firstPositions[id] {
                change.granted[first]?.replaceOptions(with: options)
                change.repetitions.append((index, first))
            } else {
                firstPositions[id] = index
                change.granted[index] = Granted(id: id, options: options, usesFanOut: usesFanOut)
            }
        }
        var added: [ConsumerSubscription] = []
        for index in wanted.indices {
            guard let granted = change.granted[index] else { continue }
            if usesFanOut {
                var command = Command.Subscribe(filters: [granted.id.filter])
                command.channel.missingTopic = .wait
                turn.request(.subscribe(command), for: .subscribe, number: UInt32(index))
                change.unanswered += 1
            } else {
                let options = granted.options
                change.ofConsumer.append(index)
                added.append(
                    ConsumerSubscription(
                        granted.id, guarantee: options.qos.guarantee, skipsOwn: options.isNoLocal,
                        options: options.stored))
            }
        }
        start(change, .subscribe(added), &turn)
    }

    /// Starts to handle a client's UNSUBSCRIBE packet.
    ///
    /// - Parameters:
    ///   - id: the packet's id.
    ///   - ids: the subscriptions to end, one for each filter in the packet. An element is nil if its filter is
    ///     invalid.
    mutating func unsubscribe(_ id: UInt16, _ ids: [ConsumerSubscription.ID?], _ turn: inout MQTTTurn) {
        var change = Change(
            answer: .unsuback, id: id, codes: ids.map { _ in MQTTReason.noSubscriptionExisted.rawValue })
        for case (let index, let id?) in ids.enumerated() {
            if id.group == nil, fannedOut.removeValue(forKey: id.filter) != nil {
                turn.request(.unsubscribe([id.filter]), for: .subscribe, number: UInt32(index))
                change.unanswered += 1
            } else {
                change.ofConsumer.append(index)
            }
        }
        start(change, .unsubscribe(change.ofConsumer.compactMap { ids[$0] }), &turn)
    }

    /// Handles one of the broker's replies to a SUBSCRIBE or UNSUBSCRIBE. Once all replies have arrived, this method
    /// answers the client and returns the granted subscriptions.
    ///
    /// - Parameter index: which of the packet's filters the reply is for. Pass nil if the reply comes from the client's
    ///   durable consumer, because the consumer sends a single reply for all its filters.
    mutating func answered(_ reply: Reply, at index: Int?, _ turn: inout MQTTTurn) throws(MQTTFailure) -> [Granted] {
        guard let positions = index.map({ [$0] }) ?? change?.ofConsumer else { return [] }
        switch reply {
        case .refused(let refusal):
            for position in positions { try refuse(position, refusal) }
        case .subscribed(let filter, _, _, _):
            let isNew = fannedOut.updateValue((), forKey: filter) == nil
            change?.granted[positions[0]]?.isNew = isNew
        case .unsubscribed: change?.codes[positions[0]] = MQTTReason.success.rawValue
        case .consumer(.subscribed(let results)):
            for (position, result) in zip(positions, results) {
                switch result {
                case .failure(let refusal): try refuse(position, refusal)
                case .success(let isNew): replaceFannedOut(at: position, isNewToConsumer: isNew, &turn)
                }
            }
        case .consumer(.unsubscribed(let results)):
            for (position, existed) in zip(positions, results) where existed {
                change?.codes[position] = MQTTReason.success.rawValue
            }
        default: break
        }
        change?.unanswered -= 1
        return acknowledgeIfAnswered(&turn)
    }

    private mutating func start(_ change: Change, _ command: ConsumerCommand, _ turn: inout MQTTTurn) {
        self.change = change
        if !change.ofConsumer.isEmpty {
            turn.request(.consumer(command), for: .subscribe)
            self.change?.unanswered += 1
        }
        _ = acknowledgeIfAnswered(&turn)
    }

    /// Call this when the client's consumer has subscribed to a filter. The client may already have an ordinary
    /// subscription to the same filter, outside the consumer (see `fannedOut`). If so, this method ends the ordinary
    /// subscription. No message is lost, because the consumer's subscription is already active [MQTT-3.8.4-4].
    private mutating func replaceFannedOut(at position: Int, isNewToConsumer: Bool, _ turn: inout MQTTTurn) {
        guard let id = change?.granted[position]?.id else { return }
        let isReplaced = id.group == nil && fannedOut.removeValue(forKey: id.filter) != nil
        if isReplaced { turn.request(.unsubscribe([id.filter])) }
        change?.granted[position]?.isNew = isNewToConsumer && !isReplaced
    }

    /// Refuses the filter at `position` in the client's packet.
    ///
    /// - Throws: if the cause of the refusal is temporary, such as a busy node. The error closes the connection, so
    ///   that the client reconnects and tries again.
    private mutating func refuse(_ position: Int, _ refusal: Refusal) throws(MQTTFailure) {
        let reason = MQTTReason(refusal)
        guard !reason.isTemporary else { throw MQTTFailure(refusal) }
        // Use the generic code 0x80, which clients of all versions recognize, and put the details in the Reason String.
        // Only `quotaExceeded` keeps its own code. (The encoder changes it to 0x80 for MQTT 3.)
        change?.codes[position] = (reason == .quotaExceeded ? reason : .unspecified).rawValue
        change?.granted[position] = nil
        change?.sentence = refusal.sentence
    }

    private mutating func acknowledgeIfAnswered(_ turn: inout MQTTTurn) -> [Granted] {
        guard var done = change, done.unanswered == 0 else { return [] }
        change = nil
        // A packet can list the same filter several times. If the broker has refused the first occurrence, give the
        // others the same reason code.
        for (position, first) in done.repetitions where done.granted[first] == nil {
            done.codes[position] = done.codes[first]
        }
        turn.send(turn.encoder.results(done.answer, id: done.id, codes: done.codes, sentence: done.sentence))
        return done.codes.indices.compactMap { done.granted[$0] }
    }
}
