import Broker

/// Lets several requests for the node's status share one report, so that a loop collects only one report at a time.
///
/// A request that arrives while a report is being collected waits for the next report. The answer is therefore never
/// older than the request.
struct SharedReport {
    private var current: [ReadID] = []
    private var next: [ReadID] = []

    mutating func add(_ id: ReadID) { next.append(id) }

    /// Returns true if the caller must now collect a report: requests are waiting, and no report is in flight.
    mutating func startIfDue() -> Bool {
        guard current.isEmpty, !next.isEmpty else { return false }
        current = next
        next = []
        return true
    }

    /// Marks the current status report as complete, and returns the requests that were waiting for it.
    mutating func reportArrived() -> [ReadID] {
        defer { current = [] }
        return current
    }
}
