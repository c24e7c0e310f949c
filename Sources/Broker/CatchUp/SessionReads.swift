import DequeModule

/// The log reads of one session. Only a few of them run at a time, so that one client cannot monopolize the log.
///
/// The queue is bounded: it has at most one job per subscribed topic, and one per pending request.
package struct SessionReads<Job> {
    private var waiting = Deque<(job: Job, bytes: Int)>()
    /// The total size of the request data in the queued jobs, in bytes.
    private(set) var byteCount = 0
    private var runningCount = 0
    /// The number of topic names that `listTopics` has scanned for this session since its last pause. Long scans pause
    /// regularly so that other sessions can run.
    package private(set) var namesChecked = 0

    package init() {}

    /// - Parameter bytes: how many bytes of the client's request stay in memory while the job waits.
    package mutating func enqueue(_ job: Job, bytes: Int = 0) {
        waiting.append((job: job, bytes: bytes))
        byteCount += bytes
    }

    /// Removes and returns the oldest job; nil if there is none, or if `limit` reads are running.
    package mutating func dequeue(limit: Int) -> Job? {
        guard runningCount < limit, let next = waiting.popFirst() else { return nil }
        byteCount -= next.bytes
        // Free the queue's memory, because it may have grown to thousands of jobs.
        if waiting.isEmpty { waiting = [] }
        return next.job
    }

    /// Puts an unfinished job back at the front of the queue.
    package mutating func requeue(_ job: Job) { waiting.prepend((job: job, bytes: 0)) }

    /// Counts a read that was sent to the log.
    package mutating func readStarted() { runningCount += 1 }

    /// Counts a read that the log has answered.
    package mutating func readEnded() { runningCount -= 1 }

    package mutating func countCheckedNames(_ count: Int) { namesChecked += count }

    /// Resets ``namesChecked`` after the session has paused to let other sessions run.
    package mutating func resetCheckedNames() { namesChecked = 0 }
}
