import Broker

/// Lets a loop's requests for the node's status share reports, so that the loop has only one report in flight.
///
/// A request that arrives meanwhile waits for the next report. So no answer is older than its request.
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

    /// Ends the report in flight, and returns the requests that it answers.
    mutating func reportArrived() -> [ReadID] {
        defer { current = [] }
        return current
    }
}
