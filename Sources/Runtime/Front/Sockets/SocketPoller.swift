import CEpoll
import Glibc
import NIOCore
import NIOPosix

/// A socket that a ``SocketPoller`` watches.
protocol PolledSocket: AnyObject {
    var descriptor: CInt { get }

    /// Called when the socket probably has input. The call can be spurious, because the event may be left over from a
    /// closed socket that had the same descriptor.
    ///
    /// - Parameter hasHungUp: whether the peer has closed its side, or the connection has failed.
    func readInput(hasHungUp: Bool)

    /// Called instead of ``readInput(hasHungUp:)`` if no other socket of the poller is ready.
    func readInputAlone(hasHungUp: Bool)
}

extension PolledSocket {
    func readInputAlone(hasHungUp: Bool) { readInput(hasHungUp: hasHungUp) }
}

/// Watches the sockets that have no NIO channel. The poller belongs to one event loop, and closes when that loop shuts
/// down.
///
/// The poller adds the sockets to its own epoll instance. That instance becomes readable whenever one of the sockets is
/// readable. NIO watches the instance's descriptor through a pipe channel.
///
/// There is one problem: NIO tries to read from the descriptor, but an epoll instance cannot be read. The poller solves
/// this in two steps:
///
/// 1. It lets NIO register the descriptor. From now on, NIO is woken by the epoll instance.
/// 2. It calls `dup2`, so that the descriptor refers to an eventfd that can always be read. This does not affect the
///    registration (epoll(7), question 6).
///
/// When a socket is ready, NIO wakes up, reads from the eventfd, and calls `channelRead`.
final class SocketPoller: ChannelDuplexHandler {
    typealias InboundIn = ByteBuffer
    typealias OutboundIn = Never

    /// The maximum number of sockets that the event loop serves in one iteration. Any other sockets that are ready go
    /// first in the next iteration.
    private static let eventLimit = 1_024

    /// The buffer for all reads from the sockets. Its size limits one read.
    let readBuffer = UnsafeMutableRawBufferPointer.allocate(byteCount: TransientReceiveAllocator.most, alignment: 16)
    private let events = UnsafeMutablePointer<epoll_event>.allocate(capacity: eventLimit)
    /// The epoll instance; -1 once it is closed.
    private var epoll: CInt = -1
    /// The descriptor that NIO watches and owns.
    private var watched: CInt = -1
    private var sockets: [CInt: any PolledSocket] = [:]
    /// See ``onNextPoll(_:)``.
    private var pollAction: (() -> Void)?

    /// Must be called on `eventLoop`.
    init(on eventLoop: any EventLoop) throws {
        epoll = try checked(epoll_create1(CInt(EPOLL_CLOEXEC)), "epoll_create1")
        let counter = try checked(eventfd(0, CInt(EFD_CLOEXEC | EFD_NONBLOCK | EFD_SEMAPHORE)), "eventfd")
        defer { Glibc.close(counter) }
        // Each time NIO reads the eventfd, its counter drops by 1. Use a huge initial value, so that the counter never
        // reaches 0.
        try checked(eventfd_write(counter, .max - 1), "eventfd_write")
        watched = try checked(fcntl(epoll, F_DUPFD_CLOEXEC, 0), "fcntl")
        let channel = try NIOPipeBootstrap(group: eventLoop)
            .channelOption(.maxMessagesPerRead, value: 1)
            .channelOption(.recvAllocator, value: FixedSizeRecvByteBufferAllocator(capacity: 8))
            .takingOwnershipOfDescriptor(input: watched).completedValue()
        try channel.pipeline.syncOperations.addHandler(self)
        try replaceWatchedFile(with: counter)
        try checked(control(EPOLL_CTL_ADD, watched, isReading: false), "epoll_ctl")
    }

    deinit {
        readBuffer.deallocate()
        events.deallocate()
        if epoll >= 0 { Glibc.close(epoll) }
    }

    private func replaceWatchedFile(with descriptor: CInt) throws {
        try checked(dup2(descriptor, watched), "dup2")
        try checked(fcntl(watched, F_SETFD, FD_CLOEXEC), "fcntl")
    }

    // MARK: Sockets

    /// The sockets of clients.
    var clientSockets: [BareSocket] { sockets.values.compactMap { $0 as? BareSocket } }

    /// Starts to watch a socket. Fails if the kernel is short of memory.
    func add(_ socket: any PolledSocket) throws {
        try checked(control(EPOLL_CTL_ADD, socket.descriptor, isReading: true), "epoll_ctl")
        sockets[socket.descriptor] = socket
    }

    /// Sets whether input is reported. A hang-up is always reported.
    func setReading(_ isReading: Bool, of descriptor: CInt) {
        _ = control(EPOLL_CTL_MOD, descriptor, isReading: isReading)
    }

    /// Stops watching a socket. Call it before closing the socket.
    func remove(_ descriptor: CInt) {
        _ = control(EPOLL_CTL_DEL, descriptor, isReading: false)
        sockets[descriptor] = nil
    }

    private func control(_ operation: CInt, _ descriptor: CInt, isReading: Bool) -> CInt {
        var event = epoll_event(
            events: EPOLLRDHUP.rawValue | (isReading ? EPOLLIN.rawValue : 0), data: epoll_data_t(fd: descriptor))
        return epoll_ctl(epoll, operation, descriptor, &event)
    }

    // MARK: The pipe channel

    /// Calls `action` when the loop next polls its sockets, just before it serves them. Replaces any previous action.
    func onNextPoll(_ action: @escaping () -> Void) {
        guard epoll >= 0 else { return }
        pollAction = action
        // The eventfd is always readable, so NIO calls `channelRead` even if no socket is ready.
        setReading(true, of: watched)
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        if let action = pollAction {
            pollAction = nil
            setReading(false, of: watched)
            action()
        }
        let count = epoll_wait(epoll, events, CInt(Self.eventLimit), 0)
        for event in UnsafeBufferPointer(start: events, count: max(0, Int(count))) {
            guard let socket = sockets[event.data.fd] else { continue }
            let hasHungUp = event.events & ~EPOLLIN.rawValue != 0
            if count == 1 {
                socket.readInputAlone(hasHungUp: hasHungUp)
            } else {
                socket.readInput(hasHungUp: hasHungUp)
            }
        }
    }

    func errorCaught(context: ChannelHandlerContext, error: any Error) {
        preconditionFailure("the event loop can no longer watch its sockets: \(error)")
    }

    func close(context: ChannelHandlerContext, mode: CloseMode, promise: EventLoopPromise<Void>?) {
        // Undo the `dup2` from `init`. NIO registered the descriptor while it referred to the epoll instance, and can
        // unregister it only if it refers to that instance again.
        if epoll >= 0 { try? replaceWatchedFile(with: epoll) }
        context.close(mode: mode, promise: promise)
    }

    func channelInactive(context: ChannelHandlerContext) {
        Glibc.close(epoll)
        epoll = -1
        pollAction = nil
    }
}

/// Returns the result of a system call, or throws its `errno`.
@discardableResult
private func checked(_ result: CInt, _ call: String) throws -> CInt {
    guard result >= 0 else { throw IOError(errnoCode: errno, reason: call) }
    return result
}

extension EventLoopFuture where Value == any Channel {
    /// Returns the channel of a future that is already complete. Crashes if the future is not complete.
    ///
    /// Use this after asking a NIO bootstrap to create a channel for an existing socket. The future is complete at once
    /// if you call the bootstrap on the channel's own event loop.
    func completedValue() throws -> any Channel {
        var result: Result<any Channel, any Error>?
        assumeIsolated().whenComplete { result = $0 }
        guard let result else { Swift.preconditionFailure("the bootstrap did not finish synchronously") }
        return try result.get()
    }
}
