import Broker
import Dialects
import Glibc
import Model
import NIOCore

/// An event stream over HTTP: a `GET` response that stays open until one side closes the connection. Confined to its
/// loop.
///
/// The response has no length and is not chunked. It ends when the connection closes (RFC 9112 §6.3). All HTTP versions
/// and proxies support such responses. The response starts when the first subscription succeeds. If all subscriptions
/// fail, the response is an error status instead.
final class StreamConnection: ClientConnection {
    private let stream: any StreamDialect
    /// The HTTP status line and headers that are still to be sent. Becomes nil when they, or an error response, have
    /// been sent.
    private var head: [UInt8]?
    /// How many of the stream's initial requests, such as subscriptions, the broker has not answered yet.
    private var unanswered = 0
    /// Output that is buffered until the HTTP response headers have been sent.
    private var held: [[UInt8]] = []
    private let refusalFields: [String]
    /// How many heartbeats in a row were skipped because the connection was congested.
    private var stalledHeartbeats = 0
    private weak var postponed: PostponedRequests?

    /// - Parameter fields: additional HTTP header lines. They are sent with both successful and error responses.
    init(stream: any StreamDialect, loop: FrontLoop, fields: [String], opening: ClientOpening) {
        self.stream = stream
        refusalFields = fields
        head = Self.head(type(of: stream).contentType, fields, at: loop.settings.clock().wall, opening.isSecure)
        loop.counters[.streams] += 1
        super.init(dialect: stream, form: .stream(stream.encoding), loop: loop, opening: opening)
    }

    override func open(on transport: Transport) {
        // Make the kernel close the connection if TCP acknowledgements do not arrive in time. The client of an event
        // stream never sends data, so the node needs this timeout to notice that the client is gone.
        let timeout = CInt(clamping: loop.settings.timeouts.pong.milliseconds)
        transport.setOption(CInt(TCP_USER_TIMEOUT), at: CInt(IPPROTO_TCP), to: timeout)
        super.open(on: transport)
    }

    override func disconnected() {
        if let connection { loop.dialectTimers.cancel(connection) }
        super.disconnected()
    }

    override func submitDialectRequests(_ requests: [(connection: ConnectionID, request: Request)]) {
        unanswered = requests.reduce(0) { $0 + $1.request.command.replyCount }
        guard stage == .open, let connection, !requests.isEmpty else { return super.submitDialectRequests(requests) }
        submit(requests.map(\.request), of: connection)
    }

    override func replacePostponedRequests(_ transform: (Request) -> Request) { postponed?.replace(transform) }

    private func submit(_ requests: [Request], of connection: ConnectionID) {
        if let waiting = loop.submit(requests, of: connection) { postponed = waiting }
    }

    // MARK: From the client

    /// Ignores all input: the client of a stream has nothing to send.
    override func receive(_ bytes: UnsafeRawBufferPointer) { loop.counters[.bytesReceived] += UInt64(bytes.count) }

    // MARK: To the client

    override func notify(_ notice: Notice) {
        guard head == nil, notice.hasLargeMessage, let parts = stream.parts(of: notice) else {
            return perform(stream.steps(for: notice, on: nil))
        }
        guard let (body, sharedBytes) = loop.bodyOrEvict(self, of: parts, window: nil) else { return }
        let buffers = body.buffers(head: parts.head, tail: parts.tail + stream.ending(of: parts.item))
        write(buffers: buffers, sharedBytes: sharedBytes)
    }

    override func reply(_ reply: Reply, to reference: RequestReference) {
        // Answer with the status 200, because `EventSource` never reconnects after an error status.
        if case .refused(let refusal) = reply, stream.needsReconnect(after: refusal, of: reference) {
            return close(code: 1013, refusal.sentence)
        }
        let steps = stream.steps(for: reply, to: reference)
        if unanswered > 0 { unanswered -= 1 }
        if head != nil {
            if case .refused(let refusal) = reply {
                guard unanswered > 0 else { return refuse(refusal) }
            } else {
                start()
            }
        }
        perform(steps)
        // Send the buffered response once every subscription has either succeeded or been refused.
        if unanswered == 0 { releaseOutput() }
    }

    override func writeEnding(of item: Sequenced) {
        let ending = stream.ending(of: item)
        if !ending.isEmpty { enqueue(WireBytes(ending), frames: 0) }
    }

    private func perform(_ steps: [DialectStep]) {
        for step in steps {
            guard stage == .open, let connection else { return }
            switch step {
            case .send(let text): writeOrHold(text)
            case .request(let request) where stream.isRevocation(request): revoke(with: request)
            case .request(let request): if postponed?.append(request) != true { submit([request], of: connection) }
            case .close(let code, let reason): close(code: code, reason)
            case .wake(let delay): loop.dialectTimers.wake(connection, after: delay)
            default: preconditionFailure("a stream has no branches, binary messages or input")
            }
        }
    }

    override func performDueSteps() { perform(stream.stepsWhenDue()) }

    private func writeOrHold(_ text: [UInt8]) {
        if head == nil { write(WireBytes(text)) } else { held.append(text) }
    }

    /// Writes the response head, then the output that was held back.
    private func start() {
        guard let head else { return }
        self.head = nil
        write(WireBytes(head + stream.opening), frames: 0)
        for text in held { write(WireBytes(text)) }
        held = []
    }

    /// Answers with an error status, because all subscriptions were refused.
    private func refuse(_ refusal: Refusal) {
        head = nil
        held = []
        loop.counters.refused[.request] += 1
        let response = UpgradeRefusal.response(to: refusal, closing: true, fields: refusalFields)
        write(WireBytes(response), frames: 0)
        end()
    }

    override func hasRoom() { stalledHeartbeats = 0 }

    override func ping() {
        guard stage == .open, head == nil else { return }
        guard isCongested else { return write(WireBytes(stream.heartbeat), frames: 0) }
        stalledHeartbeats += 1
        guard loop.settings.timeouts.pingInterval * stalledHeartbeats > loop.settings.timeouts.pong else { return }
        loop.counters[.unanswered] += 1
        recordEnd(because: "the client stopped reading")
        closeNow()
    }

    // MARK: The end

    override func close(code: UInt16, _ reason: String) {
        guard stage == .open else { return }
        recordEnd(withCode: code, reason)
        discardBacklog()
        start()
        write(WireBytes(stream.closeEvent(code: code, reason: reason)))
        end()
    }

    /// Sends the remaining output and closes the connection.
    private func end() {
        releaseOutput()
        flush()
        if let connection { loop.directSender.disallow(connection) }
        guard stage == .open else { return }
        stage = .closing
        transport?.afterWrites { self.closeNow() }
        closeLater()
    }

    private static func head(
        _ contentType: String, _ fields: [String], at time: WallTime, _ isSecure: Bool
    ) -> [UInt8] {
        var lines = [
            "HTTP/1.1 200 OK", "Content-Type: \(contentType)", "Cache-Control: no-store", "Connection: close",
            // Without this header, nginx buffers the response.
            "X-Accel-Buffering: no", "X-Content-Type-Options: nosniff", "Date: \(httpDate(time))", "Server: roost",
        ]
        if isSecure { lines.append("Strict-Transport-Security: max-age=31536000") }
        return Array(((lines + fields).joined(separator: "\r\n") + "\r\n\r\n").utf8)
    }
}
