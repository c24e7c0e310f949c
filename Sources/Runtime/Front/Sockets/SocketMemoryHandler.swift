import Glibc
import NIOCore

/// Reports a channel's output to the ``SendGuard``, and passes its socket to ``LingeringSockets`` when the channel
/// closes. It also reports input to the ``ReceiveBuffer``. It must be the pipeline's first handler.
///
/// SwiftNIO tells its handlers only after it has closed the descriptor. So this handler duplicates the descriptor
/// whenever the channel *may* be about to close, and checks afterwards whether it did.
final class SocketMemoryHandler: ChannelDuplexHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundIn = IOData

    private let descriptor: CInt
    private let peer: NetworkAddress?
    private let receiveBuffer: ReceiveBuffer?
    private let loop: FrontLoop
    private var unflushedBytes = 0
    private var hasRead = false
    private var hasDuplicate = false

    init(_ descriptor: CInt, from peer: NetworkAddress?, receiveBuffer: ReceiveBuffer?, loop: FrontLoop) {
        (self.descriptor, self.peer, self.loop) = (descriptor, peer, loop)
        self.receiveBuffer = receiveBuffer
    }

    func write(context: ChannelHandlerContext, data: NIOAny, promise: EventLoopPromise<Void>?) {
        unflushedBytes += Self.unwrapOutboundIn(data).readableBytes
        context.write(data, promise: promise)
    }

    func flush(context: ChannelHandlerContext) {
        let (byteCount, channel) = (unflushedBytes, context.channel)
        unflushedBytes = 0
        context.flush()
        guard channel.isActive else { return }
        // After a reset, NIO sees the socket's error and closes the channel.
        _ = loop.resetIfShortOfMemory(
            descriptor, afterSending: byteCount,
            to: try? channel.pipeline.syncOperations.handler(type: ClientConnection.self))
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        hasRead = true
        receiveBuffer?.recordRead(of: Self.unwrapInboundIn(data).readableBytes, from: descriptor)
        context.fireChannelRead(data)
    }

    func channelReadComplete(context: ChannelHandlerContext) {
        // A read without data has reached the end of the input. NIO may then close the channel by itself.
        let (isAtEnd, channel) = (!hasRead, context.channel)
        hasRead = false
        context.fireChannelReadComplete()
        if isAtEnd { prepareToClose(channel) }
    }

    func close(context: ChannelHandlerContext, mode: CloseMode, promise: EventLoopPromise<Void>?) {
        prepareToClose(context.channel)
        context.close(mode: mode, promise: promise)
    }

    private func prepareToClose(_ channel: any Channel) {
        guard !hasDuplicate, channel.isActive, LingeringSockets.wouldLinger(descriptor) else { return }
        let duplicate = fcntl(descriptor, F_DUPFD_CLOEXEC, 0)
        guard duplicate >= 0 else { return }
        hasDuplicate = true
        channel.eventLoop.assumeIsolated().execute { [self] in
            hasDuplicate = false
            if channel.isActive { Glibc.close(duplicate) } else { loop.lingering.close(duplicate, from: peer) }
        }
    }
}
