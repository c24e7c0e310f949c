import Broker
import Logging
import Model
import NIOCore
import Synchronization

/// Runs a node's queries on dedicated threads. Each query has a worker process. Only a few queries run at a time.
///
/// A query does not occupy a thread while it waits for its client or for messages.
package final class QueryService: Sendable {
    let settings: QuerySettings
    let source: QuerySource
    /// The event loop that runs the queries' timers. The queries themselves never run on it.
    let timers: any EventLoop
    let logger: Logger
    let turns: QueryTurns
    private let threads = QueryThreads()
    private let memory: MemoryBudget
    private let state = Mutex(State())

    private struct State {
        var open: [ObjectIdentifier: QueryJob] = [:]
        var shares: [QuotaOwner: QueryShare] = [:]
    }

    package init(settings: QuerySettings, source: QuerySource, timers: any EventLoop, logger: Logger) {
        self.settings = settings
        self.source = source
        self.timers = timers
        self.logger = logger
        turns = QueryTurns(limit: settings.turns)
        memory = MemoryBudget(limit: settings.memory)
    }

    /// The number of active queries.
    package var count: Int { state.withLock { $0.open.count } }

    /// The number of active queries, as reported in the public metrics.
    ///
    /// Scheduled queries are left out for privacy. A user who has lost access to a topic may still have a schedule that
    /// queries the topic. By watching this metric, the user could time that query and learn something about the data.
    var countOfClients: Int { state.withLock { $0.open.values.count(where: { !$0.isOfSchedule }) } }

    func run(
        _ task: QueryTask, for owner: QuotaOwner, deliver: @escaping @Sendable (Result<QueryChunk, Refusal>) -> Void
    ) -> any QueryHandle {
        do throws(Refusal) {
            let job = try open(task, for: owner, deliver: deliver)
            job.start()
            return job
        } catch {
            deliver(.failure(error))
            return EndedQuery()
        }
    }

    private func open(
        _ task: QueryTask, for owner: QuotaOwner, deliver: @escaping @Sendable (Result<QueryChunk, Refusal>) -> Void
    ) throws(Refusal) -> QueryJob {
        let opened: Result<QueryJob, Refusal> = state.withLock { state in
            guard state.open.count < settings.queries else { return .failure(.queryLimit(settings.queries)) }
            let share =
                state.shares[owner] ?? QueryShare(memory: MemoryBudget(limit: settings.memoryPerUser, within: memory))
            guard share.count < settings.queriesPerUser else { return .failure(.queryShare(settings.queriesPerUser)) }
            share.enter()
            state.shares[owner] = share
            let job = QueryJob(task, for: owner, share, service: self, deliver: deliver)
            state.open[ObjectIdentifier(job)] = job
            return .success(job)
        }
        return try opened.get()
    }

    func submit(_ body: @escaping @Sendable () -> Void) { threads.submit(body) }

    func closed(_ job: QueryJob) {
        state.withLock { state in
            guard state.open.removeValue(forKey: ObjectIdentifier(job)) != nil else { return }
            job.share.leave()
            if job.share.count == 0 { state.shares[job.owner] = nil }
        }
    }

    /// Stops all active queries without further replies. Returns false if a query is still running after `stopTimeout`;
    /// that query is left to run until the process exits.
    package func close() async -> Bool {
        for job in state.withLock({ Array($0.open.values) }) { job.cancel() }
        let deadline = LinkClock.now() + settings.stopTimeout
        while count > 0 {
            guard LinkClock.now() < deadline else { return false }
            do { try await Task.sleep(for: .milliseconds(10)) } catch { return false }
        }
        return true
    }
}

/// The handle of a query that was refused.
struct EndedQuery: QueryHandle {
    func resume() {}
    func cancel() {}
}
