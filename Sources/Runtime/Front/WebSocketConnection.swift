import Broker
import Dialects
import Model
import NIOCore
import WebSocket

/// A client's WebSocket connection.
final class WebSocketConnection: DuplexConnection {
    private var assembler: MessageAssembler
    /// Bytes of messages received before authentication.
    private var unauthenticatedBytes = 0
    /// The payload of the latest ping that arrived while the connection was congested. The pong is sent when the
    /// congestion ends.
    private var waitingPing: [UInt8]?
    /// How many pings the node has sent since it last received anything from the client.
    private var unansweredPings = 0
    /// Whether the client still has to authenticate. While this is true, the node accepts only short messages, and
    /// processes only the authentication message.
    private var isUnauthenticated: Bool
    /// - Parameter deflate: the compression parameters from the upgrade response.
    init(dialect: any Dialect, loop: FrontLoop, deflate: DeflateAgreement?, opening: ClientOpening) {
        isUnauthenticated = opening.principal == nil
        let limit = WebSocketConnection.messageLimit(of: dialect, loop)
        let gateLimit = dialect.authenticationGate?.byteLimit ?? AuthenticationGate.messageLimit
        assembler = MessageAssembler(
            role: .server, messageLimit: isUnauthenticated ? min(limit, gateLimit) : limit,
            acceptsCompressed: deflate != nil)
        if deflate != nil { loop.counters[.compressing] += 1 }
        super.init(
            dialect: dialect, form: .frame(dialect.encoding, window: deflate?.window), loop: loop, opening: opening)
    }

    private static func messageLimit(of dialect: any Dialect, _ loop: FrontLoop) -> Int {
        dialect.messageLimit ?? loop.settings.messageLimit + FrontSettings.envelopeLimit
    }

    private var assemblerBytes: Int { assembler.bufferedByteCount + (assembler.isInflating ? 48 << 10 : 0) }

    override var heldBytes: Int { super.heldBytes + assemblerBytes }

    override var decoderBytes: Int { super.decoderBytes + assemblerBytes }

    override var unfinishedInputBytes: Int { super.unfinishedInputBytes + assembler.bufferedByteCount }

    override func discardUnfinishedInput() { assembler.stop() }

    // MARK: From the client

    override func receive(_ bytes: UnsafeRawBufferPointer) {
        unansweredPings = 0
        super.receive(bytes)
    }

    /// Decodes frames and processes their messages. Stops after `bytesAtOnce` bytes or `eventsAtOnce` messages.
    override func decode(_ bytes: UnsafeRawBufferPointer) -> Int {
        // Any input counts as a sign that the client is alive. The client may already have answered a ping, with its
        // pong still waiting behind other buffered input.
        unansweredPings = 0
        var events = loop.scratch.events.borrow()
        defer { loop.scratch.events.recycle(&events) }
        do throws(ProtocolViolation) {
            let count = try assembler.assemble(
                bytes, pausingAfter: Self.bytesAtOnce, inputLimit: Self.bytesAtOnce, eventLimit: eventsAtOnce,
                into: &events)
            dispatch(events)
            return count
        } catch {
            dispatch(events)
            guard stage == .open else { return bytes.count }
            loop.counters[.violations] += 1
            switch error {
            case .messageTooLarge, .inflatedTooLarge: loop.counters[.largeMessages] += 1
            default: break
            }
            if error.isOfCompression { loop.counters[.inflateRefusals] += 1 }
            close(after: error)
            return bytes.count
        }
    }

    /// Closes the connection because the client has violated the WebSocket protocol. The client's earlier messages are
    /// processed first.
    private func close(after violation: ProtocolViolation) {
        let explanation = reason(for: violation)
        var requests: [(connection: ConnectionID, request: Request)] = []
        submitLast(&requests) { [unowned self] in
            close(violation.code, explanation)
            // After a protocol violation, all input is ignored, even the client's close frame (RFC 6455 §7.1.7). Close
            // only the sending side. A full close could cause a TCP reset, and the client could then miss the node's
            // close frame.
            transport?.closeOutput()
        }
    }

    private func reason(for violation: ProtocolViolation) -> String {
        switch violation {
        case .messageTooLarge(let limit) where isUnauthenticated, .inflatedTooLarge(let limit) where isUnauthenticated:
            "authenticate first: until then a message may have at most \(limit) bytes"
        default: violation.reason
        }
    }

    /// The maximum number of bytes, received or decompressed, that one call of `decode` processes. This bounds the
    /// call's time and memory.
    private static let bytesAtOnce = 16_384
    /// The maximum number of messages and control frames that are processed in one batch. A single socket read can
    /// contain more than 10,000 of them.
    private var eventsAtOnce: Int { dialect.hasCostlyMessages ? 1 : 512 }

    private func dispatch(_ events: [MessageEvent]) {
        guard connection != nil else { return }
        var (noOps, size) = (NoOpMessages(), 0)
        var requests = loop.scratch.requests.borrow()
        defer { loop.scratch.requests.recycle(&requests) }
        // Collect all pongs in one buffer. One read can contain thousands of pings, and a separate buffer for each pong
        // would need a lot of memory.
        var pongs: [UInt8] = []
        var pongCount = 0
        decoding: for event in events {
            switch event {
            case .text(let text):
                guard stage == .open else { continue }
                loop.counters[.messagesReceived] += 1
                messageRate.count += 1
                size += text.count
                guard !isUnauthenticated || countBeforeAuthentication(text) else { continue }
                if !isUnauthenticated, let translator, let connection {
                    let start = requests.count
                    translator.forEachRequest(in: text) { requests.append((connection, $0)) }
                    if requests.count == start { noOps.noteWithoutRequest() }
                    for index in start..<requests.count {
                        let command = requests[index].request.command
                        noOps.note(command)
                        discardWillIfAsked(by: command, of: connection)
                    }
                } else {
                    let steps =
                        isUnauthenticated ? dialect.stepsBeforeAuthentication(for: text) : dialect.steps(for: text)
                    noOps.note(steps)
                    perform(steps, &requests)
                }
            case .binary(let bytes):
                guard stage == .open else { continue }
                guard !isUnauthenticated || countBeforeAuthentication(bytes) else { continue }
                guard let steps = dialect.steps(forBinary: bytes) else {
                    writePongs(&pongs, &pongCount)
                    loop.counters[.violations] += 1
                    submitLast(&requests) { [unowned self] in
                        close(.unsupportedData, "only text messages are supported")
                    }
                    break decoding
                }
                loop.counters[.messagesReceived] += 1
                messageRate.count += 1
                size += bytes.count
                noOps.note(steps, forBinaryOf: bytes.count)
                perform(steps, &requests)
            case .ping(let payload):
                guard stage == .open else { continue }
                // RFC 6455 §5.5.3: if several pings are waiting, it is enough to answer the latest.
                guard !isCongested else {
                    waitingPing = payload
                    countUnread(payload.count + 2)
                    continue
                }
                FrameEncoder.pong(payload, into: &pongs)
                pongCount += 1
            case .pong(let payload):
                guard let connection, let number = Self.number(ofPing: payload) else { continue }
                loop.pingAnswered(connection, number)
            case .close(let code, _):
                writePongs(&pongs, &pongCount)
                submitLast(&requests) { [unowned self] in peerClosed(code) }
                break decoding
            }
        }
        writePongs(&pongs, &pongCount)
        // Count the size after decompression. The compressed size could leak secrets through the metrics: see
        // `WireBytes`.
        loop.counters[.bytesReceived] += UInt64(size)
        submit(&requests, charging: &noOps, size: size)
    }

    /// Counts the bytes of a message from an unauthenticated client. If the total exceeds the limit, closes the
    /// connection and returns false.
    private func countBeforeAuthentication(_ message: [UInt8]) -> Bool {
        unauthenticatedBytes += max(message.count, AuthenticationGate.minimumMessageCost)
        let limit = AuthenticationGate.totalLimit
        guard unauthenticatedBytes > limit else { return true }
        close(.policyViolation, "authenticate first: until then all messages together may have at most \(limit) bytes")
        return false
    }

    private func writePongs(_ pongs: inout [UInt8], _ count: inout Int) {
        guard count > 0 else { return }
        writeReply(WireBytes(pongs), frames: count)
        (pongs, count) = ([], 0)
    }

    // MARK: To the client

    override func frame(_ opcode: Opcode, _ message: [UInt8]) -> WireBytes {
        loop.encoder.frame(opcode, message, window: window, counting: &loop.counters)
    }

    override func writeReply(_ opcode: Opcode, _ message: [UInt8]) {
        guard let count = appendToLastBuffer(opcode, message) else { return super.writeReply(opcode, message) }
        // `appendToLastBuffer` may also send the buffer. That can fill the socket and make the connection congested.
        if isCongested { countUnread(count) }
    }

    override func writeNotice(_ text: [UInt8]) {
        if appendToLastBuffer(.text, text) == nil { super.writeNotice(text) }
    }

    /// Appends a frame to the last queued buffer, and returns the frame's size. Returns nil if the frame needs a buffer
    /// of its own.
    private func appendToLastBuffer(_ opcode: Opcode, _ message: [UInt8]) -> Int? {
        // The header of a short frame has at most 4 bytes (RFC 6455 §5.2).
        guard !loop.encoder.compresses(message, window: window), canExtendLastBuffer(by: message.count + 4) else {
            return nil
        }
        return extendLastBuffer { $0.writeFrame(opcode, message) }
    }

    override func frame(_ parts: EventParts, around body: SharedBody) -> [WireBytes] {
        body.frame(parts.body.opcode, head: parts.head, tail: parts.tail)
    }

    override func reply(_ reply: Reply, to reference: RequestReference) {
        if isUnauthenticated, case .authenticated = reply {
            isUnauthenticated = false
            assembler.messageLimit = Self.messageLimit(of: dialect, loop)
        }
        super.reply(reply, to: reference)
    }

    override func hasRoom() {
        super.hasRoom()
        if let payload = waitingPing {
            var frame: [UInt8] = []
            FrameEncoder.pong(payload, into: &frame)
            writeReply(WireBytes(frame))
        }
        waitingPing = nil
    }

    // MARK: The end

    /// Sends a ping. But if an earlier ping has gone unanswered for `timeouts.pong`, closes the connection. Any input
    /// from the client counts as an answer.
    override func ping() {
        // Skip the ping while reading is paused, because the node would not see the pong.
        guard stage == .open, !isHeld, !isMoving else { return }
        guard loop.settings.timeouts.pingInterval * unansweredPings < loop.settings.timeouts.pong else {
            loop.counters[.unanswered] += 1
            return close(.policyViolation, "no pong within \(loop.settings.timeouts.pong.components.seconds) s")
        }
        unansweredPings += 1
        var frame: [UInt8] = []
        FrameEncoder.ping([], into: &frame)
        write(WireBytes(frame))
    }

    override func publishWasPostponed() {
        unansweredPings = 0
        super.publishWasPostponed()
    }

    override var answersPings: Bool { true }

    /// Sends an extra ping that carries `number`, outside the regular ping schedule. `timeouts.pong` does not apply to
    /// this ping.
    override func ping(_ number: UInt64) {
        var frame: [UInt8] = []
        FrameEncoder.ping(withUnsafeBytes(of: number.bigEndian, Array.init), into: &frame)
        write(WireBytes(frame))
    }

    /// Extracts the ping's number from a pong's payload. Returns nil if the pong does not answer ``ping(_:)``.
    private static func number(ofPing payload: [UInt8]) -> UInt64? {
        payload.count == 8 ? payload.reduce(0) { $0 << 8 | UInt64($1) } : nil
    }

    override func close(code: UInt16, _ reason: String) { close(CloseCode(rawValue: code), reason) }

    /// Sends a close frame, and waits for the peer's answer for up to `timeouts.close`.
    private func close(_ code: CloseCode, _ reason: String) {
        guard stage == .open else { return }
        let code = CloseCode(rawValue: dialect.closeCode(for: code.rawValue, reason: reason))
        recordEnd(withCode: code.rawValue, reason)
        releaseOutput()
        writeLastMessage(code: code.rawValue, reason)
        writeClose(code, reason)
        guard stage == .open else { return }
        stage = .closing
        // Keep the socket open until the client closes it or the timeout expires. Closing it now could cause a TCP
        // reset, and the client might then never read the close frame.
        setReading(true)
        closeLater()
    }

    /// Handles the client's close frame and ends the connection. The frame may be the answer to the node's own close
    /// frame (RFC 6455 §5.5.1).
    private func peerClosed(_ code: CloseCode?) {
        guard stage != .closed else { return }
        recordEnd(because: "the client closed it\(code.map { " with \($0.rawValue)" } ?? "")")
        releaseOutput()
        discardBacklog()
        if stage == .open { writeClose(code, "") }
        // The channel may still have unsent output. Wait for it to be sent, but no longer than `timeouts.close`.
        closeAfterWrites()
    }

    /// Writes a close frame and sends it with all earlier output.
    private func writeClose(_ code: CloseCode?, _ reason: String) {
        var frame: [UInt8] = []
        FrameEncoder.close(code, reason: reason, into: &frame)
        write(WireBytes(frame))
        flush()
        if let connection { loop.directSender.disallow(connection) }
    }
}
