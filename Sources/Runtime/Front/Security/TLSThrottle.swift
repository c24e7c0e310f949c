import Model
import NIOCore

/// Runs the expensive TLS steps of one loop in the order of a ``HandshakeQueue``. Confined to its loop.
///
/// If the loop has time left and no other connection waits, a step runs at once.
final class HandshakeScheduler {
    private let pause: LoopPause
    private var queue = HandshakeQueue<NetworkAddress?, TLSThrottle>()
    private var isRunning = false

    init(pause: LoopPause) {
        self.pause = pause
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

/// The handler between a socket and TLS. It keeps TLS from taking all the time of the loop.
///
/// Until TLS has delivered the first bytes of the client's request, all input waits here for the
/// ``HandshakeScheduler``. After that, input passes at once. A client can still make TLS work hard with key updates
/// (RFC 8446 §4.6.3). So if a read was expensive, the next read waits for the scheduler too. BoringSSL's server refuses
/// renegotiation.
final class TLSThrottle: ChannelDuplexHandler {
    typealias InboundIn = ByteBuffer
    typealias InboundOut = ByteBuffer
    typealias OutboundIn = ByteBuffer

    /// The node stops reading from a waiting connection when it holds this many bytes of its input: 16 KiB.
    private static let heldLimit = 16_384
    /// A read is expensive if TLS needs longer than this for it. Decrypting the largest read takes a fraction of this.
    private static let expensiveRead = Duration.microseconds(250)

    private let scheduler: HandshakeScheduler
    private let address: NetworkAddress?
    /// Nil once the connection has closed.
    private var context: ChannelHandlerContext?
    /// The handler after TLS; nil once it has received input.
    private var sniffer: Sniffer?
    /// Input that TLS has not seen yet.
    private var held: ByteBuffer?
    /// The time of expensive reads that the scheduler has not counted yet.
    private var debt = Duration.zero
    /// Whether this connection is in the scheduler's queue.
    private var isWaiting = false
    /// Whether the handshake had to wait for other connections.
    private var wasDelayed = false
    /// Whether TLS has sent something.
    private var isAnswered = false
    /// Whether a request to read from the socket is held back until the next step.
    private var isReadHeld = false

    init(scheduler: HandshakeScheduler, address: NetworkAddress?, sniffer: Sniffer) {
        self.scheduler = scheduler
        self.address = address
        self.sniffer = sniffer
    }

    fileprivate var isOpen: Bool { context != nil }

    func handlerAdded(context: ChannelHandlerContext) { self.context = context }

    func handlerRemoved(context: ChannelHandlerContext) { end() }

    func channelInactive(context: ChannelHandlerContext) {
        end()
        context.fireChannelInactive()
    }

    private func end() { (context, sniffer, held) = (nil, nil, nil) }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        guard sniffer == nil else {
            let bytes = unwrapInboundIn(data)
            if held?.writeImmutableBuffer(bytes) == nil { held = bytes }
            return
        }
        // This measures only TLS, because NIOSSL passes the decrypted bytes on in `channelReadComplete`.
        let time = Self.time { context.fireChannelRead(data) }
        if time > Self.expensiveRead { debt += time }
    }

    func channelReadComplete(context: ChannelHandlerContext) {
        if held == nil { context.fireChannelReadComplete() }
        guard held != nil || debt > .zero, isOpen, !isWaiting else { return }
        isWaiting = true
        scheduler.schedule(self, from: address, isAnswered: isAnswered)
        if isWaiting { wasDelayed = true }
    }

    func read(context: ChannelHandlerContext) {
        // Keep reading during the handshake, so that its next step finds a complete message.
        let hasRoom = sniffer != nil && held?.readableBytes ?? 0 < Self.heldLimit
        if isWaiting, !hasRoom { isReadHeld = true } else { context.read() }
    }

    func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
        // The wait was not the client's fault, so the client gets the full time for the rest of the handshake.
        if !isAnswered, wasDelayed { sniffer?.restartTimeout() }
        isAnswered = true
        context.write(data, promise: promise)
    }

    /// Passes the held input to TLS, and continues to read. Returns the time that this connection has used.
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
