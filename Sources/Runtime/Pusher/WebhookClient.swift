import Dialects
import Model
import NIOCore
import NIOHTTP1
import NIOPosix
import NIOSSL

/// Sends `POST` requests to one webhook, each on a new connection. It does not follow redirects.
struct WebhookClient: Sendable {
    private let target: PusherWebhookTarget
    /// The TLS context; nil for plain HTTP.
    private let security: NIOSSLContext?

    /// The timeout for connecting. The same timeout then applies to receiving the response headers.
    private static let timeout = TimeAmount.seconds(10)
    /// How many bytes may arrive before the end of the response headers.
    private static let headerLimit = 128 * 1_024

    enum Failure: Error, CustomStringConvertible {
        case status(UInt)
        case unanswered
        case oversized

        var description: String {
            switch self {
            case .status(let code): "the response had the status \(code) instead of 2xx"
            case .unanswered: "the connection closed or timed out without a response"
            case .oversized: "the response headers have more than \(WebhookClient.headerLimit) bytes"
            }
        }
    }

    /// Creates a client. Do not call this on an event loop, because it reads the trusted certificates from disk.
    init(_ target: PusherWebhookTarget) throws {
        self.target = target
        var configuration = TLSConfiguration.makeClientConfiguration()
        configuration.minimumTLSVersion = .tlsv12
        if let path = target.authorityFile { configuration.trustRoots = .file(path) }
        security = target.isSecure ? try NIOSSLContext(configuration: configuration) : nil
    }

    /// Succeeds if the response has a 2xx status.
    func post(_ request: PusherWebhookRequest, on eventLoop: any EventLoop) -> EventLoopFuture<Void> {
        let connecting = ClientBootstrap(group: eventLoop).connectTimeout(Self.timeout)
            .connect(host: target.address.host, port: Int(target.address.port))
        return connecting.flatMap { channel in
            let outcome = eventLoop.makePromise(of: Void.self)
            let timer = eventLoop.scheduleTask(in: Self.timeout) { outcome.fail(Failure.unanswered) }
            channel.closeFuture.whenComplete { _ in outcome.fail(Failure.unanswered) }
            do { try send(request, on: channel, outcome) } catch { outcome.fail(error) }
            return outcome.futureResult.always { _ in
                timer.cancel()
                channel.close(promise: nil)
            }
        }
    }

    private func send(_ request: PusherWebhookRequest, on channel: any Channel, _ outcome: EventLoopPromise<Void>)
        throws
    {
        let pipeline = channel.pipeline.syncOperations
        let host = target.address.host
        if let security {
            // If the host is an IP address, send no server name, because RFC 6066 §3 forbids addresses there. The
            // server's certificate must then contain the IP address.
            let isAddress = (try? SocketAddress(ipAddress: host, port: 0)) != nil
            try pipeline.addHandler(try NIOSSLClientHandler(context: security, serverHostname: isAddress ? nil : host))
        }
        try pipeline.addHandler(SizeLimit(outcome))
        try pipeline.addHTTPClientHandlers()
        try pipeline.addHandler(StatusReader(outcome))
        let hasDefaultPort = target.address.port == (target.isSecure ? 443 : 80)
        var headers = HTTPHeaders(request.headers)
        headers.add(name: "Host", value: hasDefaultPort && !host.contains(":") ? host : "\(target.address)")
        headers.add(name: "User-Agent", value: "roost")
        headers.add(name: "Content-Length", value: "\(request.body.count)")
        headers.add(name: "Connection", value: "close")
        let head = HTTPRequestHead(version: .http1_1, method: .POST, uri: target.path, headers: headers)
        let parts: [HTTPClientRequestPart] = [
            .head(head), .body(.byteBuffer(ByteBuffer(bytes: request.body))), .end(nil),
        ]
        for part in parts { pipeline.write(NIOAny(part), promise: nil) }
        pipeline.flush()
    }

    /// Fails a promise that is still open after `headerLimit` bytes. NIO's own limit ignores the spaces before the
    /// value of a header, and keeps them all in memory.
    private final class SizeLimit: ChannelInboundHandler {
        typealias InboundIn = ByteBuffer

        private let outcome: EventLoopPromise<Void>
        private var receivedBytes = 0

        init(_ outcome: EventLoopPromise<Void>) { self.outcome = outcome }

        func channelRead(context: ChannelHandlerContext, data: NIOAny) {
            receivedBytes += unwrapInboundIn(data).readableBytes
            context.fireChannelRead(data)
            if receivedBytes > WebhookClient.headerLimit { outcome.fail(Failure.oversized) }
        }
    }

    /// Completes a promise with the status of the response, and ignores its body.
    private final class StatusReader: ChannelInboundHandler {
        typealias InboundIn = HTTPClientResponsePart

        private let outcome: EventLoopPromise<Void>

        init(_ outcome: EventLoopPromise<Void>) { self.outcome = outcome }

        func channelRead(context: ChannelHandlerContext, data: NIOAny) {
            guard case .head(let head) = unwrapInboundIn(data) else { return }
            let code = head.status.code
            if (200..<300).contains(code) { outcome.succeed() } else { outcome.fail(Failure.status(code)) }
        }

        func errorCaught(context: ChannelHandlerContext, error: any Error) { outcome.fail(error) }
    }
}
