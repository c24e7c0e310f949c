import Broker
import Model
import Synchronization

/// Why a query stops early.
enum QueryStop: Error, Sendable {
    /// The client has cancelled the query or disconnected.
    case cancelled
    case limit(QueryLimit)
    case refusal(Refusal)
}

/// Enforces a query's limits on time and rows. The guard runs in the node's process, not in the query's worker process.
///
/// Any thread may call `cancel()` or `reachTimeLimit(after:)` to stop the query. Call the other methods only on the
/// thread that runs the query.
final class QueryGuard: @unchecked Sendable {
    /// The client's limits for the whole query.
    private let limits: QueryLimits
    /// The node's row limit for one execution of the statement (a "pass"). A live query executes its statement again
    /// when new messages arrive; other queries execute it once.
    private let passRowLimit: Int
    private let isCancelled = Atomic(false)
    /// The time limit that the query has exceeded, in milliseconds; 0 if none.
    private let exceededTime = Atomic<Int64>(0)
    /// The query's progress. Only the thread that runs the query uses this property.
    var figures = QueryFigures()
    private var passRows = 0
    private var uncheckedWork = 0
    /// Lets waiting queries run if this query's time slice is over. ``step(_:)`` calls it.
    var yieldTurn: () -> Void = {}

    init(limits: QueryLimits, settings: QuerySettings) {
        self.limits = limits
        passRowLimit = settings.rows
    }

    func cancel() { isCancelled.store(true, ordering: .relaxed) }

    /// Signals that a time limit is exceeded.
    func reachTimeLimit(after limit: Duration) { exceededTime.store(max(1, limit.milliseconds), ordering: .relaxed) }

    var mustStop: Bool { isCancelled.load(ordering: .relaxed) || exceededTime.load(ordering: .relaxed) > 0 }

    func check() throws(QueryStop) {
        if isCancelled.load(ordering: .relaxed) { throw .cancelled }
        let time = exceededTime.load(ordering: .relaxed)
        if time > 0 { throw .limit(.time(.milliseconds(time))) }
    }

    /// Counts processed bytes. After each MiB, lets other queries run and checks whether the query must stop. Call it
    /// in loops over messages.
    ///
    /// - Parameter work: the approximate number of bytes processed since the last call.
    func step(_ work: Int) throws(QueryStop) {
        uncheckedWork += work
        guard uncheckedWork >= 1 << 20 else { return }
        uncheckedWork = 0
        yieldTurn()
        try check()
    }

    func resetPassRows() { passRows = 0 }

    /// The number of rows that the query may still return, plus 1. The extra row is the first to exceed a row limit.
    var rowsUntilLimit: Int {
        let left = limits.rows.map { $0 - Int(figures.rows) } ?? .max
        return min(left, passRowLimit - passRows, .max - 1) + 1
    }

    /// Counts a row of the result.
    func countRow() throws(QueryStop) {
        if let limit = limits.rows, figures.rows >= UInt64(limit) { throw .limit(.rows(limit)) }
        if passRows >= passRowLimit { throw .limit(.rows(passRowLimit)) }
        passRows += 1
    }
}
