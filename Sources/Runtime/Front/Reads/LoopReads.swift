import Broker
import Model

/// Runs a shard's reads outside its event loop, and passes the results back. A read gets a page of messages, the
/// description of a topic, a presence list or a status report. Confined to one loop.
final class LoopReads {
    /// The result of a log read, on its way to one reader.
    private struct Page {
        let id: ReadID
        let result: Result<TopicPage, Refusal>
        /// The user in whose queue the page waits.
        let owner: QuotaOwner
        /// Whether further readers share this result.
        let hasMoreReaders: Bool
    }

    /// The session under which the reads of all consumer groups wait. A group has no session of its own.
    private static let consumerGroups = ConnectionID(index: .max, generation: 0)

    private var jobs: ServiceQueues
    private var sharedReads = SharedReads()
    private var sharedReport = SharedReport()
    /// Pages of messages from the log that are waiting to be passed to the shard. ``ServiceQueues`` limits their total
    /// size. Users take turns, because one user's filters can be slow.
    private var pages = RoundRobin<QuotaOwner, Page>()
    private var budget = PageBudget()
    /// Whether a task has already been scheduled to pass `pages` to the shard.
    private var arePagesDue = false

    /// - Parameter memory: the loop's share of `limits.memory-bytes`; nil if there is no limit.
    init(memory: Int?) { jobs = ServiceQueues(memory: memory) }

    // MARK: The queues

    /// Queues a job (see ``ServiceQueues``). If the session that waits for the job has closed, the job is dropped. A
    /// job that is not tied to a session starts at once, unless it is for a consumer group.
    private func enqueue(_ id: ReadID, as kind: ServiceQueues.Kind, on loop: FrontLoop, start: @escaping () -> Void) {
        let shard = loop.shard
        if Self.isAbandoned(id, on: loop) { return shard.cancelRead(id) }
        let (session, isForConsumer) = (shard.connection(awaiting: id), shard.isForConsumer(id))
        guard session != nil || isForConsumer else { return start() }
        let connection = session ?? Self.consumerGroups
        // A group's read must not replace that of another group.
        let job = ServiceQueues.Job(
            id, of: owner(of: id, on: loop), isForConsumer: isForConsumer && session != nil, start: start)
        let replaced = jobs.add(job, as: kind, of: connection, root: shard.root(of: connection))
        if let replaced { shard.cancelRead(replaced) }
    }

    /// Whether a read is for a session that has closed, or for a consumer that no longer needs it.
    private static func isAbandoned(_ id: ReadID, on loop: FrontLoop) -> Bool {
        if loop.shard.isAbandoned(id) { return true }
        guard let connection = loop.shard.connection(awaiting: id) else { return false }
        return loop.sessions.owner(of: connection) == nil
    }

    /// The user who waits for a read. All reads without a session count as one user.
    private func owner(of id: ReadID, on loop: FrontLoop) -> QuotaOwner {
        let connection = loop.shard.connection(awaiting: id)
        return loop.quotaOwner(of: connection, at: connection.flatMap { loop.address(of: $0) })
    }

    /// Cancels the reads of a closed session that have not started yet.
    func cancelWaiting(of connection: ConnectionID, on loop: FrontLoop) {
        for id in jobs.removeWaiting(of: connection) { loop.shard.cancelRead(id) }
    }

    /// Cancels the running reads that nobody waits for, and lets new reads pass the slow ones. See
    /// ``ServiceQueues/releaseSlowReads()``.
    func releaseSlowReads(on loop: FrontLoop) {
        let abandoned = sharedReads.removeReaders { Self.isAbandoned($0, on: loop) }
        for id in abandoned { cancelStarted(id, on: loop) }
        jobs.releaseSlowReads()
    }

    private func cancelStarted(_ id: ReadID, on loop: FrontLoop) {
        loop.shard.cancelRead(id)
        jobs.readCancelled(id)
    }

    // MARK: Messages

    /// Reads a page of messages from the log.
    func readPage(_ id: ReadID, _ read: TopicRead, on loop: FrontLoop) {
        var read = read
        read.isBackground = loop.shard.connection(awaiting: id) == nil
        enqueue(id, as: .logRead, on: loop) { [unowned loop, read] in loop.reads.startRead(id, read, on: loop) }
    }

    /// Sends a read to the log, unless an equal read is in progress.
    private func startRead(_ id: ReadID, _ read: TopicRead, on loop: FrontLoop) {
        // A group may have ended while its read was waiting. The queues are in use now, so cancel it in a later task.
        guard !loop.shard.isAbandoned(id) else { return loop.port.run { $0.reads.cancelStarted(id, on: $0) } }
        guard !sharedReads.join(id, read) else { return }
        let cancellation = sharedReads.cancellation(of: id)
        loop.services.read(read, cancellation: cancellation) { [port = loop.port, topic = read.topic] result in
            port.run { loop in
                let ids = loop.reads.sharedReads.end(id, of: topic)
                for id in ids {
                    let owner = loop.reads.owner(of: id, on: loop)
                    let page = Page(id: id, result: result, owner: owner, hasMoreReaders: id != ids.last)
                    loop.reads.pageArrived(page, on: loop)
                }
            }
        }
    }

    private func pageArrived(_ page: Page, on loop: FrontLoop) {
        let bytes = page.result.waitingBytes
        jobs.pageArrived(for: page.owner, bytes: bytes)
        // The readers of a shared page need only one copy.
        if !page.hasMoreReaders { jobs.setShortOfMemory(loop.isAboveMemoryLimit(afterBuffering: bytes)) }
        jobs.jobEnded(page.id, as: .logRead)
        loop.afterDelivering(through: loop.shard.lastRecordNeeded(for: page.id, page.result)) { [self] in
            pages.append(page, from: page.owner)
            if !arePagesDue { processPages(on: loop) }
        }
    }

    /// Passes the waiting pages to the shard. Many pages can arrive at once, and filtering them can be slow. So this
    /// method pauses regularly to let the loop check its sockets (``PageBudget``).
    private func processPages(on loop: FrontLoop) {
        arePagesDue = false
        while let page = pages.next() {
            jobs.pageProcessed(page.id, of: page.owner, bytes: page.result.waitingBytes)
            let start = loop.settings.clock().monotonic
            let isTurnOver = loop.callShardWithinTurn { $0.page(page.id, page.result, at: $1, into: &$2) }
            let end = loop.settings.clock().monotonic
            budget.spend(end - start)
            // Keep the readers of a shared page together, so that they can share their next read too.
            if page.hasMoreReaders, !isTurnOver { pages.repeatTurn(of: page.owner) }
            guard isTurnOver || budget.needsPause(hasMoreReaders: page.hasMoreReaders) else { continue }
            arePagesDue = true
            loop.pause.then {
                self.budget = PageBudget(afterPause: loop.settings.clock().monotonic - end)
                self.processPages(on: loop)
            }
            return
        }
    }

    // MARK: Descriptions and presence lists

    /// Gets the description of a topic.
    func describe(_ id: ReadID, _ topic: TopicDefinition, on loop: FrontLoop) {
        enqueue(id, as: .description, on: loop) { [services = loop.services, port = loop.port] in
            services.describe(topic) { result in port.run { $0.reads.described(id, result, on: $0) } }
        }
    }

    private func described(_ id: ReadID, _ result: Result<TopicDescription, Refusal>, on loop: FrontLoop) {
        loop.afterTopicChanges { [self] in
            jobs.jobEnded(id, as: .description)
            loop.callShard { shard, _, effects in shard.described(id, result, into: &effects) }
        }
    }

    /// Lists up to `limit` members of a topic.
    func listPresence(_ id: ReadID, of topic: TopicName, limit: Int, on loop: FrontLoop) {
        enqueue(id, as: .presenceList, on: loop) { [services = loop.services, port = loop.port] in
            services.presence(of: topic, limit: limit) { result in
                port.run { loop in
                    loop.afterTopicChanges {
                        loop.reads.jobs.jobEnded(id, as: .presenceList)
                        loop.presence.listArrived(id, of: topic, result, on: loop)
                    }
                }
            }
        }
    }

    /// Pauses or resumes the lookups of presence lists. Lookups that have already started continue.
    func setPresenceListsPaused(_ isPaused: Bool) { jobs.setPresenceListsPaused(isPaused) }

    // MARK: Status reports

    /// Gets the node's status. Several requests can share one report (``SharedReport``).
    func requestReport(_ id: ReadID, on loop: FrontLoop) {
        let connection = loop.shard.connection(awaiting: id).map { loop.shard.root(of: $0) }
        guard sharedReport.add(id, from: connection) else {
            return loop.callShard { $0.reported(id, .failure(.rateLimited), at: $1, into: &$2) }
        }
        startReportIfDue(on: loop)
    }

    private func startReportIfDue(on loop: FrontLoop) {
        guard sharedReport.startIfDue() else { return }
        loop.services.report { [port = loop.port] result in port.run { $0.reads.reported(result, on: $0) } }
    }

    /// Answers the waiting requests in portions, because each connection can have thousands.
    private func reported(_ result: Result<StatusReport, Refusal>, on loop: FrontLoop) {
        while let id = sharedReport.popRequest() {
            let isTurnOver = loop.callShardWithinTurn { $0.reported(id, result, at: $1, into: &$2) }
            if isTurnOver { return loop.pause.then { self.reported(result, on: loop) } }
        }
        startReportIfDue(on: loop)
    }
}
