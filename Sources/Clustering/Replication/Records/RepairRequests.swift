import Model

/// Recovers records from peers when this node's own copies are damaged.
///
/// Each peer is asked for one range at a time. A request ends when all its records have arrived, or when every node
/// that may have them has answered.
///
/// Recovered records are written directly to the log. They bypass the sequencer, which has seen them before and would
/// drop them as duplicates.
package struct RepairRequests {
    private var requests: [RepairRequest] = []
    /// Records that have arrived but were not passed to the log yet.
    private var recovered: [Record] = []
    /// For each peer, the range of records that this node has asked it for. `at` is when the request was sent, or when
    /// the peer last delivered a missing record.
    private var asked: [NodeID: (run: AbsentRange, at: MonotonicTime)] = [:]

    package init() {}

    /// How many ranges are being requested.
    package var count: Int { requests.count }

    /// Whether no range is being requested.
    package var isEmpty: Bool { requests.isEmpty }

    /// Adds a request for each range of lost records. A range that was already requested starts over.
    package mutating func add(_ runs: [AbsentRange], at now: MonotonicTime) {
        for run in runs {
            requests.removeAll { $0.run == run }
            requests.append(RepairRequest(run, since: now))
        }
    }

    /// Keeps `record` if it is needed to repair this node's log. The caller later gets the record from
    /// ``drainRecovered()`` and writes it to the log.
    ///
    /// - Returns: whether the record was kept.
    package mutating func keepIfMissing(_ record: Record, from peer: NodeID, at now: MonotonicTime) -> Bool {
        var isMissing = false
        for index in requests.indices where requests[index].run.holds(record) {
            if requests[index].recovered(record.position) { isMissing = true }
        }
        guard isMissing else { return false }
        asked[peer]?.at = now
        recovered.append(record)
        return true
    }

    /// Notes that a peer has finished answering the request for a range: the peer has no more records in that range.
    package mutating func answered(_ run: AbsentRange, by peer: NodeID) {
        guard asked[peer]?.run == run else { return }
        asked[peer] = nil
        for index in requests.indices
        where requests[index].run.origin == run.origin && requests[index].run.slot == run.slot {
            requests[index].answered(run, by: peer)
        }
    }

    /// Forgets the requests sent to a peer, and the peer's answers. Call it when the peer restarts, because it may then
    /// have different records. Also call it when the peer is removed from the cluster.
    package mutating func forget(_ peer: NodeID) {
        asked[peer] = nil
        for index in requests.indices { requests[index].forgetAnswers(of: peer) }
    }

    /// Removes and returns the records that have arrived.
    package mutating func drainRecovered() -> [Record] {
        defer { recovered = [] }
        return recovered
    }

    /// Removes the repair requests that are complete, which means that every node that may have the lost records has
    /// answered.
    ///
    /// A request that waits only for unreachable nodes is not removed. But once it is older than `timeout`, this method
    /// reports its records as unavailable.
    ///
    /// - Parameters:
    ///   - holders: all other nodes that may have records; nil if this node does not know which nodes to ask.
    ///   - reachable: the nodes in `holders` that can answer now.
    package mutating func removeCompleted(
        holders: [NodeID]?, reachable: [NodeID], timeout: Duration, at now: MonotonicTime
    ) -> [(run: AbsentRange, outcome: RepairOutcome)] {
        var outcomes: [(run: AbsentRange, outcome: RepairOutcome)] = []
        var open: [RepairRequest] = []
        for var request in requests {
            let isOpen = holders.map { request.isOpen(for: $0) } ?? !request.pieces.isEmpty
            guard isOpen else {
                outcomes.append((request.run, .answered))
                continue
            }
            if !request.isUnavailable, now - request.since >= timeout, !request.isOpen(for: reachable) {
                request.isUnavailable = true
                outcomes.append((request.run, .unavailable))
            }
            open.append(request)
        }
        requests = open
        return outcomes
    }

    /// Stops waiting for an answer from `peer` in two cases: the peer is unreachable, or `timeout` has passed since the
    /// peer last made progress on the request.
    package mutating func expire(_ peer: NodeID, isReachable: Bool, timeout: Duration, at now: MonotonicTime) {
        if let last = asked[peer], now - last.at >= timeout || !isReachable { asked[peer] = nil }
    }

    /// Returns the next range to request from a peer, and marks the range as requested. Skips ranges that are currently
    /// requested from another peer.
    ///
    /// Returns nil if no range is left, or if the peer has not answered the previous request yet.
    package mutating func next(for peer: NodeID, at now: MonotonicTime) -> AbsentRange? {
        guard asked[peer] == nil else { return nil }
        for request in requests {
            guard let run = request.next(for: peer), !asked.values.contains(where: { $0.run == run }) else { continue }
            asked[peer] = (run, now)
            return run
        }
        return nil
    }
}
