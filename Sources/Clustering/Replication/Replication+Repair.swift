import Model

// Requests missing records that no peer is going to push to this node.
extension Replication {
    /// A hash of this node's record counts. There are counts for each process that has exited or is unreachable. They
    /// say how many of the process's records are on this node's disk.
    ///
    /// Peers compare their hashes to detect missing records. If the hashes differ, the peers exchange the counts.
    func digest(at now: MonotonicTime) -> UInt64 {
        let hashes = syncedRecords.vector.digest { !isPushed($0, at: now) }
        return hashes.reduce(0) { ($0 &* 31) &+ $1 }
    }

    /// Whether this node gets new records from the process `origin` without asking for them. This is true in two cases:
    ///
    /// - `origin` is this process.
    /// - `origin` is the current process of a reachable peer, and that peer has sent something recently.
    private func isPushed(_ origin: Origin, at now: MonotonicTime) -> Bool {
        if origin == own { return true }
        guard let index = index(of: origin.node) else { return false }
        let lane = lanes[index]
        return lane.epoch == origin.epoch && lane.isReachable && now - lane.lastHeard < settings.stallInterval
    }

    /// Requests the records that a reachable peer has and this node lacks. Records from the same origin are requested
    /// from only one peer at a time.
    mutating func pullRecords(in turn: inout ReplicationTurn) {
        var held: VersionVector?
        // Start with a different peer each time. Otherwise, this node might keep asking a peer that sends nothing, and
        // never ask the others.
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
                if lanes[index].registryTarget.isUnavailable(origin), isAwaited(origin, held: held!) { continue }
                pulls.startPull(origin, from: lanes[index].peer, at: turn.now)
                counters.pulls += 1
                lanes[index].append(.pull(origin, after: ours))
            }
        }
    }

    /// Whether a peer that can be asked now may still deliver registry records of `origin`. Each such peer must get its
    /// turn, because a starting node waits for its answer.
    private func isAwaited(_ origin: Origin, held: VersionVector) -> Bool {
        lanes.contains { lane in
            lane.isReachable && !lane.isSilent && lane.room(settings) > 0
                && lane.registryTarget.awaits(origin, held: held)
        }
    }

    /// Asks the peers for the records in `runs`. This node may have lost them, because its log is damaged.
    package mutating func repair(_ runs: [AbsentRange], in turn: inout ReplicationTurn) {
        repairs.add(runs, at: turn.now)
        checkRepairs(in: &turn)
        flush(in: &turn)
    }

    /// Checks the next requests for timeouts and for changes of the members. Then continues the repair.
    mutating func checkRepairs(in turn: inout ReplicationTurn) {
        guard !repairs.isEmpty else { return }
        lastCheckStep = turn.now
        advanceRepairs(checking: repairs.nextToCheck(settings.checksPerStep), in: &turn)
    }

    /// Continues the repair of this node's log. Gives the log the records that peers have sent, and tells it which
    /// repairs have ended. Then asks the peers for more of the missing records.
    ///
    /// - Parameter runs: the requests to check, in addition to those that a record or an answer may have completed.
    mutating func advanceRepairs(checking runs: [AbsentRange] = [], in turn: inout ReplicationTurn) {
        guard !repairs.isEmpty else { return }
        let recovered = repairs.drainRecovered()
        if !recovered.isEmpty { restore(recovered, in: &turn) }
        resolveRepairs(among: repairs.drainChanged() + runs, in: &turn)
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

    /// Tells the log which of these repairs have ended, or are waiting for unreachable nodes.
    private mutating func resolveRepairs(among runs: [AbsentRange], in turn: inout ReplicationTurn) {
        guard !runs.isEmpty else { return }
        let others = possibleHolders(turn.ledger)
        let outcomes = repairs.removeCompleted(
            among: runs,
            // Nil means "unknown". If this node expects peers but has not met any yet, it cannot know which nodes have
            // the records.
            holders: others.isEmpty && settings.minimumMembers > 1 ? nil : others,
            reachable: others.filter { index(of: $0).map { canRepair(lanes[$0]) } ?? false },
            timeout: settings.repairReportDelay, at: turn.now)
        for (run, outcome) in outcomes { turn.effects.append(.resolve(run, outcome)) }
    }

    private func restore(_ records: [Record], in turn: inout ReplicationTurn) {
        turn.effects.append(.repair(records))
        // Pass recovered metadata records to the sequencer, so that it updates the metadata in memory. The sequencer
        // would normally drop these records as duplicates. To prevent that, give each record the position 0. This marks
        // the record as part of a snapshot, and the sequencer always merges snapshot records.
        let registryChanges = records.filter { $0.slot == .system }.map {
            Record(origin: $0.origin, slot: .system, position: 0, time: $0.time, seen: 0, body: $0.body)
        }
        // Also pass recovered table rows to the sequencer, so that later writes build on each row's newest version.
        // Unlike the records above, rows do not need the position 0: the sequencer merges a row even if it is a
        // duplicate.
        let rows = records.filter { $0.message?.key != nil }
        if !(registryChanges + rows).isEmpty { _ = turn.ledger.admit(registryChanges + rows) }
    }

    /// All other nodes that may have records: the cluster members, plus every node that wrote a known record. The
    /// member list alone may be incomplete, because it is stored in the damaged log.
    private func possibleHolders(_ ledger: any ReplicaLedger) -> [NodeID] {
        let roster = ledger.roster
        var holders = Set(roster.members.keys).union(ledger.vector.entries.map(\.origin.node))
        holders.remove(own.node)
        return holders.filter { roster.departed[$0] == nil }.sorted()
    }

    /// Whether a peer is reachable and supports repair requests.
    private func canRepair(_ lane: Lane) -> Bool { lane.isReachable && lane.version >= WireVersions.repairs }
}
