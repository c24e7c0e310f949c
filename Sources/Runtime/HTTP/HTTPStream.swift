import NIOCore
import NIOHTTPTypes
import Synchronization

/// Connects an ``HTTPStream`` to the real connection. All methods are called on the event loop.
protocol HTTPStreamTransport: AnyObject {
    /// Writes bytes of a response to the connection.
    func streamWrites(_ data: NIOAny, promise: EventLoopPromise<Void>?)
    func streamFlushes()
    /// The HTTP handlers are ready for more input.
    func streamWantsToRead()
    func streamCloses(_ mode: CloseMode, promise: EventLoopPromise<Void>?)
    /// Called when a response has been written completely. Interim (1xx) responses do not count.
    func streamEndedResponse()
}

/// A virtual channel that carries the HTTP traffic of a connection. After an upgrade to WebSocket, this channel can
/// close while the real connection stays open.
///
/// Hummingbird, the HTTP server library, runs one task per channel, and the task ends only when the channel closes. If
/// Hummingbird used the connection's real channel, the task and its memory would remain for the lifetime of the
/// WebSocket. This channel has no socket. Instead, ``HTTPRelay`` passes the bytes between the real channel and this
/// one.
final class HTTPStream: Channel, ChannelCore {
    let allocator = ByteBufferAllocator()
    let eventLoop: any EventLoop
    let parent: (any Channel)?
    let localAddress: SocketAddress?
    let remoteAddress: SocketAddress?
    /// Whether the connection uses TLS.
    let isSecure: Bool
    /// The rate limit for requests; nil means no limit.
    let budget: RequestBudget?
    private let closing: EventLoopPromise<Void>
    private let transport: NIOLoopBoundBox<(any HTTPStreamTransport)?>
    private let isOpen = Atomic(false)
    /// The command whose replies are being streamed in the current response, if any.
    private let call = Mutex<StreamedCall?>(nil)
    /// How long the node keeps streaming a response after the client has half-closed the connection.
    private let halfClosedLimit: Duration
    /// Whether `halfClosedLimit` has elapsed.
    private let isLimitReached = Atomic(false)
    private let backupFlag = Atomic(false)
    /// Always set. It is optional only because `init` needs `self` to create the pipeline.
    private let storedPipeline = Mutex<ChannelPipeline?>(nil)

    /// Creates an inactive stream; ``activate()`` opens it. Must be called on the event loop of `parent`.
    init(
        parent: any Channel, transport: any HTTPStreamTransport, isSecure: Bool, budget: RequestBudget?,
        halfClosedLimit: Duration
    ) {
        self.halfClosedLimit = halfClosedLimit
        self.isSecure = isSecure
        self.budget = budget
        eventLoop = parent.eventLoop
        self.parent = parent
        localAddress = parent.localAddress
        remoteAddress = parent.remoteAddress
        closing = parent.eventLoop.makePromise()
        self.transport = NIOLoopBoundBox(transport, eventLoop: parent.eventLoop)
        storedPipeline.withLock { $0 = ChannelPipeline(channel: self) }
    }

    var pipeline: ChannelPipeline {
        guard let pipeline = storedPipeline.withLock({ $0 }) else { preconditionFailure("the stream has no pipeline") }
        return pipeline
    }

    var closeFuture: EventLoopFuture<Void> { closing.futureResult }
    var isActive: Bool { isOpen.load(ordering: .relaxed) }
    var isWritable: Bool { parent?.isWritable ?? false }
    var _channelCore: any ChannelCore { self }
    /// Whether the client has left: the connection is closed, or has been half-closed for `halfClosedLimit`.
    var isAbandoned: Bool { !isActive || isLimitReached.load(ordering: .relaxed) }

    /// Whether the latest request is an admin's backup download. Its response may wait for the socket in a shortage.
    var isSendingBackup: Bool {
        get { backupFlag.load(ordering: .relaxed) }
        set { backupFlag.store(newValue, ordering: .relaxed) }
    }

    // MARK: From the connection

    /// Opens the stream and requests the first bytes. The HTTP handlers must already be in the pipeline.
    func activate() {
        isOpen.store(true, ordering: .relaxed)
        pipeline.fireChannelRegistered()
        pipeline.fireChannelActive()
        if isActive { pipeline.read() }
    }

    /// Registers the command that produces the streamed response, so that the command is cancelled when the connection
    /// closes. Otherwise, the command would not notice a disconnect until its next write.
    ///
    /// Each command replaces the previous one, because a connection answers one request at a time. Do not use callbacks
    /// on ``closeFuture`` instead: they cannot be removed, so they would pile up on a long-lived connection.
    func serve(_ call: StreamedCall) {
        let isOpen = self.call.withLock { current in
            current = call
            return !isAbandoned
        }
        if !isOpen { call.close() }
    }

    /// Cancels the command that produces the streamed response, if there is one. Call this at the end of every request.
    /// Do not leave it to the code that writes the response body: that code never runs for a HEAD request.
    func closeCall() { call.withLock { $0.take() }?.close() }

    /// Passes received bytes to the HTTP handlers.
    func forwardInput(_ bytes: ByteBuffer) { if isActive { pipeline.fireChannelRead(bytes) } }

    /// Signals the end of one read from the socket.
    func completeRead() {
        guard isActive else { return }
        pipeline.fireChannelReadComplete()
        if isActive { pipeline.read() }
    }

    /// Signals that no more requests follow. Responses can still be written.
    func endInput() {
        if isActive { pipeline.fireUserInboundEventTriggered(ChannelEvent.inputClosed) }
    }

    /// Starts a timer that cancels the streamed response after `halfClosedLimit`. Called when the client has closed its
    /// sending side.
    ///
    /// Usually the client has in fact closed the whole connection, and will never read the response. Without the timer,
    /// the node would notice the disconnect only at its next write. A query can run for a long time between writes.
    func startHalfClosedTimer() {
        guard isActive else { return }
        eventLoop.assumeIsolated().scheduleTask(in: halfClosedLimit.timeAmount) { [weak self] in self?.cancelCall() }
    }

    private func cancelCall() {
        let call = call.withLock { call in
            isLimitReached.store(true, ordering: .relaxed)
            return call.take()
        }
        call?.close()
    }

    func changeWritability() { if isActive { pipeline.fireChannelWritabilityChanged() } }

    /// Closes the stream and releases its handlers. The connection stays open.
    func end() {
        guard transport.value != nil else { return }
        transport.value = nil
        if isOpen.exchange(false, ordering: .relaxed) {
            pipeline.fireChannelInactive()
            pipeline.fireChannelUnregistered()
        }
        closeCall()
        // Remove the handlers later, because one of them may be on the call stack right now.
        eventLoop.execute {
            self.removeHandlers(pipeline: self.pipeline)
            self.closing.succeed()
        }
    }

    // MARK: From the HTTP side

    func write0(_ data: NIOAny, promise: EventLoopPromise<Void>?) {
        guard let transport = transport.value else { return failClosed(promise) }
        transport.streamWrites(data, promise: promise)
    }

    func flush0() { transport.value?.streamFlushes() }

    func read0() { transport.value?.streamWantsToRead() }

    func close0(error: any Error, mode: CloseMode, promise: EventLoopPromise<Void>?) {
        guard let transport = transport.value else { return failClosed(promise) }
        transport.streamCloses(mode, promise: promise)
    }

    fileprivate func endedResponse() { transport.value?.streamEndedResponse() }

    private func failClosed(_ promise: EventLoopPromise<Void>?) { promise?.fail(ChannelError.ioOnClosedChannel) }

    func localAddress0() throws -> SocketAddress { try address(localAddress) }

    func remoteAddress0() throws -> SocketAddress { try address(remoteAddress) }

    private func address(_ address: SocketAddress?) throws -> SocketAddress {
        guard let address else { throw ChannelError.operationUnsupported }
        return address
    }

    func setOption<Option: ChannelOption>(_ option: Option, value: Option.Value) -> EventLoopFuture<Void> {
        eventLoop.makeFailedFuture(ChannelError.operationUnsupported)
    }

    func getOption<Option: ChannelOption>(_ option: Option) -> EventLoopFuture<Option.Value> {
        eventLoop.makeFailedFuture(ChannelError.operationUnsupported)
    }

    func triggerUserOutboundEvent0(_ event: Any, promise: EventLoopPromise<Void>?) { promise?.succeed() }

    // The channel has no socket, so it cannot be registered, bound or connected.

    func register0(promise: EventLoopPromise<Void>?) { promise?.fail(ChannelError.operationUnsupported) }

    func registerAlreadyConfigured0(promise: EventLoopPromise<Void>?) {
        promise?.fail(ChannelError.operationUnsupported)
    }

    func bind0(to: SocketAddress, promise: EventLoopPromise<Void>?) {
        promise?.fail(ChannelError.operationUnsupported)
    }

    func connect0(to: SocketAddress, promise: EventLoopPromise<Void>?) {
        promise?.fail(ChannelError.operationUnsupported)
    }

    // The handlers have already processed any data or error that reaches the end of the pipeline, so ignore it.

    func channelRead0(_ data: NIOAny) {}

    func errorCaught0(error: any Error) {}
}

/// Notifies the stream after the last bytes of each response have been written.
final class ResponseEnds: ChannelOutboundHandler, RemovableChannelHandler {
    typealias OutboundIn = HTTPResponsePart
    typealias OutboundOut = HTTPResponsePart

    func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
        guard case .end = unwrapOutboundIn(data) else { return context.write(data, promise: promise) }
        context.write(data, promise: promise)
        (context.channel as? HTTPStream)?.endedResponse()
    }
}
