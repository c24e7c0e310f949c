import CEpoll
import Glibc
import NIOCore
import NIOSSL

/// Accepts the connections of a listening socket, and distributes them round-robin over the event loops. Only the
/// listening socket's event loop may use the acceptor.
///
/// A NIO channel owns the listening socket. That channel must not accept connections itself, because NIO would create a
/// new channel for each of them. The acceptor is added to the channel's pipeline for one reason: to learn when the
/// channel closes.
final class Acceptor: PolledSocket, ChannelOutboundHandler {
    typealias OutboundIn = Never

    /// How many connections a loop accepts before it serves its other sockets.
    private static let acceptsPerTick = 32
    /// How long the acceptor waits when the system has no descriptor or memory for a new socket.
    private static let shortagePause = TimeAmount.milliseconds(100)

    let descriptor: CInt
    private let eventLoop: any EventLoop
    private let poller: SocketPoller
    private let fronts: [FrontPort]
    private let service: ListenerService
    private var nextFront = 0
    /// The timer that resumes accepting after ``shortagePause``.
    private var pauseTimer: Scheduled<Void>?

    init(
        _ descriptor: CInt, on eventLoop: any EventLoop, poller: SocketPoller, fronts: [FrontPort],
        service: ListenerService
    ) {
        self.descriptor = descriptor
        self.eventLoop = eventLoop
        self.poller = poller
        self.fronts = fronts
        self.service = service
    }

    func readInput(hasHungUp: Bool) {
        var address = sockaddr_storage()
        // Asking is cheaper than accepting until the call fails: Linux creates a socket before it looks at the queue.
        let waiting = Int(roost_accept_queue_length(descriptor))
        for _ in 0..<(waiting > 0 ? min(waiting, Self.acceptsPerTick) : Self.acceptsPerTick) {
            let socket = roost_accept(descriptor, &address)
            guard socket >= 0 else { return acceptFailed(with: errno) }
            let peer = NetworkAddress(address)
            // Check the connection limit before passing the socket to its event loop. Otherwise, sockets could pile up
            // while that loop is busy, and use up all file descriptors.
            guard let permit = service.admission.accept(peer) else {
                fronts.first { $0.eventLoop.inEventLoop }?.confined?.counters[.turnedAway] += 1
                Glibc.close(socket)
                continue
            }
            SocketMemory.include(socket)
            service.receiveBudget?.limit(accepted: socket)
            let front = fronts[nextFront]
            nextFront = (nextFront + 1) % fronts.count
            if front.eventLoop.inEventLoop {
                service.serve(socket, from: peer, permit: permit, on: front)
            } else {
                front.eventLoop.execute { [service] in service.serve(socket, from: peer, permit: permit, on: front) }
            }
        }
    }

    /// Stops accepting connections for a moment if the system is out of descriptors or memory. Without this pause, the
    /// loop would spin: the poller keeps reporting the listening socket as long as connections are waiting.
    private func acceptFailed(with code: CInt) {
        guard code == EMFILE || code == ENFILE || code == ENOBUFS || code == ENOMEM else { return }
        poller.setReading(false, of: descriptor)
        pauseTimer?.cancel()
        pauseTimer = eventLoop.assumeIsolated().scheduleTask(in: Self.shortagePause) {
            self.poller.setReading(true, of: self.descriptor)
        }
    }

    func close(context: ChannelHandlerContext, mode: CloseMode, promise: EventLoopPromise<Void>?) {
        pauseTimer.take()?.cancel()
        if context.channel.isActive { poller.remove(descriptor) }
        context.close(mode: mode, promise: promise)
    }
}

/// The settings and shared state that a listener uses to serve each new connection.
final class ListenerService: Sendable {
    private let shared: FrontShared
    private let security: InUse<NIOSSLContext?>?
    private let servesHTTP: Bool

    /// - Parameters:
    ///   - security: the TLS context, read for each connection; nil for connections without TLS.
    ///   - servesHTTP: false for a port that is only for MQTT.
    init(shared: FrontShared, security: InUse<NIOSSLContext?>?, servesHTTP: Bool) {
        self.shared = shared
        self.security = security
        self.servesHTTP = servesHTTP
    }

    fileprivate var admission: AdmissionControl { shared.admission }

    /// See ``FrontShared/receiveBudget``.
    var receiveBudget: ReceiveBudget? { shared.receiveBudget }

    /// Starts to serve a new connection. Call it on the loop of `front`.
    fileprivate func serve(
        _ descriptor: CInt, from peer: NetworkAddress?, permit: ConnectionPermit, on front: FrontPort
    ) {
        guard let loop = front.confined, !loop.isStopping else {
            close(descriptor)
            return permit.end()
        }
        loop.counters[.accepted] += 1
        guard !loop.mustRefuseSocket() else {
            loop.countEviction(of: nil, on: descriptor)
            close(descriptor)
            return permit.end()
        }
        let buffer = receiveBudget.map { ReceiveBuffer(budget: $0) }
        let socket = BareSocket(descriptor, from: peer, permit: permit, receiveBuffer: buffer, loop: loop)
        let sniffer = Sniffer(loop: loop, shared: shared, isSecure: security != nil, servesHTTP: servesHTTP)
        sniffer.start(on: socket)
        guard let context = security?.value else { return }
        let throttle = TLSThrottle(
            scheduler: loop.handshakes, front: front, address: peer?.subscriber, sniffer: sniffer)
        socket.moveToChannel(with: [throttle, NIOSSLServerHandler(context: context), sniffer])
    }
}
