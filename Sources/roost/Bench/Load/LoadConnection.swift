import CEpoll
import Glibc
import WebSocket

/// One non-blocking socket of a load test.
struct LoadConnection {
    /// The state of a connection.
    enum Phase {
        case closed
        /// The TCP handshake is in progress.
        case connecting
        /// The WebSocket handshake is in progress.
        case handshaking
        /// The connection has sent its requests, such as a subscribe, and is waiting for this many replies.
        case subscribing(Int)
        case ready
    }

    let role: LoadRole
    /// The connection's index among those with the same role.
    let ordinal: Int
    let address: ServerAddress

    var phase = Phase.closed
    /// The socket; −1 if there is none.
    var descriptor: Int32 = -1
    /// The WebSocket handshake while it is in progress.
    var handshake: ClientHandshake?
    /// Received bytes of an incomplete frame or response.
    var unparsed: [UInt8] = []
    /// The send buffer.
    var outgoing: [UInt8] = []
    /// Whether the poller waits for the socket to become writable.
    var awaitsWritable = false
    /// Whether the setup requests must all be sent again, because the node did not know the topic yet.
    var mustRepeatRequests = false
    /// When the first attempt to connect started.
    var since: UInt64 = 0

    /// Starts to connect. Returns 0, or the error number.
    mutating func connect(to socketAddress: SocketAddress) -> Int32 {
        descriptor = socket(
            Int32(socketAddress.family),
            Int32(SOCK_STREAM.rawValue) | Int32(SOCK_NONBLOCK.rawValue | SOCK_CLOEXEC.rawValue), 0)
        guard descriptor >= 0 else { return errno }
        var yes: Int32 = 1
        setsockopt(descriptor, Int32(IPPROTO_TCP), TCP_NODELAY, &yes, socklen_t(MemoryLayout<Int32>.size))
        phase = .connecting
        let result = socketAddress.withPointer { Glibc.connect(descriptor, $0, $1) }
        return result == 0 || errno == EINPROGRESS ? 0 : errno
    }

    /// Turns off delayed TCP acknowledgements. Call this when the connection has nothing more to send.
    ///
    /// This keeps comparisons between brokers fair. Some brokers require subscribers to send requests. Once a
    /// subscriber has sent one, Linux delays the subscriber's acknowledgements (tcp(7), `TCP_QUICKACK`). On loopback,
    /// the kernel then handles these acknowledgements inside the broker's `send` call. That makes the call about a
    /// third slower.
    func disableDelayedAcknowledgements() {
        var yes: Int32 = 1
        setsockopt(descriptor, Int32(IPPROTO_TCP), TCP_QUICKACK, &yes, socklen_t(MemoryLayout<Int32>.size))
    }

    /// The result of connecting: 0, or an error number.
    func connectResult() -> Int32 {
        var error: Int32 = 0
        var size = socklen_t(MemoryLayout<Int32>.size)
        return getsockopt(descriptor, SOL_SOCKET, SO_ERROR, &error, &size) == 0 ? error : errno
    }

    /// Sends as much of the send buffer as the socket accepts. Returns whether the buffer is now empty. Errors are
    /// reported by the next read.
    mutating func flush() -> Bool {
        guard !outgoing.isEmpty else { return true }
        let count = outgoing.withUnsafeBytes { send(descriptor, $0.baseAddress, $0.count, Int32(MSG_NOSIGNAL)) }
        if count == outgoing.count {
            outgoing.removeAll(keepingCapacity: true)
            return true
        }
        if count > 0 { outgoing.removeFirst(count) }
        return false
    }

    /// Closes the connection. Sends a close frame first if the WebSocket handshake has completed.
    mutating func end() {
        guard descriptor >= 0 else { return }
        switch phase {
        case .subscribing, .ready:
            FrameEncoder.close(.normal, mask: MaskingKey(word: .random(in: 0...UInt32.max)), into: &outgoing)
            _ = flush()
        case .closed, .connecting, .handshaking: break
        }
        drop()
    }

    /// Closes the socket without a close frame.
    mutating func drop() {
        if descriptor >= 0 { close(descriptor) }
        self = LoadConnection(role: role, ordinal: ordinal, address: address, since: since)
    }
}

/// A socket address in the system's format.
struct SocketAddress {
    private var storage = sockaddr_storage()
    private var size: socklen_t = 0

    /// The address family for the socket.
    var family: sa_family_t { storage.ss_family }

    /// Resolves a host name.
    init(_ address: ServerAddress) throws(CommandFailure) {
        var hints = addrinfo()
        hints.ai_socktype = Int32(SOCK_STREAM.rawValue)
        var found: UnsafeMutablePointer<addrinfo>?
        let code = getaddrinfo(address.hostPort.host, "\(address.hostPort.port)", &hints, &found)
        guard code == 0, let first = found?.pointee, let socketAddress = first.ai_addr else {
            throw .unreachable("\(address): \(String(cString: gai_strerror(code)))")
        }
        size = first.ai_addrlen
        withUnsafeMutableBytes(of: &storage) { target in
            target.copyMemory(from: UnsafeRawBufferPointer(start: socketAddress, count: Int(first.ai_addrlen)))
        }
        freeaddrinfo(found)
    }

    func withPointer<Result>(_ body: (UnsafePointer<sockaddr>, socklen_t) -> Result) -> Result {
        withUnsafeBytes(of: storage) { bytes in
            guard let base = bytes.baseAddress else { preconditionFailure("the address is empty") }
            return body(base.assumingMemoryBound(to: sockaddr.self), size)
        }
    }
}
