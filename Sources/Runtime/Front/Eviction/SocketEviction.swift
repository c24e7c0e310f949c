import CEpoll
import Glibc
import Synchronization

/// Resets clients' sockets from the ``MemoryGuard``'s thread, without the help of their event loops.
///
/// Clients can fill their receive buffers however busy the loops are. A loop that is flooded in this way can take
/// seconds to answer the guard.
enum SocketEviction {
    private static let clientPorts = Mutex<Set<UInt16>>([])

    /// Allows the eviction of the connections that a listening socket accepts.
    static func allow(listener: CInt) { _ = clientPorts.withLock { $0.insert(roost_local_port(listener)) } }

    /// Resets sockets if their buffers exceed ``SocketMemory/room(within:)``. Returns how many it has reset.
    ///
    /// - Parameter limit: the memory limit of the process in bytes.
    static func run(limit: Int) -> Int {
        let room = SocketMemory.room(within: limit)
        guard SocketMemory.exceeds(room) else { return 0 }
        let ports = clientPorts.withLock { $0 }
        let sockets = SocketMemory.descriptors.compactMap { descriptor in
            memory(of: descriptor, at: ports).map { (descriptor: descriptor, memory: $0) }
        }
        let chosen = EvictionOrder.choose(
            among: sockets.map(\.memory), freeing: SocketMemory.lastTotal - room + limit / 8, reserve: limit / 32)
        for index in chosen {
            // The descriptor's owner may have closed it meanwhile. A duplicate cannot change after the check.
            let duplicate = fcntl(sockets[index].descriptor, F_DUPFD_CLOEXEC, 0)
            guard duplicate >= 0 else { continue }
            if memory(of: duplicate, at: ports) != nil { SocketMemory.reset(duplicate) }
            close(duplicate)
        }
        _ = SocketMemory.measureTotal()
        return chosen.count
    }

    /// Returns nil unless the descriptor is a client's socket whose buffers are worth freeing.
    private static func memory(of descriptor: CInt, at ports: Set<UInt16>) -> ConnectionMemory? {
        let bytes = SocketMemory.bytes(of: descriptor)
        var peer = sockaddr_storage()
        guard bytes >= SocketMemory.smallBytes, ports.contains(roost_local_port(descriptor)),
            roost_peer_address(descriptor, &peer) == 0
        else { return nil }
        return ConnectionMemory(user: "", address: NetworkAddress(peer)?.subscriber, bytes: bytes)
    }
}
