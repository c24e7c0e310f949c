import Broker
import DequeModule
import Model

/// Queues the jobs that an event loop hands to other threads, such as log reads for a client. Each kind of job has its
/// own queue.
package struct ServiceQueues {
    /// The maximum number of log reads in flight is within this range. It depends on the memory.
    private static let readLimits = 2...256
    /// The event loop may run one concurrent log read for each 8 MiB of its memory. A read returns about 1 MiB, so the
    /// results use about an eighth of that memory.
    private static let memoryPerRead = 8 << 20
    /// The maximum number of topic descriptions that are looked up at the same time. Lookups of presence lists have
    /// their own limit of the same size.
    private static let lookupLimit = 32
    /// 16 MiB. Pages that were read from the log wait until the loop handles them. While their total size is above this
    /// limit, only extra reads start.
    private static let waitingPageLimit = 16 << 20
    /// The maximum number of *extra reads*, which run while normal reads are paused. They are reserved for users
    /// without waiting pages, so that one user's backlog cannot stop everybody's reads. An extra read counts until its
    /// page has been processed.
    private static let extraReadLimit = 2
    /// The limits on reads in flight and on waiting pages while the node is above its memory limit. The normal limits
    /// could take a small node beyond the limit of its container.
    private static let shortageLimits = (reads: 4, waitingPageBytes: 1 << 20)

    package enum Kind {
        case logRead, description, presenceList
    }

    package struct Job {
        fileprivate let id: ReadID
        fileprivate let owner: QuotaOwner
        fileprivate let isForConsumer: Bool
        fileprivate let start: () -> Void

        /// - Parameter start: starts the job. It must not access the queues.
        package init(_ id: ReadID, of owner: QuotaOwner, isForConsumer: Bool, start: @escaping () -> Void) {
            (self.id, self.owner, self.isForConsumer, self.start) = (id, owner, isForConsumer, start)
        }
    }

    private var logReads: ServiceQueue
    private var descriptions = ServiceQueue(limit: lookupLimit)
    private var presenceLists = ServiceQueue(limit: lookupLimit)
    private let readLimit: Int
    private var isShortOfMemory = false
    private var waitingPageBytes = 0
    /// How many pages of each user are waiting. A user without waiting pages has no entry.
    private var waitingPageCounts: [QuotaOwner: Int] = [:]
    private var extraReads: [ReadID: QuotaOwner] = [:]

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
        defer { startExtraReads() }
        return switch kind {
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

    /// Records that a running log read will not return a page, and starts the next one.
    mutating func readCancelled(_ id: ReadID) {
        extraReads[id] = nil
        logReads.jobEnded(id)
    }

    /// Call this when a page has been read from the log. It counts as waiting until ``pageProcessed(_:of:bytes:)`` is
    /// called. While too many bytes are waiting, only extra reads start.
    package mutating func pageArrived(for owner: QuotaOwner, bytes: Int) {
        waitingPageCounts[owner, default: 0] += 1
        waitingPageBytes += bytes
        limitReads()
    }

    /// Call this when a page stops waiting. Pass the same owner and size as at its arrival.
    package mutating func pageProcessed(_ id: ReadID, of owner: QuotaOwner, bytes: Int) {
        let remaining = waitingPageCounts[owner, default: 0] - 1
        waitingPageCounts[owner] = remaining > 0 ? remaining : nil
        waitingPageBytes -= bytes
        extraReads[id] = nil
        limitReads()
    }

    /// Lowers or restores the limits on log reads. Reads that have already started continue.
    package mutating func setShortOfMemory(_ isShort: Bool) {
        isShortOfMemory = isShort
        limitReads()
    }

    private mutating func limitReads() {
        let (reads, bytes) = isShortOfMemory ? Self.shortageLimits : (readLimit, Self.waitingPageLimit)
        logReads.setLimit(waitingPageBytes > bytes ? 0 : min(reads, readLimit))
        startExtraReads()
    }

    private mutating func startExtraReads() {
        guard waitingPageBytes > Self.waitingPageLimit, !isShortOfMemory else { return }
        for owner in logReads.nextOwners where extraReads.count < Self.extraReadLimit {
            if waitingPageCounts[owner] != nil || extraReads.values.contains(owner) {
                logReads.skipTurn(of: owner)
            } else if let id = logReads.startNext(of: owner) {
                extraReads[id] = owner
            }
        }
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
    package mutating func releaseSlowReads() {
        for id in logReads.releaseSlowJobs() { extraReads[id] = nil }
        startExtraReads()
    }
}

/// Limits how many jobs of one kind a loop has in flight. A job is work that runs outside the loop on behalf of a
/// session, such as a read of the log.
///
/// A job cannot be cancelled after it has started. Without this limit, a client that keeps reconnecting could pile up
/// any number of jobs. Jobs over the limit wait in this queue, which serves the users in turn. A user's connections
/// share that user's turns, and a connection's sessions share the connection's turns. So a client gains nothing by
/// opening many. When a session closes, its waiting jobs are dropped. The broker limits the number of jobs of each
/// session. Consumer groups share one session, and the rate limit on joins bounds how fast they can add jobs.
private struct ServiceQueue {
    typealias Job = ServiceQueues.Job

    private var limit: Int
    /// The running jobs that count toward `limit`. Each entry stores the `round` in which the job started, so that
    /// `releaseSlowJobs` can find the slow jobs.
    private var inFlight: [ReadID: Int] = [:]
    private var round = 0
    /// The waiting jobs of each session. A session without waiting jobs has no entry.
    private var waiting: [ConnectionID: (root: ConnectionID, jobs: Deque<Job>)] = [:]
    /// The users that have waiting jobs, in round-robin order.
    private var ownerTurns = ArrivalList<QuotaOwner>()
    /// For each user, the connections that have waiting jobs, in round-robin order. Each is identified by its main
    /// session.
    private var connectionTurns: [QuotaOwner: ArrivalList<ConnectionID>] = [:]
    /// For each connection, its sessions that have waiting jobs, in round-robin order. If a client logs in as another
    /// user, its connection uses the old user's turns until it has no more waiting jobs.
    private var sessionTurns: [ConnectionID: (owner: QuotaOwner, sessions: ArrivalList<ConnectionID>)] = [:]

    init(limit: Int) { self.limit = limit }

    /// The first 16 users in line. The limit keeps searches short.
    var nextOwners: [QuotaOwner] { Array(ownerTurns.prefix(16)) }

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
        let owner = sessionTurns[root]?.owner ?? job.owner
        sessionTurns[root, default: (owner, ArrivalList())].sessions.append(session)
        connectionTurns[owner, default: ArrivalList()].append(root)
        ownerTurns.append(owner)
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
        sessionTurns[root]?.sessions.remove(connection)
        if sessionTurns[root]?.sessions.isEmpty == true, let owner = sessionTurns.removeValue(forKey: root)?.owner {
            connectionTurns[owner]?.remove(root)
            if connectionTurns[owner]?.isEmpty == true {
                connectionTurns[owner] = nil
                ownerTurns.remove(owner)
            }
        }
        return jobs.map { $0.id }
    }

    /// Stops counting slow jobs toward the limit, so that they cannot block all other jobs. A job is slow if it was
    /// already in flight when this method was last called.
    ///
    /// - Returns: the ids of the slow jobs.
    mutating func releaseSlowJobs() -> [ReadID] {
        let current = round
        let slow = Array(inFlight.filter { $0.value != current }.keys)
        for id in slow { inFlight[id] = nil }
        round += 1
        startWaiting()
        return slow
    }

    /// Moves a user to the end of the line.
    mutating func skipTurn(of owner: QuotaOwner) { ownerTurns.moveToEnd(owner) }

    /// Changes the maximum number of jobs in flight. A limit of 0 pauses the queue. Running jobs continue.
    mutating func setLimit(_ limit: Int) {
        self.limit = limit
        startWaiting()
    }

    private mutating func startWaiting() {
        while inFlight.count < limit, let owner = ownerTurns.first {
            guard startNext(of: owner) != nil else { return }
        }
    }

    private mutating func start(_ job: Job) {
        inFlight[job.id] = round
        job.start()
    }

    /// Starts a user's next job regardless of the limit, and returns its id. The job's session, connection and user
    /// each move to the end of the round-robin order.
    mutating func startNext(of owner: QuotaOwner) -> ReadID? {
        guard let root = connectionTurns[owner]?.first, let session = sessionTurns[root]?.sessions.first,
            let job = waiting[session]?.jobs.popFirst()
        else { return nil }
        ownerTurns.moveToEnd(owner)
        connectionTurns[owner]?.moveToEnd(root)
        sessionTurns[root]?.sessions.moveToEnd(session)
        if waiting[session]?.jobs.isEmpty == true { _ = removeWaiting(of: session) }
        start(job)
        return job.id
    }
}
