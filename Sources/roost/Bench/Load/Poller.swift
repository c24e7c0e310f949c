import CEpoll
import Glibc

/// Waits for sockets with epoll(7), level-triggered.
struct Poller: ~Copyable {
    /// The maximum number of sockets that one wait returns.
    static let batch = 1_024

    private let descriptor: Int32
    private let events: UnsafeMutableBufferPointer<epoll_event>

    /// A socket that is ready.
    struct Readiness {
        /// The value that was passed as `token` to `add`. It identifies the socket.
        let token: Int
        /// Whether a read would return immediately, because data has arrived, the peer has closed, or an error is
        /// pending.
        let isReadable: Bool
        /// Whether a write would return immediately, because the socket has room or an error is pending.
        let isWritable: Bool
    }

    init() throws(CommandFailure) {
        descriptor = epoll_create1(Int32(EPOLL_CLOEXEC))
        guard descriptor >= 0 else { throw .broken("epoll_create1: \(String(cString: strerror(errno)))") }
        events = .allocate(capacity: Self.batch)
    }

    deinit {
        close(descriptor)
        events.deallocate()
    }

    /// Watches a socket. Closing the socket removes it from the poller.
    func add(_ socket: Int32, token: Int, writable: Bool) throws(CommandFailure) {
        try control(EPOLL_CTL_ADD, socket, token: token, writable: writable)
    }

    /// Changes the events that are reported for a socket. If `writable` is true, the poller also reports when the
    /// socket has room for more output.
    func change(_ socket: Int32, token: Int, writable: Bool) throws(CommandFailure) {
        try control(EPOLL_CTL_MOD, socket, token: token, writable: writable)
    }

    private func control(_ operation: Int32, _ socket: Int32, token: Int, writable: Bool) throws(CommandFailure) {
        var event = epoll_event()
        event.events = EPOLLIN.rawValue | EPOLLRDHUP.rawValue | (writable ? EPOLLOUT.rawValue : 0)
        event.data.u64 = UInt64(token)
        guard epoll_ctl(descriptor, operation, socket, &event) == 0 else {
            throw .broken("epoll_ctl: \(String(cString: strerror(errno)))")
        }
    }

    /// Waits until a socket is ready or the timeout expires. Returns the number of ready sockets.
    /// - Parameter milliseconds: the timeout; 0 returns immediately.
    func wait(milliseconds: Int32) -> Int {
        max(0, Int(epoll_wait(descriptor, events.baseAddress, Int32(events.count), milliseconds)))
    }

    /// Returns a socket that the last wait reported as ready.
    subscript(index: Int) -> Readiness {
        let event = events[index]
        let failed = event.events & (EPOLLERR.rawValue | EPOLLHUP.rawValue) != 0
        return Readiness(
            token: Int(event.data.u64),
            isReadable: failed || event.events & (EPOLLIN.rawValue | EPOLLRDHUP.rawValue) != 0,
            isWritable: failed || event.events & EPOLLOUT.rawValue != 0)
    }
}
