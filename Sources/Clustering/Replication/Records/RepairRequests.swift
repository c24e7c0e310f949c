import Model

/// Recovers records from peers when this node's own copies are damaged.
///
/// Each peer is asked for one range at a time. A request ends when all its records have arrived, or when every node
/// that may have them has answered.
///
/// Recovered records are written directly to the log. They bypass the sequencer, which has seen them before and would
/// drop them as duplicates.
package struct RepairRequests {
    private var requests: [AbsentRange: RepairRequest] = [:]
    /// The keys of `requests`, in the order in which they are requested and checked.
    private var order = NumberedList<AbsentRange>()
    /// Finds the keys of `requests` that a record or an answer belongs to.
    private var index = RangeIndex()
    /// The requests that a record or an answer may have completed since they were last checked.
    private var changed: Set<AbsentRange> = []
    private var progress: [NodeID: Progress] = [:]
    /// Records that have arrived but were not passed to the log yet.
    private var recovered: [Record] = []
    /// For each peer, the range of records that this node has asked it for. `at` is when the request was sent, or when
    /// the peer last delivered a missing record.
    private var asked: [NodeID: (run: AbsentRange, at: MonotonicTime)] = [:]

    /// How far one peer has got in `order`.
    private struct Progress {
        /// The number of the first request that was never considered for the peer.
        var next: UInt64 = 0
        /// The earlier requests that the peer may not have answered fully. A request is only passed over while another
        /// peer is asked for it, so there are about as many as there are peers.
        var open: [AbsentRange] = []
    }

    package init() {}

    /// How many ranges are being requested.
    package var count: Int { requests.count }

    /// Whether no range is being requested.
    package var isEmpty: Bool { requests.isEmpty }

    /// Whether a round of checks has started and is not finished.
    var isChecking: Bool { !isEmpty && order.isInRound }

    /// Returns the next requests to check. Starts a new round if the last one is finished.
    package mutating func nextToCheck(_ limit: Int) -> [AbsentRange] { order.nextInRound(limit) }

    /// Returns the requests that a record or an answer may have completed since the last call, oldest first.
    package mutating func drainChanged() -> [AbsentRange] {
        defer { changed = [] }
        return changed.compactMap { requests[$0] }.sorted { $0.number < $1.number }.map(\.run)
    }

    /// Adds a request for each range of lost records. A range that was already requested starts over.
    package mutating func add(_ runs: [AbsentRange], at now: MonotonicTime) {
        for run in runs {
            remove(run)
            requests[run] = RepairRequest(run, number: order.append(run), since: now)
            index.insert(run)
        }
        order.extendRound()
    }

    private mutating func remove(_ run: AbsentRange) {
        guard let request = requests.removeValue(forKey: run) else { return }
        order.remove(request.number)
        index.remove(run)
        for peer in Array(progress.keys) { progress[peer]?.open.removeAll { $0 == run } }
    }

    /// Keeps `record` if it is needed to repair this node's log. The caller later gets the record from
    /// ``drainRecovered()`` and writes it to the log.
    ///
    /// - Returns: whether the record was kept.
    package mutating func keepIfMissing(_ record: Record, from peer: NodeID, at now: MonotonicTime) -> Bool {
        guard !isEmpty else { return false }
        var isMissing = false
        let place = AbsentRange(origin: record.origin, slot: record.slot, from: record.position, to: record.position)
        for run in index.overlapping(place) {
            guard requests[run]?.recovered(record.position) == true else { continue }
            isMissing = true
            if requests[run]?.pieces.isEmpty == true { changed.insert(run) }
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
        for overlapping in index.overlapping(run) {
            requests[overlapping]?.answered(run, by: peer)
            changed.insert(overlapping)
        }
    }

    /// Forgets the requests sent to a peer, and the peer's answers. Call it when the peer restarts, because it may then
    /// have different records. Also call it when the peer is removed from the cluster.
    package mutating func forget(_ peer: NodeID) {
        asked[peer] = nil
        progress[peer] = nil
        for position in requests.values.indices { requests.values[position].forgetAnswers(of: peer) }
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
    ///   - runs: the requests to check.
    ///   - holders: all other nodes that may have records; nil if this node does not know which nodes to ask.
    ///   - reachable: the nodes in `holders` that can answer now.
    package mutating func removeCompleted(
        among runs: [AbsentRange], holders: [NodeID]?, reachable: [NodeID], timeout: Duration, at now: MonotonicTime
    ) -> [(run: AbsentRange, outcome: RepairOutcome)] {
        var outcomes: [(run: AbsentRange, outcome: RepairOutcome)] = []
        for run in runs {
            guard let request = requests[run] else { continue }
            let isOpen = holders.map { request.isOpen(for: $0) } ?? !request.pieces.isEmpty
            guard isOpen else {
                remove(run)
                outcomes.append((run, .answered))
                continue
            }
            if !request.isUnavailable, now - request.since >= timeout, !request.isOpen(for: reachable) {
                requests[run]?.isUnavailable = true
                outcomes.append((run, .unavailable))
            }
        }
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
        var current = progress[peer] ?? Progress()
        defer { progress[peer] = current }
        current.open.removeAll { requests[$0]?.next(for: peer) == nil }
        for key in current.open {
            if let run = ask(peer, for: key, at: now) { return run }
        }
        while let entry = order.first(from: current.next) {
            current.next = entry.number + 1
            current.open.append(entry.element)
            if let run = ask(peer, for: entry.element, at: now) { return run }
        }
        return nil
    }

    /// Marks the next range of one request as requested from `peer`, and returns it. Returns nil if there is none, or
    /// if another peer is being asked for it.
    private mutating func ask(_ peer: NodeID, for key: AbsentRange, at now: MonotonicTime) -> AbsentRange? {
        guard let run = requests[key]?.next(for: peer), !asked.values.contains(where: { $0.run == run }) else {
            return nil
        }
        asked[peer] = (run, now)
        return run
    }
}
