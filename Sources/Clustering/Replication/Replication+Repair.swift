import Model

// Requests missing records from peers, in cases where the records would not arrive without a request.
extension Replication {
    /// A hash of this node's synced positions. It covers only the processes that are not pushing their records to this
    /// node, such as processes that have ended. If two nodes have different hashes, they exchange their positions to
    /// find out which records to request.
    func digest(at now: MonotonicTime) -> UInt64 {
        let hashes = syncedRecords.vector.digest { !isPushed($0, at: now) }
        return hashes.reduce(0) { ($0 &* 31) &+ $1 }
    }

    /// Whether the process `origin` pushes its records to this node, so that this node need not request them. True if
    /// `origin` is the current process of a reachable peer that has sent something recently. Also true for this node's
    /// own process.
    private func isPushed(_ origin: Origin, at now: MonotonicTime) -> Bool {
        if origin == own { return true }
        guard let index = index(of: origin.node) else { return false }
        let lane = lanes[index]
        return lane.epoch == origin.epoch && lane.isReachable && now - lane.lastHeard < settings.stallInterval
    }

    /// Pulls all records that a reachable peer has and this node lacks. The records of one origin (the process that
    /// wrote them) are pulled from one peer at a time.
    mutating func pullRecords(in turn: inout ReplicationTurn) {
        var held: VersionVector?
        // Start with a different peer each time. Otherwise, a peer that sends nothing could get every pull, and the
        // other peers would never be asked.
        let first = Int(truncatingIfNeeded: counters.pulls % UInt64(max(1, lanes.count)))
        let rotated = Array(lanes.indices.dropFirst(first)) + lanes.indices.prefix(first)
        for index in rotated where lanes[index].isReachable {
            guard lanes[index].acceptsItems(settings) else { continue }
            for origin in lanes[index].known.origins where !pulls.isPulling(origin) && !isPushed(origin, at: turn.now) {
                if held == nil { held = turn.ledger.vector }
                let theirs = lanes[index].known.positions(of: origin)
                var ours = held!.positions(of: origin)
                if ours.isEmpty { ours = [UInt64](repeating: 0, count: Slot.count) }
                guard zip(theirs, ours).contains(where: { $0 > $1 }) else { continue }
                pulls.startPull(origin, from: lanes[index].peer, at: turn.now)
                counters.pulls += 1
                lanes[index].append(.pull(origin, after: ours))
            }
        }
    }

    /// Requests records from peers, because this node's log is damaged and the records may be missing from it.
    package mutating func repair(_ runs: [AbsentRange], in turn: inout ReplicationTurn) {
        repairs.add(runs, at: turn.now)
        advanceRepairs(in: &turn)
        flush(in: &turn)
    }

    /// Passes recovered records to the log, reports finished requests, and sends the next ones.
    mutating func advanceRepairs(in turn: inout ReplicationTurn) {
        guard !repairs.isEmpty else { return }
        let recovered = repairs.drainRecovered()
        if !recovered.isEmpty { restore(recovered, in: &turn) }
        let others = possibleHolders(turn.ledger)
        let outcomes = repairs.removeCompleted(
            // If this node is configured to join a cluster but has met no peer yet, pass nil: the holders are unknown.
            holders: others.isEmpty && settings.minimumMembers > 1 ? nil : others,
            reachable: others.filter { index(of: $0).map { canRepair(lanes[$0]) } ?? false },
            timeout: settings.repairReportDelay, at: turn.now)
        for (run, outcome) in outcomes { turn.effects.append(.resolve(run, outcome)) }
        for index in lanes.indices {
            let lane = lanes[index]
            repairs.expire(
                lane.peer, isReachable: lane.isReachable, timeout: settings.repairTimeout, at: turn.now)
            guard canRepair(lane), lane.epoch != nil, lane.acceptsItems(settings),
                let run = repairs.next(for: lane.peer, at: turn.now)
            else { continue }
            counters.repairRequests += 1
            lanes[index].append(.repair(run))
        }
    }

    private func restore(_ records: [Record], in turn: inout ReplicationTurn) {
        turn.effects.append(.repair(records))
        // Recovered metadata records must also reach the registry (the cluster metadata in memory). But the sequencer
        // would ignore them, because it has seen their positions before. So set their positions to 0. The sequencer
        // then merges them like the records of a snapshot.
        let registryChanges = records.filter { $0.slot == .system }.map {
            Record(origin: $0.origin, slot: .system, position: 0, time: $0.time, seen: 0, body: $0.body)
        }
        // Also pass recovered table rows to the sequencer, so that the next write to a row builds on the row's newest
        // version. Rows keep their positions, because the sequencer merges a row even if it has seen it before.
        let rows = records.filter { $0.message?.key != nil }
        if !(registryChanges + rows).isEmpty { _ = turn.ledger.admit(registryChanges + rows) }
    }

    /// All other nodes that may have records: the cluster members, and the nodes that wrote any known record. The
    /// member list alone is not enough, because the list is stored in the damaged log and may be incomplete.
    private func possibleHolders(_ ledger: any ReplicaLedger) -> [NodeID] {
        let registry = ledger.registry
        var holders = Set(registry.members.keys).union(ledger.vector.entries.map(\.origin.node))
        holders.remove(own.node)
        return holders.filter { registry.departed[$0] == nil }.sorted()
    }

    /// Whether a peer is reachable and supports repair requests.
    private func canRepair(_ lane: Lane) -> Bool { lane.isReachable && lane.version >= WireVersions.repairs }
}
