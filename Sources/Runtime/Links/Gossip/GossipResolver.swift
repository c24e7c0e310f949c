import DequeModule
import Glibc
import Model
import Synchronization

/// Resolves names on its own thread, because a lookup can take seconds and must not delay probes.
final class GossipResolver: Sendable {
    /// Maximum number of queued lookups.
    private static let queueLimit = 64

    private struct State {
        var waiting = Deque<HostPort>()
        var isClosing = false
    }

    private let state = Mutex(State())
    private let wakeup = LinkWakeup()

    /// Starts the thread. `report` receives the addresses from each lookup, or an empty array if the name is unknown.
    init(family: Int32, report: @escaping @Sendable (HostPort, [GossipAddress]) -> Void) {
        let thread = LinkThread(name: "gossip-names") { [self] in
            while let hostPort = next() {
                report(hostPort, GossipAddress.resolve(hostPort, family: family, numeric: false))
            }
        }
        // Detach the thread so that `close()` does not wait for a running lookup, which cannot be interrupted.
        thread.detach()
    }

    /// Queues a lookup, unless the same one is queued already. Returns false if the queue is full.
    func ask(_ hostPort: HostPort) -> Bool {
        let accepted = state.withLock { state in
            if state.waiting.contains(hostPort) { return true }
            guard state.waiting.count < Self.queueLimit else { return false }
            state.waiting.append(hostPort)
            return true
        }
        wakeup.wake()
        return accepted
    }

    /// Stops the thread after the current lookup.
    func close() {
        state.withLock { $0.isClosing = true }
        wakeup.wake()
    }

    private func next() -> HostPort? {
        while true {
            wakeup.clear()
            let (hostPort, isClosing) = state.withLock { state in
                (state.waiting.popFirst(), state.isClosing)
            }
            if isClosing { return nil }
            if let hostPort { return hostPort }
            var descriptor = pollfd(fd: wakeup.descriptor, events: Int16(POLLIN), revents: 0)
            poll(&descriptor, 1, -1)
        }
    }
}
