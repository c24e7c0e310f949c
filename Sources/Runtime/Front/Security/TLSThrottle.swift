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
/// (RFC 8446 §4.6.3). So if a read was expensive, the next read waits for the scheduler too. Renegotiation needs no
/// such protection, because BoringSSL refuses it on servers.
final class TLSThrottle: ChannelDuplexHandler {
    typealias InboundIn = ByteBuffer
    typealias InboundOut = ByteBuffer
    typealias OutboundIn = ByteBuffer

    /// While a connection waits for the scheduler, the node stops reading from it once this many bytes of input are
    /// buffered: 16 KiB.
    private static let heldLimit = 16_384
    /// A read counts as expensive if TLS needs more than this time to process it. Normal decryption takes only a
    /// fraction of this time, even for the largest read.
    private static let expensiveRead = Duration.microseconds(250)

    private let scheduler: HandshakeScheduler
    private let address: NetworkAddress?
    /// Nil once the connection has closed.
    private var context: ChannelHandlerContext?
    /// The handler after TLS; nil once it has received input.
    private var sniffer: Sniffer?
    /// Input that TLS has not seen yet.
    private var held: ByteBuffer?
    /// The time that TLS has spent on expensive reads since this connection last reported its time to the scheduler.
    private var debt = Duration.zero
    /// Whether this connection is in the scheduler's queue.
    private var isWaiting = false
    /// Whether the handshake had to wait for other connections.
    private var wasDelayed = false
    /// Whether TLS has sent any bytes to the client.
    private var isAnswered = false
    /// Whether a read from the socket is postponed until the scheduler runs this connection's next step.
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
        // The measured time covers only TLS and not the handlers after it, because NIOSSL does not pass on the
        // decrypted bytes until `channelReadComplete`.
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
        // If the node's first answer had to wait for other connections, that delay was not the client's fault. Restart
        // the timeout, so that the client gets the full time for the rest of the handshake.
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
