import NIOCore
import WebSocket

/// Passes a connection's bytes to its HTTP handlers, and watches for upgrades. Here, an upgrade is a request for a
/// WebSocket or an event stream. Confined to its event loop.
///
/// Proxies reuse connections, so an upgrade may arrive while earlier requests are still unanswered. The relay holds
/// back the upgrade, and everything after it, until the earlier responses are written. It then accepts or refuses the
/// upgrade by the same rules as the ``Sniffer``. On acceptance, a ``ClientConnection`` replaces the relay. After a
/// refusal, the connection closes or goes on serving HTTP, depending on the reason.
///
/// The relay reads from the socket only when more data is needed. So it normally buffers at most one request head plus
/// the bytes of one socket read. But when the client closes its side, all remaining input arrives at once.
///
/// One socket read can contain thousands of chunks or upgrades. If the loop has no time for them, the input stays
/// buffered, and the relay waits for its turn in the ``InputScheduler``.
///
/// The HTTP handlers get one request at a time, and each pipelined request waits for a turn. The handlers run on other
/// threads, and would otherwise keep the loop busy with writing their responses.
final class HTTPRelay: ChannelInboundHandler, RemovableChannelHandler {
    typealias InboundIn = ByteBuffer
    typealias InboundOut = ByteBuffer
    typealias OutboundOut = ByteBuffer

    private let front: FrontPort
    private let shared: FrontShared
    private let isSecure: Bool
    private var framing: RequestFraming
    private var context: ChannelHandlerContext?
    private var stream: HTTPStream?
    /// Makes the connection count towards the connection limits until its request handlers finish, even if the socket
    /// closes earlier. Nil if no handlers were started.
    private var permitHolder: PermitHolder?
    private var stage = Stage.relaying
    /// Received bytes that have not been passed on yet. They are an incomplete request head, an upgrade request and all
    /// bytes after it, or input that waits for a response or for the ``InputScheduler``.
    private var held = ByteBuffer()
    private var hasPassedBytes = false
    private var isInputClosed = false
    private var requests = 0
    private var responses = 0
    /// The number of bytes passed to the HTTP handlers. It is reset whenever all requests have been answered.
    private var unansweredBytes = 0
    /// Whether the relay has paused because a request is unanswered, or its response is not being read. Later requests
    /// stay in `held`.
    private var isPaused = false
    /// Whether the HTTP handlers have asked for more data, and the relay has postponed that read.
    private var hasPendingRead = false
    /// Whether the relay is in the queue of the ``InputScheduler``.
    private var isScheduled = false
    /// Whether it is now time to answer an upgrade request or an invalid request. The relay answers these requests only
    /// after it has written the responses to all earlier requests.
    private var isDecisionDue = false
    var usage = RecentUsage()
    /// Whether the client is waiting for `100 Continue` before it sends the body of its last request.
    private var mustSendContinue = false
    /// The bytes that the HTTP handlers have written since their last flush.
    private var unflushedBytes = 0
    private var encryptionSteps = EncryptionSteps.small

    /// A pipelined request counts as this much additional input in the ``InputScheduler``. So single small requests,
    /// such as health probes, do not wait behind it.
    private static let pipeliningPenalty = 1_024
    /// The relay yields to other connections after it has processed this many bytes. The limit is needed because
    /// megabytes of input can arrive at once when a client closes its side of the connection.
    private static let bytesAtOnce = TransientReceiveAllocator.most

    /// The approximate memory of a connection's channel, HTTP handlers and tasks, in bytes.
    static let handlerBytes = 20 << 10
    /// The approximate memory of a running request without its data, in bytes. Measured: 4 to 13 KB.
    static let requestBytes = 8 << 10

    /// The approximate memory that the connection uses for HTTP, in bytes.
    var byteCount: Int { Self.handlerBytes + (responses < requests ? Self.requestBytes : 0) + heldBytes }

    /// The approximate memory of the requests that are not answered yet, in bytes.
    private var heldBytes: Int { unansweredBytes + held.readableBytes }

    private enum Stage {
        case relaying
        /// An upgrade request is waiting for earlier responses to be written. The first `count` bytes of `held` are the
        /// head of that request.
        case upgradeWaiting(UpgradeNegotiator.UpgradeRequest, count: Int)
        /// An invalid request is waiting for earlier responses to be written. The relay will then send an error and
        /// close the connection.
        case refused(RequestProblem)
        /// No further request is answered. Bytes are read and dropped, so that the relay notices when the connection
        /// ends.
        case finishing
        /// The relay has stopped: the connection has closed, or a different handler has taken it over.
        case over
    }

    /// Creates the relay for one connection.
    ///
    /// - Parameter isSecure: whether the connection uses TLS.
    init(front: FrontPort, shared: FrontShared, isSecure: Bool) {
        self.front = front
        self.shared = shared
        self.isSecure = isSecure
        framing = RequestFraming(headLimit: front.confined?.settings.admission.headLimit ?? RequestHead.defaultLimit)
    }

    func handlerAdded(context: ChannelHandlerContext) {
        self.context = context
        _ = setOptions(isHTTP: true, context)
    }

    /// Creates the HTTP handlers. This is expensive, so it is part of the first step.
    private func startHandlers(_ context: ChannelHandlerContext) {
        let settings = front.confined?.settings ?? FrontSettings()
        let stream = HTTPStream(
            parent: context.channel, transport: self, isSecure: isSecure, budget: settings.requestBudget,
            halfClosedLimit: settings.timeouts.halfClosed)
        self.stream = stream
        let holder = PermitHolder()
        permitHolder = holder
        shared.http.serve(stream) { holder.workEnded() }
        stream.activate()
        if isInputClosed { stream.startHalfClosedTimer() }
    }

    func handlerRemoved(context: ChannelHandlerContext) { connectionEnded(context) }

    func channelInactive(context: ChannelHandlerContext) {
        connectionEnded(context)
        context.fireChannelInactive()
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) { context.close(promise: nil) }

    func channelWritabilityChanged(context: ChannelHandlerContext) {
        stream?.changeWritability()
        if isReadyForRequest { resumeIfPaused() }
        context.fireChannelWritabilityChanged()
    }

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        guard case ChannelEvent.inputClosed = event else { return context.fireUserInboundEventTriggered(event) }
        // A second `inputClosed` event means that the client keeps sending after its TLS `close_notify`. NIOSSL would
        // buffer all those bytes as long as the connection is half-closed. Disable half-closure, so that NIOSSL closes
        // the connection instead.
        if isInputClosed { try? context.channel.syncOptions?.setOption(.allowRemoteHalfClosure, value: false) }
        isInputClosed = true
        // The client has closed its side, so an upgrade is no longer possible. Answer only the requests that the HTTP
        // handlers already have. But if input is still waiting for its turn, do not stop yet: `endTurn` will call
        // `stopAcceptingRequests`.
        if !continuesAfterHalfClose || isWaiting { stopAcceptingRequests() }
        stream?.startHalfClosedTimer()
    }

    /// Whether input is waiting that gets a turn even if the client has closed its side. More than `bytesAtOnce` of
    /// pipelined requests are dropped, to free their memory.
    private var continuesAfterHalfClose: Bool { isScheduled || (isPaused && held.readableBytes <= Self.bytesAtOnce) }

    /// Unregisters the connection from its event loop, unless a ``ClientConnection`` has taken the connection over.
    ///
    /// If requests are still running, the closed connection keeps counting towards the connection limits until they
    /// finish. Otherwise, a client could run any number of requests at once by disconnecting after each one.
    private func connectionEnded(_ context: ChannelHandlerContext) {
        end()
        guard let permit = front.confined?.sessionlessChannels.removePermit(of: context.channel) else { return }
        if let permitHolder { permitHolder.hold(permit) } else { permit.end() }
    }

    private func end() {
        stage = .over
        context = nil
        held = ByteBuffer()
        stream?.end()
        stream = nil
    }

    // MARK: Requests

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        var bytes = unwrapInboundIn(data)
        switch stage {
        case .relaying:
            // Discard the bytes that were already passed on. The buffer is otherwise freed only when it is empty, which
            // never happens if every read ends in the middle of a request head.
            held.discardReadBytes()
            held.writeBuffer(&bytes)
            // If the node is short of memory, `checkMemory` may close the connection to free the buffered input. Call
            // it before the HTTP handlers get the input. After that, closing would not free the memory at once.
            let unfinished = framing.isInsideRequest ? heldBytes : 0
            front.confined?.checkMemory(
                afterReadingFrom: context.channel, holding: max(unfinished, held.readableBytes), unfinished: unfinished)
            if case .relaying = stage { advance() }
        case .upgradeWaiting: held.writeBuffer(&bytes)
        case .refused, .finishing, .over: break
        }
    }

    func channelReadComplete(context: ChannelHandlerContext) {
        completeRead()
        context.fireChannelReadComplete()
    }

    /// Processes the buffered input, now or in the relay's next turn.
    private func advance() {
        guard !isScheduled else { return }
        guard let loop = front.confined else { return step() }
        if !loop.input.runIfTimeIsLeft(step) { scheduleTurn() }
    }

    private func step() {
        // The sniffer has checked the first request too, but thousands of relays may have waited for a turn since.
        if responses >= requests, held.readableBytes > 0, let context, let loop = front.confined,
            loop.mustRefuseHTTPRequest(isFirst: stream == nil)
        {
            ignoreRequests()
            return loop.evict(context.channel)
        }
        if stream == nil, let context { startHandlers(context) }
        if exchange(&isDecisionDue, with: false) { decide() }
        relay()
    }

    private func scheduleTurn(penalty: Int = 0) {
        guard !isScheduled, let loop = front.confined else { return }
        isScheduled = true
        loop.input.enqueue(self, waitingBytes: held.readableBytes + penalty)
    }

    /// Whether the next request may start. While the channel is not writable, its response would wait in the handler,
    /// where no memory estimate counts it.
    private var isReadyForRequest: Bool { responses >= requests && context?.channel.isWritable == true }

    private func resumeIfPaused() {
        guard isPaused, case .relaying = stage else { return }
        isPaused = false
        scheduleTurn(penalty: Self.pipeliningPenalty)
    }

    /// Passes requests to the HTTP handlers. Stops at the first upgrade or invalid request.
    private func relay() {
        var ready = 0
        let laterBytes = held.readableBytes - Self.bytesAtOnce
        while case .relaying = stage {
            guard held.readableBytes - ready >= laterBytes else {
                passToHTTP(ready)
                return scheduleTurn()
            }
            let earlierFraming = framing
            let limit = framing.isInsideRequest ? Self.bytesAtOnce : held.readableBytes
            let step = held.withUnsafeReadableBytes {
                framing.next(UnsafeRawBufferPointer(rebasing: $0[ready...].prefix(limit)))
            }
            switch step {
            case .pass(let count):
                mustSendContinue = false
                ready += count
            case .trailers(let count):
                // Drop the trailers (the headers after a chunked body). No endpoint uses them, and a trailer such as
                // `Connection: close` would make the HTTP decoder reject the next request.
                guard passEarlierRequests(&ready) else { return }
                held.moveReaderIndex(forwardBy: count)
            case .head(let head, let count):
                guard isReadyForRequest else {
                    framing = earlierFraming
                    isPaused = true
                    return passToHTTP(ready)
                }
                if let request = negotiator?.upgradeRequest(head) {
                    guard passEarlierRequests(&ready) else { return }
                    guard !isInputClosed else { return stopAcceptingRequests() }
                    stage = .upgradeWaiting(request, count: count)
                    awaitEarlierResponses()
                } else if let problem = framing.problem {
                    passToHTTP(ready)
                    return refuse(problem)
                } else if let bytes = head.bytesWithoutIgnoredFields {
                    // Pass the request on without the headers `Upgrade` and `Proxy-Connection`. After `Upgrade`, the
                    // HTTP decoder would treat all further bytes as another protocol. After `Proxy-Connection: close`,
                    // it would reject the next request.
                    guard passEarlierRequests(&ready) else { return }
                    held.moveReaderIndex(forwardBy: count)
                    countRequest(head)
                    passToHTTP(ByteBuffer(bytes: bytes))
                } else {
                    countRequest(head)
                    ready += count
                }
            case .incomplete:
                passToHTTP(ready)
                return sendContinue()
            case .unclear:
                passToHTTP(ready)
                // If the request head was valid, the error is in a chunked body. End the input here, so that the HTTP
                // handlers see an incomplete body. The HTTP decoder must not get the remaining bytes, because it might
                // parse them as new requests.
                guard let problem = framing.problem else { return stopAcceptingRequests() }
                return refuse(problem)
            case .finished:
                passToHTTP(ready)
                return stopAcceptingRequests()
            }
        }
    }

    /// Answers an invalid request with an error, after the pending responses. Later requests are not answered, because
    /// it is unclear where they start.
    private func refuse(_ problem: RequestProblem) {
        guard case .relaying = stage else { return }
        held = ByteBuffer()
        stage = .refused(problem)
        awaitEarlierResponses()
    }

    private func countRequest(_ head: RequestHead) {
        requests += 1
        mustSendContinue = head.expectsContinue && framing.isInsideRequest
    }

    /// Passes the first `count` buffered bytes to the HTTP handlers, and sets `count` to 0.
    ///
    /// - Returns: false if the handlers rejected the bytes and closed the connection. The buffer (`held`) is then
    ///   empty.
    private func passEarlierRequests(_ count: inout Int) -> Bool {
        passToHTTP(exchange(&count, with: 0))
        guard case .relaying = stage else { return false }
        return true
    }

    private func passToHTTP(_ count: Int) {
        guard count > 0, let bytes = held.readSlice(length: count) else { return }
        passToHTTP(bytes)
        // Release the memory of the empty buffer.
        if held.readableBytes == 0 { held = ByteBuffer() }
    }

    private func passToHTTP(_ bytes: ByteBuffer) {
        hasPassedBytes = true
        // The handlers keep nothing of the empty lines between requests.
        if responses < requests { unansweredBytes += bytes.readableBytes }
        stream?.forwardInput(bytes)
    }

    /// Finishes one read from the socket. Normally the HTTP handlers receive the data and then ask for more. If this
    /// read gave them no data, they will not ask. So the relay starts the next read itself.
    private func completeRead() {
        switch stage {
        case .upgradeWaiting, .over: break
        case .refused, .finishing: context?.read()
        case .relaying: if !hasPassedBytes, !isPaused, !isScheduled { context?.read() }
        }
        guard hasPassedBytes else { return }
        hasPassedBytes = false
        stream?.completeRead()
    }

    /// Resumes reading from the socket. Call it once the postponed input has been processed.
    ///
    /// This method completes the current read. It also starts a new read if the HTTP handlers asked for more data
    /// during the pause.
    private func resumeReading() {
        completeRead()
        guard hasPendingRead, !isPaused, !isScheduled else { return }
        hasPendingRead = false
        streamWantsToRead()
    }

    /// Sends `100 Continue` if the client is waiting for it before sending the body (RFC 9110 §10.1.1).
    private func sendContinue() {
        guard mustSendContinue, responses == requests - 1, case .relaying = stage else { return }
        mustSendContinue = false
        context?.writeAndFlush(wrapOutboundOut(ByteBuffer(string: "HTTP/1.1 100 Continue\r\n\r\n")), promise: nil)
    }

    /// Stops accepting requests. The HTTP handlers still answer the earlier requests. After that, they are told that
    /// the input has ended.
    private func stopAcceptingRequests() {
        guard ignoreRequests() else { return }
        // Pass the bytes of the current read to the HTTP handlers before signalling the end of input.
        completeRead()
        stream?.endInput()
    }

    /// Ignores all further input. Returns false if input was already being ignored.
    @discardableResult
    private func ignoreRequests() -> Bool {
        switch stage {
        case .relaying, .upgradeWaiting: stage = .finishing
        case .refused, .finishing, .over: return false
        }
        held = ByteBuffer()
        return true
    }

    // MARK: Upgrades

    private var negotiator: UpgradeNegotiator? {
        guard let loop = front.confined, let context else { return nil }
        return UpgradeNegotiator(loop: loop, shared: shared, transport: .channel(context), isSecure: isSecure)
    }

    /// Waits until all earlier responses are written to the socket, and then handles the pending WebSocket upgrade or
    /// invalid request. A WebSocket writes directly to the socket, so without the wait its frames could overtake those
    /// responses.
    private func awaitEarlierResponses() {
        guard isWaiting, responses == requests, let context else { return }
        let written = context.eventLoop.makePromise(of: Void.self)
        written.futureResult.assumeIsolated().whenSuccess { self.continueAfterResponses() }
        context.writeAndFlush(wrapOutboundOut(ByteBuffer()), promise: written)
    }

    private var isWaiting: Bool {
        switch stage {
        case .upgradeWaiting, .refused: true
        case .relaying, .finishing, .over: false
        }
    }

    private func continueAfterResponses() {
        isDecisionDue = true
        advance()
        completeRead()
    }

    private func decide() {
        if case .refused(let problem) = stage, let context {
            if case .head(.tooLarge) = problem { front.confined?.counters[.largeHeads] += 1 }
            return end(with: UpgradeRefusal.response(to: problem), context)
        }
        guard case .upgradeWaiting(let request, let count) = stage, let context else { return }
        guard let negotiator else { return context.close(promise: nil) }
        held.moveReaderIndex(forwardBy: count)
        // If this is the connection's first request, a refusal also closes the connection. `Sniffer` has the same rule.
        switch negotiator.decide(request, keepsAlive: requests > 0) {
        case .accept(let connection):
            switchToClient(connection, context)
        case .refuse(let response, let closing):
            guard !closing else { return end(with: response, context) }
            context.writeAndFlush(wrapOutboundOut(ByteBuffer(bytes: response)), promise: nil)
            stage = .relaying
        }
    }

    /// Writes `response`, and then closes the connection.
    private func end(with response: [UInt8], _ context: ChannelHandlerContext) {
        stage = .finishing
        let channel = context.channel
        context.writeAndFlush(wrapOutboundOut(ByteBuffer(bytes: response))).whenComplete { _ in
            channel.close(promise: nil)
        }
    }

    /// Shuts down the HTTP handlers, and replaces the relay with a client connection. The new connection gets the
    /// remaining bytes.
    private func switchToClient(_ connection: () -> ClientConnection, _ context: ChannelHandlerContext) {
        let rest = held
        end()
        guard setOptions(isHTTP: false, context) else { return }
        do {
            try context.pipeline.syncOperations.addHandler(connection())
        } catch {
            return context.close(promise: nil)
        }
        if rest.readableBytes > 0 {
            context.fireChannelRead(wrapInboundOut(rest))
            context.fireChannelReadComplete()
        }
        context.read()
        context.pipeline.syncOperations.removeHandler(context: context, promise: nil)
    }

    /// Configures the channel for HTTP or for a WebSocket. For HTTP, the channel reads only on demand and may be
    /// half-closed. For a WebSocket, it reads automatically and cannot be half-closed.
    private func setOptions(isHTTP: Bool, _ context: ChannelHandlerContext) -> Bool {
        do {
            try context.channel.syncOptions?.setOption(.allowRemoteHalfClosure, value: isHTTP)
            try context.channel.syncOptions?.setOption(.autoRead, value: !isHTTP)
            return true
        } catch {
            // The channel has just closed.
            context.close(promise: nil)
            return false
        }
    }
}

extension HTTPRelay: ScheduledInput {
    var inputOwner: InputOwner { .httpConnection(ObjectIdentifier(self)) }

    func runTurn() {
        isScheduled = false
        step()
        resumeReading()
    }

    func endTurn() { if isInputClosed, !continuesAfterHalfClose { stopAcceptingRequests() } }
}

extension HTTPRelay: HTTPStreamTransport {
    func streamWrites(_ data: NIOAny, promise: EventLoopPromise<Void>?) {
        guard let context else { return promise?.fail(ChannelError.ioOnClosedChannel) ?? () }
        // Drop a second response to the same request. The HTTP handlers respond twice if they answer a request, and
        // then find that the request's body is invalid. A proxy would take the second response as the answer to the
        // next request, which may be another client's.
        guard responses < requests else { return promise?.fail(ChannelError.outputClosed) ?? () }
        let bytes: ByteBuffer = unwrapInboundIn(data)
        unflushedBytes += bytes.readableBytes
        // The HTTP encoder's buffers stay as large as the largest head that it has written.
        guard isSecure else { return context.write(wrapOutboundOut(bytes.withoutSpareStorage()), promise: promise) }
        // Work on a copy, because a flush can call back into the relay.
        var steps = encryptionSteps
        steps.write(bytes, to: context, promise: promise)
        encryptionSteps = steps
    }

    func streamFlushes() {
        guard let context else { return }
        let (byteCount, channel) = (unflushedBytes, context.channel)
        unflushedBytes = 0
        encryptionSteps = .small
        let isBackup = stream?.isSendingBackup == true
        context.flush()
        front.confined?.checkMemory(afterResponding: byteCount, isBackup: isBackup, on: channel)
    }

    func streamWantsToRead() {
        // While an upgrade is waiting, stop reading: the bytes after the upgrade request are not HTTP.
        if case .upgradeWaiting = stage { return }
        // If earlier requests are still waiting in `held`, pass them on before reading more from the socket.
        if isPaused || isScheduled { hasPendingRead = true } else { context?.read() }
    }

    func streamCloses(_ mode: CloseMode, promise: EventLoopPromise<Void>?) {
        guard let context else { return promise?.fail(ChannelError.alreadyClosed) ?? () }
        if case .input = mode {} else { ignoreRequests() }
        if case .output = mode { return context.closeOutput(promise: promise) }
        context.close(mode: mode, promise: promise)
    }

    func streamEndedResponse() {
        responses += 1
        if responses >= requests { unansweredBytes = 0 }
        resumeIfPaused()
        guard isWaiting, responses == requests else { return }
        // Do not call `awaitEarlierResponses` directly. It can shut down the HTTP handlers, and they are still in the
        // middle of a write.
        context?.eventLoop.assumeIsolated().execute { self.awaitEarlierResponses() }
    }
}
