import CNanomsg
import Glibc
import Model

/// A system thread.
package final class LinkThread: @unchecked Sendable {
    // Written once before the thread is shared, and only read by `join` and `detach`.
    private var handle: pthread_t

    private final class Body {
        let name: String
        let run: @Sendable () -> Void

        init(name: String, run: @escaping @Sendable () -> Void) {
            self.name = name
            self.run = run
        }
    }

    /// Starts a thread.
    ///
    /// - Parameters:
    ///   - name: the thread's name. System tools show only the first 15 bytes.
    ///   - stackSize: in bytes; nil for the system's default, which is 8 MiB on most machines.
    package init(name: String, stackSize: Int? = nil, _ body: @escaping @Sendable () -> Void) {
        handle = pthread_t()
        let box = Unmanaged.passRetained(Body(name: name, run: body))
        var attributes = pthread_attr_t()
        pthread_attr_init(&attributes)
        defer { pthread_attr_destroy(&attributes) }
        if let stackSize { pthread_attr_setstacksize(&attributes, stackSize) }
        let status = pthread_create(
            &handle, &attributes,
            { argument in
                let body = Unmanaged<Body>.fromOpaque(argument!).takeRetainedValue()
                roost_name_thread(body.name)
                body.run()
                return nil
            }, box.toOpaque())
        precondition(status == 0, "the thread cannot be created")
    }

    /// Waits until the thread has ended. Call it once, and never on the thread itself.
    package func join() {
        precondition(pthread_equal(handle, pthread_self()) == 0, "a thread cannot join itself")
        pthread_join(handle, nil)
    }

    /// Releases the thread, so that nobody needs to join it. Call it once, instead of ``join()``.
    package func detach() {
        pthread_detach(handle)
    }
}

/// The system's monotonic clock.
package enum LinkClock {
    package static func now() -> MonotonicTime {
        var time = timespec()
        clock_gettime(CLOCK_MONOTONIC, &time)
        return MonotonicTime(nanoseconds: Int64(time.tv_sec) * 1_000_000_000 + Int64(time.tv_nsec))
    }

    /// Returns the timeout for `poll(2)`: the milliseconds until `deadline`, rounded up, or −1 if there is no deadline.
    package static func milliseconds(until deadline: MonotonicTime, from now: MonotonicTime) -> Int32 {
        if deadline == .distantFuture { return -1 }
        let left = (deadline - now).nanoseconds
        return left <= 0 ? 0 : Int32(clamping: left.addingWithSaturation(999_999) / 1_000_000)
    }
}
