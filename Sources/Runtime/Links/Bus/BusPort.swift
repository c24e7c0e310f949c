import Glibc
import Model

/// A connection that a peer opened to this node's bus port.
package final class BusConnection {
    let descriptor: Int32
    /// The remote address. It is used to count unauthenticated connections per address.
    let source: NetworkAddress?
    /// When the connection was accepted, or when it last delivered valid data.
    fileprivate(set) var heard: MonotonicTime
    /// The peer's ID; nil until the peer has authenticated.
    fileprivate(set) var node: NodeID?
    /// Whether a data frame has arrived. Only a data frame proves that the real peer is on this connection. A handshake
    /// message (hello) is no proof, because an attacker could have replayed it.
    fileprivate var isInSession = false
    fileprivate var isOpen = true
    fileprivate var stream: FrameStream
    fileprivate var transferMeter = TransferMeter()
    /// The kernel's memory for the socket at the last measurement, in bytes.
    private var socketBytes = 0

    /// The memory of the connection's unprocessed input, in this process and in the kernel.
    fileprivate var heldBytes: Int { stream.heldBytes + socketBytes }

    fileprivate init(descriptor: Int32, source: NetworkAddress?, limit: Int, at now: MonotonicTime) {
        self.descriptor = descriptor
        self.source = source
        heard = now
        stream = FrameStream(limit: limit)
        measureSocket()
    }

    fileprivate func measureSocket() { socketBytes = SocketMemory.bytes(of: descriptor) }
}

/// The listening side of the bus, with limits that protect the node from unauthenticated connections.
///
/// Anyone who reaches the port can connect. A connection authenticates by sending a frame that is encrypted with the
/// cluster key. It must do so within ``BusSettings/authenticationTimeout``.
///
/// At most ``BusSettings/unauthenticatedLimit`` connections may be unauthenticated. If there are more, the port picks
/// the address that has the most of them. It closes that address's oldest unauthenticated connection. So an attacker
/// who floods the port from a few addresses loses only their own connections. The port does the same if the
/// unauthenticated connections buffer more than ``BusSettings/unauthenticatedBytes``.
package final class BusPort {
    /// When the process runs out of file descriptors, the port closes an unauthenticated connection to free one. If
    /// there is no such connection, the port stops accepting connections for this long.
    private static let pause = Duration.milliseconds(100)
    /// The port accepts at most this many connections in a row, then goes back to reading frames.
    private static let turn = 64
    /// How often the port measures the sockets of all unauthenticated connections while they are sending.
    private static let measuringInterval = Duration.milliseconds(5)
    /// How many bytes of new frames the port reads between two polls, in total, from connections without a session.
    /// Every frame takes time to check, so a flood of small frames would otherwise leave little time for the peers.
    private static let strangerBytesPerPoll = 32 * 1_024

    private let listener: Int32
    private let settings: BusSettings
    private var connections: [BusConnection] = []
    /// The descriptors to poll: `stop`, the listener, and all connections in order.
    private var descriptors: [pollfd]
    /// The connections that had data in the last poll.
    private var ready: [BusConnection] = []
    private var hasPendingConnections = false
    private var buffer = [UInt8](repeating: 0, count: 256 * 1_024)
    private var acceptsFrom = MonotonicTime.zero
    private var nextMeasurement = MonotonicTime.zero
    /// How many unauthenticated connections the port has closed since the last call of ``drainUnprovenCount()``.
    private var unprovenCount = 0
    private var transfers: [(node: NodeID, time: Duration)] = []

    /// - Parameter listener: the socket that ``listen(on:settings:)`` returned. The port owns this socket, and closes
    ///   it in ``close()``.
    package init(listener: Int32, settings: BusSettings) {
        self.listener = listener
        self.settings = settings
        descriptors = [listener, listener].map { pollfd(fd: $0, events: Int16(POLLIN), revents: 0) }
    }

    /// Waits for data or new connections. Returns false if `stop` was signaled.
    package func wait(until stop: Int32) -> Bool {
        let now = LinkClock.now()
        let isAccepting = now >= acceptsFrom
        descriptors[0].fd = stop
        descriptors[1].fd = isAccepting ? listener : -1
        var deadline = isAccepting ? MonotonicTime.distantFuture : acceptsFrom
        for connection in connections { deadline = min(deadline, expiry(of: connection)) }
        poll(&descriptors, nfds_t(descriptors.count), LinkClock.milliseconds(until: deadline, from: now))
        ready.removeAll(keepingCapacity: true)
        for (index, connection) in connections.enumerated() where descriptors[index + 2].revents != 0 {
            ready.append(connection)
        }
        hasPendingConnections = descriptors[1].revents != 0
        return descriptors[0].revents == 0
    }

    /// Reads once from every connection with data, closes expired connections, and accepts new ones.
    package func receive(
        wants: (UnsafeRawBufferPointer, Int) -> Bool, frame: (UnsafeRawBufferPointer, BusConnection) -> Void
    ) {
        let share = max(1, Self.strangerBytesPerPoll / max(1, ready.count { !$0.isInSession }))
        // Check `isOpen`, because processing a frame on one connection can close another connection.
        for connection in ready where connection.isOpen {
            // The rest of a frame is not limited, because a peer that reconnects may start with a large frame.
            let limit = connection.isInSession ? buffer.count : connection.stream.missingBytes + share
            if !read(connection, upTo: limit, wants: wants, frame: frame) { close(connection) }
            guard connection.node == nil else { continue }
            measureStrangers(after: connection)
            limitUnauthenticatedMemory()
        }
        let now = LinkClock.now()
        for connection in connections where expiry(of: connection) <= now { evict(connection) }
        if hasPendingConnections { accept(at: now) }
    }

    /// Records that a peer has authenticated on a connection.
    ///
    /// If the peer now has too many connections, this method closes another of the peer's connections. Connections that
    /// have carried only a handshake are closed first, because an attacker could have replayed the handshake. If there
    /// are several candidates, the connection that has been silent longest is closed.
    func markAuthenticated(_ connection: BusConnection, _ node: NodeID, inSession isInSession: Bool) {
        connection.heard = LinkClock.now()
        if isInSession { connection.isInSession = true }
        guard connection.node != node else { return }
        connection.node = node
        let others = connections.filter { $0.node == node && $0 !== connection }
        guard others.count >= settings.connectionsPerPeer else { return }
        let leaving = others.min { ($0.isInSession ? 1 : 0, $0.heard) < ($1.isInSession ? 1 : 0, $1.heard) }
        if let leaving { close(leaving) }
    }

    /// Returns how many connections were closed because they did not authenticate, and resets the count.
    func drainUnprovenCount() -> Int {
        defer { unprovenCount = 0 }
        return unprovenCount
    }

    /// Removes and returns the reports of the peers' ``TransferMeter``s.
    func drainTransfers() -> [(node: NodeID, time: Duration)] { exchange(&transfers, with: []) }

    /// Closes all connections and the listener. Call it once.
    package func close() {
        for connection in connections { Glibc.close(connection.descriptor) }
        connections = []
        Glibc.close(listener)
    }

    private func expiry(of connection: BusConnection) -> MonotonicTime {
        connection.heard + (connection.node == nil ? settings.authenticationTimeout : settings.idleTimeout)
    }

    /// Reads and processes data. Returns false if the connection must be closed.
    private func read(
        _ connection: BusConnection, upTo limit: Int, wants: (UnsafeRawBufferPointer, Int) -> Bool,
        frame: (UnsafeRawBufferPointer, BusConnection) -> Void
    ) -> Bool {
        let count = recv(connection.descriptor, &buffer, min(limit, buffer.count), 0)
        guard count > 0 else { return count < 0 && (errno == EAGAIN || errno == EINTR) }
        let isValid: Bool = buffer.withUnsafeBytes { bytes in
            connection.stream.extractFrames(
                UnsafeRawBufferPointer(rebasing: bytes[..<count]), wants: wants, frame: { frame($0, connection) })
        }
        if isValid { measureTransfer(on: connection) }
        return isValid
    }

    /// Ignores connections without a session, because a stranger must not be able to make a peer seem responsive.
    private func measureTransfer(on connection: BusConnection) {
        guard connection.isInSession, let node = connection.node else { return }
        let isIncomplete: Bool = connection.stream.keptBytes > 0
        if let time = connection.transferMeter.noteRead(leavingFrameIncomplete: isIncomplete, at: LinkClock.now()) {
            transfers.append((node, time))
        }
    }

    private func accept(at now: MonotonicTime) {
        for _ in 0..<Self.turn {
            let descriptor = Glibc.accept(listener, nil, nil)
            if descriptor >= 0 {
                admit(descriptor, at: now)
                limitUnauthenticatedMemory()
            } else if errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM {
                guard let stranger = nextToEvict(among: connections) else { return acceptsFrom = now + Self.pause }
                evict(stranger)
            } else if errno == EAGAIN {
                return
            }
        }
    }

    private func admit(_ descriptor: Int32, at now: MonotonicTime) {
        let isPrepared =
            fcntl(descriptor, F_SETFL, O_NONBLOCK) == 0 && fcntl(descriptor, F_SETFD, FD_CLOEXEC) == 0
            && send(descriptor, FrameStream.greeting, FrameStream.greeting.count, Int32(MSG_NOSIGNAL))
                == FrameStream.greeting.count
        guard isPrepared else {
            Glibc.close(descriptor)
            return
        }
        let source = NetworkAddress(peerOf: descriptor)?.subscriber
        connections.append(
            BusConnection(descriptor: descriptor, source: source, limit: settings.receiveLimit, at: now))
        descriptors.append(pollfd(fd: descriptor, events: Int16(POLLIN), revents: 0))
        guard connections.count(where: { $0.node == nil }) > settings.unauthenticatedLimit else { return }
        if let stranger = nextToEvict(among: connections) { evict(stranger) }
    }

    /// Measures the socket that was just read, and now and then those of all unauthenticated connections. Their buffers
    /// can fill up long before it is their turn to be read.
    private func measureStrangers(after read: BusConnection) {
        if read.isOpen { read.measureSocket() }
        guard LinkClock.now() >= nextMeasurement else { return }
        for connection in connections where connection.node == nil { connection.measureSocket() }
        nextMeasurement = LinkClock.now() + Self.measuringInterval
    }

    /// Closes unauthenticated connections until their buffers fit within the total limit. The port must buffer a whole
    /// frame before it can authenticate the sender, so without a limit anybody could fill the memory.
    ///
    /// Connections that buffer little stay open. Closing them would not help, and one of them may be a peer that is
    /// sending its handshake.
    private func limitUnauthenticatedMemory() {
        var held = connections.reduce(0) { $0 + ($1.node == nil ? $1.heldBytes : 0) }
        while held > settings.unauthenticatedBytes {
            let large = connections.filter { $0.heldBytes > SocketMemory.smallBytes }
            guard let stranger = nextToEvict(among: large) else { return }
            held -= stranger.heldBytes
            evict(stranger)
        }
    }

    /// The next connection to close. Unauthenticated connections are grouped by address, and this is the oldest one in
    /// the largest group.
    private func nextToEvict(among candidates: [BusConnection]) -> BusConnection? {
        let strangers = candidates.filter { $0.node == nil }
        let counts = Dictionary(grouping: strangers, by: \.source).mapValues(\.count)
        let most = counts.values.max()
        return strangers.first { counts[$0.source] == most }
    }

    private func evict(_ connection: BusConnection) {
        if connection.node == nil { unprovenCount += 1 }
        // Free the buffer now, because `ready` keeps the connection until the next poll has ended.
        connection.stream = FrameStream(limit: settings.receiveLimit)
        close(connection)
    }

    private func close(_ connection: BusConnection) {
        guard let index = connections.firstIndex(where: { $0 === connection }) else { return }
        connections.remove(at: index)
        descriptors.remove(at: index + 2)
        connection.isOpen = false
        Glibc.close(connection.descriptor)
    }

    /// Opens a listening socket.
    package static func listen(on hostPort: HostPort, settings: BusSettings) throws(BusError) -> Int32 {
        func failure(_ code: Int32) -> BusError { .listen(hostPort, code: code) }
        guard let address = GossipAddress.resolve(hostPort, family: AF_UNSPEC, numeric: false, passive: true).first
        else {
            throw failure(EADDRNOTAVAIL)
        }
        let kind = Int32(SOCK_STREAM.rawValue | SOCK_NONBLOCK.rawValue | SOCK_CLOEXEC.rawValue)
        let listener = socket(address.family, kind, 0)
        guard listener >= 0 else { throw failure(errno) }
        set(listener, SOL_SOCKET, SO_REUSEADDR, 1)
        // Accepted connections inherit this option.
        set(listener, SOL_SOCKET, SO_RCVBUF, Int32(settings.socketBuffer))
        if address.family == AF_INET6 { set(listener, Int32(IPPROTO_IPV6), IPV6_V6ONLY, 0) }
        let status = address.bytes.withUnsafeBytes { raw in
            raw.withMemoryRebound(to: sockaddr.self) { bind(listener, $0.baseAddress, socklen_t(raw.count)) }
        }
        guard status == 0, Glibc.listen(listener, SOMAXCONN) == 0 else {
            let code = errno
            Glibc.close(listener)
            throw failure(code)
        }
        return listener
    }

    private static func set(_ descriptor: Int32, _ level: Int32, _ option: Int32, _ value: Int32) {
        var value = value
        setsockopt(descriptor, level, option, &value, socklen_t(MemoryLayout<Int32>.size))
    }
}
