import Model

// Passes a read-only view of the shard's state (``LoopView``) to the code that traces messages.
//
// The two `trace` methods are never inlined. Otherwise, the view would enlarge the stack frames of publishing and live
// delivery.

extension Shard {
    var view: LoopView {
        LoopView(
            location: location, access: access, peers: peers, sessions: sessions, topics: topics,
            subscriptions: subscriptions, memberships: memberships, consumers: consumers,
            isHidden: { self.visibility(of: $0, $1, $2) == .hidden })
    }

    func startTrace(
        _ command: Command.Trace, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let (connection, principal) = (sessions[sessionIndex].connection, sessions[sessionIndex].principal)
        let subject = command.subject
        let action = AuditedAction(
            .trace, on: subject.user ?? subject.topic?.text ?? "",
            subject.user == nil ? "a topic" : subject.topic.map { "a user, in \($0)" } ?? "a user")
        if let refusal = access.monitoringRefusal(for: principal) ?? monitoring.traces.refusal(of: command) {
            return refuse(action, refusal, reference, sessionIndex, &turn)
        }
        record(action, sessionIndex, &turn)
        monitoring.traces.start(command, connection, reference, &turn)
    }

    /// Tells the other nodes who is connected to this event loop, if that has changed.
    package func shareUsers(at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        monitoring.watches.shareUsers(sessions, with: peers, &turn)
    }

    /// Handles the result of a `.ping` effect: the client has answered the ping.
    package func pingAnswered(
        _ connection: ConnectionID, _ number: UInt64, at now: Now, into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        monitoring.watches.pingAnswered(connection, number, &turn)
    }

    /// Handles the result of a `.measureOutput` effect: how much output is queued for a client.
    package func outputMeasured(
        _ connection: ConnectionID, _ state: OutputState, at now: Now, into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        monitoring.watches.outputMeasured(connection, state, &turn)
    }

    @inline(never)
    func trace(_ batch: PublishBatch, _ results: [Result<Receipt, Refusal>], _ turn: inout Turn) {
        monitoring.watches.trace(batch, results, view, &turn)
    }

    @inline(never)
    func trace(_ item: Sequenced, _ message: Message, _ topic: TopicIndex, _ turn: inout Turn) {
        guard monitoring.watches.includes(message.topic) else { return }
        monitoring.watches.trace(item, message, topic, view, &turn)
    }
}
