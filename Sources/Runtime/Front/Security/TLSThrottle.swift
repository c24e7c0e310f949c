import Model
import NIOCore

/// Runs the expensive TLS steps of one event loop, in the order that a ``HandshakeQueue`` chooses. Only that loop may
/// use the scheduler.
///
/// A step runs at once if no other connection is waiting and the loop has not used up its time slice for handshakes.
final class HandshakeScheduler {
    /// See ``isOverloaded``.
    private static let excessLimit = Duration.milliseconds(20)
    /// The most that one read adds to ``excess``. A read also seems slow if the system interrupts the thread.
    private static let excessPerRead = Duration.milliseconds(1)
    /// See ``allowsTrial(for:)``.
    private static let trialLimit = Duration.milliseconds(5)

    private let pause: LoopPause
    private var queue = HandshakeQueue<NetworkAddress?, TLSThrottle>()
    private var isRunning = false
    /// How much longer than normal decryption the reads have taken since the last pause.
    private var excess = Duration.zero
    /// Like ``excess``, but the CPU time of each address's reads that were tried while the scheduler was overloaded.
    private var trialExcess: [NetworkAddress?: Duration] = [:]

    init(pause: LoopPause) {
        self.pause = pause
    }

    /// Whether slow reads have used up their time, so that further costly input must wait for the scheduler too.
    fileprivate var isOverloaded: Bool { excess > Self.excessLimit }

    /// Whether input from an address may be tried before it has to wait. Each trial is short, but thousands of them
    /// take seconds.
    fileprivate func allowsTrial(for address: NetworkAddress?) -> Bool {
        trialExcess[address, default: .zero] <= Self.trialLimit
    }

    /// Records that a trial took `time` longer than normal decryption. Call it only while ``isOverloaded``.
    fileprivate func countTrial(_ time: Duration, for address: NetworkAddress?) {
        if time > .zero { trialExcess[address, default: .zero] += time }
    }

    /// Records that a read took `time` longer than normal decryption.
    fileprivate func countExcess(_ time: Duration) {
        // An occasional slow read is not worth a timer.
        let isResetDue = excess > Self.excessPerRead
        excess += min(time, Self.excessPerRead)
        if !isResetDue, excess > Self.excessPerRead { pause.then { (self.excess, self.trialExcess) = (.zero, [:]) } }
    }

    fileprivate func schedule(_ connection: TLSThrottle, from address: NetworkAddress?, isAnswered: Bool) {
        queue.append(connection, from: address, isAnswered: isAnswered)
        run()
    }

    private func run() {
        guard !isRunning else { return }
        isRunning = true
        defer { isRunning = false }
        while let connection = queue.next(isOpen: { $0.isOpen }) {
            let time = connection.runStep()
            guard queue.count(time) else { continue }
            pause.then {
                self.queue.endPause()
                self.run()
            }
        }
    }
}

/// A channel handler that keeps TLS from using all of the event loop's time. It sits between the socket and the TLS
/// handler.
///
/// During the handshake, input is buffered here until the ``HandshakeScheduler`` lets the connection run. After the
/// handshake, input passes through without waiting.
///
/// A client can still cause expensive TLS work after the handshake, by sending key updates (RFC 8446 §4.6.3). So if a
/// read was expensive, the next read must wait for the scheduler again. Renegotiation is not a risk, because BoringSSL
/// refuses it on servers.
///
/// Postponing reads is not enough: many connections can each have one expensive read, and SwiftNIO reads all remaining
/// input when a client closes its side. So while the scheduler is overloaded, costly input is buffered as in the
/// handshake. If one address sends much of it, so is all its input except for small reads. Buffered input is dropped if
/// the client closes before its turn.
final class TLSThrottle: ChannelDuplexHandler {
    typealias InboundIn = ByteBuffer
    typealias InboundOut = ByteBuffer
    typealias OutboundIn = ByteBuffer

    /// The maximum input that is buffered while a connection waits for the scheduler: 16 KiB. At this limit, the node
    /// stops reading from the connection.
    private static let heldLimit = 16_384
    /// The memory of an unfinished handshake, as measured: 72 KiB.
    private static let handshakeBytes = 72 << 10
    /// A read counts as expensive if TLS needs more than this time to process it. Normal decryption takes only a
    /// fraction of this time, even for the largest read.
    private static let expensiveRead = Duration.microseconds(250)

    /// How much input is decrypted between two readings of the clock while the scheduler is overloaded.
    private static let sliceBytes = 2_048
    /// A read of up to this size is always decrypted at once. It has room for 9 key updates.
    private static let smallRead = 256

    /// A generous estimate of the time to decrypt ordinary records. Key updates take about 75 ns per byte.
    private static func normalTime(for byteCount: Int) -> Duration { .nanoseconds(20_000 + 8 * byteCount) }

    private let scheduler: HandshakeScheduler
    private let front: FrontPort
    private let address: NetworkAddress?
    /// Nil once the connection has closed.
    private var context: ChannelHandlerContext?
    /// The ``Sniffer`` that comes after TLS in the pipeline. This property is set to nil as soon as the sniffer has
    /// received decrypted bytes. So nil means that the TLS handshake is complete.
    private var sniffer: Sniffer?
    /// The input that is buffered while this connection waits for the scheduler.
    private var held: ByteBuffer?
    /// The time that TLS has spent on this connection's slow reads, and that is not yet reported to the
    /// ``HandshakeScheduler``. A read is slow if it takes longer than ``expensiveRead``.
    private var debt = Duration.zero
    /// Whether this connection is in the scheduler's queue.
    private var isWaiting = false
    /// Whether the handshake had to wait for other connections.
    private var wasDelayed = false
    /// Whether TLS has sent any bytes to the client.
    private var isAnswered = false
    /// Whether a read from the socket is postponed until the scheduler runs this connection's next step.
    private var isReadHeld = false
    private var output = EncryptedOutput()
    /// The flushes and closes that wait for the end of ``postponingSocketCalls(during:)``; nil outside that method.
    private var postponedCalls: [() -> Void]?

    init(scheduler: HandshakeScheduler, front: FrontPort, address: NetworkAddress?, sniffer: Sniffer) {
        self.scheduler = scheduler
        self.front = front
        self.address = address
        self.sniffer = sniffer
    }

    /// The approximate memory that TLS needs for this connection, in bytes.
    var heldBytes: Int {
        let inputBytes = sniffer == nil ? (held?.readableBytes ?? 0) : Self.handshakeBytes
        return output.heldBytes(besides: context?.channel.unsentBytes ?? 0) + inputBytes
    }

    fileprivate var isOpen: Bool { context != nil }

    func handlerAdded(context: ChannelHandlerContext) { self.context = context }

    func handlerRemoved(context: ChannelHandlerContext) { end() }

    func channelInactive(context: ChannelHandlerContext) {
        end()
        context.fireChannelInactive()
    }

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        // The buffer may now hold megabytes, which is too much for one step.
        if case ChannelEvent.inputClosed = event { held = nil }
        context.fireUserInboundEventTriggered(event)
    }

    private func end() { (context, sniffer, held) = (nil, nil, nil) }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let bytes = unwrapInboundIn(data)
        // Close the connection if the node has no memory for its input. This check belongs here, because later handlers
        // in the pipeline never see the bytes of a handshake or of an unfinished TLS record.
        let inputBytes = bytes.readableBytes + (sniffer == nil ? 0 : Self.handshakeBytes)
        front.confined?.checkMemory(afterReadingFrom: context.channel, holding: inputBytes, unfinished: 0)
        guard isOpen else { return }
        guard sniffer == nil, held == nil else {
            if held?.writeImmutableBuffer(bytes) == nil { held = bytes }
            return
        }
        if scheduler.isOverloaded, bytes.readableBytes > Self.smallRead { return decryptWhileCheap(bytes, context) }
        // `time` includes only the TLS work. NIOSSL passes the decrypted bytes to the next handler later, in
        // `channelReadComplete`.
        let time = Self.time { context.fireChannelRead(data) }
        if time > Self.expensiveRead { debt += time }
        let excess = time - Self.normalTime(for: bytes.readableBytes)
        if excess > .zero { scheduler.countExcess(excess) }
    }

    /// Decrypts input in slices. If it turns out to be far costlier than ordinary records, the rest waits for a turn.
    private func decryptWhileCheap(_ bytes: ByteBuffer, _ context: ChannelHandlerContext) {
        guard scheduler.allowsTrial(for: address) else {
            held = bytes
            return
        }
        // Use CPU time, so that an interrupted thread does not make an honest client look costly.
        let start = nanoseconds(of: .thread)
        var rest = bytes
        defer {
            let normalTime = Self.normalTime(for: bytes.readableBytes - rest.readableBytes)
            scheduler.countTrial(.nanoseconds(nanoseconds(of: .thread) - start) - normalTime, for: address)
        }
        while isOpen, rest.readableBytes > 0 {
            let allowance = Self.expensiveRead + Self.normalTime(for: bytes.readableBytes - rest.readableBytes) * 2
            guard Duration.nanoseconds(nanoseconds(of: .thread) - start) <= allowance,
                let slice = rest.readSlice(length: min(rest.readableBytes, Self.sliceBytes))
            else {
                held = rest
                return
            }
            context.fireChannelRead(wrapInboundOut(slice))
        }
    }

    func channelReadComplete(context: ChannelHandlerContext) {
        if held == nil { context.fireChannelReadComplete() }
        guard held != nil || debt > .zero, isOpen, !isWaiting else { return }
        isWaiting = true
        scheduler.schedule(self, from: address, isAnswered: isAnswered)
        if isWaiting { wasDelayed = true }
    }

    func read(context: ChannelHandlerContext) {
        // A handshake may have to wait until the scheduler lets it run. Keep reading from the socket meanwhile, so that
        // TLS later gets a complete handshake message.
        let hasRoom = sniffer != nil && held?.readableBytes ?? 0 < Self.heldLimit
        if isWaiting, !hasRoom { isReadHeld = true } else { context.read() }
    }

    func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
        // If this handshake had to wait for other connections, the client is not to blame for the delay. So restart the
        // timeout when the node first answers. The client then has the full time to finish the handshake.
        if !isAnswered, wasDelayed { sniffer?.restartTimeout() }
        isAnswered = true
        let encrypted = unwrapOutboundIn(data)
        let bytes = output.bufferToSend(encrypted, unsentBytes: context.channel.unsentBytes)
        context.write(NIOAny(bytes), promise: promise)
    }

    func flush(context: ChannelHandlerContext) {
        guard postponedCalls != nil else { return context.flush() }
        postponedCalls?.append { context.flush() }
    }

    func close(context: ChannelHandlerContext, mode: CloseMode, promise: EventLoopPromise<Void>?) {
        guard postponedCalls != nil else { return context.close(mode: mode, promise: promise) }
        postponedCalls?.append { context.close(mode: mode, promise: promise) }
    }

    /// Runs `work`, and flushes or closes the socket only afterwards.
    fileprivate func postponingSocketCalls(during work: () -> Void) {
        guard postponedCalls == nil else { return work() }
        postponedCalls = []
        work()
        let calls = postponedCalls ?? []
        postponedCalls = nil
        for call in calls { call() }
    }

    /// Passes the buffered input to TLS, and resumes reading from the socket.
    ///
    /// - Returns: the time that the scheduler must charge to this connection. It is the processing time of this input,
    ///   plus the time of earlier slow reads (``debt``).
    fileprivate func runStep() -> Duration {
        isWaiting = false
        var time = debt
        debt = .zero
        if let context, let bytes = held.take() {
            time += Self.time {
                context.fireChannelRead(wrapInboundOut(bytes))
                context.fireChannelReadComplete()
            }
            if sniffer?.hasInput == true { sniffer = nil }
        }
        if isReadHeld {
            isReadHeld = false
            context?.read()
        }
        return time
    }

    private static func time(of work: () -> Void) -> Duration {
        let start = NIODeadline.now()
        work()
        return .nanoseconds((NIODeadline.now() - start).nanoseconds)
    }
}

extension ChannelHandlerContext {
    /// Closes the sending side. Use this instead of `close(mode: .output)` on a channel that may use TLS.
    ///
    /// NIOSSL flushes its `close_notify`, and then overwrites its state. If that flush fails, SwiftNIO reads the
    /// remaining input and closes the channel in between. NIOSSL's shutdown timer can then find an impossible state,
    /// and trap. So the flush waits until NIOSSL has returned.
    func closeOutput(promise: EventLoopPromise<Void>?) {
        guard let throttle = try? pipeline.syncOperations.handler(type: TLSThrottle.self) else {
            return close(mode: .output, promise: promise)
        }
        throttle.postponingSocketCalls(during: { self.close(mode: .output, promise: promise) })
    }
}
