import DequeModule
import Model

/// The log reads of one session. Only a few of them run at a time, so that one client cannot monopolize the log.
///
/// The queue is bounded: it has at most one job per subscribed topic, and one per pending request.
package struct SessionReads<Job> {
    private struct State {
        var waiting = Deque<(job: Job, bytes: Int)>()
        /// The total size of the request data in the queued jobs, in bytes.
        var byteCount = 0
        var runningCount = 0
        /// The number of topic names that `listTopics` has charged to this session since its last pause. Long scans
        /// pause regularly so that other sessions can run.
        var namesChecked = 0

        var isIdle: Bool { waiting.isEmpty && runningCount == 0 && namesChecked == 0 }
    }

    /// Nil while the session reads nothing, so that an idle session stays small.
    @Indirect private var state: State?

    var byteCount: Int { state?.byteCount ?? 0 }

    package var namesChecked: Int { state?.namesChecked ?? 0 }

    package init() {}

    /// - Parameter bytes: how many bytes of the client's request stay in memory while the job waits.
    package mutating func enqueue(_ job: Job, bytes: Int = 0) {
        edit {
            $0.waiting.append((job: job, bytes: bytes))
            $0.byteCount += bytes
        }
    }

    /// Removes and returns the oldest job; nil if there is none, or if `limit` reads are running.
    package mutating func dequeue(limit: Int) -> Job? {
        guard let running = state?.runningCount, running < limit, let next = state?.waiting.popFirst() else {
            return nil
        }
        edit {
            $0.byteCount -= next.bytes
            // Free the queue's memory, because it may have grown to thousands of jobs.
            if $0.waiting.isEmpty { $0.waiting = [] }
        }
        return next.job
    }

    /// Puts an unfinished job back at the front of the queue.
    package mutating func requeue(_ job: Job) { edit { $0.waiting.prepend((job: job, bytes: 0)) } }

    /// Counts a read that was sent to the log.
    package mutating func readStarted() { edit { $0.runningCount += 1 } }

    /// Counts a read that the log has answered.
    package mutating func readEnded() { edit { $0.runningCount -= 1 } }

    package mutating func countCheckedNames(_ count: Int) { edit { $0.namesChecked += count } }

    /// Resets ``namesChecked`` after the session has paused to let other sessions run.
    package mutating func resetCheckedNames() { edit { $0.namesChecked = 0 } }

    private mutating func edit(_ change: (inout State) -> Void) {
        if state == nil { state = State() }
        change(&state!)
        if state?.isIdle == true { state = nil }
    }
}
