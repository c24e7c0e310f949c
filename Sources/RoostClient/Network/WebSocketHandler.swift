import NIOCore
import WebSocket

/// The WebSocket connection to one node: performs the handshake, and converts between bytes and messages.
final class WebSocketHandler: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundOut = ByteBuffer

    /// Something that happened on the connection. The handler reports these events on the channel's event loop. It
    /// reports none after you call ``close()``.
    enum SocketEvent {
        case opened
        case received([UInt8])
        case closed(code: Int, reason: String)
    }

    /// The size limit of a message from a node: 64 MiB, which is larger than any response.
    private static let messageLimit = 64 << 20
    /// How long the client waits for the node's close frame.
    private static let closeTimeout = TimeAmount.seconds(1)

    private let handshake: ClientHandshake
    private let onEvent: (SocketEvent) -> Void
    private var context: ChannelHandlerContext?
    /// The bytes of the node's handshake response that have arrived so far; `nil` once the handshake is complete.
    private var handshakeResponse: [UInt8]? = []
    private var assembler = MessageAssembler(role: .client, messageLimit: messageLimit)
    private var isClosing = false

    init(_ url: NodeURL, _ onEvent: @escaping (SocketEvent) -> Void) throws(ClientHandshake.Failure) {
        handshake = try ClientHandshake(
            host: url.authority, target: url.target,
            nonce: (.random(in: 0...UInt64.max), .random(in: 0...UInt64.max)))
        self.onEvent = onEvent
    }

    func handlerAdded(context: ChannelHandlerContext) {
        self.context = context
        context.writeAndFlush(wrapOutboundOut(ByteBuffer(bytes: handshake.request)), promise: nil)
    }

    func handlerRemoved(context: ChannelHandlerContext) { self.context = nil }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        let buffer = unwrapInboundIn(data)
        guard handshakeResponse != nil else {
            return buffer.withUnsafeReadableBytes { receive($0, context) }
        }
        handshakeResponse?.append(contentsOf: buffer.readableBytesView)
        completeHandshake(context)
    }

    func channelInactive(context: ChannelHandlerContext) { reportClose(1006, "the connection ended") }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        reportClose(1006, "\(ConnectFailure(error))")
        context.close(promise: nil)
    }

    /// Processes the handshake's response, and the frames that arrived with it.
    private func completeHandshake(_ context: ChannelHandlerContext) {
        guard let bytes = handshakeResponse else { return }
        do throws(ClientHandshake.Failure) {
            let upgrade = try bytes.withUnsafeBufferPointer { (bytes) throws(ClientHandshake.Failure) in
                try handshake.verify(UnsafeRawBufferPointer(bytes))
            }
            guard let upgrade else { return }
            handshakeResponse = nil
            onEvent(.opened)
            bytes.withUnsafeBytes { receive(.init(rebasing: $0[upgrade.consumed...]), context) }
        } catch {
            // A node that is full or shutting down answers 503. Its `Retry-After` header says how many seconds to wait
            // before reconnecting.
            if case .refused(503) = error, let seconds = retryAfter(bytes) {
                reportClose(1013, "\(seconds)000")
            } else {
                reportClose(1006, "\(error)")
            }
            context.close(promise: nil)
        }
    }

    private func retryAfter(_ handshakeResponse: [UInt8]) -> Int? {
        for line in String(decoding: handshakeResponse, as: UTF8.self).split(whereSeparator: \.isNewline) {
            let parts = line.split(separator: ":", maxSplits: 1)
            guard parts.count == 2, parts[0].lowercased() == "retry-after" else { continue }
            return Int(parts[1].drop { $0 == " " }.prefix(6))
        }
        return nil
    }

    private func receive(_ bytes: UnsafeRawBufferPointer, _ context: ChannelHandlerContext) {
        var events: [MessageEvent] = []
        var violation: ProtocolViolation?
        do throws(ProtocolViolation) {
            try assembler.assemble(bytes, into: &events)
        } catch {
            violation = error
        }
        for event in events {
            switch event {
            case .close where isClosing: context.close(promise: nil)
            case _ where isClosing: break
            case .text(let text): onEvent(.received(text))
            case .binary, .pong: break
            case .ping(let payload):
                var frame: [UInt8] = []
                FrameEncoder.pong(payload, mask: mask, into: &frame)
                context.writeAndFlush(wrapOutboundOut(ByteBuffer(bytes: frame)), promise: nil)
            case .close(let code, let reason):
                reportClose(Int((code ?? .noStatus).rawValue), reason)
                echoClose(context)
            }
        }
        guard let violation else { return }
        reportClose(1006, "the node broke the protocol: \(violation.reason)")
        context.close(promise: nil)
    }

    private func echoClose(_ context: ChannelHandlerContext) {
        var frame: [UInt8] = []
        FrameEncoder.close(.normal, mask: mask, into: &frame)
        let channel = context.channel
        context.writeAndFlush(wrapOutboundOut(ByteBuffer(bytes: frame))).whenComplete { _ in
            channel.close(promise: nil)
        }
    }

    /// Reports the end of the connection, once.
    private func reportClose(_ code: Int, _ reason: String) {
        guard !isClosing else { return }
        isClosing = true
        onEvent(.closed(code: code, reason: reason))
    }

    /// Writes a message. Call ``flush()`` to send it.
    func write(_ text: [UInt8], promise: EventLoopPromise<Void>?) {
        guard let context else {
            promise?.fail(ChannelError.ioOnClosedChannel)
            return
        }
        var frame: [UInt8] = []
        frame.reserveCapacity(text.count + FrameEncoder.longestHeader)
        FrameEncoder.text(text, mask: mask, into: &frame)
        context.write(wrapOutboundOut(ByteBuffer(bytes: frame)), promise: promise)
    }

    func flush() { context?.flush() }

    /// Closes the connection after everything has been sent. No more events are reported.
    func close() {
        guard let context, !isClosing else { return }
        isClosing = true
        let channel = context.channel
        guard handshakeResponse == nil else { return channel.close(promise: nil) }
        var frame: [UInt8] = []
        FrameEncoder.close(.normal, mask: mask, into: &frame)
        context.writeAndFlush(wrapOutboundOut(ByteBuffer(bytes: frame)), promise: nil)
        // Wait for the node's close frame, which shows that the node has read everything. Stop waiting after a timeout.
        let timeout = channel.eventLoop.scheduleTask(in: Self.closeTimeout) { channel.close(promise: nil) }
        channel.closeFuture.whenComplete { _ in timeout.cancel() }
    }

    /// A new random key for each frame (RFC 6455 §5.3).
    private var mask: MaskingKey { MaskingKey(word: .random(in: 0...UInt32.max)) }
}
