import Model

/// Tracks the running pulls. A pull is a request to a peer for the records of one origin (the process that wrote them).
///
/// Normally, an origin pushes its records itself. A pull is needed when the origin has ended or is unreachable. Each
/// origin is pulled from one peer at a time.
package struct RecordPulls {
    private struct Pull {
        let holder: NodeID
        /// When the pull last delivered a record, or when it started.
        var lastRecord: MonotonicTime
        var hasBroughtRecords = false
    }

    private var pulls: [Origin: Pull] = [:]

    package init() {}

    /// Whether this node is pulling the records of an origin (the process that wrote them).
    package func isPulling(_ origin: Origin) -> Bool { pulls[origin] != nil }

    /// Starts to pull the records of an origin (the process that wrote them) from a peer.
    package mutating func startPull(_ origin: Origin, from holder: NodeID, at now: MonotonicTime) {
        pulls[origin] = Pull(holder: holder, lastRecord: now)
    }

    /// Notes that a new record of an origin has arrived.
    package mutating func progressed(_ origin: Origin, at now: MonotonicTime) {
        guard pulls[origin] != nil else { return }
        pulls[origin]!.lastRecord = now
        pulls[origin]!.hasBroughtRecords = true
    }

    /// Called when a peer has sent everything that it has for a pull (a request for records). If the peer sent new
    /// records, the pull ends now. Otherwise it ends after `pause`, so that this node does not ask the next peer
    /// immediately.
    ///
    /// - Returns: whether the pull has ended.
    package mutating func finished(
        _ origin: Origin, by holder: NodeID, pause: Duration, timeout: Duration, at now: MonotonicTime
    ) -> Bool {
        guard let pull = pulls[origin], pull.holder == holder else { return false }
        if pull.hasBroughtRecords {
            pulls[origin] = nil
            return true
        }
        pulls[origin]!.lastRecord = now + pause + (.zero - timeout)
        return false
    }

    /// Ends all pulls from a peer, so that other peers are asked.
    package mutating func end(from holder: NodeID) { pulls = pulls.filter { $0.value.holder != holder } }

    /// Ends the pulls that have delivered no records for `timeout`.
    package mutating func expire(after timeout: Duration, at now: MonotonicTime) {
        pulls = pulls.filter { now - $0.value.lastRecord < timeout }
    }
}
