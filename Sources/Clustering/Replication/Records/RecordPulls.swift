import Model

/// Tracks this node's open pulls. A *pull* asks a peer for its copies of records that another process wrote.
///
/// Normally, each process sends its own records to the other nodes. If the writer has exited or is unreachable, this
/// node must pull the records instead. For each such writer, this node asks one peer at a time.
package struct RecordPulls {
    private struct Pull {
        let holder: NodeID
        /// When the last requested record arrived. Until the first one arrives, this is when the pull started.
        var lastRecord: MonotonicTime
        var hasBroughtRecords = false
    }

    private var pulls: [Origin: Pull] = [:]

    package init() {}

    /// Whether no pull is open.
    var isEmpty: Bool { pulls.isEmpty }

    /// Whether this node is currently asking a peer for the records that the process `origin` wrote.
    package func isPulling(_ origin: Origin) -> Bool { pulls[origin] != nil }

    /// Notes that this node is now asking the peer `holder` for the records that the process `origin` wrote.
    package mutating func startPull(_ origin: Origin, from holder: NodeID, at now: MonotonicTime) {
        pulls[origin] = Pull(holder: holder, lastRecord: now)
    }

    /// Notes that a new record written by the process `origin` has arrived.
    package mutating func progressed(_ origin: Origin, at now: MonotonicTime) {
        guard let index = pulls.index(forKey: origin) else { return }
        pulls.values[index].lastRecord = now
        pulls.values[index].hasBroughtRecords = true
    }

    /// Called when the peer `holder` has finished answering a request for records. If the answer had new records, this
    /// method closes the request. Otherwise the request stays open for the duration `pause`, which keeps this node from
    /// asking again at once.
    ///
    /// - Returns: whether the request was closed.
    package mutating func finished(
        _ origin: Origin, by holder: NodeID, pause: Duration, timeout: Duration, at now: MonotonicTime
    ) -> Bool {
        guard let pull = pulls[origin], pull.holder == holder else { return false }
        if pull.hasBroughtRecords {
            pulls[origin] = nil
            return true
        }
        pulls[origin]?.lastRecord = now + pause + (.zero - timeout)
        return false
    }

    /// Gives up on all requests for records that were sent to the peer `holder`. This node can then ask other peers for
    /// the records.
    package mutating func end(from holder: NodeID) { pulls = pulls.filter { $0.value.holder != holder } }

    /// Gives up on stalled requests. A request is stalled if no record has arrived for it during the last `timeout`.
    package mutating func expire(after timeout: Duration, at now: MonotonicTime) {
        pulls = pulls.filter { now - $0.value.lastRecord < timeout }
    }
}
