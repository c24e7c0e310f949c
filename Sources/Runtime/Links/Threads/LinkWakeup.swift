import CNanomsg
import Glibc

/// An eventfd that wakes a thread from `poll(2)`.
package final class LinkWakeup: Sendable {
    /// Readable after ``wake()``.
    package let descriptor: Int32

    package init() {
        descriptor = roost_eventfd()
        precondition(descriptor >= 0, "the eventfd cannot be created")
    }

    deinit { close(descriptor) }

    /// Wakes the thread. If the thread is not sleeping, its next `poll(2)` returns at once.
    package func wake() {
        var one: UInt64 = 1
        // Ignore errors. The write fails only if 2^64 − 2 wakeups are already pending, and those will wake the thread.
        _ = write(descriptor, &one, 8)
    }

    /// Clears all wakeups so far.
    package func clear() {
        var count: UInt64 = 0
        // This fails only if there was no wakeup.
        _ = read(descriptor, &count, 8)
    }
}
