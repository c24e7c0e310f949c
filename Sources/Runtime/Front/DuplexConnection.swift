import Broker
import Dialects
import Model
import NIOCore
import Synchronization
import WebSocket

/// A connection on which both sides send messages, over WebSocket or plain TCP. The protocol adapter (`Dialect`)
/// decides what to do with each message, and this class does it.
///
/// A client may keep sending requests without reading the replies. When the unread replies exceed a limit, the node
/// stops reading from that client.
///
/// Input is decoded in short steps. If the event loop has no time for the next step, the connection waits for its turn
/// in the ``InputScheduler``. ``ClientInput`` tracks the postponed input.
class DuplexConnection: ClientConnection, ScheduledInput {
    private typealias Input = ClientInput<Postponed>

    /// An entry in the queue of postponed requests. It is either a request, or an action of the protocol adapter that
    /// must wait for the earlier requests.
    private enum Postponed {
        case request((connection: ConnectionID, request: Request))
        case step(DialectStep)

        var request: (connection: ConnectionID, request: Request)? {
            if case .request(let request) = self { request } else { nil }
        }

        var isYield: Bool {
            if case .step(.yield) = self { true } else { false }
        }
    }

    /// Tells the thread that checks passwords whether the client has left.
    private final class PendingLogin: Sendable {
        let isAbandoned = Atomic(false)
    }

    /// The protocol adapter as a ``TranslatingDialect``; nil if it is not one. Calling the adapter through this
    /// interface is faster, because the results are not wrapped in ``DialectStep`` values.
    let translator: (any TranslatingDialect)?
    private var input = Input()
    /// When the postponed requests arrived. See ``FrontLoop/submit(_:arrival:postponing:)``. The box keeps
    /// idle connections small.
    private var arrival: Boxed<Arrival>?
    /// The additional sessions of this connection (see ``BranchID``); nil until the first of them opens.
    private var branches: ClientBranches?
    /// The token that the node issued when the client logged in with a password; nil if the client sent no password.
    @Indirect private var loginToken: String?
    private var pendingLogin: PendingLogin?
    /// Whether the protocol adapter's remaining work (``DialectStep/yield``) is paused until the client reads the
    /// queued replies.
    private var isDialectWaitingForRoom = false
    /// The negotiated compression window; nil for no compression.
    let window: DeflateWindow?
    /// How long the node pauses decoding a client's input after many messages that give the broker no work, such as
    /// pings (``NoOpMessages``).
    private static let restTime = TimeAmount.milliseconds(2)
    /// The approximate memory of a decoded message without its payload and headers, in bytes.
    private static let decodedMessageBytes = 256
    /// The last messages of a closed connection are kept in any shortage if they take at most this many bytes.
    private static let smallFinalBytes = 4_096
    /// How much time the ``InputScheduler`` has recently spent on this connection.
    var usage = RecentUsage()

    override init(dialect: any Dialect, form: WireForm, loop: FrontLoop, opening: ClientOpening) {
        translator = dialect.translator
        if case .frame(_, let window) = form { self.window = window } else { window = nil }
        super.init(dialect: dialect, form: form, loop: loop, opening: opening)
    }

    /// Ends the session, unless some of the client's requests are still postponed. In that case, ``runTurn()`` calls
    /// this method again after those requests have run.
    override func disconnected() {
        if let connection { loop.dialectTimers.cancel(connection) }
        if !loop.isStopping { submitFinalRequests() }
        guard !input.hasPostponedRequests else { return scheduleTurn() }
        pendingLogin?.isAbandoned.store(true, ordering: .relaxed)
        super.disconnected()
        branches = nil
    }

    /// Called after the socket has closed. Submits any requests left in the protocol adapter.
    ///
    /// Decoded messages take far more memory than the buffered input did. So they are dropped if they do not fit. None
    /// of them has been acknowledged.
    private func submitFinalRequests() {
        guard let connection, stage != .closed else { return }
        // The node can evict hundreds of connections in one step, so it has no time to decode their input.
        if isEvicted { dialect.discardBufferedInput() }
        var requests: [(connection: ConnectionID, request: Request)] = []
        for request in dialect.finalRequests() { append(request, of: connection, to: &requests) }
        var bytes = 0
        for case .publish(let publish) in requests.lazy.map(\.request.command) {
            bytes += Self.decodedMessageBytes + publish.payload.count + publish.headers.memorySize
        }
        if bytes > Self.smallFinalBytes, !loop.hasMemory(for: bytes) {
            requests.removeAll { if case .publish = $0.request.command { true } else { false } }
            bytes = 0
        }
        guard !requests.isEmpty else { return }
        stage = .ending
        execute(requests, arrival: nil, mayPostpone: true)
        input.setContentBytes(bytes)
    }

    override var heldBytes: Int { super.heldBytes + input.heldBytes }

    /// The memory held by a message whose end has not arrived yet, in bytes.
    var unfinishedInputBytes: Int { dialect.unfinishedInputBytes }

    /// The memory that the decoders use for input, in bytes. It includes ``unfinishedInputBytes``.
    var decoderBytes: Int { dialect.bufferedInputBytes }

    // MARK: Input

    /// Decodes and processes input, but stops early if that takes too long. Returns the number of bytes processed.
    func decode(_ bytes: UnsafeRawBufferPointer) -> Int { preconditionFailure("subclasses must override this") }

    override func receive(_ bytes: UnsafeRawBufferPointer) {
        guard stage != .closed else { return }
        let mark = loop.heapMeter.beginStep()
        defer { loop.endStep(mark, of: connection) }
        defer {
            if transport != nil { loop.checkMemory(afterReadingFrom: self, holding: input.heldBytes + decoderBytes) }
        }
        guard !input.hasPostponedBytes else {
            input.postpone(bytes: bytes)
            // More input has arrived while earlier input is still waiting, so stop reading from the socket. We do not
            // stop any sooner, because stopping and resuming costs two system calls, and often no more input arrives.
            return setReading(false)
        }
        var rest = bytes
        input.readStarted()
        defer { input.readEnded() }
        while !rest.isEmpty, input.mayDecode(on: status), let count = loop.input.runImmediately({ decode(rest) }) {
            rest = UnsafeRawBufferPointer(rebasing: rest[count...])
        }
        guard !rest.isEmpty, stage != .closed else { return }
        input.postpone(bytes: rest)
        scheduleTurn()
    }

    private var status: Input.Connection { Input.Connection(stage, hasSocket: transport != nil) }

    override var hasPostponedWork: Bool { input.hasWork(on: status) || (isDialectWaitingForRoom && transport != nil) }

    var inputOwner: InputOwner { .client(loop.quotaOwner(of: connection, at: address)) }

    private func scheduleTurn() {
        if let waitingBytes = input.requestTurn(on: status) { loop.input.enqueue(self, waitingBytes: waitingBytes) }
    }

    /// Does one step of the postponed work. Call ``endTurn()`` next.
    func runTurn() {
        let mark = loop.heapMeter.beginStep()
        defer { loop.endStep(mark, of: connection) }
        switch input.nextStep(on: status) {
        case .submitRequests:
            runNextPostponed(mayPostpone: true)
            let close = input.requestsSubmitted()
            close?()
        case .decode(let bytes):
            let count = bytes.withUnsafeReadableBytes { decode($0) }
            input.markDecoded(count)
            // Count only the memory that decoding can increase: the postponed requests and the decoder's buffers. Leave
            // out the input that is not decoded yet.
            loop.checkMemory(afterReadingFrom: self, holding: input.postponedRequestBytes + decoderBytes)
        case nil: break
        }
        if transport == nil, stage != .closed, !hasPostponedWork { endNextSession() }
    }

    /// Ends one session of a connection whose socket has closed: first the branches, and then the main session. Each
    /// branch can follow thousands of topics, so ending all of them at once could stall the loop.
    private func endNextSession() {
        if let branch = branches?.removeLast() { loop.closed(branch) } else { disconnected() }
    }

    /// Asks the scheduler for another turn if postponed work remains. Otherwise, resumes reading.
    func endTurn() {
        input.endTurn()
        if stage == .closing || (stage == .open && mayRead) { setReading(true) } else { scheduleTurn() }
    }

    /// Tries to end the session now, and returns whether it did. This fails if the client still has postponed requests,
    /// or if the event loop has used up its time for processing input.
    ///
    /// The time limit matters because ending a session removes all its subscriptions. If many sockets closed at once,
    /// that work could stall the loop.
    override func disconnectIfLoopHasTime() -> Bool {
        guard !loop.isStopping else { return super.disconnectIfLoopHasTime() }
        repeat {
            guard loop.input.runIfTimeIsLeft({ endNextSession() }) else { return false }
        } while stage != .closed && !hasPostponedWork
        return stage == .closed
    }

    override func finishPostponedWork() { scheduleTurn() }

    override func discardPostponedWork() {
        input.discardWork()
        if transport == nil, stage != .closed { disconnected() }
    }

    override func dropPostponedRequests() {
        _ = input.removeAllRequests()
        scheduleTurn()
    }

    private func rest(for time: TimeAmount) {
        input.pause(for: .rest)
        loop.eventLoop.assumeIsolated().scheduleTask(in: time) { self.endRest() }
    }

    private func restUntilRetry() {
        input.pause(for: .rest)
        loop.retries.schedule(for: connection) { self.endRest() }
    }

    private func endRest() {
        input.endPause(for: .rest)
        scheduleTurn()
    }

    // MARK: Requests

    /// Adds a decoded request to `requests`, to be submitted later.
    func append(
        _ request: consuming Request, of connection: ConnectionID,
        to requests: inout [(connection: ConnectionID, request: Request)]
    ) {
        discardWillIfAsked(by: request.command, of: connection)
        requests.append((connection, request))
    }

    /// Discards the client's will message if `command` asks for that. Call this as soon as the command is decoded.
    /// Otherwise the client could reconnect while the command is still queued, and the node would publish the will.
    func discardWillIfAsked(by command: Command, of connection: ConnectionID) {
        if case .consumer(.close(_, keepsWill: false)) = command { loop.discardWill(of: connection) }
    }

    /// Submits the requests, or queues them behind the postponed ones.
    private func submit(_ requests: inout [(connection: ConnectionID, request: Request)], mayPostpone: Bool = false) {
        guard !requests.isEmpty, stage == .open else { return }
        executeOrQueue(requests, mayPostpone: mayPostpone)
        requests.removeAllForReuse()
    }

    private func executeOrQueue(_ requests: [(connection: ConnectionID, request: Request)], mayPostpone: Bool) {
        // A yield stands for requests that do not exist yet, so these need not wait for it. If the lookup of a retained
        // MQTT message waited, newer messages could overtake that message.
        if input.hasPostponedRequests, !input.hasQueuedRequests || !input.allRequestsSatisfy({ $0.isYield }) {
            input.postpone(requests: requests.map(Postponed.request))
        } else {
            execute(requests, arrival: nil, mayPostpone: mayPostpone)
            if input.hasPostponedRequests { scheduleTurn() }
        }
    }

    /// Submits any requests that are still in `requests` after a chunk of input has been decoded. Some client messages,
    /// such as pings, give the broker no work (`noOps`). This method counts them against the rate limit too.
    ///
    /// - Parameter size: the total size of the decoded messages, in bytes.
    func submit(
        _ requests: inout [(connection: ConnectionID, request: Request)], charging noOps: inout NoOpMessages, size: Int
    ) {
        if let connection {
            for _ in 0..<noOps.drainCharges() { requests.append((connection, Self.rateLimitCharge)) }
        }
        submit(&requests, mayPostpone: true)
        input.setContentBytes(size)
        if noOps.isTurnOver { rest(for: Self.restTime) }
    }

    /// Submits all postponed requests at once, followed by `requests`. A request that would normally wait for an
    /// undelivered record is refused instead. So call this only when the connection is about to close.
    private func submitAll(_ requests: inout [(connection: ConnectionID, request: Request)]) {
        while input.hasQueuedRequests { runNextPostponed(mayPostpone: false) }
        submit(&requests)
    }

    /// Submits the client's last requests, and calls `close` when all of them are executed.
    func submitLast(_ requests: inout [(connection: ConnectionID, request: Request)], then close: @escaping () -> Void)
    {
        submit(&requests, mayPostpone: true)
        if input.hasPostponedRequests { input.postpone(close: close) } else { close() }
    }

    override func submitDialectRequests(_ requests: [(connection: ConnectionID, request: Request)]) {
        guard stage == .open else { return super.submitDialectRequests(requests) }
        if !requests.isEmpty { executeOrQueue(requests, mayPostpone: true) }
    }

    /// Submits requests that a reply has unblocked. They wait for their turn if the event loop has no time left.
    private func submitInTurn(_ requests: [(connection: ConnectionID, request: Request)]) {
        let hasRun = loop.input.runIfTimeIsLeft { executeOrQueue(requests, mayPostpone: true) }
        if !hasRun { postpone(requests.map(Postponed.request)) }
    }

    /// Queues work behind the postponed requests, and asks for a turn.
    private func postpone(_ work: [Postponed]) {
        // If the queue is empty, `arrival` is left over from requests that have already run. Reset it.
        if !input.hasPostponedRequests { arrival = nil }
        input.postpone(requests: work)
        scheduleTurn()
    }

    /// Like a request in a message, this one waits for its turn if the event loop has no time left.
    override func submitFirst(_ request: Request, of connection: ConnectionID, size: Int) {
        let requests = [(connection: connection, request: request)]
        let hasRun = loop.input.runIfTimeIsLeft { executeOrQueue(requests, mayPostpone: true) }
        if !hasRun { input.postpone(requests: requests.map(Postponed.request)) }
        guard input.hasPostponedRequests else { return }
        // Unlike a message, the request waits in decoded form.
        var bytes = size
        if case .subscribe(let subscribe) = request.command { bytes += subscribe.memorySize }
        if loop.hasMemory(for: bytes) {
            input.setContentBytes(bytes)
        } else {
            replacePostponedRequests { Request(reference: $0.reference, command: .refuse(.shortOfMemory)) }
        }
        if !hasRun { scheduleTurn() }
    }

    override func replacePostponedRequests(_ transform: (Request) -> Request) {
        input.updateRequests { entry in
            if let (session, request) = entry.request { entry = .request((session, transform(request))) }
        }
    }

    /// Submits the next batch of postponed requests, or performs the next postponed step.
    private func runNextPostponed(mayPostpone: Bool) {
        let next = input.removeNextRequests { $0.request != nil }
        guard case .step(let step) = next.first else {
            return execute(next.compactMap(\.request), arrival: arrival?.value, mayPostpone: mayPostpone)
        }
        switch step {
        case .send, .sendBinary, .open, .requestOn:
            var requests: [(connection: ConnectionID, request: Request)] = []
            perform(step, .text, &requests)
            if !requests.isEmpty { execute(requests, arrival: arrival?.value, mayPostpone: mayPostpone) }
        case .end(let branch): if let session = branches?.remove(branch) { loop.closed(session) }
        case .close(let code, let reason):
            // The client sent an invalid message. Discard the requests that came after it.
            _ = input.removeAllRequests()
            close(code: code, reason)
        // `mayPostpone` is false only if the connection is about to close. In that case, drop the protocol adapter's
        // remaining work.
        case .yield: if mayPostpone, continueDialect() { input.postpone(requests: [.step(.yield)]) }
        default: break
        }
    }

    private func execute(
        _ requests: [(connection: ConnectionID, request: Request)], arrival: Arrival?, mayPostpone: Bool
    ) {
        let requests = transport == nil ? droppingConsumerOpenings(from: requests) : requests
        // Submitting also delivers other clients' messages. The requests and their replies are measured separately.
        let mark = loop.heapMeter.beginStep()
        defer { loop.heapMeter.endSharedStep(mark) }
        let replyBytes = loop.queuedReplies.bytes
        if mayPostpone {
            loop.submit(requests, arrival: arrival) { remaining, arrival in
                self.arrival = Boxed(arrival)
                input.requeue(remaining.map(Postponed.request))
                if case .publish? = remaining.first?.request.command { publishWasPostponed() }
                // If none of the requests could run, pause before trying again. Skip the pause if this loop still has
                // records to deliver. The requests may be waiting for those records, and each retry delivers more of
                // them.
                if remaining.count == requests.count, !loop.isBehind { restUntilRetry() }
            }
        } else {
            loop.submit(requests, arrival: arrival)
        }
        if loop.queuedReplies.isFull, loop.queuedReplies.bytes > replyBytes { awaitControlPlane() }
    }

    /// Keeps the client from timing out while its input waits behind a publish.
    func publishWasPostponed() { dialect.publishWasPostponed() }

    /// Drops the requests to open a durable consumer, for a client whose socket has closed. The client may have
    /// reconnected already, and such a request would take the consumer away from the new connection.
    ///
    /// Drops nothing if the protocol adapter has buffered input, which may be waiting for the consumer to open. Input
    /// that has not reached the adapter yet needs no consumer: MQTT publishes its messages through
    /// ``Dialect/finalRequests()``.
    private func droppingConsumerOpenings(
        from requests: [(connection: ConnectionID, request: Request)]
    ) -> [(connection: ConnectionID, request: Request)] {
        guard !dialect.hasBufferedInput else { return requests }
        return requests.filter { if case .consumer(.open) = $0.request.command { false } else { true } }
    }

    private func awaitControlPlane() {
        guard !input.isPaused(for: .controlPlane), stage == .open, let connection else { return }
        input.pause(for: .controlPlane)
        setReading(false)
        loop.services.afterSending { [port = loop.port] in
            port.run { loop in
                loop.queuedReplies = QueuedReplies()
                guard let client = loop.client(connection) as? DuplexConnection else { return }
                client.input.endPause(for: .controlPlane)
                if client.stage == .open { client.setReading(client.mayRead) }
            }
        }
    }

    // MARK: Steps of the dialect

    /// Performs the steps that the protocol adapter returned for a client's messages.
    func perform(_ steps: [DialectStep], _ requests: inout [(connection: ConnectionID, request: Request)]) {
        for step in steps {
            switch step {
            case .close(1000, _): break
            case .open, .requestOn:
                // A *branch* is an additional session on this connection. If earlier requests are postponed, this step
                // must wait behind them. They may close an old branch, or open the branch that this step needs.
                if input.hasPostponedRequests { fallthrough }
            case .send, .sendBinary, .end, .close:
                // Replies and closes must not overtake the client's earlier requests. So submit those requests first.
                // If any of them is postponed, postpone `step` too.
                submit(&requests, mayPostpone: true)
                guard input.hasPostponedRequests else { break }
                input.postpone(requests: [.step(step)])
                continue
            default: break
            }
            perform(step, .text, &requests)
        }
    }

    /// Performs a step that the protocol adapter returned. Consecutive requests are submitted together.
    private func perform(
        _ step: DialectStep, _ opcode: Opcode, _ requests: inout [(connection: ConnectionID, request: Request)]
    ) {
        guard let connection, stage == .open else { return }
        switch step {
        case .request(let request) where dialect.isRevocation(request):
            submit(&requests, mayPostpone: true)
            revoke(with: request)
        case .request(let request):
            append(request, of: connection, to: &requests)
        case .open(let branch, let form):
            var open = branches ?? ClientBranches()
            guard open.canInsert(branch) else { return close(code: 1011, "cannot open another subscription") }
            let session = loop.open(branch, of: self, connection)
            open.insert(branch, form, as: session)
            branches = open
            // The new session shares the client's socket. If the socket is congested, mark the session as congested
            // too. Its events are then read from the log instead of being delivered live.
            if isCongested || transport == nil { loop.congested(session) }
        case .requestOn(let branch, let request):
            guard let session = branches?.connection(of: branch) else { return }
            requests.append((connection, Self.rateLimitCharge))
            requests.append((session, request))
        case .end(let branch):
            // Some of these requests may be postponed until after the branch's session has ended. That is safe, because
            // the broker skips the requests of an ended session.
            submit(&requests, mayPostpone: true)
            if let session = branches?.remove(branch) { loop.closed(session) }
        case .send(let text):
            submit(&requests, mayPostpone: true)
            writeReply(opcode, text)
        case .sendBinary(let bytes):
            submit(&requests, mayPostpone: true)
            writeReply(.binary, bytes)
        case .close(1000, _) where input.hasPostponedClose:
            // The client's close frame has already arrived. Keep the action that answers it.
            submit(&requests, mayPostpone: true)
        case .close(1000, let reason):
            // The client has ended the session normally, for example with MQTT's DISCONNECT. Its last requests may have
            // to wait for their turn, so close the connection only after they have run.
            submitLast(&requests) { [unowned self] in close(code: 1000, reason) }
        case .close(let code, let reason):
            submitAll(&requests)
            close(code: code, reason)
        case .logIn(let user, let password, let reference): logIn(user: user, password: password, reference)
        case .setReading(let isReading):
            if isReading { input.endPause(for: .dialect) } else { input.pause(for: .dialect) }
            setReading(mayRead)
        case .updateEncoding: form = loop.encoder.index(of: form, with: dialect.encoding)
        case .discardWill: loop.discardWill(of: connection)
        case .wake(let delay): loop.dialectTimers.wake(connection, after: delay)
        case .yield:
            submit(&requests, mayPostpone: true)
            continueDialectWhileTimeIsLeft()
        }
    }

    /// Lets the protocol adapter do the work that it announced with ``DialectStep/yield``. When the event loop runs out
    /// of time, the rest of the work waits in the ``InputScheduler``.
    ///
    /// Work that a reply or a notice has unblocked always waits. The loop is then executing effects, so the replies and
    /// deliveries that the work causes would run after it, where no time limit covers them.
    private func continueDialectWhileTimeIsLeft() {
        var hasWork = true
        while hasWork, !loop.isExecuting, !input.hasPostponedRequests {
            guard loop.input.runIfTimeIsLeft({ hasWork = continueDialect() }) else { break }
        }
        if hasWork, stage == .open { postponeDialectWork() }
    }

    /// Queues the protocol adapter's remaining work behind the postponed requests.
    private func postponeDialectWork() { postpone([.step(.yield)]) }

    /// Lets the protocol adapter do one piece of its work. Returns whether the caller must ask for another piece.
    private func continueDialect() -> Bool {
        guard stage == .open else { return false }
        // One piece of costly work can produce megabytes of output. If the client does not read its replies, stop until
        // `hasRoom()` is called.
        if dialect.hasCostlyMessages, input.isPaused(for: .unreadReplies) {
            isDialectWaitingForRoom = true
            return false
        }
        var steps = dialect.stepsAfterYield()
        let hasWork = if case .yield? = steps.last { true } else { false }
        if hasWork { steps.removeLast() }
        // MQTT's packets come first. They must not wait for the requests that were queued behind the yield, because
        // replies and deliveries are written at once and would overtake them.
        if case .sendBinary(let bytes)? = steps.first, input.allRequestsSatisfy({ $0.request != nil }) {
            steps.removeFirst()
            writeReply(.binary, bytes)
        }
        var requests: [(connection: ConnectionID, request: Request)] = []
        perform(steps, &requests)
        submit(&requests, mayPostpone: true)
        return hasWork
    }

    override func performDueSteps() {
        let mark = loop.heapMeter.beginStep()
        defer { loop.endStep(mark, of: connection) }
        performUnrequested(dialect.stepsWhenDue())
    }

    override var branchConnections: [ConnectionID] { branches?.connections ?? [] }

    /// How to encode the events of an additional session (``BranchID``); nil if that session has ended.
    func form(of branch: BranchID) -> BranchForm? { branches?.form(of: branch) }

    // MARK: To the client

    override func notify(_ notice: Notice) {
        if case .tokenExpiring = notice { renewLogin() }
        if notice.hasLargeMessage, let parts = dialect.parts(of: notice) { return write(parts) }
        guard let translator else { return performUnrequested(dialect.steps(for: notice, on: nil)) }
        if let text = translator.encode(notice) { writeNotice(text) }
    }

    /// Frames the text of a notice, and writes it.
    func writeNotice(_ text: [UInt8]) { write(frame(.text, text)) }

    /// Sends the client a notice for one of its additional sessions (``BranchID``). Does nothing if that session has
    /// ended.
    func notify(_ notice: Notice, on branch: BranchID) {
        guard let form = form(of: branch) else { return }
        guard case .event(let item) = notice else { return performUnrequested(dialect.steps(for: notice, on: branch)) }
        if item.isLarge {
            write(EventParts(item, in: form))
        } else {
            write(frame(form.body.opcode, form.text(of: item)))
        }
    }

    /// Writes a large event. The event loop encodes the body only once for all its clients that use the same format.
    override func write(_ parts: EventParts) {
        guard stage == .open, let connection, transport != nil else { return }
        loop.excludeFromBatch(connection)
        startBacklogIfLoopIsBusy()
        // Receivers can need more bodies than the cache holds. Encoding them now could then take seconds.
        if backlog?.isWriting == false, loop.encoder.cachedBody(of: parts, window: window) == nil {
            return addToBacklog(.parts(parts))
        }
        guard let (body, sharedBytes) = loop.bodyOrEvict(self, of: parts, window: window) else { return }
        // Only the body can be shared. The head and the tail are this connection's own.
        write(buffers: frame(parts, around: body), sharedBytes: sharedBytes)
    }

    /// Performs steps that the protocol adapter produced without a request from the client. Their output does not count
    /// towards `unreadReplyLimit`.
    private func performUnrequested(_ steps: [DialectStep]) {
        var requests: [(connection: ConnectionID, request: Request)] = []
        for step in steps {
            switch step {
            case .send(let text): write(frame(.text, text))
            case .sendBinary(let bytes): write(frame(.binary, bytes))
            default: perform(step, .text, &requests)
            }
        }
        submit(&requests, mayPostpone: true)
    }

    override func reply(_ reply: Reply, to reference: RequestReference) {
        releaseOutput()
        if case .subscribed = reply, let connection {
            // Leave the batch first, because that can start a backlog.
            loop.excludeFromBatch(connection)
            backlog?.stopKeepingReplies()
        }
        let opcode: Opcode = dialect.answersInBinary(reference) ? .binary : .text
        if let translator {
            translator.forEachText(of: reply, to: reference) { writeReply(opcode, $0) }
            if let connection, stage == .open {
                let requests = translator.requestsAfterReply()
                if !requests.isEmpty { submitInTurn(requests.map { (connection, $0) }) }
            }
        } else {
            var requests: [(connection: ConnectionID, request: Request)] = []
            for step in dialect.steps(for: reply, to: reference) { perform(step, opcode, &requests) }
            submit(&requests, mayPostpone: true)
        }
        if case .refused(let refusal) = reply, dialect.needsReconnect(after: refusal, of: reference) {
            return close(code: 1013, refusal.sentence)
        }
        if dialect.ends(after: reply, to: reference) { close(code: 1000, "") }
    }

    /// Frames a message that goes only to this client. The default implementation returns the bytes unchanged, because
    /// only WebSocket needs a frame.
    func frame(_ opcode: Opcode, _ message: [UInt8]) -> WireBytes {
        WireBytes(message)
    }

    /// Like ``frame(_:_:)``, but for a large event. The event's shared body is not copied.
    func frame(_ parts: EventParts, around body: SharedBody) -> [WireBytes] {
        body.buffers(head: parts.head, tail: parts.tail)
    }

    /// Frames a message, and writes it as a reply.
    func writeReply(_ opcode: Opcode, _ message: [UInt8]) { writeReply(frame(opcode, message)) }

    /// Writes a reply. If the client is congested, the bytes count towards `unreadReplyLimit`.
    func writeReply(_ bytes: WireBytes, frames: Int = 1) {
        write(bytes, frames: frames)
        backlog?.markLastAsReply()
        if isCongested { countUnread(bytes.count) }
    }

    /// Adds `bytes` to the count of reply bytes that a congested client has not read yet. If the count exceeds
    /// `unreadReplyLimit`, stops reading from the client.
    func countUnread(_ bytes: Int) {
        input.countUnreadReplies(bytes, limit: loop.settings.output.unreadReplyLimit)
        if input.isPaused(for: .unreadReplies) { setReading(false) }
    }

    /// Whether the broker has asked this connection to stop reading from the client.
    var isHeld: Bool { input.isPaused(for: .broker) }

    /// Whether the node may read from the client's socket.
    private var mayRead: Bool { input.mayRead && !isMoving }

    override func hasRoom() {
        let wasReading = mayRead
        input.markRepliesRead()
        if isDialectWaitingForRoom {
            isDialectWaitingForRoom = false
            postponeDialectWork()
        }
        if !wasReading { setReading(mayRead) }
    }

    override func pauseReading() {
        input.pause(for: .broker)
        if stage == .open { setReading(false) }
    }

    override func resumeReading() {
        input.endPause(for: .broker)
        if stage == .open, mayRead { setReading(true) }
    }

    /// Pauses or resumes reading. Reading does not resume while postponed bytes remain; ``endTurn()`` resumes it after
    /// they are decoded.
    func setReading(_ isReading: Bool) {
        if !isReading || !input.hasPostponedBytes { transport?.setReading(isReading) }
        scheduleTurn()
    }

    override func stopReading() { setReading(false) }

    /// Writes the protocol's final message to the client, if the protocol has one. Call it just before closing.
    func writeLastMessage(code: UInt16, _ reason: String) {
        discardBacklog()
        if let message = dialect.lastMessage(beforeClosingWith: code, reason: reason) { write(frame(.binary, message)) }
    }

    // MARK: Passwords

    /// Exchanges a password for a token, and authenticates the session with the token.
    private func logIn(user: String, password: String, _ reference: RequestReference) {
        guard let connection, let logins = loop.logins, !loop.authentication.ignoresTokens else {
            return authenticate(with: .success(""), reference)
        }
        let login = PendingLogin()
        pendingLogin = login
        Task { [port = loop.port, address] in
            let result = await logins.result(
                name: user, password: password, from: address,
                isAbandoned: { login.isAbandoned.load(ordering: .relaxed) })
            port.run { ($0.client(connection) as? DuplexConnection)?.authenticate(with: result, reference) }
        }
    }

    /// Renews the token of a client that logged in with a password. The node created that token at the login and never
    /// sent it to the client, so the client cannot renew it. If the user no longer exists, the token expires and the
    /// connection ends.
    private func renewLogin() {
        guard let loginToken, let logins = loop.logins else { return }
        let result = Result { () throws(Refusal) -> String in try logins.renew(loginToken).token }
        authenticate(with: result, RequestReference(id: nil, method: "", wantsReply: false))
    }

    private func authenticate(with result: Result<String, Refusal>, _ reference: RequestReference) {
        pendingLogin = nil
        switch result {
        case .success(let token):
            loginToken = token
            performUnrequested([.request(Request(reference: reference, command: .authenticate(token: token)))])
        case .failure(let refusal):
            performUnrequested([.request(Request(reference: reference, command: .refuse(refusal)))])
        }
    }
}
