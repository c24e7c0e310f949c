import Model

/// Gives traces a read-only view of the event loop's state.
protocol LoopViewSource: AnyObject { var view: LoopView { get } }

/// Handles requests from operators: status reports, counts of the cluster's clients, and traces.
///
/// A client can request the status once or subscribe to it. Each event loop collects the status once per second and
/// sends the same report to all of its subscribers.
package final class MonitoringHandler {
    private let context: ShardContext
    private var monitoring: Monitoring
    private var censusWalks = CensusWalks()
    /// Set once, after all components of the shard have been created.
    unowned var viewSource: (any LoopViewSource)!

    package init(context: ShardContext) {
        self.context = context
        monitoring = Monitoring(location: context.location)
    }

    /// Whether any trace needs events from this loop.
    var isTracing: Bool { monitoring.isTracing }

    private var view: LoopView { viewSource.view }

    func askForReport(
        _ command: Command, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = context.sessions[sessionIndex].connection
        if case .cluster = command { return ask(.cluster(connection, reference), connection, &turn) }
        if let refusal = context.access.monitoringRefusal(for: context.sessions[sessionIndex].principal) {
            return turn.refuse(refusal, connection, reference)
        }
        guard case .followFigures = command else { return ask(.figures(connection, reference), connection, &turn) }
        turn.answer(.followingFigures, connection, reference)
        monitoring.followFigures(connection, &turn)
    }

    private func ask(_ purpose: ReadPurpose, _ connection: ConnectionID, _ turn: inout Turn) {
        let id = turn.newRead(for: purpose)
        if let sessionIndex = context.sessions.index(of: connection) { context.sessions[sessionIndex].deferReply() }
        turn.emit(.report(id))
    }

    private func answerWithReport(
        _ result: Result<StatusReport, Refusal>, _ connection: ConnectionID, _ reference: RequestReference,
        _ turn: inout Turn, reply: (StatusReport) -> Reply
    ) {
        guard context.sessions.index(of: connection) != nil else { return }
        context.sessions.completeDeferredReply(of: connection)
        switch result {
        case .success(let report): turn.answer(reply(report), connection, reference)
        case .failure(let refusal): turn.refuse(refusal, connection, reference)
        }
    }

    func startTrace(
        _ command: Command.Trace, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let (connection, principal) = (
            context.sessions[sessionIndex].connection, context.sessions[sessionIndex].principal
        )
        let subject = command.subject
        let action = AuditedAction(
            .trace, on: subject.user ?? subject.topic?.text ?? "",
            subject.user == nil ? "a topic" : subject.topic.map { "a user, in \($0)" } ?? "a user")
        if let refusal = context.access.monitoringRefusal(for: principal) ?? monitoring.traces.refusal(of: command) {
            return context.refuse(action, refusal, reference, sessionIndex, &turn)
        }
        context.record(action, sessionIndex, &turn)
        monitoring.traces.start(command, connection, reference, &turn)
    }

    /// Reports the results of a batch of publishes to the running traces.
    ///
    /// This method must not be inlined. Inlining would add a large `LoopView` to the stack frames of the code that
    /// publishes and delivers messages. The same applies to the other `trace` methods on that path.
    @inline(never) func trace(_ batch: PublishBatch, _ results: [Result<Receipt, Refusal>], _ turn: inout Turn) {
        monitoring.watches.trace(batch, results, view, &turn)
    }

    @inline(never) func trace(_ item: Sequenced, _ message: Message, _ topic: TopicIndex, _ turn: inout Turn) {
        guard monitoring.watches.includes(message.topic) else { return }
        monitoring.watches.trace(item, message, topic, view, &turn)
    }

    func startCensus(_ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let connection = context.sessions[sessionIndex].connection
        if let refusal = context.access.monitoringRefusal(for: context.sessions[sessionIndex].principal) {
            return turn.refuse(refusal, connection, reference)
        }
        let nodes = [context.location.origin.node] + context.peers.reachable
        guard let number = monitoring.startCensus(asking: nodes, connection, reference, &turn) else {
            return turn.refuse(.rateLimited, connection, reference)
        }
        context.sessions[sessionIndex].deferReply()
        context.sendToAllLoops(
            .census(RequestID(origin: context.location.origin, loop: context.location.loop, number: number)), &turn)
    }

    func answerCensus(_ id: RequestID, _ turn: inout Turn) {
        context.forwardToOtherLoops(.census(id), &turn)
        guard context.topics.followedCount <= CensusReport.topicLimit else { return censusWalks.start(id, &turn) }
        sendCensusReport(id, subscribers: context.topics.followerCounts, isLast: true, &turn)
    }

    /// Sends the next part of this loop's answer to one census.
    func censusWalksAreDue(_ turn: inout Turn) {
        guard let part = censusWalks.nextPart(of: context.topics, &turn) else { return }
        sendCensusReport(part.id, subscribers: part.subscribers, isLast: part.isLast, &turn)
    }

    private func sendCensusReport(_ id: RequestID, subscribers: [TopicName: UInt64], isLast: Bool, _ turn: inout Turn) {
        // The receiver reads the names of the users only from the last report.
        let (names, count): ([String], Int) = isLast ? context.sessions.users : ([], 0)
        let users = UserList(origin: context.location.origin, loop: context.location.loop, names: names, count: count)
        var report = CensusReport(id: id, users: users, loops: context.location.loops)
        report.subscribers = subscribers
        if isLast { report.clients = UInt64(context.sessions.clientCount) }
        turn.emit(.peerMessage(.counted(report), to: id.origin.node, loop: id.loop))
    }

    /// Handles the result of a `.report` effect: the status of the node and the cluster.
    func reported(_ id: ReadID, _ result: Result<StatusReport, Refusal>, _ turn: inout Turn) {
        switch turn.removePendingRead(of: id) {
        case .cluster(let connection, let reference):
            guard let sessionIndex = context.sessions.index(of: connection) else { return }
            let mayMonitor = context.access.monitoringRefusal(for: context.sessions[sessionIndex].principal) == nil
            answerWithReport(result, connection, reference, &turn) {
                .cluster(mayMonitor ? $0.cluster : $0.cluster.withoutPositions)
            }
        case .figures(let connection, let reference):
            answerWithReport(result, connection, reference, &turn) { .figures($0) }
        case .followedFigures: monitoring.figuresReported(result, context.sessions, &turn)
        case .trace(let number): monitoring.traces.membersReported(number, result, view, &turn)
        case .resolve, .follow, .history, .row, .retained, .removal, .describe, .presence, .group, .groupRecords,
            .consumer, .consumerRecords, .numbered, .bookmark, nil:
            break
        }
    }

    /// The most recently refused subscriptions of a connection, newest first.
    func refusedSubscriptions(of connection: ConnectionID) -> [RefusedSubscription] {
        monitoring.watches.refusals.newest(SessionSummary.refusalLimit, of: connection)
    }

    /// Stops sending metrics and traces to a session if it has lost the permission to monitor.
    func checkAccess(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        monitoring.checkAccess(of: context.sessions[sessionIndex], context.access, &turn)
    }

    // MARK: Calls that are passed on to `Monitoring`

    /// Stops sending metrics and traces to a connection that is closing.
    func closed(_ connection: ConnectionID, _ turn: inout Turn) { monitoring.closed(connection, &turn) }

    func figuresAreDue(_ turn: inout Turn) { monitoring.figuresAreDue(&turn) }

    func censusReported(_ report: CensusReport, _ turn: inout Turn) {
        monitoring.censusReported(report, &context.sessions, &turn)
    }

    /// Handles the timeout of a census (a count of the cluster's clients).
    func censusIsDue(_ number: UInt64, _ turn: inout Turn) { monitoring.censusIsDue(number, &context.sessions, &turn) }

    /// Renews each trace, so that the other event loops keep sending its events. Also tells each trace's client which
    /// of the traced messages have not reached every node.
    func renewTraces(_ turn: inout Turn) { monitoring.traces.renew(&turn) }

    /// Handles trace events sent by an event loop on this or another node.
    func collectTrace(_ report: TraceReport, _ turn: inout Turn) { monitoring.traces.collect(report, view, &turn) }

    /// Called when the client can receive more events.
    func drained(_ connection: ConnectionID, _ turn: inout Turn) { monitoring.traces.drained(connection, &turn) }

    /// Handles a request to report events for a trace.
    func watch(_ order: TraceOrder, _ turn: inout Turn) { monitoring.watches.watch(order, view, &turn) }

    /// Stops sending events to the traces that have expired. To stay active, a trace must resend its ``TraceOrder``
    /// regularly.
    func endExpiredOrders(_ turn: inout Turn) { monitoring.watches.endExpiredOrders(&turn) }

    /// Remembers that a subscription was refused, and reports it to traces.
    func noteRefusal(of filter: TopicFilter, _ refusal: Refusal, _ session: Session, _ turn: inout Turn) {
        monitoring.watches.noteRefusal(of: filter, refusal, session, &turn)
    }

    /// Tells the other nodes who is connected to this event loop, if that has changed.
    func shareUsers(_ turn: inout Turn) { monitoring.watches.shareUsers(context.sessions, with: context.peers, &turn) }

    /// Remembers who is connected to an event loop of another node.
    func noteUsers(_ list: UserList) { monitoring.watches.noteUsers(list) }

    /// Pings the clients that were sent traced messages. A client's answer proves that it has read those messages.
    func receiptsAreDue(_ turn: inout Turn) { monitoring.watches.receiptsAreDue(&turn) }

    /// Handles the result of a `.ping` effect: the client has answered the ping.
    func pingAnswered(_ connection: ConnectionID, _ number: UInt64, _ turn: inout Turn) {
        monitoring.watches.pingAnswered(connection, number, &turn)
    }

    /// Handles the result of a `.measureOutput` effect: how much output is queued for a client.
    func outputMeasured(_ connection: ConnectionID, _ state: OutputState, _ turn: inout Turn) {
        monitoring.watches.outputMeasured(connection, state, &turn)
    }

    /// Traces a read from the log by a session that is catching up. `items` are the messages that were read. `gaps` are
    /// the ranges of messages that the session has missed.
    func trace(
        _ items: some Collection<Sequenced>, _ gaps: [Gap] = [], fromLogTo sessionIndex: SessionIndex,
        _ topic: TopicIndex, _ turn: inout Turn
    ) { monitoring.watches.trace(items, gaps, fromLogTo: sessionIndex, topic, view, &turn) }

    /// Reports which member of a group receives a message.
    func trace(_ work: GroupDelivery, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        monitoring.watches.trace(work, sessionIndex, topic, view, &turn)
    }

    /// Reports that the connection of a subscriber has closed.
    func traceEnd(_ end: SessionEnd, _ sessionIndex: SessionIndex, _ turn: inout Turn) {
        monitoring.watches.traceEnd(end, sessionIndex, view, &turn)
    }
}
