import CNanomsg
import Glibc
import Model

/// A `NN_PUSH` socket of nanomsg. The owner must call ``close()`` exactly once.
///
/// All methods may be called from any thread. Use ``sendDescriptor`` only for polling: reading from it makes nanomsg
/// abort.
struct NanomsgSocket: Sendable {
    private let socket: Int32

    /// An error reported by nanomsg.
    struct Failure: Error {
        /// The error number.
        let code: Int32
        /// The error message.
        var reason: String { String(cString: nn_strerror(code)) }
    }

    /// The result of a non-blocking send.
    enum Sending {
        /// nanomsg has accepted the chunk. This does not guarantee delivery.
        case taken
        /// No connection can accept data. The caller still owns the chunk.
        case blocked
        /// The socket is unusable. The caller still owns the chunk.
        case failed
    }

    /// Creates a socket that connects and reconnects by itself.
    ///
    /// - Parameter ipv6: whether host names are resolved to IPv6 addresses. Has no effect on numeric addresses.
    static func connected(to hostPort: HostPort, settings: BusSettings, ipv6: Bool) throws(Failure) -> NanomsgSocket {
        let literal = hostPort.host.contains(":")
        let named = hostPort.host.contains { !$0.isNumber && $0 != "." }
        let socket = try NanomsgSocket(settings: settings, ipv6: literal || (named && ipv6))
        try socket.check(nn_connect(socket.socket, Self.address(hostPort)))
        return socket
    }

    private init(settings: BusSettings, ipv6: Bool) throws(Failure) {
        socket = roost_nn_socket(roost_nn_push)
        guard socket >= 0 else { throw Failure(code: nn_errno()) }
        let reconnect = Int32(settings.reconnectInterval.milliseconds)
        let options = [
            (roost_nn_tcp_level, NN_TCP_NODELAY, 1),
            (NN_SOL_SOCKET, NN_RECONNECT_IVL, reconnect),
            (NN_SOL_SOCKET, NN_RECONNECT_IVL_MAX, 0),
            (NN_SOL_SOCKET, NN_RCVMAXSIZE, Int32(settings.receiveLimit)),
            (NN_SOL_SOCKET, NN_SNDBUF, Int32(settings.socketBuffer)),
            (NN_SOL_SOCKET, NN_RCVBUF, Int32(settings.socketBuffer)),
            (NN_SOL_SOCKET, NN_IPV4ONLY, ipv6 ? 0 : 1),
        ]
        for (level, option, value) in options { try check(roost_nn_set(socket, level, option, value)) }
    }

    /// This descriptor is readable while the socket can send.
    var sendDescriptor: Int32 { roost_nn_descriptor(socket, NN_SNDFD) }

    /// Whether nanomsg has a connection. It becomes false at once if the peer's process dies, but it stays true during
    /// a network partition.
    var isConnected: Bool { nn_get_statistic(socket, Int32(NN_STAT_CURRENT_CONNECTIONS)) > 0 }

    /// Sends a chunk from ``allocate(_:)`` without blocking.
    func send(_ chunk: UnsafeMutableRawPointer) -> Sending {
        while true {
            if roost_nn_send_chunk(socket, chunk, NN_DONTWAIT) >= 0 { return .taken }
            switch nn_errno() {
            case EAGAIN: return .blocked
            case EINTR: continue
            default: return .failed
            }
        }
    }

    /// Closes the socket. No other thread may be using it. nanomsg reuses socket numbers, so a late call from another
    /// thread could act on a different socket.
    func close() {
        while nn_close(socket) != 0, nn_errno() == EINTR {}
    }

    /// Allocates a chunk for ``send(_:)``.
    static func allocate(_ count: Int) -> UnsafeMutableRawBufferPointer {
        guard let chunk = roost_nn_allocate(count) else { preconditionFailure("out of memory") }
        return UnsafeMutableRawBufferPointer(start: chunk, count: count)
    }

    /// Frees a chunk that was not sent.
    static func free(_ chunk: UnsafeMutableRawPointer) {
        nn_freemsg(chunk)
    }

    private func check(_ status: Int32) throws(Failure) {
        guard status < 0 else { return }
        let failure = Failure(code: nn_errno())
        close()
        throw failure
    }

    private static func address(_ hostPort: HostPort) -> String { "tcp://\(hostPort)" }
}
