import Glibc
import Model
import Synchronization

/// Shares one ``BusSender`` between threads. Normally the send thread runs the sender. While that thread sleeps,
/// another thread can run the sender itself.
///
/// For a small frame, encrypting and sending it directly is faster than waking the send thread.
final class SharedBusSender: Sendable {
    private let bus: BusCore
    private let sender: Mutex<BusSender>

    init(bus: BusCore) {
        self.bus = bus
        sender = Mutex(BusSender(bus: bus))
    }

    /// The main loop of the send thread. After the bus is closed, it returns as soon as all queues are empty, or after
    /// `drainTimeout` at the latest.
    func run() {
        var ready: [Int32] = []
        while true {
            bus.wakeup.clear()
            let (pause, events) = sender.withLock { [ready] in ($0.advance(unblocking: ready), $0.drainEvents()) }
            if !events.isEmpty { bus.receiver(events) }
            guard let pause else { return }
            var polled = ([bus.wakeup.descriptor] + pause.descriptors)
                .map { pollfd(fd: $0, events: Int16(POLLIN), revents: 0) }
            poll(&polled, nfds_t(polled.count), LinkClock.milliseconds(until: pause.end, from: LinkClock.now()))
            ready = polled.dropFirst().filter { $0.revents != 0 }.map(\.fd)
        }
    }

    /// Sends the queued frames on the calling thread, without blocking. Wakes the send thread if any work is left.
    func sendQueuedFrames() {
        if sender.withLockIfAvailable({ $0.sendQueuedFrames() }) != true { bus.wakeup.wake() }
    }
}
