import Broker
import Dialects
import Model
import NIOCore

/// The stages that a client's connection goes through, from open to closed.
package enum ConnectionStage: Sendable {
    case open
    /// A close frame has been sent or is about to be. Further messages are ignored.
    case closing
    /// No new data is exchanged. The connection closes once the output that is already queued has been sent.
    case ending
    case closed
}

/// A client's connection. It reads either directly from a ``BareSocket`` or as the last handler of a SwiftNIO channel.
/// It receives live messages through the ``Hub``. Confined to one event loop.
///
/// This class implements what all protocols share: how a session starts and ends, and how bytes are sent. Bytes are
/// sent at the end of the event loop's current iteration (see ``Outbound``). If the queued output exceeds the high
/// watermark, the connection is *congested*, and the broker stops live deliveries to it.
class ClientConnection: ChannelInboundHandler, SocketReader {
    typealias InboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    /// Identifies the encoding and framing of the events that this client receives. See ``WireForm``.
    var form: WireForm.Index
    let loop: FrontLoop
    let dialect: any Dialect
    /// Swift's exclusivity checks are off, because each write would need several of them. Accesses never overlap: no
    /// code calls back into the connection while it is accessing this property.
    @exclusivity(unchecked) var outbound = Outbound(descriptor: nil)
    /// Output that waits because the client is slow or the loop is busy. This backlog is sent after everything in
    /// `outbound`. A congested connection stays congested until the backlog is empty.
    var backlog: Backlog?
    /// The number of presence and typing events written since the connection became congested. The node assumes that
    /// the client has not read them.
    var unreadPresenceEvents = 0
    /// How many messages per second the client sends.
    var messageRate: MessageRate
    /// Gives access to the client's socket; nil once the socket has closed. The session can outlive the socket for a
    /// short time: see ``hasPostponedWork``.
    private(set) var transport: Transport?
    private(set) var connection: ConnectionID?
    /// The client's address, if known.
    let address: NetworkAddress?
    // Keep the small properties together. Padding would push the object into the allocator's next size class.
    var stage = ConnectionStage.open
    private(set) var isCongested = false
    /// Whether the client is being moved to another node. If so, the node no longer reads from the client.
    private(set) var isMoving = false
    /// Whether the client is the admin console. Consoles stay connected when an operator drains the node.
    var isConsole = false
    /// Whether the node has decided to close the connection to free memory.
    var isEvicted = false
    /// Whether the node holds back all output, even the upgrade response, until the client's initial subscriptions are
    /// active. Without this delay, the client would consider itself connected too early, and could miss messages.
    private(set) var isOutputHeld = false
    /// The data that is needed to open the session; nil once the session is open.
    private var opening: ClientOpening?
    /// While this permit is held, the connection counts towards the connection limits. Nil if the connection's
    /// ``BareSocket`` holds the permit instead.
    private var permit: ConnectionPermit?
    private var closeTimer: DueTimer?
    /// Why the connection ended, as text for operators. The first recorded reason is kept.
    private var endReason: String?

    init(dialect: any Dialect, form: WireForm, loop: FrontLoop, opening: ClientOpening) {
        self.dialect = dialect
        self.loop = loop
        self.opening = opening
        address = opening.address
        messageRate = MessageRate(at: loop.settings.clock().monotonic)
        self.form = loop.encoder.index(of: form)
    }

    /// Called when a new connection starts on a SwiftNIO channel, or when an open connection switches from a
    /// ``BareSocket`` to a channel.
    func handlerAdded(context: ChannelHandlerContext) {
        permit = loop.sessionlessChannels.removePermit(of: context.channel)
        if opening == nil { transport = .channel(context) } else { open(on: .channel(context)) }
    }

    /// Opens the session.
    func open(on transport: Transport) {
        guard let opening else { preconditionFailure("a connection can be opened only once") }
        self.opening = nil
        self.transport = transport
        if !opening.isSecure { outbound = Outbound(descriptor: transport.descriptor) }
        // The upgrade response (`greeting`) must be the first thing that the client receives. `loop.open` calls the
        // closure below and then sends the client a notice, so queue the response inside the closure.
        let connection = loop.open(
            { connection in
                self.connection = connection
                self.enqueue(greeting: opening.greeting)
                return .client(self)
            }, principal: opening.principal, rate: dialect.requestsPerSecond, speaking: dialect.name)
        if let refusal = opening.refusal {
            notify(.refused(refusal))
            return close(code: 1008, "\(refusal.code): \(refusal.sentence)")
        }
        if let request = opening.request, stage == .open {
            isOutputHeld = true
            submitFirst(request, of: connection, size: opening.queryBytes)
        }
        guard opening.principal != nil else { return }
        let requests = dialect.initialRequests()
        guard !requests.isEmpty else { return }
        isOutputHeld = true
        submitDialectRequests(requests.map { (connection, $0) })
    }

    private func enqueue(greeting: [UInt8]) {
        guard !greeting.isEmpty else { return }
        var buffer = ByteBufferAllocator().buffer(capacity: Self.firstBufferBytes)
        buffer.writeBytes(greeting)
        enqueue(WireBytes(buffer), frames: 0)
    }

    /// The size of the first output buffer. It fits the upgrade response and a typical welcome message, which are sent
    /// together.
    private static let firstBufferBytes = 512

    /// Sends the output that was held back while the broker handled the connection's initial requests. Call this method
    /// when the broker has answered them, or when the connection ends. ``DuplexConnection`` calls it at the first
    /// reply.
    func releaseOutput() {
        guard isOutputHeld else { return }
        isOutputHeld = false
        if !outbound.queue.isEmpty { needsFlush() }
    }

    /// Submits requests that the protocol adapter (`Dialect`) generated itself.
    func submitDialectRequests(_ requests: [(connection: ConnectionID, request: Request)]) {
        if !requests.isEmpty { loop.submit(requests) }
    }

    /// Submits the request from the upgrade's URL, whose query has `size` bytes.
    func submitFirst(_ request: Request, of connection: ConnectionID, size: Int) {
        preconditionFailure("only a WebSocket has a request in its URL")
    }

    /// Runs a request that revokes one of the client's rights (``Dialect/isRevocation(_:)``). It does not wait for
    /// other requests.
    func revoke(with request: Request) {
        guard let connection, stage == .open else { return }
        if case .unsubscribe(let filters) = request.command {
            replacePostponedRequests { postponed in
                guard case .subscribe(let subscribe) = postponed.command, subscribe.filters == filters else {
                    return postponed
                }
                return Self.rateLimitCharge
            }
        }
        loop.submit([(connection, request)])
    }

    /// Replaces each postponed request with the result of `transform`.
    func replacePostponedRequests(_ transform: (Request) -> Request) {}

    /// A dummy request whose only purpose is to count against the rate limit. The main session submits it once for each
    /// request of an additional session (``BranchID``). So the main session's limit covers the whole connection.
    static let rateLimitCharge = Request(
        reference: RequestReference(id: nil, method: "", wantsReply: false), command: .ping)

    /// Whether the event loop has postponed work for this client in order to serve other clients. Until that work is
    /// done, the session stays open and counts towards the connection limits, even if the socket closes.
    var hasPostponedWork: Bool { false }

    /// Drops the postponed input and requests. If the socket has already closed, also ends the session.
    func discardPostponedWork() {}

    /// Drops the postponed requests of a connection that is closing. Unlike ``discardPostponedWork()``, this method
    /// leaves the closing handshake intact, and lets the session end in its turn.
    func dropPostponedRequests() {}

    /// Frees a WebSocket message whose end has not arrived yet. The connection cannot decode any more input afterwards.
    func discardUnfinishedInput() {}

    /// Ends the session, unless the event loop must serve other clients first. Returns whether it ended the session.
    func disconnectIfLoopHasTime() -> Bool {
        disconnected()
        return true
    }

    /// Called when the socket has closed but the session cannot end yet. An override must call ``disconnected()`` once
    /// the postponed work is done.
    func finishPostponedWork() {}

    /// Records why the connection ends, for operators.
    func recordEnd(because reason: String) { if endReason == nil { endReason = reason } }

    func recordEnd(withCode code: UInt16, _ reason: String) {
        recordEnd(because: "this node closed it with \(code)\(reason.isEmpty ? "" : ": \(reason)")")
    }

    func handlerRemoved(context: ChannelHandlerContext) { if transport != nil || stage == .closed { endPermit() } }

    private func endPermit() {
        permit?.end()
        permit = nil
    }

    func channelInactive(context: ChannelHandlerContext) { transportClosed() }

    func socketClosed(wasReset: Bool, permit: ConnectionPermit) {
        self.permit = permit
        if wasReset { recordEnd(because: "the connection was reset") }
        transportClosed()
    }

    private func transportClosed() {
        transport = nil
        closeTimer.take()?.cancel()
        // Prevent further writes to the socket's descriptor. This client's remaining requests can still produce output,
        // and the system may already have given the descriptor to another connection.
        if let connection { loop.directSender.disallow(connection) }
        _ = outbound.drain()
        backlog = nil
        if !hasPostponedWork, disconnectIfLoopHasTime() { return }
        // The socket is closed, but the session still has work to do, so it must still count towards the per-address
        // connection limit. A client behind a proxy stopped being counted when its socket closed, so count it again.
        permit = permit?.countingTowards(address)
        if hasPostponedWork { stopDeliveries() }
        finishPostponedWork()
    }

    /// Tells the broker that the sessions are congested. Otherwise, it would match every message against the
    /// subscriptions of a client that has left, until all its requests have run.
    ///
    /// ``isCongested`` stays as it is. The limits on unread output must not stop the client's last requests.
    private func stopDeliveries() {
        guard let connection else { return }
        loop.congested(connection)
        for branch in branchConnections { loop.congested(branch) }
    }

    /// Ends the session after the socket has closed.
    func disconnected() {
        endPermit()
        stage = .closed
        backlog = nil
        for branch in branchConnections { loop.closed(branch) }
        if let connection {
            submitDialectRequests(dialect.finalRequests().map { (connection, $0) })
            loop.closed(connection, because: endReason ?? "the client disconnected without a close frame")
        }
    }

    /// Called when the timer that the protocol adapter has set expires. See ``DialectTimers``.
    func performDueSteps() {}

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        // The error is a connection reset or an invalid TLS record. Either way, nothing can be sent to the client.
        recordEnd(because: "the connection was reset")
        context.close(promise: nil)
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        unwrapInboundIn(data).withUnsafeReadableBytes { receive($0) }
    }

    func receive(_ bytes: UnsafeRawBufferPointer) { preconditionFailure("subclasses must override this") }

    func channelWritabilityChanged(context: ChannelHandlerContext) {
        guard isCongested, backlog == nil, stage == .open, transport?.isWritable == true, let connection else {
            return updateCongestion()
        }
        // The end of congestion resumes deliveries, and hundreds of sockets can become writable at once.
        if loop.input.runIfTimeIsLeft({ updateCongestion() }) { return }
        // An empty backlog keeps the connection congested until its turn in the `BacklogScheduler`.
        backlog = Backlog()
        loop.directSender.disallow(connection)
        resumeBacklog()
    }

    /// Notifies the broker when the connection becomes congested, and when it has room again.
    func updateCongestion() {
        guard let connection, stage == .open, let isWritable = transport?.isWritable else { return }
        if isWritable { resumeBacklog() }
        let isBehind = isCongested ? backlog != nil : backlog?.isLong(among: loop.backlogs.count) == true
        guard isCongested != (isBehind || !isWritable) else { return }
        unreadPresenceEvents = 0
        isCongested.toggle()
        if isCongested {
            loop.congested(connection)
            for branch in branchConnections { loop.congested(branch) }
        } else {
            hasRoom()
            loop.drained(connection)
            for branch in branchConnections { loop.drained(branch) }
        }
    }

    // MARK: Behavior of the subclasses

    /// The additional sessions of this connection. See ``BranchID``.
    var branchConnections: [ConnectionID] { [] }

    /// The approximate size in bytes of the connection's buffered input and output. Excludes the memory that its
    /// sessions use in the broker.
    var heldBytes: Int { queuedBytes + outbound.writeOverhead + (backlog?.byteCount ?? 0) + dialect.heldBytes }

    /// Called when output is no longer congested.
    func hasRoom() {}

    /// Sends a notice to the client.
    func notify(_ notice: Notice) {}

    /// Writes a large event.
    func write(_ parts: EventParts) { preconditionFailure("only a duplex connection postpones the body of an event") }

    /// Writes the per-client suffix of a message, if the protocol has one. Called after the part of the message that is
    /// the same for all clients has been written.
    func writeEnding(of item: Sequenced) {}

    func reply(_ reply: Reply, to reference: RequestReference) {}

    /// Stops reading from a client that sends too fast, until ``resumeReading()``.
    func pauseReading() {}

    func resumeReading() {}

    /// Sends a ping, and closes the connection if the client no longer responds.
    func ping() {}

    /// Sends a numbered ping to check whether the client is reading. The pong is reported to
    /// ``FrontLoop/pingAnswered(_:_:)``.
    func ping(_ number: UInt64) {}

    /// Whether the client answers pings.
    var answersPings: Bool { false }

    /// Closes the connection with a WebSocket close code and a reason.
    func close(code: UInt16, _ reason: String) {}

    /// Permanently stops reading from the client.
    func stopReading() {}

    // MARK: The end

    /// Moves the client to another node.
    ///
    /// 1. If the client is a member of a queue group, the node waits up to ``ackLimit`` for its acknowledgements.
    /// 2. The node stops reading from the client, and waits up to ``moveLimit`` for pending replies.
    /// 3. The node tells the client where to reconnect, and closes the connection with code 1012.
    func move(retryAfter delay: Duration, nodes: [String]) {
        wait(until: loop.stopGroupDeliveries, deadline: loop.settings.clock().monotonic + Self.ackLimit) { [self] in
            guard !isMoving else { return }
            isMoving = true
            stopReading()
            let deadline = loop.settings.clock().monotonic + Self.moveLimit
            let isIdle = { [self] in !hasPostponedWork && loop.pendingCount(of: $0) == 0 }
            wait(until: isIdle, deadline: deadline) { [self] in
                discardBacklog()
                notify(.draining(retryAfter: delay, nodes: nodes))
                close(code: 1012, "\(delay.milliseconds)")
            }
        }
    }

    /// How long a draining node waits for a member of a queue group to acknowledge its messages. Messages that are
    /// still unacknowledged after this time are delivered again.
    static let ackLimit: Duration = .seconds(10)
    /// How long the node waits for the replies to a client's pending requests before it moves the client to another
    /// node. This is long enough for a `stored` or `replicated` publish to finish or time out.
    static let moveLimit: Duration = .seconds(6)

    /// Waits until `condition` returns true or `deadline` passes, and then calls `action`. If the connection closes
    /// first, `action` is never called.
    private func wait(
        until condition: @escaping (ConnectionID) -> Bool, deadline: MonotonicTime, then action: @escaping () -> Void
    ) {
        guard stage == .open, let connection else { return }
        guard !condition(connection), loop.settings.clock().monotonic < deadline else { return action() }
        loop.eventLoop.assumeIsolated().scheduleTask(in: .milliseconds(10)) {
            self.wait(until: condition, deadline: deadline, then: action)
        }
    }

    /// Closes the connection when everything is sent, or after `timeouts.close`.
    func closeAfterWrites() {
        guard let transport else { return }
        stage = .ending
        guard outbound.unfinishedWrites > 0 else { return transport.close() }
        closeLater()
    }

    /// Closes the connection after `timeouts.close`. The delay gives the client time to answer a close frame.
    func closeLater() {
        guard transport != nil, closeTimer == nil else { return }
        let delay = loop.settings.timeouts.close.timeAmount
        closeTimer = DueTimer(loop.eventLoop.assumeIsolated().scheduleTask(in: delay) { self.closeNow() })
    }

    /// Closes the connection, and drops the unsent output.
    func closeNow() { transport?.close() }
}

/// The state that a connection needs only while it opens.
final class ClientOpening {
    /// Nil if the client has not authenticated yet.
    let principal: Principal?
    /// Bytes to send before everything else: the response to the upgrade.
    let greeting: [UInt8]
    /// If set, the node sends the client this refusal and then closes the connection.
    let refusal: Refusal?
    /// Whether the channel uses TLS. Bytes must then go through the channel and not directly to the socket.
    let isSecure: Bool
    let address: NetworkAddress?
    /// The request that the client has put into the URL; nil for none.
    let request: Request?
    /// The size of the URL's query.
    let queryBytes: Int

    init(
        principal: Principal?, greeting: [UInt8] = [], refusal: Refusal? = nil, isSecure: Bool,
        address: NetworkAddress? = nil, request: Request? = nil, queryBytes: Int = 0
    ) {
        self.principal = principal
        self.greeting = greeting
        self.refusal = refusal
        self.isSecure = isSecure
        self.address = address
        self.request = request
        self.queryBytes = queryBytes
    }
}
