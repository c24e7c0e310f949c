import Broker

/// Lets several requests for the node's status share one report, so that a loop collects only one report at a time.
///
/// A request that arrives while a report is being collected waits for the next report. The answer is therefore never
/// older than the request.
struct SharedReport {
    private var current: ArraySlice<ReadID> = []
    private var next: [ReadID] = []
    /// Whether a report is being collected or sent to its requesters.
    private var isActive = false

    mutating func add(_ id: ReadID) { next.append(id) }

    /// Returns true if the caller must now collect a report: requests are waiting, and all earlier ones are answered.
    mutating func startIfDue() -> Bool {
        guard !isActive, !next.isEmpty else { return false }
        isActive = true
        current = next[...]
        next = []
        return true
    }

    /// Removes and returns the oldest request for the current report. Call this until it returns nil.
    mutating func popRequest() -> ReadID? {
        if let id = current.popFirst() { return id }
        (current, isActive) = ([], false)
        return nil
    }
}
