import Foundation
import NIOCore
import NIOPosix
import NIOSSL
import NIOTLS

/// The timeout for opening the TCP connection. The TLS handshake then gets the same amount of time.
package let connectTimeout = TimeAmount.seconds(10)

/// The certificate authorities that a client trusts.
public enum TrustedAuthorities: Sendable, Equatable {
    /// The authorities that the system trusts.
    case system
    /// The certificates in a PEM file. To trust a node that has a self-signed certificate, put that certificate in the
    /// file.
    case file(String)
}

/// Connects to a node, optionally with TLS. Calls `wrap` with the channel when the handshake is complete.
package func dial<Value: Sendable>(
    host: String, port: UInt16, trusting authorities: TrustedAuthorities?,
    on group: any EventLoopGroup = MultiThreadedEventLoopGroup.singleton,
    _ wrap: @escaping @Sendable (any Channel) throws -> Value
) async throws(ConnectFailure) -> Value {
    do {
        let tlsContext = try authorities.map(makeTLSContext)
        let loop = group.any()
        // Start the connection on the event loop's own thread. If we started it from another thread, the TLS handshake
        // could fail before the code below has begun to wait for its result.
        return try await loop.flatSubmit {
            ClientBootstrap(group: loop)
                .connectTimeout(connectTimeout)
                .channelOption(.tcpOption(.tcp_nodelay), value: 1)
                .channelInitializer { channel in
                    channel.eventLoop.makeCompletedFuture {
                        guard let tlsContext else { return }
                        try channel.pipeline.syncOperations.addHandlers(
                            NIOSSLClientHandler(context: tlsContext, serverHostname: serverName(host)),
                            HandshakeObserver(on: channel.eventLoop))
                    }
                }
                .connect(host: host, port: Int(port))
                .flatMap { channel in
                    // This closure runs on the channel's event loop. So the loop cannot deliver data before `wrap` has
                    // set up the channel.
                    let secured =
                        if tlsContext == nil { channel.eventLoop.makeSucceededVoidFuture() } else {
                            handshake(on: channel)
                        }
                    return secured.flatMapThrowing { try wrap(channel) }.flatMapErrorThrowing { error in
                        channel.close(promise: nil)
                        throw error
                    }
                }
        }.get()
    } catch {
        throw ConnectFailure(error)
    }
}

/// Returns a future for the end of the TLS handshake. Call it on the channel's event loop.
private func handshake(on channel: any Channel) -> EventLoopFuture<Void> {
    guard let observer = try? channel.pipeline.syncOperations.handler(type: HandshakeObserver.self) else {
        return channel.eventLoop.makeFailedFuture(ChannelError.ioOnClosedChannel)
    }
    return observer.end.futureResult
}

/// Waits for the TLS handshake to finish. The client must not write earlier: if the handshake failed, the write would
/// fail too, and its error would hide the real cause.
private final class HandshakeObserver: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer

    let end: EventLoopPromise<Void>
    private let timeout: Scheduled<Void>

    init(on eventLoop: any EventLoop) {
        let end = eventLoop.makePromise(of: Void.self)
        self.end = end
        timeout = eventLoop.scheduleTask(in: connectTimeout) { end.fail(ChannelError.connectTimeout(connectTimeout)) }
    }

    func userInboundEventTriggered(context: ChannelHandlerContext, event: Any) {
        if case .handshakeCompleted = event as? TLSUserEvent {
            timeout.cancel()
            end.succeed()
        }
        context.fireUserInboundEventTriggered(event)
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        end.fail(error)
        context.fireErrorCaught(error)
    }

    func handlerRemoved(context: ChannelHandlerContext) {
        timeout.cancel()
        end.fail(ChannelError.ioOnClosedChannel)
    }
}

/// Creates a TLS context that trusts these authorities.
private func makeTLSContext(_ authorities: TrustedAuthorities) throws -> NIOSSLContext {
    var configuration = TLSConfiguration.makeClientConfiguration()
    if let certificates = try authorities.certificates() { configuration.trustRoots = .certificates(certificates) }
    return try NIOSSLContext(configuration: configuration)
}

extension TrustedAuthorities {
    /// Returns the certificates in the file, or `nil` to use the system's trust store.
    fileprivate func certificates() throws(ConnectFailure) -> [NIOSSLCertificate]? {
        guard case .file(let file) = self else { return nil }
        guard let certificates = try? NIOSSLCertificate.fromPEMFile(file), !certificates.isEmpty else {
            throw .authoritiesUnreadable(file: file)
        }
        return certificates
    }

    /// Checks that the certificates can be read. Use it to report an error before the first connection.
    package func validate() throws(ConnectFailure) { _ = try certificates() }
}

/// Returns the name that the certificate must match, or `nil` if the host is an IP address.
private func serverName(_ host: String) -> String? {
    let isAddress = host.contains(":") || host.utf8.allSatisfy { $0 == 0x2E || (0x30...0x39).contains($0) }
    return isAddress ? nil : host
}
