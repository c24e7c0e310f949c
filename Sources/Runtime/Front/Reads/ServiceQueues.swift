import Broker
import DequeModule
import Model

/// Queues the jobs that an event loop hands to other threads, such as log reads for a client. Each kind of job has its
/// own queue.
package struct ServiceQueues {
    /// The maximum number of log reads in flight is within this range. It depends on the memory.
    private static let readLimits = 8...256
    /// The event loop may run one concurrent log read for each 8 MiB of its memory. A read returns about 1 MiB, so the
    /// results use about an eighth of that memory.
    private static let memoryPerRead = 8 << 20
    /// The maximum number of topic descriptions that are looked up at the same time. Lookups of presence lists have
    /// their own limit of the same size.
    private static let lookupLimit = 32
    /// 16 MiB. Pages that were read from the log wait until the loop handles them. While their total size is above this
    /// limit, no new log read starts.
    private static let waitingPageLimit = 16 << 20
    /// The limits on reads in flight and on waiting pages while the node is above its memory limit. The normal limits
    /// could take a small node beyond the limit of its container.
    private static let shortageLimits = (reads: 4, waitingPageBytes: 1 << 20)

    package enum Kind {
        case logRead, description, presenceList
    }

    package struct Job {
        fileprivate let id: ReadID
        fileprivate let isForConsumer: Bool
        fileprivate let start: () -> Void

        /// - Parameter start: starts the job. It must not access the queues.
        package init(_ id: ReadID, isForConsumer: Bool, start: @escaping () -> Void) {
            (self.id, self.isForConsumer, self.start) = (id, isForConsumer, start)
        }
    }

    private var logReads: ServiceQueue
    private var descriptions = ServiceQueue(limit: lookupLimit)
    private var presenceLists = ServiceQueue(limit: lookupLimit)
    private let readLimit: Int
    private var isShortOfMemory = false
    private var waitingPageBytes = 0 {
        didSet { limitReads() }
    }

    /// - Parameter memory: the loop's share of `limits.memory-bytes`; nil if there is no limit.
    package init(memory: Int? = nil) {
        let affordable = (memory ?? .max) / Self.memoryPerRead
        readLimit = min(max(affordable, Self.readLimits.lowerBound), Self.readLimits.upperBound)
        logReads = ServiceQueue(limit: readLimit)
    }

    /// Starts a job at once if the limit on running jobs allows it. Otherwise, queues the job.
    ///
    /// A consumer needs only the result of its latest read. So a consumer's new job replaces its previous job, if that
    /// job is still queued.
    ///
    /// - Parameter root: the main session of the connection that `session` belongs to.
    /// - Returns: the id of the replaced job, which will never start.
    package mutating func add(_ job: Job, as kind: Kind, of session: ConnectionID, root: ConnectionID) -> ReadID? {
        switch kind {
        case .logRead: logReads.add(job, of: session, root: root)
        case .description: descriptions.add(job, of: session, root: root)
        case .presenceList: presenceLists.add(job, of: session, root: root)
        }
    }

    /// Records that a job has ended, and starts the next one of the same kind.
    package mutating func jobEnded(_ id: ReadID, as kind: Kind) {
        switch kind {
        case .logRead: logReads.jobEnded(id)
        case .description: descriptions.jobEnded(id)
        case .presenceList: presenceLists.jobEnded(id)
        }
    }

    /// Call this when a page has been read from the log. Its bytes count as waiting until ``pageProcessed(bytes:)`` is
    /// called. New log reads are paused while too many bytes are waiting.
    package mutating func pageArrived(bytes: Int) { waitingPageBytes += bytes }

    package mutating func pageProcessed(bytes: Int) { waitingPageBytes -= bytes }

    /// Lowers or restores the limits on log reads. Reads that have already started continue.
    package mutating func setShortOfMemory(_ isShort: Bool) {
        isShortOfMemory = isShort
        limitReads()
    }

    private mutating func limitReads() {
        let (reads, bytes) = isShortOfMemory ? Self.shortageLimits : (readLimit, Self.waitingPageLimit)
        logReads.setLimit(waitingPageBytes > bytes ? 0 : reads)
    }

    /// Pauses or resumes the lookups of presence lists. Lookups that have already started continue.
    package mutating func setPresenceListsPaused(_ isPaused: Bool) {
        presenceLists.setLimit(isPaused ? 0 : Self.lookupLimit)
    }

    /// Drops the waiting jobs of a closed session, and returns their ids.
    package mutating func removeWaiting(of connection: ConnectionID) -> [ReadID] {
        var ids = logReads.removeWaiting(of: connection)
        ids += descriptions.removeWaiting(of: connection)
        ids += presenceLists.removeWaiting(of: connection)
        return ids
    }

    /// Lets new log reads start even though slow ones are still running: the slow reads no longer count towards the
    /// concurrency limit. Call this method regularly while ``NodeServices/hasParkedReads`` is true. At other times,
    /// reads are slow because the log is busy, and more reads would only make its queue grow without limit.
    mutating func releaseSlowReads() { logReads.releaseSlowJobs() }
}

/// Limits how many jobs of one kind a loop has in flight. A job is work that runs outside the loop on behalf of a
/// session, such as a read of the log.
///
/// A job cannot be cancelled after it has started. Without this limit, a client that keeps reconnecting could pile up
/// any number of jobs. Jobs over the limit wait in this queue, which serves the connections in turn. The sessions of
/// one connection share its turns, so a client gains nothing by opening many. When a session closes, its waiting jobs
/// are dropped. The broker limits the number of jobs of each session.
private struct ServiceQueue {
    typealias Job = ServiceQueues.Job

    private var limit: Int
    /// The running jobs that count toward `limit`. Each entry stores the `round` in which the job started, so that
    /// `releaseSlowJobs` can find the slow jobs.
    private var inFlight: [ReadID: Int] = [:]
    private var round = 0
    /// The waiting jobs of each session. A session without waiting jobs has no entry.
    private var waiting: [ConnectionID: (root: ConnectionID, jobs: Deque<Job>)] = [:]
    /// The connections that have waiting jobs, in round-robin order. Each is identified by its main session.
    private var turns = ArrivalList<ConnectionID>()
    /// For each connection in `turns`, its sessions that have waiting jobs, in round-robin order.
    private var sessionTurns: [ConnectionID: ArrivalList<ConnectionID>] = [:]

    init(limit: Int) { self.limit = limit }

    /// See ``ServiceQueues/add(_:as:of:root:)``.
    mutating func add(_ job: Job, of session: ConnectionID, root: ConnectionID) -> ReadID? {
        guard inFlight.count >= limit else {
            start(job)
            return nil
        }
        var jobs = waiting.removeValue(forKey: session)?.jobs ?? []
        let outdated = job.isForConsumer ? jobs.firstIndex(where: \.isForConsumer) : nil
        let replaced = outdated.map { jobs.remove(at: $0).id }
        jobs.append(job)
        waiting[session] = (root, jobs)
        sessionTurns[root, default: ArrivalList()].append(session)
        turns.append(root)
        return replaced
    }

    /// Records that a job has ended, and starts the next one.
    mutating func jobEnded(_ id: ReadID) {
        inFlight[id] = nil
        startWaiting()
    }

    /// Drops the waiting jobs of a closed session, and returns their ids.
    mutating func removeWaiting(of connection: ConnectionID) -> [ReadID] {
        guard let (root, jobs) = waiting.discard(connection) else { return [] }
        sessionTurns[root]?.remove(connection)
        if sessionTurns[root]?.isEmpty == true {
            sessionTurns[root] = nil
            turns.remove(root)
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

    /// Changes the maximum number of jobs in flight. A limit of 0 pauses the queue. Running jobs continue.
    mutating func setLimit(_ limit: Int) {
        self.limit = limit
        startWaiting()
    }

    private mutating func startWaiting() {
        while inFlight.count < limit, let job = removeNext() { start(job) }
    }

    private mutating func start(_ job: Job) {
        inFlight[job.id] = round
        job.start()
    }

    /// Removes and returns the next job. The job's session and connection each move to the end of the round-robin
    /// order.
    private mutating func removeNext() -> Job? {
        guard let root = turns.first(where: { _ in true }),
            let session = sessionTurns[root]?.first(where: { _ in true }),
            let job = waiting[session]?.jobs.popFirst()
        else { return nil }
        turns.remove(root)
        turns.append(root)
        sessionTurns[root]?.remove(session)
        sessionTurns[root]?.append(session)
        if waiting[session]?.jobs.isEmpty == true { _ = removeWaiting(of: session) }
        return job
    }
}
