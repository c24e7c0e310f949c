import Glibc
import Model
import NIOCore
import NIOHTTP1
import NIOPosix

/// Answers health checks while the node reads its data directory and catches up with its peers. The real server
/// (``Front``) then takes over the same listening socket, so no connection is refused in between.
///
/// `/healthz` is answered with 200, because the process is alive. Every other request gets 503 and a note that the node
/// is starting.
struct StartingEndpoint: Sendable {
    /// Maximum number of connections. Further ones are closed at once.
    private static let connectionLimit = 256
    /// Each connection is closed after this time.
    private static let timeout: TimeAmount = .seconds(5)
    static let reason = "this node is starting: it reads its data directory, or gets the topics of its peers"

    private let group: MultiThreadedEventLoopGroup
    private let channel: any Channel

    /// Starts to listen. Returns nil if the address is unavailable; the node reports that error later, when the real
    /// server tries to listen.
    static func open(on hostPort: HostPort) async -> StartingEndpoint? {
        let group = MultiThreadedEventLoopGroup(numberOfThreads: 1)
        let visitors = NIOLoopBoundBox.makeEmptyBox(valueType: Int.self, eventLoop: group.next())
        let bootstrap = ServerBootstrap(group: group)
            .serverChannelOption(.backlog, value: FrontListener.backlog)
            .serverChannelOption(.socketOption(.so_reuseaddr), value: 1)
            .childChannelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    let count = visitors.value ?? 0
                    guard count < connectionLimit else { return channel.close(promise: nil) }
                    visitors.value = count + 1
                    channel.closeFuture.whenComplete { _ in visitors.value = (visitors.value ?? 1) - 1 }
                    channel.eventLoop.scheduleTask(in: timeout) { channel.close(promise: nil) }
                    try channel.pipeline.syncOperations.configureHTTPServerPipeline(withErrorHandling: true)
                    try channel.pipeline.syncOperations.addHandler(StartingAnswer())
                }
            }
        do {
            let channel = try await bootstrap.bind(host: hostPort.host, port: Int(hostPort.port)).get()
            return StartingEndpoint(group: group, channel: channel)
        } catch {
            group.shutdownGracefully { _ in }
            return nil
        }
    }

    /// Returns a duplicate of the listening socket. The caller must close the duplicate. Returns nil if the socket
    /// cannot be duplicated.
    func duplicateSocket() async throws -> NIOBSDSocket.Handle? {
        let channel = channel
        let socket = try await channel.eventLoop.submit {
            try channel.pipeline.syncOperations.withUnsafeTransportIfAvailable(of: NIOBSDSocket.Handle.self) {
                fcntl($0, F_DUPFD_CLOEXEC, 0)
            }
        }.get()
        return socket.flatMap { $0 >= 0 ? $0 : nil }
    }

    /// Stops answering. Call it once.
    func close() async {
        _ = try? await channel.close()
        _ = try? await group.shutdownGracefully()
    }
}

/// Answers one HTTP request while the node is starting, and closes the connection. The client must reconnect for its
/// next request, so it reaches the normal HTTP server as soon as the node has started.
private final class StartingAnswer: ChannelInboundHandler {
    typealias InboundIn = HTTPServerRequestPart
    typealias OutboundOut = HTTPServerResponsePart

    private var isHealth = false

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        switch unwrapInboundIn(data) {
        case .head(let head): isHealth = head.uri == "/healthz" || head.uri.hasPrefix("/healthz?")
        case .body: break
        case .end: answer(context)
        }
    }

    private func answer(_ context: ChannelHandlerContext) {
        let text = isHealth ? "ok\n" : "\(StartingEndpoint.reason)\n"
        var headers: HTTPHeaders = [
            "content-type": "text/plain; charset=utf-8", "content-length": "\(text.utf8.count)", "connection": "close",
        ]
        if !isHealth { headers.add(name: "retry-after", value: "1") }
        let head = HTTPResponseHead(version: .http1_1, status: isHealth ? .ok : .serviceUnavailable, headers: headers)
        context.write(wrapOutboundOut(.head(head)), promise: nil)
        context.write(wrapOutboundOut(.body(.byteBuffer(context.channel.allocator.buffer(string: text)))), promise: nil)
        let channel = context.channel
        context.writeAndFlush(wrapOutboundOut(.end(nil))).whenComplete { _ in channel.close(promise: nil) }
    }
}
