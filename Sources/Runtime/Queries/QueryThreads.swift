import DequeModule
import Dispatch
import Model
import Synchronization

/// A thread pool for queries. It starts threads on demand, so that one query does not block another.
///
/// The threads never exit. If one did, Linux would kill the worker processes that this thread had started
/// (`PR_SET_PDEATHSIG`).
final class QueryThreads: Sendable {
    /// The maximum number of threads, chosen to match the default limit on active queries. When all threads are busy,
    /// further work is queued.
    private static let limit = 64

    private struct State {
        var count = 0
        /// The number of work items that are queued or running.
        var unfinished = 0
        var work = Deque<@Sendable () -> Void>()
    }

    private let state = Mutex(State())
    private let signal = DispatchSemaphore(value: 0)

    func submit(_ body: @escaping @Sendable () -> Void) {
        let startsThread = state.withLock { state in
            state.work.append(body)
            state.unfinished += 1
            guard state.count < min(state.unfinished, Self.limit) else { return false }
            state.count += 1
            return true
        }
        signal.signal()
        if startsThread { LinkThread(name: "roost-query") { self.run() }.detach() }
    }

    private func run() {
        while true {
            signal.wait()
            let body = state.withLock { $0.work.removeFirst() }
            body()
            state.withLock { $0.unfinished -= 1 }
        }
    }
}

/// Limits how many queries run at the same time, and shares the time fairly between users.
///
/// A query needs a *turn* (a time slice) to run. It can pause only at two points: after a report from its worker
/// process, and after each MiB of messages that it reads. If it does not pause within `timeout`, a waiting query takes
/// over the turn, and both queries run side by side.
final class QueryTurns: Sendable {
    /// How long a query may run before it must let a waiting query run.
    private static let length: Duration = .milliseconds(20)
    /// If a running query has not given up its turn after this long, a waiting query starts anyway. The two then run
    /// side by side.
    private static let timeout: Duration = .milliseconds(100)

    private struct State {
        /// The queries whose turn it is to run, and when each turn began.
        var turns: [ObjectIdentifier: MonotonicTime] = [:]
        var waiting: [Waiting] = []
        var count: UInt64 = 0
    }

    private struct Waiting {
        let query: ObjectIdentifier
        let share: QueryShare
        let signal: DispatchSemaphore
    }

    private let limit: Int
    private let state = Mutex(State())

    init(limit: Int) {
        self.limit = limit
    }

    /// Waits for a turn.
    func waitForTurn(_ query: ObjectIdentifier, of share: QueryShare) {
        let signal = DispatchSemaphore(value: 0)
        state.withLock { state in
            state.waiting.append(Waiting(query: query, share: share, signal: signal))
            assignTurns(&state)
        }
        while signal.wait(timeout: .now() + .milliseconds(Int(Self.timeout.milliseconds))) == .timedOut {
            state.withLock { assignTurns(&$0) }
        }
    }

    func end(_ query: ObjectIdentifier) {
        state.withLock { state in
            state.turns[query] = nil
            assignTurns(&state)
        }
    }

    /// Lets other queries run if this query has used up its time slice and others are waiting. In that case, the call
    /// blocks until this query may continue.
    func yield(_ query: ObjectIdentifier, of share: QueryShare) {
        let isOver = state.withLock { state in
            guard let start = state.turns[query] else { return true }
            return !state.waiting.isEmpty && LinkClock.now() - start >= Self.length
        }
        guard isOver else { return }
        end(query)
        waitForTurn(query, of: share)
    }

    private func assignTurns(_ state: inout State) {
        let now = LinkClock.now()
        while !state.waiting.isEmpty {
            if state.turns.count >= limit {
                guard let late = state.turns.first(where: { now - $0.value >= Self.timeout }) else { return }
                state.turns[late.key] = nil
            }
            // Choose the user whose last turn was longest ago.
            let next = state.waiting.indices.min { left, right in
                state.waiting[left].share.lastTurn.load(ordering: .relaxed)
                    < state.waiting[right].share.lastTurn.load(ordering: .relaxed)
            }!
            let waiting = state.waiting.remove(at: next)
            state.count += 1
            waiting.share.lastTurn.store(state.count, ordering: .relaxed)
            state.turns[waiting.query] = now
            waiting.signal.signal()
        }
    }
}

/// The state that all queries of one user (``QuotaOwner``) share.
final class QueryShare: Sendable {
    let memory: MemoryBudget
    /// The serial number of the latest time slice that one of this user's queries got. The user with the lowest number
    /// has waited longest and goes next.
    let lastTurn = Atomic<UInt64>(0)
    private let open = Atomic<Int>(0)

    init(memory: MemoryBudget) {
        self.memory = memory
    }

    var count: Int { open.load(ordering: .relaxed) }

    func enter() { open.add(1, ordering: .relaxed) }

    func leave() { open.subtract(1, ordering: .relaxed) }
}
