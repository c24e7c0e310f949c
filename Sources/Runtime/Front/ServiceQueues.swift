import Broker
import DequeModule

/// Queues the jobs that an event loop hands to other threads, such as log reads for a client. Each kind of job has its
/// own queue.
struct ServiceQueues {
    /// The maximum number of log reads in flight.
    private static let readLimit = 256
    /// The maximum number of topic descriptions that are looked up at the same time. Lookups of presence lists have
    /// their own limit of the same size.
    private static let lookupLimit = 32
    /// 16 MiB. Pages that were read from the log wait until the loop handles them. While their total size is above this
    /// limit, no new log read starts.
    private static let waitingPageLimit = 16 << 20

    enum Kind {
        case logRead, description, presenceList
    }

    private var logReads = ServiceQueue(limit: readLimit)
    private var descriptions = ServiceQueue(limit: lookupLimit)
    private var presenceLists = ServiceQueue(limit: lookupLimit)
    private var waitingPageBytes = 0 {
        didSet { logReads.setPaused(waitingPageBytes > Self.waitingPageLimit) }
    }

    /// Calls `start` at once if the limit on running jobs allows it. Otherwise, queues the job. `start` must not access
    /// the queues.
    mutating func add(_ id: ReadID, as kind: Kind, of connection: ConnectionID, start: @escaping () -> Void) {
        switch kind {
        case .logRead: logReads.add(id, of: connection, start: start)
        case .description: descriptions.add(id, of: connection, start: start)
        case .presenceList: presenceLists.add(id, of: connection, start: start)
        }
    }

    /// Records that a job has ended, and starts the next one of the same kind.
    mutating func jobEnded(_ id: ReadID, as kind: Kind) {
        switch kind {
        case .logRead: logReads.jobEnded(id)
        case .description: descriptions.jobEnded(id)
        case .presenceList: presenceLists.jobEnded(id)
        }
    }

    /// Call this when a page has been read from the log. Its bytes count as waiting until ``pageProcessed(bytes:)`` is
    /// called. New log reads are paused while too many bytes are waiting.
    mutating func pageArrived(bytes: Int) { waitingPageBytes += bytes }

    mutating func pageProcessed(bytes: Int) { waitingPageBytes -= bytes }

    /// Drops the waiting jobs of a closed session, and returns their ids.
    mutating func removeWaiting(of connection: ConnectionID) -> [ReadID] {
        var ids = logReads.removeWaiting(of: connection)
        ids += descriptions.removeWaiting(of: connection)
        ids += presenceLists.removeWaiting(of: connection)
        return ids
    }

    /// Lets new log reads start in spite of slow ones, which no longer count toward the limit on concurrent reads. Call
    /// this method at regular intervals. A read can be slow because it waits for a damaged part of the log to be
    /// repaired.
    mutating func releaseSlowReads() { logReads.releaseSlowJobs() }
}

/// Limits how many jobs of one kind a loop has in flight. A job is work that runs outside the loop on behalf of a
/// session, such as a read of the log.
///
/// A job cannot be cancelled after it has started. Without this limit, a client that keeps reconnecting could pile up
/// any number of jobs. Jobs over the limit wait in this queue, which serves the sessions in turn. When a session
/// closes, its waiting jobs are dropped. The broker limits the number of jobs of each session.
private struct ServiceQueue {
    private struct Job {
        let id: ReadID
        let start: () -> Void
    }

    private let limit: Int
    /// The running jobs that count toward `limit`. Each entry stores the `round` in which the job started, so that
    /// `releaseSlowJobs` can find the slow jobs.
    private var inFlight: [ReadID: Int] = [:]
    private var round = 0
    private var isPaused = false
    /// The waiting jobs of each session. A session without waiting jobs has no entry.
    private var waiting: [ConnectionID: Deque<Job>] = [:]
    /// The sessions that have waiting jobs, in round-robin order. Closed sessions may still be listed.
    private var turns = Deque<ConnectionID>()

    init(limit: Int) { self.limit = limit }

    /// Calls `start` at once if the limit on running jobs allows it. Otherwise, queues the job. `start` must not access
    /// the queue.
    mutating func add(_ id: ReadID, of connection: ConnectionID, start: @escaping () -> Void) {
        guard isPaused || inFlight.count >= limit else {
            inFlight[id] = round
            return start()
        }
        if waiting[connection] == nil { turns.append(connection) }
        waiting[connection, default: Deque<Job>()].append(Job(id: id, start: start))
    }

    /// Records that a job has ended, and starts the next one.
    mutating func jobEnded(_ id: ReadID) {
        inFlight[id] = nil
        startWaiting()
    }

    /// Drops the waiting jobs of a closed session, and returns their ids.
    mutating func removeWaiting(of connection: ConnectionID) -> [ReadID] {
        guard let jobs = waiting.removeValue(forKey: connection) else { return [] }
        if turns.count > 2 * waiting.count {
            let open = turns.filter { waiting[$0] != nil }
            turns = Deque(open)
        }
        return jobs.map { $0.id }
    }

    /// Stops counting slow jobs toward the limit, so that they cannot block all other jobs. A job is slow if it was
    /// already in flight when this method was last called.
    mutating func releaseSlowJobs() {
        let current = round
        inFlight = inFlight.filter { $0.value == current }
        round += 1
        startWaiting()
    }

    /// Pauses or resumes the queue. While it is paused, no new jobs start, but running jobs continue.
    mutating func setPaused(_ isPaused: Bool) {
        self.isPaused = isPaused
        startWaiting()
    }

    private mutating func startWaiting() {
        while !isPaused, inFlight.count < limit, let connection = turns.popFirst() {
            guard var jobs = waiting.removeValue(forKey: connection), let job = jobs.popFirst() else { continue }
            if !jobs.isEmpty {
                waiting[connection] = jobs
                turns.append(connection)
            }
            inFlight[job.id] = round
            job.start()
        }
    }
}
