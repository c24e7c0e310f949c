import CEpoll
import Glibc
import Logging
import Model
import Synchronization

/// Resets clients' sockets from the ``MemoryGuard``'s thread, without the help of their event loops.
///
/// Clients can fill their receive buffers however busy the loops are. A loop that is flooded in this way can take
/// seconds to answer the guard.
final class SocketEviction {
    private static let warningInterval: Duration = .seconds(1)
    private static let clientPorts = Mutex<Set<UInt16>>([])

    /// Allows the eviction of the connections that a listening socket accepts.
    static func allow(listener: CInt) { _ = clientPorts.withLock { $0.insert(roost_local_port(listener)) } }

    private let limit: Int
    private let logger: Logger
    private let countResets: (Int) -> Void
    private var nextRun = MonotonicTime.zero
    private var nextWarning = MonotonicTime.zero

    /// - Parameters:
    ///   - limit: the memory limit of the process in bytes.
    ///   - countResets: adds a number of reset connections to the node's metrics.
    init(limit: Int, logger: Logger, countResets: @escaping (Int) -> Void) {
        (self.limit, self.logger) = (limit, logger)
        self.countResets = countResets
    }

    /// Resets sockets if their buffers exceed ``SocketMemory/room(within:)``. During a flood of input, starts as soon
    /// as they take the node above its limit.
    func run() {
        let start = LinkClock.now()
        let room = SocketMemory.room(within: limit, isFlooded: isFlooded)
        guard start >= nextRun, SocketMemory.exceeds(room) else { return }
        if resetSockets(toFit: room) == 0 {
            // The search may keep failing, for example if the buffers belong to peers. Limit its CPU use.
            nextRun = start + (LinkClock.now() - start) * 10
        } else if start >= nextWarning {
            nextWarning = start + Self.warningInterval
            logger.warning(
                "socket buffers take the node above limits.memory-bytes: it resets their connections",
                metadata: ["limit": "\(limit)"])
        }
    }

    /// Whether unread input takes more than a third of the memory.
    private var isFlooded: Bool { SocketMemory.lastInput > limit / 3 }

    /// Returns how many sockets it has reset.
    private func resetSockets(toFit room: Int) -> Int {
        let ports = Self.clientPorts.withLock { $0 }
        let sockets = SocketMemory.descriptors.compactMap { descriptor in
            memory(of: descriptor, at: ports).map { (descriptor: descriptor, memory: $0) }
        }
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
                if !SocketMemory.hasEnded(duplicate) { openCount += 1 }
                SocketMemory.reset(duplicate)
                count += 1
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
