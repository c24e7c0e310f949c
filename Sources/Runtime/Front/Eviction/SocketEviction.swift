import CEpoll
import Glibc
import Logging
import Model
import Synchronization

/// Resets clients' sockets when their buffers fill the node's memory.
///
/// Clients can fill their receive buffers in a fraction of a second, however busy the node is. An event loop or the
/// ``MemoryGuard`` can take longer than that for one step. So this work has a thread of its own, and needs no help from
/// them.
final class SocketEviction {
    private static let warningInterval: Duration = .seconds(1)
    /// The shortest time between two checks on a node with many connections. With fewer, it is 50 ms.
    private static let shortestPause: Duration = .milliseconds(4)
    private static let manyConnections = 256
    private static let clientPorts = Mutex<Set<UInt16>>([])

    /// Allows the eviction of the connections that a listening socket accepts.
    static func allow(listener: CInt) { _ = clientPorts.withLock { $0.insert(roost_local_port(listener)) } }

    private let limit: Int
    private let logger: Logger
    private let countResets: (Int) -> Void
    private var nextWarning = MonotonicTime.zero

    /// - Parameters:
    ///   - limit: the memory limit of the process in bytes.
    ///   - countResets: adds a number of reset connections to the node's metrics.
    init(limit: Int, logger: Logger, countResets: @escaping (Int) -> Void) {
        (self.limit, self.logger) = (limit, logger)
        self.countResets = countResets
    }

    /// Watches the sockets until `stop` gets an element.
    func run(until stop: DiskMailbox<Void>) {
        while stop.drain(until: check()).isEmpty {}
    }

    /// Resets sockets if their buffers exceed ``SocketMemory/room(within:isFlooded:)``. During a flood of input, starts
    /// as soon as they take the node above its limit.
    ///
    /// - Returns: when to check again.
    private func check() -> MonotonicTime {
        let start = LinkClock.now()
        let room = SocketMemory.room(within: limit, isFlooded: isFlooded)
        guard SocketMemory.exceeds(room) else {
            let isCrowded = SocketMemory.connectionCount > Self.manyConnections
            let spare = room - SocketMemory.estimatedBuffers
            let pause = MemoryGuard.pause(beforeFilling: spare, atLeast: isCrowded ? Self.shortestPause : nil)
            return LinkClock.now() + pause
        }
        guard resetSockets(toFit: room) > 0 else {
            // The search may keep failing, for example if the buffers belong to peers. Limit its CPU use.
            return start + max((LinkClock.now() - start) * 10, MemoryGuard.pause(beforeFilling: 0))
        }
        if start >= nextWarning {
            nextWarning = start + Self.warningInterval
            logger.warning(
                "socket buffers take the node above limits.memory-bytes: it resets their connections",
                metadata: ["limit": "\(limit)"])
        }
        return start
    }

    /// Whether unread input takes more than a third of the memory.
    private var isFlooded: Bool { SocketMemory.lastInput > limit / 3 }

    /// Returns how many sockets it has reset.
    private func resetSockets(toFit room: Int) -> Int {
        let ports = Self.clientPorts.withLock { $0 }
        let sockets = SocketMemory.descriptors.compactMap { descriptor in
            memory(of: descriptor, at: ports).map { (descriptor: descriptor, memory: $0) }
        }
        // The guard may have closed connections during the search.
        guard SocketMemory.lastBuffers > room else { return 0 }
        // Finding the sockets takes longer than resetting them. So free enough to last until the next search ends.
        let margin = isFlooded ? SocketMemory.lastInput / 2 : limit / 8
        let chosen = EvictionOrder.choose(
            among: sockets.map(\.memory), freeing: SocketMemory.lastBuffers - room + margin, reserve: limit / 32)
        var (count, openCount) = (0, 0)
        for index in chosen {
            // The descriptor's owner may have closed it meanwhile. A duplicate cannot change after the check.
            let duplicate = fcntl(sockets[index].descriptor, F_DUPFD_CLOEXEC, 0)
            guard duplicate >= 0 else { continue }
            if let now = memory(of: duplicate, at: ports), now.address == sockets[index].memory.address {
                // A lingering socket belongs to a connection that is already closed.
                let isOpen = !SocketMemory.hasEnded(duplicate)
                if SocketMemory.reset(duplicate) {
                    count += 1
                    if isOpen { openCount += 1 }
                }
            }
            close(duplicate)
        }
        _ = SocketMemory.measureBuffers()
        if openCount > 0 { countResets(openCount) }
        return count
    }

    /// Returns nil unless the descriptor is a client's socket whose buffers are worth freeing.
    private func memory(of descriptor: CInt, at ports: Set<UInt16>) -> ConnectionMemory? {
        let bytes = SocketMemory.bytes(of: descriptor)
        guard bytes >= SocketMemory.smallBytes, ports.contains(roost_local_port(descriptor)),
            let peer = NetworkAddress(peerOf: descriptor)
        else { return nil }
        return ConnectionMemory(user: "", address: peer.subscriber, bytes: bytes)
    }
}
