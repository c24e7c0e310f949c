import Glibc
import NIOCore

/// Limits the output that closed connections leave behind in the kernel. Confined to one event loop.
///
/// After `close(2)`, the kernel keeps a socket's output until the client has read it. The node could neither measure
/// nor free that memory, so a client could fill a container by opening and closing connections. So the loop keeps the
/// socket open until the output is sent. If too many sockets linger, it resets some of them.
final class LingeringSockets {
    /// The kernel drops the output if the client accepts nothing for this long, in milliseconds.
    private static let timeout: CInt = 60_000
    private static let sweepInterval = TimeAmount.seconds(1)

    private struct Entry {
        let descriptor: CInt
        let address: NetworkAddress?
        /// The memory of the socket's output at the last measurement.
        let bytes: Int
    }

    private let eventLoop: any EventLoop
    private let countLimit: Int
    private let byteLimit: Int
    /// Oldest first.
    private var sockets: [Entry] = []
    private var bytes = 0
    private var isSweepScheduled = false

    init(on eventLoop: any EventLoop, countLimit: Int, byteLimit: Int) {
        (self.eventLoop, self.countLimit, self.byteLimit) = (eventLoop, countLimit, byteLimit)
    }

    deinit { for socket in sockets { Glibc.close(socket.descriptor) } }

    /// Whether the socket has enough unsent output that it would linger.
    static func wouldLinger(_ descriptor: CInt) -> Bool {
        guard SocketMemory.outputBytes(of: descriptor) >= SocketMemory.smallBytes else { return false }
        // Closing a socket with unread input resets it, which frees its buffers (RFC 2525 §2.17).
        var unread: CInt = 0
        return ioctl(descriptor, UInt(FIONREAD), &unread) == 0 && unread == 0
    }

    /// Ends the connection, and closes the descriptor as soon as the output is sent.
    func close(_ descriptor: CInt, from peer: NetworkAddress?) {
        guard Self.wouldLinger(descriptor) else {
            Glibc.close(descriptor)
            return
        }
        shutdown(descriptor, CInt(SHUT_RDWR))
        var timeout = Self.timeout
        setsockopt(descriptor, CInt(IPPROTO_TCP), TCP_USER_TIMEOUT, &timeout, socklen_t(MemoryLayout<CInt>.size))
        SocketMemory.include(descriptor)
        keepIfSending(descriptor, from: peer?.subscriber)
        if sockets.count > countLimit || bytes > byteLimit { makeRoom() }
        scheduleSweep()
    }

    private func keepIfSending(_ descriptor: CInt, from address: NetworkAddress?) {
        let outputBytes = SocketMemory.outputBytes(of: descriptor)
        guard outputBytes >= SocketMemory.smallBytes else {
            Glibc.close(descriptor)
            return
        }
        sockets.append(Entry(descriptor: descriptor, address: address, bytes: outputBytes))
        bytes += outputBytes
    }

    /// Frees a quarter of the room, so that the next sockets need no sweep. Always keeps one socket.
    ///
    /// It begins with the address that has the most sockets, so that one client cannot cut off the output of others.
    private func makeRoom() {
        sweep()
        var counts: [NetworkAddress?: Int] = [:]
        var ranked: [(newerCount: Int, socket: Entry)] = []
        for socket in sockets.reversed() {
            ranked.append((counts[socket.address, default: 0], socket))
            counts[socket.address, default: 0] += 1
        }
        ranked.sort { $0.newerCount < $1.newerCount }
        while ranked.count > 1, ranked.count > countLimit - countLimit / 4 || bytes > byteLimit - byteLimit / 4 {
            let socket = ranked.removeLast().socket
            bytes -= socket.bytes
            SocketMemory.reset(socket.descriptor)
            Glibc.close(socket.descriptor)
        }
        let kept = Set(ranked.map(\.socket.descriptor))
        sockets.removeAll { !kept.contains($0.descriptor) }
    }

    /// Closes the sockets that have sent their output, or were reset.
    private func sweep() {
        let earlier = sockets
        (sockets, bytes) = ([], 0)
        for socket in earlier { keepIfSending(socket.descriptor, from: socket.address) }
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
