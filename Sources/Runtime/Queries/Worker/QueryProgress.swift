import Broker
import Model

/// Collects a query's rows, counts what the query reads, and reports both to the node.
///
/// After each report, the worker waits until the node lets it continue. That is how queries take turns, and how a slow
/// client slows its query down.
final class QueryProgress {
    /// How long a worker runs before it sends a report to the node. The report is sent even if there are no new rows.
    private static let interval: Duration = .milliseconds(10)

    /// Why the query must stop. Set by callbacks from SQLite, which cannot throw.
    var stop: QueryStop?
    private let node: NodeConnection
    /// Limits on the bytes that the query reads. A live query runs its statement many times. The client sets
    /// `byteLimit`, which covers all runs together. The node sets `passByteLimit`, which covers one run.
    private let (byteLimit, passByteLimit): (Int?, Int)
    private var readings: [WorkerReport.Reading]
    private var (bytesRead, passBytes) = (0, 0)
    private var uncheckedWork = 0
    private var allowance: RowAllowance
    private var nextReport: MonotonicTime
    private var rows: [QueryRow] = []
    private var rowBytes = 0

    /// Waits until the node lets the query start.
    init(_ assignment: WorkerAssignment, node: NodeConnection) {
        self.node = node
        (byteLimit, passByteLimit) = (assignment.query.limits.bytes, assignment.settings.bytes)
        readings = assignment.topics.map { _ in WorkerReport.Reading() }
        allowance = node.receive(RowAllowance.init(decoding:))
        nextReport = LinkClock.now() + Self.interval
    }

    /// Sends a report if one is due. SQLite calls this regularly.
    func tick() {
        if LinkClock.now() >= nextReport { report(.running) }
    }

    /// Counts processed bytes, and calls ``tick()`` after each MiB. Call it in loops over messages or text.
    ///
    /// - Parameter work: the approximate number of bytes processed since the last call.
    func step(_ work: Int = 1_024) {
        uncheckedWork += work
        guard uncheckedWork >= 1 << 20 else { return }
        uncheckedWork = 0
        tick()
    }

    /// Counts a message that the query reads.
    func count(_ topic: Int, bytes: Int) throws(QueryStop) {
        readings[topic].messages += 1
        readings[topic].bytes += UInt64(bytes)
        bytesRead += bytes
        passBytes += bytes
        if let byteLimit, bytesRead > byteLimit { throw .limit(.bytes(byteLimit)) }
        if passBytes > passByteLimit { throw .limit(.bytes(passByteLimit)) }
    }

    /// Adds a row to the result.
    ///
    /// It must measure the row as ``QueryJob`` does. Otherwise a report could overflow the chunk, and the remaining
    /// rows would wait in the node without counting toward the query's memory.
    func append(_ row: QueryRow, nameBytes: Int) {
        rows.append(row)
        rowBytes += row.sizeInChunk + nameBytes
        if rows.count >= allowance.rows || rowBytes >= allowance.bytes { report(.running) }
    }

    /// Reports that the statement has produced all its rows. For a live query, this call blocks until the statement
    /// must run again. For any other query, it never returns.
    func reportEndOfPass() {
        report(.passEnded)
        passBytes = 0
    }

    /// Reports why the query has stopped.
    func fail(_ stop: QueryStop) {
        switch stop {
        case .limit(.bytes(let limit)): report(.readLimit(limit))
        case .refusal(let refusal): report(.failed(refusal.sentence))
        // Nothing to report: these two cases are detected by the node, never by the worker.
        case .limit, .cancelled: break
        }
    }

    private func report(_ state: WorkerReport.State) {
        node.send(.report(WorkerReport(rows: rows, readings: readings, state: state)))
        (rows, rowBytes) = ([], 0)
        allowance = node.receive(RowAllowance.init(decoding:))
        nextReport = LinkClock.now() + Self.interval
    }
}
