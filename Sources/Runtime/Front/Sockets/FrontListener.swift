import Dialects
import Glibc
import Model
import NIOCore
import NIOPosix

/// The state that all event loops need to set up new connections.
final class FrontShared: Sendable {
    /// Information about this node. It is passed to the protocol adapter of each new connection.
    let conversation: ConversationContext
    let http: HTTPTakeover
    let admission: AdmissionControl
    /// Nil if the kernel chooses the sizes of the receive buffers.
    let receiveBudget: ReceiveBudget?

    init(
        conversation: ConversationContext, http: HTTPTakeover, admission: AdmissionControl,
        receiveBudget: ReceiveBudget?
    ) {
        self.conversation = conversation
        self.http = http
        self.admission = admission
        self.receiveBudget = receiveBudget
    }
}

/// Accepts connections on one address and distributes them over the loops.
package struct FrontListener: Sendable {
    /// Length of the kernel's queue of pending connections.
    static let backlog: Int32 = 4_096

    private let channel: any Channel
    private let fronts: [FrontPort]
    private let service: ListenerService

    /// The listen address. If port 0 was requested, this contains the port that the system chose.
    package var hostPort: HostPort {
        let address = channel.localAddress
        return HostPort(host: address?.ipAddress ?? "", port: UInt16(address?.port ?? 0))
    }

    /// Binds the address. Connections wait in the kernel's queue until ``startAccepting()``.
    ///
    /// - Parameter socket: an existing listening socket for this address; nil to create a new socket.
    static func bind(
        _ hostPort: HostPort, socket: NIOBSDSocket.Handle?, fronts: [FrontPort], service: ListenerService
    ) async throws -> FrontListener {
        let front = fronts[0]
        let bootstrap = ServerBootstrap(group: front.eventLoop)
            .serverChannelOption(.backlog, value: backlog)
            // The `Acceptor` accepts the connections, so the channel must not accept them itself.
            .serverChannelOption(.autoRead, value: false)
            .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
            // Accepted sockets inherit this option.
            .serverChannelOption(.tcpOption(.tcp_nodelay), value: 1)
        let bound = socket.map { bootstrap.withBoundSocket($0) }
        let channel = try await (bound ?? bootstrap.bind(host: hostPort.host, port: Int(hostPort.port))).get()
        return FrontListener(channel: channel, fronts: fronts, service: service)
    }

    /// Starts to accept connections. Call it once.
    func startAccepting() async throws {
        let front = fronts[0]
        try await front.eventLoop.submit {
            let pipeline = channel.pipeline.syncOperations
            let descriptor = try pipeline.withUnsafeTransportIfAvailable(of: NIOBSDSocket.Handle.self) { $0 }
            guard let descriptor, let poller = front.confined?.poller else { throw ChannelError.ioOnClosedChannel }
            // When SwiftNIO takes over an existing socket, it calls `listen` again and so shortens the listen queue to
            // 128. In a large burst, some connections would then fail, or wait a second or more. Restore the length.
            guard Glibc.listen(descriptor, Self.backlog) == 0 else {
                throw IOError(errnoCode: errno, reason: "listen")
            }
            // Accepted sockets inherit this option. The node also works if the kernel does not support it.
            if var bytes = front.confined?.settings.output.socketBytes.map({ CInt(clamping: $0) }) {
                setsockopt(descriptor, CInt(IPPROTO_TCP), TCP_NOTSENT_LOWAT, &bytes, socklen_t(MemoryLayout<CInt>.size))
            }
            service.receiveBudget?.limit(listener: descriptor)
            SocketEviction.allow(listener: descriptor)
            let acceptor = Acceptor(descriptor, on: front.eventLoop, poller: poller, fronts: fronts, service: service)
            try pipeline.addHandler(acceptor)
            try poller.add(acceptor)
        }.get()
    }

    /// Stops accepting connections. Open ones are not affected.
    package func close() async {
        // Ignore the error: the channel is closed already, or the event loop group has stopped.
        _ = try? await channel.close()
    }
}
