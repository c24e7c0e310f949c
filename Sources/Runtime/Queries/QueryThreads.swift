import Broker
import Dispatch
import Model
import Synchronization

/// A thread pool for queries. It starts threads on demand, so that one query does not block another.
final class QueryThreads: Sendable {
    /// The maximum number of threads, chosen to match the default limit on active queries. When all threads are busy,
    /// further work is queued.
    private static let limit = 64
    /// How long an idle thread waits for work before it ends, in seconds.
    private static let timeout = 10.0
    /// The stack size in bytes: 1 KiB for each byte of the longest allowed statement.
    ///
    /// For some statements, the depth of SQLite's recursion grows with the length of the text. For example, `VALUES`
    /// with a window function uses 0.5 KiB of stack for every 4 bytes of text. The large stack is cheap, because the
    /// system allocates only the pages that are used.
    private static let stackSize = SQLStatement.limit * 1_024

    private struct State {
        var count = 0
        /// The number of threads that are waiting for work.
        var idle = 0
        var work: [@Sendable () -> Void] = []
    }

    private let state = Mutex(State())
    private let signal = DispatchSemaphore(value: 0)

    func submit(_ body: @escaping @Sendable () -> Void) {
        let startsThread = state.withLock { state in
            if state.idle == 0, state.count < Self.limit {
                state.count += 1
                return true
            }
            state.work.append(body)
            if state.idle > 0 {
                state.idle -= 1
                signal.signal()
            }
            return false
        }
        if startsThread { LinkThread(name: "roost-query", stackSize: Self.stackSize) { self.run(body) }.detach() }
    }

    private func run(_ first: @escaping @Sendable () -> Void) {
        first()
        while let next = next() { next() }
    }

    /// Waits for work. Returns nil if none arrives within `timeout`. The calling thread must then exit.
    private func next() -> (@Sendable () -> Void)? {
        let isIdle = state.withLock { state in
            // If work is queued, take it at once. If there is none, this thread becomes idle.
            guard state.work.isEmpty else { return false }
            state.idle += 1
            return true
        }
        while isIdle, signal.wait(timeout: .now() + Self.timeout) == .timedOut {
            let isOver = state.withLock { state in
                // If `idle` is 0, `submit` assigned work to this thread just as the wait timed out. Wait again, to
                // receive the signal for that work.
                guard state.idle > 0 else { return false }
                state.idle -= 1
                state.count -= 1
                return true
            }
            if isOver { return nil }
        }
        // The queue may be empty again, because another thread may have taken the work.
        return state.withLock { state -> @Sendable () -> Void in
            guard !state.work.isEmpty else { return {} }
            return state.work.removeFirst()
        }
    }
}

/// Limits how many queries run at the same time, and shares the time fairly between users.
///
/// A query needs a *turn* (a time slice) to run. The query can hand its turn to a waiting query whenever SQLite calls
/// the progress handler, and after each MiB that it processes. If neither happens in time, the next query starts
/// anyway, and both run at the same time.
final class QueryTurns: Sendable {
    /// How long a query may run before it must let a waiting query run.
    private static let length: Duration = .milliseconds(20)
    /// The maximum time that other queries wait for a running query to give up its turn. After this time, the next
    /// query starts anyway.
    private static let timeout: Duration = .milliseconds(100)

    private struct State {
        /// The queries that currently have a turn, each with the time at which its turn began.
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

    /// If the query's time is up and other queries are waiting, ends its turn and waits for a new one.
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

/// The shared state of all queries of one owner.
final class QueryShare: Sendable {
    let memory: MemoryBudget
    /// The serial number of the most recent turn (time slice) given to any of this owner's queries. The owner with the
    /// lowest number has waited longest, and gets the next turn.
    let lastTurn = Atomic<UInt64>(0)
    private let open = Atomic<Int>(0)

    init(memory: MemoryBudget) {
        self.memory = memory
    }

    var count: Int { open.load(ordering: .relaxed) }

    func enter() { open.add(1, ordering: .relaxed) }

    func leave() { open.subtract(1, ordering: .relaxed) }
}
