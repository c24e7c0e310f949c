import DequeModule
import Glibc
import NIOCore

/// Limits the output that closed connections leave behind in the kernel. Confined to one event loop.
///
/// After `close(2)`, the kernel keeps a socket's output until the client has read it. The node could neither measure
/// nor free that memory, so a client could fill a container by opening and closing connections. So the loop keeps the
/// socket open until the output is sent. If too many sockets linger, it resets the oldest ones.
final class LingeringSockets {
    /// The kernel drops the output if the client accepts nothing for this long, in milliseconds.
    private static let timeout: CInt = 60_000
    private static let sweepInterval = TimeAmount.seconds(1)

    private let eventLoop: any EventLoop
    private let countLimit: Int
    private let byteLimit: Int
    /// Oldest first. `bytes` is the memory of the socket's output at the last measurement.
    private var sockets = Deque<(descriptor: CInt, bytes: Int)>()
    private var bytes = 0
    private var isSweepScheduled = false

    init(on eventLoop: any EventLoop, countLimit: Int, byteLimit: Int) {
        (self.eventLoop, self.countLimit, self.byteLimit) = (eventLoop, countLimit, byteLimit)
    }

    deinit { for socket in sockets { Glibc.close(socket.descriptor) } }

    /// Whether the socket has enough unsent output that it would linger.
    fileprivate static func wouldLinger(_ descriptor: CInt) -> Bool {
        guard SocketMemory.outputBytes(of: descriptor) >= SocketMemory.smallBytes else { return false }
        // Closing a socket with unread input resets it, which frees its buffers (RFC 2525 §2.17).
        var unread: CInt = 0
        return ioctl(descriptor, UInt(FIONREAD), &unread) == 0 && unread == 0
    }

    /// Ends the connection, and closes the descriptor as soon as the output is sent.
    func close(_ descriptor: CInt) {
        guard Self.wouldLinger(descriptor) else {
            Glibc.close(descriptor)
            return
        }
        shutdown(descriptor, CInt(SHUT_RDWR))
        var timeout = Self.timeout
        setsockopt(descriptor, CInt(IPPROTO_TCP), TCP_USER_TIMEOUT, &timeout, socklen_t(MemoryLayout<CInt>.size))
        SocketMemory.include(descriptor)
        append(descriptor, bytes: SocketMemory.outputBytes(of: descriptor))
        if sockets.count > countLimit || bytes > byteLimit { makeRoom() }
        scheduleSweep()
    }

    private func append(_ descriptor: CInt, bytes outputBytes: Int) {
        sockets.append((descriptor, outputBytes))
        bytes += outputBytes
    }

    /// Frees a quarter of the room, so that the next sockets need no sweep. Always keeps the newest socket.
    private func makeRoom() {
        sweep()
        while sockets.count > 1, sockets.count > countLimit - countLimit / 4 || bytes > byteLimit - byteLimit / 4 {
            let oldest = sockets.removeFirst()
            bytes -= oldest.bytes
            SocketMemory.reset(oldest.descriptor)
            Glibc.close(oldest.descriptor)
        }
    }

    /// Closes the sockets that have sent their output, or have failed.
    private func sweep() {
        let earlier = sockets
        (sockets, bytes) = ([], 0)
        for (descriptor, _) in earlier {
            let left = SocketMemory.outputBytes(of: descriptor)
            if left < SocketMemory.smallBytes { Glibc.close(descriptor) } else { append(descriptor, bytes: left) }
        }
    }

    private func scheduleSweep() {
        guard !sockets.isEmpty, !isSweepScheduled else { return }
        isSweepScheduled = true
        eventLoop.assumeIsolated().scheduleTask(in: Self.sweepInterval) { [self] in
            isSweepScheduled = false
            sweep()
            scheduleSweep()
        }
    }
}

/// Passes a channel's socket to ``LingeringSockets`` when the channel closes. It must be the pipeline's first handler.
///
/// SwiftNIO tells its handlers only after it has closed the descriptor. So this handler duplicates the descriptor
/// whenever the channel *may* be about to close, and checks afterwards whether it did.
final class LingerHandler: ChannelDuplexHandler {
    typealias InboundIn = NIOAny
    typealias OutboundIn = NIOAny

    private let descriptor: CInt
    private let lingering: LingeringSockets
    private var hasRead = false
    private var hasDuplicate = false

    init(_ descriptor: CInt, lingering: LingeringSockets) {
        (self.descriptor, self.lingering) = (descriptor, lingering)
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        hasRead = true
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
            if channel.isActive { Glibc.close(duplicate) } else { lingering.close(duplicate) }
        }
    }
}
