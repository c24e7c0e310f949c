import Dialects
import Glibc
import Model
import NIOCore
import NIOPosix
import NIOSSL

/// State that all loops share for new connections.
final class FrontShared: Sendable {
    /// Information about this node. It is passed to the protocol adapter of each new connection.
    let conversation: ConversationContext
    let http: HTTPTakeover
    let admission: AdmissionControl

    init(conversation: ConversationContext, http: HTTPTakeover, admission: AdmissionControl) {
        self.conversation = conversation
        self.http = http
        self.admission = admission
    }
}

/// Accepts connections on one address and distributes them over the loops.
package struct FrontListener: Sendable {
    /// Length of the kernel's queue of pending connections.
    static let backlog: Int32 = 4_096
    /// How many connections a loop accepts before it serves its other sockets.
    private static let acceptsPerTick: UInt = 32

    private let channel: any Channel

    /// The listen address. If port 0 was requested, this contains the port that the system chose.
    package var hostPort: HostPort {
        let address = channel.localAddress
        return HostPort(host: address?.ipAddress ?? "", port: UInt16(address?.port ?? 0))
    }

    /// Binds the address and starts to accept connections.
    ///
    /// - Parameters:
    ///   - socket: an existing listening socket for this address; nil to create a new socket.
    ///   - security: the TLS context, read for each connection; nil for connections without TLS.
    static func bind(
        _ hostPort: HostPort, socket: NIOBSDSocket.Handle?, group: any EventLoopGroup,
        fronts: [ObjectIdentifier: FrontPort], shared: FrontShared,
        security: InUse<NIOSSLContext?>?, servesHTTP: Bool
    ) async throws -> FrontListener {
        let acceptor = Acceptor(fronts: fronts, shared: shared, security: security, servesHTTP: servesHTTP)
        let bootstrap = ServerBootstrap(group: group)
            .serverChannelOption(.backlog, value: backlog)
            .serverChannelOption(.maxMessagesPerRead, value: acceptsPerTick)
            .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
            // Accepted sockets inherit this option.
            .serverChannelOption(.tcpOption(.tcp_nodelay), value: 1)
            .serverChannelInitializer { $0.pipeline.addHandler(acceptor) }
        guard let socket else {
            return FrontListener(
                channel: try await bootstrap.bind(host: hostPort.host, port: Int(hostPort.port)).get())
        }
        let channel = try await bootstrap.withBoundSocket(socket).get()
        // When SwiftNIO takes over an existing socket, it calls `listen` again and so shortens the listen queue to 128.
        // In a large burst, some connections would then fail, or wait a second or more. Restore the full length.
        try await channel.eventLoop.submit {
            try channel.pipeline.syncOperations.withUnsafeTransportIfAvailable(of: NIOBSDSocket.Handle.self) { socket in
                guard Glibc.listen(socket, backlog) == 0 else { throw IOError(errnoCode: errno, reason: "listen") }
            }
        }.get()
        return FrontListener(channel: channel)
    }

    /// Stops accepting connections. Open ones are not affected.
    package func close() async {
        // Ignore the error: the channel is closed already, or the event loop group has stopped.
        _ = try? await channel.close()
    }
}
