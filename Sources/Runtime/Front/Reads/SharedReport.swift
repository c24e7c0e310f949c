import Broker
import Model

/// Lets several requests for the node's status share one report, so that a loop collects only one report at a time.
///
/// A request that arrives while a report is being collected waits for the next report. The answer is therefore never
/// older than the request.
struct SharedReport {
    /// Once this many requests wait for the next report, each connection may add only ``reserve`` more.
    private static let limit = 16_384
    private static let reserve = 4

    private var current: ArraySlice<ReadID> = []
    private var next: [ReadID] = []
    /// Whether a report is being collected or sent to its requesters.
    private var isActive = false
    /// How many of each connection's requests in `next` came after the limit was reached.
    private var reserveUse: [ConnectionID: Int] = [:]

    /// Queues a request. Returns false if there is no room for it.
    ///
    /// - Parameter connection: nil for the node's own requests, which always have room.
    mutating func add(_ id: ReadID, from connection: ConnectionID?) -> Bool {
        if next.count >= Self.limit, let connection {
            guard reserveUse[connection, default: 0] < Self.reserve else { return false }
            reserveUse[connection, default: 0] += 1
        }
        next.append(id)
        return true
    }

    /// Returns true if the caller must now collect a report: requests are waiting, and all earlier ones are answered.
    mutating func startIfDue() -> Bool {
        guard !isActive, !next.isEmpty else { return false }
        isActive = true
        current = next[...]
        (next, reserveUse) = ([], [:])
        return true
    }

    /// Removes and returns the oldest request for the current report. Call this until it returns nil.
    mutating func popRequest() -> ReadID? {
        if let id = current.popFirst() { return id }
        (current, isActive) = ([], false)
        return nil
    }
}
