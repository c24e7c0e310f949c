import Glibc
import Model

/// A queue from many threads to one consumer thread. The consumer sleeps until an urgent element arrives.
package final class DiskMailbox<Element: Sendable>: @unchecked Sendable {
    // The fields below are guarded by `mutex`.
    private var elements: [Element] = []
    private var isWakeRequested = false
    /// A new element wakes the receiving thread only if the element is more urgent than this.
    private var wakeThreshold = Urgency.sometime
    /// The highest urgency among the elements that were queued without waking the receiving thread.
    private var highestQuietUrgency = Urgency.sometime
    private let mutex = UnsafeMutablePointer<pthread_mutex_t>.allocate(capacity: 1)
    private let condition = UnsafeMutablePointer<pthread_cond_t>.allocate(capacity: 1)

    package init() {
        pthread_mutex_init(mutex, nil)
        var attributes = pthread_condattr_t()
        pthread_condattr_init(&attributes)
        pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC)
        pthread_cond_init(condition, &attributes)
        pthread_condattr_destroy(&attributes)
    }

    deinit {
        pthread_cond_destroy(condition)
        pthread_mutex_destroy(mutex)
        condition.deallocate()
        mutex.deallocate()
    }

    /// Enqueues an element, and wakes the receiving thread if the element is urgent enough.
    ///
    /// It does so even if another urgent element is already queued. That element may come from a caller of
    /// ``enqueue(_:_:)`` that has not called ``wake()`` yet.
    package func put(_ element: Element, _ urgency: Urgency = .now) {
        if add(element, urgency).isUrgent { wake() }
    }

    /// Enqueues an element without waking the consumer. Returns whether the caller must call ``wake()``.
    package func enqueue(_ element: Element, _ urgency: Urgency = .now) -> Bool {
        let (isUrgent, wasWakeRequested) = add(element, urgency)
        // Only the first urgent element needs a wakeup. For later ones, the consumer is already awake or about to be
        // woken.
        return isUrgent && !wasWakeRequested
    }

    private func add(_ element: Element, _ urgency: Urgency) -> (isUrgent: Bool, wasWakeRequested: Bool) {
        pthread_mutex_lock(mutex)
        defer { pthread_mutex_unlock(mutex) }
        elements.append(element)
        let wasWakeRequested = isWakeRequested
        guard urgency > wakeThreshold else {
            highestQuietUrgency = max(highestQuietUrgency, urgency)
            return (false, wasWakeRequested)
        }
        isWakeRequested = true
        return (true, wasWakeRequested)
    }

    /// Whether the queue holds an element that is urgent enough to wake the receiving thread.
    package var hasUrgentElement: Bool {
        pthread_mutex_lock(mutex)
        defer { pthread_mutex_unlock(mutex) }
        return isWakeRequested
    }

    /// How urgently an element needs the consumer's attention. The least urgent case comes first.
    package enum Urgency: Comparable {
        /// The element does not wake the consumer. It waits until the consumer wakes up for another reason: an urgent
        /// element or a deadline.
        case sometime
        /// Wakes the receiving thread, unless that thread is waiting only for more urgent elements. See
        /// ``drain(until:wakingAbove:)``.
        case soon
        /// Wakes the receiving thread, unless that thread has asked to be woken only for the highest urgency, ``now``.
        case sooner
        /// Always wakes the consumer.
        case now
    }

    /// Wakes the consumer. Before calling this, release any lock that the consumer needs. Otherwise the consumer wakes
    /// up and immediately blocks on that lock.
    package func wake() { pthread_cond_signal(condition) }

    /// Waits until an urgent element arrives or the deadline passes. Then removes and returns all elements, in order.
    ///
    /// - Parameter wakeThreshold: only elements that are more urgent than this end the wait. A thread that will reach
    ///   its deadline soon anyway can pass a higher value, to avoid an extra wakeup.
    package func drain(until deadline: MonotonicTime, wakingAbove wakeThreshold: Urgency = .sometime) -> [Element] {
        pthread_mutex_lock(mutex)
        defer { pthread_mutex_unlock(mutex) }
        self.wakeThreshold = wakeThreshold
        // Do not wait if the queue already holds an element whose urgency is above the new threshold.
        if highestQuietUrgency > wakeThreshold { isWakeRequested = true }
        var end = timespec(
            tv_sec: Int(deadline.nanoseconds / 1_000_000_000), tv_nsec: Int(deadline.nanoseconds % 1_000_000_000))
        while !isWakeRequested {
            if deadline == .distantFuture {
                pthread_cond_wait(condition, mutex)
            } else if pthread_cond_timedwait(condition, mutex, &end) == ETIMEDOUT {
                break
            }
        }
        defer { (elements, isWakeRequested, highestQuietUrgency) = ([], false, .sometime) }
        return elements
    }
}
