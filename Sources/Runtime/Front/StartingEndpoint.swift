import Glibc
import Model
import NIOCore
import NIOPosix

/// Answers health checks while the node reads its data directory and catches up with its peers. The real server
/// (``Front``) then takes over the same listening socket, so no connection is refused in between.
///
/// `/healthz` is answered with 200, because the process is alive. Every other request gets 503 and a note that the node
/// is starting.
///
/// The memory guard does not run yet, so each connection may use only a small, fixed amount of memory.
struct StartingEndpoint: Sendable {
    /// Maximum number of connections. Further ones are closed at once.
    private static let connectionLimit = 256
    /// Each connection is closed after this time.
    private static let timeout: TimeAmount = .seconds(5)
    /// The size of a connection's receive buffer.
    private static let receiveBytes = 4_096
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
            .childChannelOption(.recvAllocator, value: FixedSizeRecvByteBufferAllocator(capacity: receiveBytes))
            .childChannelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    let count = visitors.value ?? 0
                    guard count < connectionLimit else { return channel.close(promise: nil) }
                    visitors.value = count + 1
                    let timer = channel.eventLoop.scheduleTask(in: timeout) { channel.close(promise: nil) }
                    channel.closeFuture.whenComplete { _ in
                        timer.cancel()  // A pending timer would keep the closed channel in memory.
                        visitors.value = (visitors.value ?? 1) - 1
                    }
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
///
/// The answer depends only on the first bytes of the request. The rest is read and discarded.
private final class StartingAnswer: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    /// This many bytes are enough for a method and `/healthz?`.
    private static let prefixLimit = 32

    private var received: [UInt8] = []
    private var hasAnswered = false

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        guard !hasAnswered else { return }
        let room = Self.prefixLimit - received.count
        received.append(contentsOf: unwrapInboundIn(data).readableBytesView.prefix(room))
        // A request line consists of the method, the target and the version (RFC 9112 §3).
        let words: [ArraySlice<UInt8>] = received.split(separator: UInt8(ascii: " "))
        guard words.count > 2 || received.count == Self.prefixLimit else { return }
        hasAnswered = true
        let target = words.count > 1 ? String(decoding: words[1], as: UTF8.self) : ""
        answer(isHealth: target == "/healthz" || target.hasPrefix("/healthz?"), context)
    }

    private func answer(isHealth: Bool, _ context: ChannelHandlerContext) {
        let text = isHealth ? "ok\n" : "\(StartingEndpoint.reason)\n"
        var response = isHealth ? "HTTP/1.1 200 OK\r\n" : "HTTP/1.1 503 Service Unavailable\r\nretry-after: 1\r\n"
        response += "content-type: text/plain; charset=utf-8\r\ncontent-length: \(text.utf8.count)\r\n"
        response += "connection: close\r\n\r\n\(text)"
        let channel = context.channel
        // Close only the output. Otherwise a client that is still sending could lose the answer (RFC 9112 §9.6).
        context.writeAndFlush(wrapOutboundOut(channel.allocator.buffer(string: response))).whenComplete { _ in
            channel.close(mode: .output, promise: nil)
        }
    }
}
