import Synchronization

/// Counts open connections, in total and for each address that has a limit.
final class ConnectionCounter: Sendable {
    private let open = Atomic<Int>(0)
    private let addresses = Mutex<[NetworkAddress: Int]>([:])

    /// Number of open connections.
    var total: Int { open.load(ordering: .relaxed) }

    /// Number of open connections from an address.
    func count(of address: NetworkAddress) -> Int { addresses.withLock { $0[address] ?? 0 } }

    /// Counts a new connection. Returns the new total.
    func enter() -> Int {
        SocketMemory.countConnections(1)
        return open.add(1, ordering: .relaxed).newValue
    }

    func leave() {
        SocketMemory.countConnections(-1)
        open.subtract(1, ordering: .relaxed)
    }

    /// Counts a new connection from an address. Returns the new count for that address.
    func enter(_ address: NetworkAddress) -> Int {
        addresses.withLock { addresses in
            let count = addresses[address, default: 0] + 1
            addresses[address] = count
            return count
        }
    }

    func leave(_ address: NetworkAddress) {
        addresses.withLock { addresses in
            guard let count = addresses[address] else { preconditionFailure("the address has no counted connection") }
            addresses[address] = count > 1 ? count - 1 : nil
        }
    }
}

/// A permit for an open connection, counted by a ``ConnectionCounter``.
///
/// Connections that are exempt from the per-address limit all share one permit object. This saves an allocation per
/// connection.
final class ConnectionPermit: Sendable {
    private let counter: ConnectionCounter
    private let address: NetworkAddress?

    init(_ counter: ConnectionCounter, address: NetworkAddress? = nil) {
        self.counter = counter
        self.address = address
    }

    /// Counts the connection towards the per-address limit of `client`, and returns a permit that replaces this one.
    /// Returns this permit unchanged if `client` is nil or the connection already counts towards an address.
    func countingTowards(_ client: NetworkAddress?) -> ConnectionPermit {
        guard address == nil, let client else { return self }
        _ = counter.enter(client)
        return ConnectionPermit(counter, address: client)
    }

    /// Call this when a connection with this permit has closed.
    func end() {
        counter.leave()
        if let address { counter.leave(address) }
    }
}

/// Holds the permit of a closed connection until the connection's work has finished. While the permit is held, the
/// connection still counts toward the connection limits.
final class PermitHolder: Sendable {
    private struct State {
        var permit: ConnectionPermit?
        var isFinished = false
    }

    private let state = Mutex(State())

    /// Keeps the permit until ``workEnded()`` is called. If the work has already ended, releases the permit at once.
    func hold(_ permit: ConnectionPermit) {
        state.withLock { state in
            if state.isFinished { permit.end() } else { state.permit = permit }
        }
    }

    /// Call this when the work has finished.
    func workEnded() {
        state.withLock { state in
            state.isFinished = true
            state.permit?.end()
            state.permit = nil
        }
    }
}
