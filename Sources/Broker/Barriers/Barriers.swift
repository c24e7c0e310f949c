import Model

/// Delays the requests that would expose private data if a node lagged behind. Any client can cause such a lag, just by
/// writing a lot.
///
/// | request | risk | waits until |
/// |---|---|---|
/// | a write without `readers` | it inherits outdated readers, or none | this node is current |
/// | the first write with `readers` | peers do not know that the rule above applies | the peers expect private rows |
/// | a deletion in a private table | it loses against an earlier write of its row | this node is current |
/// | a mask that adds readers | they read data that a lagging node has not removed yet | all nodes are current |
///
/// The first rule applies only to tables that have or expect private rows. Tables that require readers need neither of
/// the first two. No request waits for a peer that has been given up, so both sides of a partition go on.
final class Barriers {
    /// If a round lasts this long, its senders count as delayed (``DelayedPublishers``).
    private static let noticeableDelay = Duration.milliseconds(500)

    private let context: ShardContext
    private let authorizer: Authorizer
    private var announcing = Barrier(.peersExpectPrivateRows)
    private var thisNode = Barrier(.thisNodeIsCurrent)
    private var allNodes = Barrier(.allNodesAreCurrent)
    /// The peers that may be serving clients.
    private var awaited: Set<NodeID> = []
    private var runs = RecentRuns()
    private var tables = AnnouncedTables()
    /// The last table in this batch that expects no private rows. Asking the ledger takes a lock, so the answer is
    /// reused. If the table is announced during the batch, its private row is newer than the batch's requests.
    private var publicTable: TopicGeneration?

    /// What happens to a request.
    enum Verdict {
        case run
        /// The request runs, but its client gets this refusal.
        case runInDoubt(Refusal)
        case wait
        case refuse(Refusal)
    }

    /// What a request waits for.
    private struct Need {
        let goal: Barrier.Goal
        var table: TopicGeneration?
        /// The local sequence number of the session's last write. It may have arrived in the same batch as the request.
        var lastWrite: UInt64 = 0
    }

    init(context: ShardContext, authorizer: Authorizer) {
        self.context = context
        self.authorizer = authorizer
    }

    private subscript(goal: Barrier.Goal) -> Barrier {
        _read {
            switch goal {
            case .peersExpectPrivateRows: yield announcing
            case .thisNodeIsCurrent: yield thisNode
            case .allNodesAreCurrent: yield allNodes
            }
        }
        _modify {
            switch goal {
            case .peersExpectPrivateRows: yield &announcing
            case .thisNodeIsCurrent: yield &thisNode
            case .allNodesAreCurrent: yield &allNodes
            }
        }
    }

    // MARK: Requests

    /// Call this before each batch of requests.
    func beginBatch() { publicTable = nil }

    /// A quick check for publishes. If it is false, ``admit(_:_:arrival:mayWait:_:)`` is not needed.
    func mayDelay(_ write: Command.Publish, to topic: TopicIndex) -> Bool {
        guard !awaited.isEmpty, context.topics[topic].definition.kind == .table else { return false }
        return hasPrivateMask(topic) || need(forReadersOf: write, to: topic) != nil
    }

    /// Decides whether a command may run now. If it must wait, this method starts the work that it waits for.
    ///
    /// - Parameters:
    ///   - arrival: nil if the command has just arrived.
    ///   - mayWait: whether the caller can retry the command later.
    func admit(_ command: Command, _ sessionIndex: SessionIndex, arrival: Arrival?, mayWait: Bool, _ turn: inout Turn)
        -> Verdict
    {
        guard !awaited.isEmpty, let need = need(of: command, sessionIndex, at: turn.now) else { return .run }
        // A private write must not be refused: a later write without readers would then create a public row.
        func fail(_ refusal: Refusal) -> Verdict { need.table == nil ? .refuse(refusal) : .runInDoubt(refusal) }
        let missingTime: Duration = need.table.map { tables.missingTime(of: $0, at: turn.now.monotonic) } ?? .zero
        if let arrival {
            if self[need.goal].hasSucceeded(since: arrival, covering: need.lastWrite) {
                if need.table == nil { return .run }
                if missingTime >= Barrier.timeout { return fail(Self.refusal(for: need.goal)) }
            }
            if self[need.goal].hasFailed(since: arrival) { return fail(Self.refusal(for: need.goal)) }
        }
        guard mayWait else { return fail(Self.refusal(for: need.goal)) }
        // A node that refuses writes cannot catch up either.
        if let reason = context.ledger.unavailableReason { return fail(.unavailable(reason)) }
        let (connection, sender) = (context.sessions[sessionIndex].connection, context.sessions[sessionIndex].sender)
        self[need.goal].enqueue(connection, arrival: arrival, covering: need.lastWrite, announcing: need.table, &turn)
        if max(missingTime, self[need.goal].duration(at: turn.now.monotonic)) >= Self.noticeableDelay {
            context.delayedPublishers.publishWaited(on: sender, at: turn.now.monotonic)
        }
        return .wait
    }

    private func need(of command: Command, _ sessionIndex: SessionIndex, at now: Now) -> Need? {
        switch command {
        case .publish(let publish):
            guard let topic = context.topics.index(of: publish.topic), mayDelay(publish, to: topic),
                applies(to: .write, topic, sessionIndex, at: now)
            else { return nil }
            if hasPrivateMask(topic), RowMessage.isDeletion(publish) { return Need(goal: .thisNodeIsCurrent) }
            return need(forReadersOf: publish, to: topic)
        case .changeTopic(let name, _, let permission?):
            guard let topic = context.topics.index(of: name),
                permission.addsReaders(to: context.topics[topic].definition.settings.permission),
                applies(to: .manage, topic, sessionIndex, at: now)
            else { return nil }
            return Need(goal: .allNodesAreCurrent, lastWrite: context.sessions[sessionIndex].lastWrite)
        default: return nil
        }
    }

    private func hasPrivateMask(_ topic: TopicIndex) -> Bool {
        context.topics[topic].definition.settings.permission.isPrivate
    }

    private func need(forReadersOf write: Command.Publish, to topic: TopicIndex) -> Need? {
        let name = context.topics[topic].name
        let table = TopicGeneration(name: name, generation: context.topics[topic].definition.generation)
        let need: Need
        switch write.readers {
        case .changed(nil): return nil
        case .changed:
            guard !tables.isConfirmed(table) else { return nil }
            need = Need(goal: .peersExpectPrivateRows, table: table)
        case .kept:
            guard context.topics[topic].isRestricted || expectsPrivateRows(in: table) else { return nil }
            need = Need(goal: .thisNodeIsCurrent)
        }
        return context.access.requiresReaders(in: name) ? nil : need
    }

    private func expectsPrivateRows(in table: TopicGeneration) -> Bool {
        guard table != publicTable else { return false }
        if context.ledger.expectsPrivateRows(in: table) { return true }
        publicTable = table
        return false
    }

    /// Whether an action goes through a barrier. One without permission does not, because a wait would reveal the
    /// topic. Older nodes do not answer probes.
    private func applies(to action: AccessAction, _ topic: TopicIndex, _ sessionIndex: SessionIndex, at now: Now)
        -> Bool
    {
        guard context.ledger.lowestWireVersion >= WireVersions.barriers,
            authorizer.admitRequest(sessionIndex, at: now) == nil
        else { return false }
        let (definition, principal) = (context.topics[topic].definition, context.sessions[sessionIndex].principal)
        return context.access.refusal(of: action, on: definition.name, definition, for: principal) == nil
    }

    private static func refusal(for goal: Barrier.Goal) -> Refusal {
        switch goal {
        case .peersExpectPrivateRows:
            .unavailable(
                "the row was written, but a slow node may not know that the table has private rows: "
                    + "repeat the write until it succeeds, and send \"readers\" until then")
        case .thisNodeIsCurrent:
            .unavailable(
                "the row was not changed, because this node may not have its latest version and readers: try again")
        case .allNodesAreCurrent:
            .unavailable(
                "the topic was not changed, because a slow node could show removed data to the new readers: "
                    + "try again")
        }
    }

    // MARK: Events

    /// Handles the deadline of a barrier.
    func advance(_ goal: Barrier.Goal, _ turn: inout Turn) {
        let now = turn.now.monotonic
        note(self[goal].advance(awaiting: awaited, covering: runs.all(at: now), context, &turn), at: now)
    }

    /// Handles a peer's answer to a probe.
    func record(_ report: PositionReport, _ turn: inout Turn) {
        for goal in Barrier.Goal.allCases where self[goal].record(report) {
            note(self[goal].endRoundIfDone(awaiting: awaited, context.ledger, &turn), at: turn.now.monotonic)
        }
    }

    private func note(_ result: Barrier.Announcements?, at now: MonotonicTime) {
        guard let result else { return }
        for table in result.confirmed { tables.confirm(table) }
        for table in result.missing { tables.markMissing(table, at: now) }
    }

    /// Call this after the context's peers have changed.
    func peersChanged(at now: MonotonicTime) {
        let hasNewRun = runs.update(live: context.peers.runs, at: now)
        let previous = exchange(&awaited, with: context.peers.possiblyServing)
        guard hasNewRun || !awaited.isSubset(of: previous) else { return }
        tables.discardConfirmations()
        for goal in Barrier.Goal.allCases { self[goal].discardAnswers() }
    }

    func closed(_ connection: ConnectionID) {
        for goal in Barrier.Goal.allCases { self[goal].remove(connection) }
    }
}

extension PermissionMask {
    /// Whether this mask lets somebody read whom `old` does not.
    fileprivate func addsReaders(to old: PermissionMask) -> Bool {
        old.isPrivate
            && [(guest, old.guest), (owner, old.owner), (group, old.group)].contains { new, old in
                new.contains(.read) && !old.contains(.read)
            }
    }
}
