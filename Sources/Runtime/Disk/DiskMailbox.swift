import Glibc
import Model

/// A queue from many threads to one consumer thread. The consumer sleeps until an urgent element arrives.
package final class DiskMailbox<Element: Sendable>: @unchecked Sendable {
    // The fields below are guarded by `mutex`.
    private var elements: [Element] = []
    private var isWakeRequested = false
    /// A sleeping consumer is woken only for elements that are more urgent than this.
    private var wakeThreshold = Urgency.sometime
    /// The highest urgency among the queued elements that did not wake the consumer.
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

    /// Enqueues an element, and wakes the consumer if the element is urgent enough.
    ///
    /// An urgent element always wakes the consumer, even if the queue already holds one. The earlier element may have
    /// been added by ``enqueue(_:_:)``, which leaves the wakeup to its caller.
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

    /// Whether an element is queued that is urgent enough to wake the consumer.
    package var hasUrgentElement: Bool {
        pthread_mutex_lock(mutex)
        defer { pthread_mutex_unlock(mutex) }
        return isWakeRequested
    }

    /// How urgently an element needs the consumer's attention. The least urgent case comes first.
    package enum Urgency: Comparable {
        /// Never wakes the consumer. The consumer gets the element when it next wakes up, either for an urgent element
        /// or at its deadline.
        case sometime
        /// Wakes the consumer, unless the consumer raised its threshold in ``drain(until:wakingAbove:)``. It does that
        /// when its deadline is near.
        case soon
        /// Wakes the consumer if its threshold is ``sometime`` or ``soon``.
        case sooner
        /// Always wakes the consumer.
        case now
    }

    /// Wakes the consumer. Before calling this, release any lock that the consumer needs. Otherwise the consumer wakes
    /// up and immediately blocks on that lock.
    package func wake() { pthread_cond_signal(condition) }

    /// Waits until an urgent element arrives or the deadline passes. Then removes and returns all elements, in order.
    ///
    /// - Parameter wakeThreshold: an element ends the wait only if its urgency is above this threshold. If the deadline
    ///   is near anyway, pass a higher threshold to save wakeups.
    package func drain(until deadline: MonotonicTime, wakingAbove wakeThreshold: Urgency = .sometime) -> [Element] {
        pthread_mutex_lock(mutex)
        defer { pthread_mutex_unlock(mutex) }
        self.wakeThreshold = wakeThreshold
        // The new threshold may be lower than the previous one, so an element that is already queued may now be urgent
        // enough to end the wait.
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
