import Broker
import Model

/// MQTT 3.1, 3.1.1 and 5.0, over TCP or in binary WebSocket messages.
///
/// This type handles the start and the end of the connection, and decides when the next packet is read. ``MQTTSession``
/// does the rest.
package final class MQTTConversation: Dialect {
    package static let name = "MQTT"

    static let subprotocols = ["mqtt", "mqttv3.1"]
    /// The node pauses reading from a client when more than this many bytes are waiting to be processed. Input builds
    /// up while the broker is answering an earlier packet.
    private static let pauseThreshold = 16_384
    /// The size limit of a connection's input buffer, as a multiple of the maximum packet size. Above the limit, the
    /// node closes the connection. The buffer can grow even while reading is paused, because the node may still be
    /// decompressing WebSocket messages that it read earlier.
    private static let backlogPackets = 8
    /// How many packets are handled before the event loop serves other connections. The limit is needed because a
    /// single WebSocket message can contain a huge number of packets.
    private static let packetsPerTurn = 16_384
    /// The same limit in bytes. The first packet of a turn does not count, because most of it may have arrived earlier.
    /// A topic alias counts like its name, because each message can need its own copy.
    private static let bytesPerTurn = 65_536
    /// When a connection closes, the node processes at most this many topic filters from buffered SUBSCRIBE and
    /// UNSUBSCRIBE packets. This bounds the burst of work for the broker: a single packet can carry a thousand filters.
    private static let filtersAtClose = 2_048
    /// When a connection closes, the node expands at most 1 MiB of topic aliases. It skips further messages.
    private static let aliasedBytesAtClose = 1 << 20
    /// When a connection closes, the node decodes at most 1 MiB of packets, not counting their payloads. Names and
    /// properties are much slower to process than payloads.
    private static let overheadBytesAtClose = 1 << 20

    private let node: ConversationContext.Node
    private let clock: @Sendable () -> WallTime
    private var stage: Stage
    private var decoder = MQTTDecoder(packetLimit: AuthenticationGate.messageLimit)
    private var encoder = MQTTEncoder(.v311)
    private var keepAlive: MQTTKeepAlive?
    private var isReading = true
    /// Whether the buffered packets are waiting for ``stepsAfterYield()``.
    private var isYielding = false
    /// Whether the session has a will, and the search of the backlog has found neither a DISCONNECT nor an error.
    private var searchesForDisconnect = false
    private var session: MQTTSession?

    private enum Stage {
        /// Waiting for CONNECT. The node waits even if it has already decided to refuse the connection. It needs the
        /// client's MQTT version from CONNECT to send the refusal in the right format.
        indirect case awaitingConnect(refusal: Refusal?, connectionName: String)
        case connecting(MQTTHandshake)
        case connected
        indirect case ended(lastPacket: [UInt8]?)
    }

    /// - Parameter refusal: the reason to refuse this connection; nil to admit it.
    package init(_ context: ConversationContext, refusal: Refusal? = nil) {
        (node, clock) = (context.node, context.clock)
        stage = .awaitingConnect(refusal: refusal, connectionName: "")
    }

    package var encoding: EventEncoding { .mqtt(encoder.version) }

    package var heldBytes: Int {
        if case .connecting(let handshake) = stage { return decoder.backlog + handshake.heldBytes }
        return decoder.backlog + (session?.heldBytes ?? 0)
    }

    package var hasBufferedInput: Bool { decoder.backlog > 0 }

    /// The buffered bytes of a packet that has not fully arrived.
    ///
    /// Returns 0 while `acceptsPackets` is false, because the buffer may then hold complete packets too. The buffer
    /// cannot grow much in that state, because the node soon stops reading from the socket.
    package var unfinishedInputBytes: Int { acceptsPackets ? decoder.backlog : 0 }

    package var bufferedInputBytes: Int { decoder.backlog }

    /// This class authenticates the client itself when it handles CONNECT, so the gate lets everything pass. A client
    /// cannot skip authentication, because its first packet must be CONNECT.
    package var authenticationGate: AuthenticationGate? { .open }

    package func steps(for text: [UInt8]) -> [DialectStep] {
        [.close(code: 1003, reason: "MQTT needs binary messages")]
    }

    package func steps(forBinary bytes: [UInt8]) -> [DialectStep]? {
        runTurn(mayDecode: true) { turn throws(MQTTFailure) in
            guard decoder.backlog + bytes.count <= decoder.packetLimit * Self.backlogPackets else {
                throw MQTTFailure(.quotaExceeded, "too many packets are unanswered: wait for answers first")
            }
            keepAlive?.reset()
            decoder.append(bytes)
        }
    }

    package func stepsAfterYield() -> [DialectStep] {
        isYielding = false
        return runTurn(mayDecode: true) { _ throws(MQTTFailure) in keepAlive?.reset() }
    }

    package func steps(for reply: Reply, to reference: RequestReference) -> [DialectStep] {
        guard let purpose = MQTTTurn.Purpose(rawValue: reference.method) else { return [] }
        return runTurn { turn throws(MQTTFailure) in
            switch (stage, reply) {
            case (.connecting, .refused(let refusal)): throw MQTTFailure(refusal)
            case (.connecting(let handshake), .authenticated):
                decoder.packetLimit = node.mqttPacketLimit
                try handshake.openConsumer(&turn)
            case (.connecting(let handshake), .consumer(.opened(let consumer))): try accept(handshake, consumer, &turn)
            default: try session?.complete(purpose, number: reference.batch, with: reply, clock, &turn)
            }
        }
    }

    package func steps(for notice: Notice, on branch: BranchID?) -> [DialectStep] {
        runTurn { turn throws(MQTTFailure) in
            switch notice {
            case .opened(let name, _, let authenticateWithin):
                if case .awaitingConnect(let refusal, _) = stage {
                    stage = .awaitingConnect(refusal: refusal, connectionName: name)
                }
                if authenticateWithin == nil { decoder.packetLimit = node.mqttPacketLimit }
                turn.perform(.wake(after: node.mqtt.connectLimit))
            case .draining(_, let nodes) where session != nil:
                session?.close(keepsWill: true, &turn)
                stage = .ended(lastPacket: encoder.redirection(to: nodes))
            case .consumer(.takenOver): throw MQTTFailure(.sessionTakenOver, "another connection uses this client id")
            default: try session?.forward(notice, node, clock, &turn)
            }
        }
    }

    package func parts(of notice: Notice) -> EventParts? {
        guard case .connected = stage else { return nil }
        return session?.parts(of: notice, clock, encoder)
    }

    package func publishWasPostponed() { keepAlive?.reset() }

    package func stepsWhenDue() -> [DialectStep] {
        runTurn { turn throws(MQTTFailure) in
            guard case .connected = stage else {
                throw MQTTFailure(
                    .serverUnavailable, "not connected within \(node.mqtt.connectLimit.components.seconds) s")
            }
            if !isReading || isYielding { keepAlive?.reset() }
            try keepAlive?.advance(&turn)
        }
    }

    package func lastMessage(beforeClosingWith code: UInt16, reason sentence: String) -> [UInt8]? {
        defer { stage = .ended(lastPacket: nil) }
        // The buffered packets will never be handled. Free them now, because the node may be closing the connection to
        // save memory.
        decoder.discardBacklog()
        if case .ended(let packet) = stage { return packet.flatMap { $0.count <= encoder.packetLimit ? $0 : nil } }
        var reason: MQTTReason = code == 1008 ? .administrativeAction : .unspecified
        if session == nil { reason = .serverUnavailable }
        if sentence.hasPrefix(Refusal.authenticationExpired.code) { reason = .notAuthorized }
        if sentence.hasPrefix(Refusal.rateLimited.code) { reason = .rateTooHigh }
        return packet(for: MQTTFailure(reason, sentence))
    }

    package func discardBufferedInput() { decoder.discardBacklog() }

    /// Handles the packets that are still buffered when the connection closes. Many clients send their last packets and
    /// close the socket without waiting for answers.
    package func finalRequests() -> [Request] {
        var turn = MQTTTurn(encoder)
        do throws(MQTTFailure) {
            if case .connecting(let handshake) = stage, handshake.isOpening {
                // The connection is closing before the broker has loaded the client's session. Continue with an empty
                // session, so that the messages still in the buffer can be published.
                let unopened = OpenedConsumer(isResumed: false, generation: 0, subscriptions: [], state: [])
                try accept(handshake, unopened, &turn)
            }
            // All this runs in one step, so limit the work. MQTT allows the node to drop the other packets, because
            // they were never acknowledged.
            let backlog = decoder.backlog
            var (filterCount, payloadBytes) = (0, 0)
            for _ in 0..<Self.packetsPerTurn {
                guard case .connected = stage else { break }
                // Keep looking for DISCONNECT, which discards the will.
                let hasDecodedEnough = backlog - decoder.backlog - payloadBytes >= Self.overheadBytesAtClose
                if hasDecodedEnough, try decoder.skipNext(unless: .disconnect) { continue }
                guard let packet = try decoder.next() else { break }
                if case .publish(let publish) = packet {
                    payloadBytes += publish.payload.count
                    if turn.aliasedBytes >= Self.aliasedBytesAtClose { continue }
                }
                let earlierFilters = filterCount
                if case .subscribe(_, let wanted) = packet { filterCount += wanted.count }
                if case .unsubscribe(_, let filters) = packet { filterCount += filters.count }
                if filterCount > earlierFilters, filterCount > Self.filtersAtClose { continue }
                try execute(packet, &turn)
            }
        } catch {
            // The client is gone, so the error cannot be reported. Stop processing its packets.
        }
        if case .connected = stage { session?.close(keepsWill: true, &turn) }
        stage = .ended(lastPacket: nil)
        return turn.requests
    }

    /// Runs `body` to handle one input. Then handles buffered packets until none is left or the next packet has to
    /// wait.
    ///
    /// - Parameter mayDecode: whether the event loop has given this call time for the client's input. If not, packets
    ///   that `body` unblocks wait for ``stepsAfterYield()``.
    private func runTurn(
        mayDecode: Bool = false, _ body: (inout MQTTTurn) throws(MQTTFailure) -> Void
    ) -> [DialectStep] {
        if case .ended = stage { return [] }
        var isTurnOver = !mayDecode && decoder.backlog > 0 && !acceptsPackets
        var turn = MQTTTurn(encoder)
        do throws(MQTTFailure) {
            try body(&turn)
            var (handled, backlogAfterFirst) = (0, 0)
            while mayDecode, !isTurnOver, decoder.backlog > 0, acceptsPackets, let packet = try decoder.next() {
                try execute(packet, &turn)
                if case .disconnect = packet { return turn.steps + [.close(code: 1000, reason: "DISCONNECT")] }
                handled += 1
                if handled == 1 { backlogAfterFirst = decoder.backlog }
                let bytes = backlogAfterFirst - decoder.backlog + turn.aliasedBytes
                isTurnOver = handled == Self.packetsPerTurn || bytes >= Self.bytesPerTurn
            }
        } catch {
            session?.close(keepsWill: true, &turn)
            stage = .ended(lastPacket: packet(for: error))
            let isViolation = [nil, .malformedPacket, .protocolError].contains(error.reason)
            return turn.steps + [.close(code: isViolation ? 1002 : 1008, reason: error.sentence)]
        }
        if case .connected = stage {
            session?.saveIfNeeded(&turn)
            discardWillIfWithdrawn(&turn)
        }
        let needsTurn = isTurnOver && decoder.backlog > 0 && acceptsPackets
        if needsTurn { isYielding = true }
        if isReading != (decoder.backlog <= Self.pauseThreshold || acceptsPackets) {
            isReading.toggle()
            turn.perform(.setReading(isReading))
        }
        return needsTurn ? turn.steps + [.yield] : turn.steps
    }

    /// Discards the will if a DISCONNECT waits behind other packets. The connection could fail or be taken over before
    /// these are handled, and the node would then publish the will of a client that has left properly.
    private func discardWillIfWithdrawn(_ turn: inout MQTTTurn) {
        guard searchesForDisconnect else { return }
        do throws(MQTTFailure) {
            let packet: MQTTPacket? = try decoder.findDisconnect(within: Self.packetsPerTurn)
            guard case .disconnect(let keepsWill, let seconds)? = packet else { return }
            if !keepsWill, allowsExpiry(seconds) { turn.perform(.discardWill) }
        } catch {
            // The error closes the connection after the packets before it have been handled.
        }
        searchesForDisconnect = false
    }

    /// Whether a DISCONNECT may set this Session Expiry Interval, in seconds.
    private func allowsExpiry(_ seconds: UInt32?) -> Bool { seconds ?? 0 == 0 || session?.isLasting == true }

    private var acceptsPackets: Bool {
        switch stage {
        case .awaitingConnect: true
        case .connected: !isYielding && session?.isBusy == false
        case .connecting, .ended: false
        }
    }

    private func execute(_ packet: MQTTPacket, _ turn: inout MQTTTurn) throws(MQTTFailure) {
        switch packet {
        case .connect(let connect):
            encoder = MQTTEncoder(decoder.version ?? encoder.version, connect.properties)
            guard case .awaitingConnect(let refusal, let connectionName) = stage else {
                throw .violation("CONNECT may be sent only once")
            }
            if let refusal { throw MQTTFailure(refusal) }
            let handshake = try MQTTHandshake(
                connect, encoder.version, connectionName: connectionName, node.mqtt)
            stage = .connecting(handshake)
            turn.perform(.updateEncoding)
            try handshake.authenticate(&turn)
        case .disconnect(let keepsWill, let seconds):
            guard allowsExpiry(seconds) else {
                throw .violation("DISCONNECT can set a session expiry only if CONNECT did")
            }
            let expiry = seconds.map { min(.seconds($0), node.mqtt.sessionExpiry) }
            session?.close(expiry: expiry, keepsWill: keepsWill, &turn)
            stage = .ended(lastPacket: nil)
        default: try session?.execute(packet, node, &turn)
        }
    }

    private func accept(
        _ handshake: MQTTHandshake, _ consumer: OpenedConsumer, _ turn: inout MQTTTurn
    ) throws(MQTTFailure) {
        session = try MQTTSession(handshake, consumer, node, &turn)
        guard turn.send(encoder.acceptance(isSessionPresent: consumer.isResumed, handshake.grantedProperties(node)))
        else { throw .silent("the client's Maximum Packet Size is too small for CONNACK") }
        stage = .connected
        searchesForDisconnect = handshake.connect.will != nil
        // Enforce the keep-alive that the client sent in CONNECT. The node may have asked for a shorter one with the
        // property Server Keep Alive, but some clients ignore that property.
        keepAlive = MQTTKeepAlive(seconds: handshake.connect.keepAlive)
        if let keepAlive { turn.perform(.wake(after: keepAlive.tick)) }
    }

    /// The CONNACK or DISCONNECT that reports a failure; nil if the client gets none.
    private func packet(for failure: MQTTFailure) -> [UInt8]? {
        guard let reason = failure.reason, let version = decoder.version else { return nil }
        let sentence = encoder.wantsReasons == true ? failure.sentence : nil
        switch stage {
        case .awaitingConnect: return MQTTEncoder(version).rejection(reason, sentence: sentence)
        case .connecting: return encoder.rejection(reason, sentence: failure.sentence)
        // These two reason codes are valid only in CONNACK, so use the closest ones that DISCONNECT allows.
        case _ where reason == .serverUnavailable: return encoder.disconnect(.serverBusy, sentence: failure.sentence)
        case _ where reason == .badCredentials: return encoder.disconnect(.notAuthorized, sentence: failure.sentence)
        case .connected, .ended: return encoder.disconnect(reason, sentence: sentence)
        }
    }
}
