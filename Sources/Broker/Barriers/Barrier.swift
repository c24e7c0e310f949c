import DequeModule
import Model

/// Lets requests wait until replication has reached a goal, such as "this node has all writes of its peers".
///
/// The barrier works in rounds, one at a time. A round sends a ``PositionProbe`` to each peer. If it succeeds, it
/// releases all requests that arrived before it began. Raft's *read index* works in the same way (Ongaro's
/// dissertation, §6.4). ``Barriers`` decides which requests need a barrier.
struct Barrier {
    /// What is true when a round has succeeded.
    enum Goal: CaseIterable {
        /// Every peer has been told that the round's tables get private rows. See ``Announcements``.
        case peersExpectPrivateRows
        /// This node has every record that a peer had when the round began.
        case thisNodeIsCurrent
        /// Every node has every record that any node had when the round began.
        case allNodesAreCurrent
    }

    /// What a successful round has achieved for its tables.
    struct Announcements {
        /// The tables in which every peer expects private rows.
        var confirmed: [TopicGeneration] = []
        /// The tables that some peer does not have.
        var missing: [TopicGeneration] = []
    }

    /// A round fails after this time. It is longer than the wait for a dead peer (8 s).
    static let timeout = Duration.seconds(10)
    /// An unanswered probe is repeated after this time. Replication does not resend probes or their answers.
    private static let resendInterval = Duration.milliseconds(500)
    /// The time between two checks of the positions. It doubles after each check.
    private static let checkInterval = Duration.milliseconds(1)...Duration.milliseconds(64)
    /// The pause after a round with missing tables, whose connections will ask again at once.
    private static let pauseAfterMissing = Duration.milliseconds(10)

    private let goal: Goal
    private var round: Round?
    /// The connections that wait for a later round, oldest first, and the tables that they want to announce.
    private var queue = Deque<(connection: ConnectionID, table: TopicGeneration?)>()
    /// The connections in `queue` that are still open.
    private var queued: Set<ConnectionID> = []
    /// When the last successful round began.
    private var lastSuccess: Arrival?
    /// When the last failed round ended, as an ``Arrival/number``.
    private var lastFailure: UInt64 = 0
    private var earliestStart = MonotonicTime.zero
    /// The ``Ledger/skipCount`` of each node, as last seen before the current probes were sent. Zeros are left out.
    private var skipCounts: [NodeID: UInt64] = [:]

    private struct Round {
        var id: RequestID
        let start: Arrival
        let startTime: MonotonicTime
        /// The runs whose records the round waits for.
        let origins: [Origin]
        var connections: Set<ConnectionID> = []
        var tables: [TopicGeneration] = []
        /// For each node, its run and the records that this run had when it first answered.
        var targets: [NodeID: (run: Origin, positions: VersionVector)] = [:]
        /// The latest answer of each peer.
        var reported: [NodeID: PositionReport] = [:]
        /// When each unanswered probe was sent.
        var probed: [NodeID: MonotonicTime] = [:]
        var interval = checkInterval.lowerBound
    }

    init(_ goal: Goal) { self.goal = goal }

    /// Whether a round has succeeded that began after `arrival`, and after the record `lastWrite` was written.
    func hasSucceeded(since arrival: Arrival, covering lastWrite: UInt64) -> Bool {
        lastSuccess?.follows(arrival, andRecord: lastWrite) == true
    }

    /// Whether a round has failed after `arrival`.
    func hasFailed(since arrival: Arrival) -> Bool { lastFailure > arrival.number }

    /// How long the current round has lasted; zero if there is none.
    func duration(at now: MonotonicTime) -> Duration { round.map { now - $0.startTime } ?? .zero }

    /// Lets a connection wait for a round. It gets `.retryRequests` when the round ends.
    ///
    /// - Parameters:
    ///   - arrival: nil if the request has just arrived.
    ///   - lastWrite: the local sequence number of a record that the round must cover.
    ///   - table: a table that the round must announce.
    mutating func enqueue(
        _ connection: ConnectionID, arrival: Arrival?, covering lastWrite: UInt64, announcing table: TopicGeneration?,
        _ turn: inout Turn
    ) {
        if let arrival, round?.start.follows(arrival, andRecord: lastWrite) == true,
            table.map({ round?.tables.contains($0) == true }) ?? true
        {
            round?.connections.insert(connection)
            return
        }
        if queued.insert(connection).inserted { queue.append((connection, table)) }
        if round == nil { turn.schedule(.barrier(goal), at: earliestStart) }
    }

    /// Stops tracking a closed connection.
    mutating func remove(_ connection: ConnectionID) {
        queued.remove(connection)
        round?.connections.remove(connection)
    }

    /// Asks all peers again. Call it when a peer has appeared, because it may be a new run of a node that has already
    /// answered.
    mutating func discardAnswers() {
        round?.reported = [:]
        round?.probed = [:]
    }

    /// Notes a peer's answer. Returns false if it does not belong to the current round.
    mutating func record(_ report: PositionReport) -> Bool {
        guard round?.id == report.id else { return false }
        let node = report.origin.node
        if round?.targets[node]?.run != report.origin { round?.targets[node] = (report.origin, report.positions) }
        round?.reported[node] = report
        round?.probed[node] = nil
        return true
    }

    /// Starts a round if connections are waiting, ends it if possible, and otherwise probes the peers.
    ///
    /// - Parameters:
    ///   - awaited: the peers that take part.
    ///   - runs: the runs of other nodes whose records a new round waits for.
    /// - Returns: nil if no round has ended.
    mutating func advance(
        awaiting awaited: Set<NodeID>, covering runs: [Origin], _ context: ShardContext, _ turn: inout Turn
    )
        -> Announcements?
    {
        if round == nil { startRound(covering: runs, context, &turn) }
        if let result = endRoundIfDone(awaiting: awaited, context.ledger, &turn) { return result }
        guard var current = round.take() else { return nil }
        let now = turn.now.monotonic
        let probe = PositionProbe(id: current.id, origins: current.origins, tables: current.tables)
        for node in pendingPeers(of: current, among: awaited) {
            if let sent = current.probed[node], now - sent < Self.resendInterval { continue }
            current.probed[node] = now
            turn.emit(.peerMessage(.positionProbe(probe), to: node, loop: 0))
        }
        turn.schedule(.barrier(goal), at: now + current.interval)
        current.interval = min(current.interval * 2, Self.checkInterval.upperBound)
        round = current
        return nil
    }

    /// Ends the current round if it has reached its goal or its timeout.
    ///
    /// - Returns: nil if no round has ended.
    mutating func endRoundIfDone(awaiting awaited: Set<NodeID>, _ ledger: any Ledger, _ turn: inout Turn)
        -> Announcements?
    {
        guard let current = round else { return nil }
        var hasSucceeded = pendingPeers(of: current, among: awaited).isEmpty
        if hasSucceeded, goal != .peersExpectPrivateRows {
            let target = target(of: current, among: awaited)
            hasSucceeded =
                ledger.positions(of: target.origins).covers(target) && !repeatIfSkipped(among: awaited, ledger, &turn)
        }
        guard hasSucceeded || turn.now.monotonic - current.startTime >= Self.timeout else { return nil }
        if hasSucceeded { lastSuccess = current.start } else { lastFailure = turn.nextNumber() }
        round = nil
        for connection in current.connections.sorted() { turn.emit(.retryRequests(connection)) }
        var result = Announcements()
        for table in current.tables where hasSucceeded {
            let isConfirmed = awaited.allSatisfy { current.reported[$0]?.tables.contains(table) == true }
            if isConfirmed { result.confirmed.append(table) } else { result.missing.append(table) }
        }
        if !result.missing.isEmpty { earliestStart = turn.now.monotonic + Self.pauseAfterMissing }
        turn.schedule(.barrier(goal), at: queue.isEmpty ? .distantFuture : earliestStart)
        return result
    }

    /// Asks all peers again if a node that must be current has skipped records. Returns whether it did.
    ///
    /// A node that is far behind skips a row's version that has been overwritten. It then lacks the row until the newer
    /// version arrives, which may have been written after the peers answered.
    private mutating func repeatIfSkipped(among awaited: Set<NodeID>, _ ledger: any Ledger, _ turn: inout Turn) -> Bool
    {
        guard var current = round else { return false }
        var counts: [NodeID: UInt64] = [ledger.origin.node: ledger.skipCount]
        if goal == .allNodesAreCurrent {
            for node in awaited { counts[node] = current.reported[node]?.skipCount }
        }
        counts = counts.filter { $0.value > 0 }
        guard exchange(&skipCounts, with: counts) != counts else { return false }
        current.id = RequestID(origin: current.id.origin, loop: current.id.loop, number: turn.nextNumber())
        current.targets = [ledger.origin.node: (ledger.origin, ledger.positions(of: current.origins))]
        (current.reported, current.probed) = ([:], [:])
        round = current
        return true
    }

    private mutating func startRound(covering runs: [Origin], _ context: ShardContext, _ turn: inout Turn) {
        let own = context.ledger.origin
        let start = Arrival(sequence: context.ledger.lastSequence, number: turn.nextNumber())
        var next = Round(
            id: RequestID(origin: own, loop: context.location.loop, number: start.number), start: start,
            startTime: turn.now.monotonic, origins: goal == .peersExpectPrivateRows ? [] : runs + [own])
        while next.tables.count < PositionProbe.tableLimit, let (connection, table) = queue.popFirst() {
            guard queued.remove(connection) != nil else { continue }
            next.connections.insert(connection)
            if let table, !next.tables.contains(table) { next.tables.append(table) }
        }
        next.targets[own.node] = (own, context.ledger.positions(of: next.origins))
        round = next.connections.isEmpty ? nil : next
    }

    /// The peers that have not answered, or that must catch up and answer again. The result is sorted.
    private func pendingPeers(of round: Round, among awaited: Set<NodeID>) -> [NodeID] {
        var needed = VersionVector()
        if goal == .allNodesAreCurrent { needed = target(of: round, among: awaited).restricted(to: round.origins) }
        return awaited.filter { round.reported[$0]?.positions.covers(needed) != true }.sorted()
    }

    /// The records that the round waits for. The answer of a peer that has died is left out, because some of its
    /// records may never arrive.
    private func target(of round: Round, among awaited: Set<NodeID>) -> VersionVector {
        var target = VersionVector()
        for (node, first) in round.targets where awaited.contains(node) || node == round.id.origin.node {
            target.merge(first.positions)
        }
        return target
    }
}
