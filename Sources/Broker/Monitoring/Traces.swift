import Model

/// Manages the traces that operators on this event loop have started. A trace shows an operator what happens to
/// messages across the cluster.
///
/// For each trace, this loop sends a ``TraceOrder`` to the loops of every node, and sends it again every two seconds.
/// Those loops send back reports (see ``TraceWatches``), and this loop forwards the reports to the operator.
package struct Traces {
    /// The maximum number of traces that a loop collects.
    private static let limit = 10
    /// How often this loop renews each trace on the other loops, and checks the trace for missing messages.
    private static let interval: Duration = .seconds(2)

    private let location: ShardLocation
    private var traces: [UInt64: Trace] = [:]

    init(location: ShardLocation) { self.location = location }

    var isEmpty: Bool { traces.isEmpty }

    /// Returns the reason why a trace cannot be started; nil if it can.
    package func refusal(of command: Command.Trace) -> Refusal? {
        let subject = command.subject
        guard subject.topic != nil || command.follows && subject.user?.isEmpty == false else {
            return .invalidMessage("specify a topic or a user to trace")
        }
        guard command.follows || subject.topic?.exact != nil else {
            return .invalidMessage("a trace needs a single topic: \"\(subject.topic!)\" is a wildcard")
        }
        return traces.count < Self.limit ? nil : .traceLimit(Self.limit)
    }

    package mutating func start(
        _ command: Command.Trace, _ connection: ConnectionID, _ reference: RequestReference, _ turn: inout Turn
    ) {
        let number = turn.nextNumber()
        traces[number] = Trace(command, connection, reference, at: turn.now)
        askForMembers(number, &turn)
        if traces.count == 1 { turn.schedule(.traces, at: turn.now.monotonic + Self.interval) }
    }

    /// Ends the traces of a connection that is closing.
    mutating func closed(_ connection: ConnectionID, _ turn: inout Turn) {
        guard !traces.isEmpty else { return }
        for number in traces.keys.sorted() where traces[number]?.connection == connection {
            endTrace(number, &turn)
        }
    }

    /// Ends the traces of a session that has lost the permission to monitor.
    mutating func revoke(_ connection: ConnectionID, because refusal: Refusal, _ turn: inout Turn) {
        for number in traces.keys.sorted() where traces[number]?.connection == connection {
            turn.refuse(refusal, connection, traces[existing: number].reference)
            endTrace(number, &turn)
        }
    }

    private mutating func endTrace(_ number: UInt64, _ turn: inout Turn) {
        guard let trace = traces.removeValue(forKey: number) else { return }
        if traces.isEmpty { turn.cancel(.traces) }
        guard trace.command.follows else { return }
        for node in trace.answers.keys.sorted() {
            order(number, trace, node, explains: false, follows: false, &turn)
        }
    }

    private func order(
        _ number: UInt64, _ trace: Trace, _ node: NodeID, explains: Bool, follows: Bool,
        _ turn: inout Turn
    ) {
        let order = TraceOrder(
            id: TraceID(origin: location.origin, loop: location.loop, number: number), subject: trace.command.subject,
            explains: explains, follows: follows, isForNode: true)
        turn.emit(.peerMessage(.trace(order), to: node, loop: 0))
    }

    private func askForMembers(_ number: UInt64, _ turn: inout Turn) {
        let id = turn.newRead(for: .trace(number))
        turn.emit(.report(id))
    }

    /// Renews each trace, so that it does not expire on the other event loops. If a traced message has not reached some
    /// node yet, tells the operator. If there is nothing to report, the operator gets an empty reply as a keepalive.
    package mutating func renew(_ turn: inout Turn) {
        for number in traces.keys.sorted() {
            askForMembers(number, &turn)
            sendEvents(of: number, isDue: true, &turn)
        }
        if !traces.isEmpty { turn.schedule(.traces, at: turn.now.monotonic + Self.interval) }
    }

    /// Continues a trace once the list of cluster members has arrived: asks every reachable node to send events.
    mutating func membersReported(
        _ number: UInt64, _ result: Result<StatusReport, Refusal>, _ loop: LoopView, _ turn: inout Turn
    ) {
        guard var trace = traces[number] else { return }
        let own = location.origin.node
        var reached = [own]
        if case .success(let report) = result {
            trace.members[own] = (report.cluster.node, nil, 0)
            for member in report.cluster.members where member.state != "left" {
                guard let id = NodeID(member.id), id != own else { continue }
                let (problem, before) = (member.problem, trace.members[id]?.problem)
                trace.members[id] = (member.name, problem, member.lag ?? 0)
                // If the trace follows a user, wait for the live nodes to answer before reporting a failed node. The
                // user may turn out to be connected to a live node.
                if problem != before, trace.isReady || trace.command.subject.user == nil {
                    trace.append([nodeEvent(id, trace, loop, at: turn.now)])
                }
                if problem == nil {
                    reached.append(id)
                } else {
                    trace.answers[id] = nil
                    trace.append(cutOff(id, &trace, loop, at: turn.now))
                }
            }
        }
        for node in reached {
            let isNew = trace.answers[node] == nil
            if isNew { trace.answers[node] = (0, []) }
            if isNew || trace.command.follows {
                order(number, trace, node, explains: isNew, follows: trace.command.follows, &turn)
            }
        }
        reportMissing(&trace, loop, at: turn.now)
        traces[number] = trace
        markReadyIfAnswered(number, loop, &turn)
        sendEvents(of: number, &turn)
    }

    /// Reports that a node is unreachable (and since when), or that it is reachable again.
    private func nodeEvent(_ id: NodeID, _ trace: Trace, _ loop: LoopView, at now: Now) -> TraceEvent {
        let (name, problem, _) = trace.members[id] ?? (id.description, nil, 0)
        guard let problem else {
            var event = TraceEvent(.node, at: now.wall, node: name)
            event.reason = "can be reached again"
            return event
        }
        var event = TraceEvent(.node, at: loop.peers.lostSince[id] ?? now.wall, node: name)
        let consequence =
            trace.command.subject.user != nil && trace.hasFoundUser
            ? "the user is connected to another node" : "its subscribers get no messages from this node"
        event.reason = "\(problem): \(consequence)"
        return event
    }

    /// Called when the node `id` can no longer be reached. Returns one trace event for each subscriber on that node.
    private func cutOff(_ id: NodeID, _ trace: inout Trace, _ loop: LoopView, at now: Now) -> [TraceEvent] {
        let (name, problem, _) = trace.members[id] ?? (id.description, nil, 0)
        return trace.removeClients(of: id).map { client in
            var event = TraceEvent(
                .subscriber, at: loop.peers.lostSince[id] ?? now.wall, node: name,
                topic: trace.command.subject.topic?.exact)
            (event.client, event.outcome) = (client, .unreachable)
            event.reason = "its node \(problem ?? "cannot be reached")"
            return event
        }
    }

    /// Reports messages that have not arrived at a node in time.
    private func reportMissing(_ trace: inout Trace, _ loop: LoopView, at now: Now) {
        for journey in trace.newlyOverdueMessages(at: now.monotonic) {
            guard loop.isOnDisk(journey.topic) else { continue }
            for (id, member) in trace.members.sorted(by: { $0.key < $1.key }) where !journey.reached.contains(id) {
                trace.append([missing(journey.message, journey.topic, at: member, now)])
            }
        }
    }

    /// Handles trace events sent by an event loop on this or another node.
    mutating func collect(_ report: TraceReport, _ loop: LoopView, _ turn: inout Turn) {
        guard report.id.origin == location.origin, var trace = traces[report.id.number],
            let sessionIndex = loop.sessions.index(of: trace.connection)
        else { return }
        for event in report.events {
            var event = event
            let about = NodeID(event.node) ?? report.node
            if about != report.node, noteFormerUsers(event, of: about, &trace) { continue }
            event.node = trace.members[about]?.name ?? event.node
            if !showsContent(of: event, in: trace, to: loop.sessions[sessionIndex].principal, loop) {
                event.data = []
                // Together with the outcome, the filters would reveal facts about the message's content.
                if event.outcome == .filtered { event.reason = "it gets only messages that match its filters" }
            }
            trace.append([event])
            note(event, from: report.node, &trace, loop, at: turn.now)
        }
        trace.leaveOut(report.leftOut)
        if report.loops > 0, trace.answers[report.node] != nil {
            trace.answers[report.node]!.loops = report.loops
            trace.answers[report.node]!.answered.insert(report.loop)
        }
        traces[report.id.number] = trace
        markReadyIfAnswered(report.id.number, loop, &turn)
        sendEvents(of: report.id.number, &turn)
    }

    /// Whether the operator may see an event's payload and the subscriber's filters. The permissions of a new topic do
    /// not apply to the messages of a deleted topic with the same name.
    private func showsContent(of event: TraceEvent, in trace: Trace, to principal: Principal, _ loop: LoopView) -> Bool
    {
        guard let name = event.topic, let topic = loop.topics[name]?.definition, loop.mayRead(name, principal) else {
            return false
        }
        guard let message = event.message else { return event.data.isEmpty }
        return loop.access.isAdmin(principal) || !trace.mayPrecede(message, topic)
    }

    private func note(_ event: TraceEvent, from node: NodeID, _ trace: inout Trace, _ loop: LoopView, at now: Now) {
        switch event.kind {
        case .subscriber:
            trace.hasFoundUser = true
            if let client = event.client { trace.note(client, at: node) }
        case .delivery: if let client = event.client { trace.note(client, at: node) }
        case .closed: if let client = event.client { trace.forget(client, at: node) }
        case .published, .arrived:
            guard let message = event.message, let topic = event.topic,
                trace.note(message, topic, at: node, now.monotonic), loop.isOnDisk(topic)
            else { return }
            // A node that is down or unreachable cannot get the message. Report at once that the message is missing on
            // that node.
            for (id, member) in trace.members.sorted(by: { $0.key < $1.key }) where member.problem != nil {
                trace.excuse(id, from: message)
                trace.append([missing(message, topic, at: member, now)])
            }
        case .refused, .missing, .more, .subscriptionRefused, .node, .topic, .leftOut, .ready: break
        }
    }

    /// Handles a report about the users who were connected to `node`. The report comes from another node, because
    /// `node` is unreachable.
    ///
    /// - Returns: true if the event should be hidden from the operator.
    private func noteFormerUsers(_ event: TraceEvent, of node: NodeID, _ trace: inout Trace) -> Bool {
        if event.kind == .closed {
            trace.formerNodes[node] = trace.formerNodes[node] == true || event.outcome == .unreachable
            return true
        }
        // Several nodes may report which users were connected to the unreachable node. Show only the first report.
        return trace.members[node]?.problem == nil || !trace.describedNodes.insert(node).inserted
    }

    private func missing(
        _ message: Stamp, _ topic: TopicName, at member: (name: String, problem: String?, lag: UInt64), _ now: Now
    ) -> TraceEvent {
        var event = TraceEvent(.missing, at: now.wall, node: member.name, topic: topic, message: message)
        event.reason = member.problem ?? "has not received it yet, and is \(member.lag) records behind this node"
        return event
    }

    /// Marks a trace as ready when all nodes have answered, or after a timeout. Reports the nodes that have not
    /// answered.
    private mutating func markReadyIfAnswered(_ number: UInt64, _ loop: LoopView, _ turn: inout Turn) {
        guard var trace = traces[number], !trace.isReady, !trace.answers.isEmpty,
            trace.isAnswered || turn.now.monotonic >= trace.answersDue
        else { return }
        let own = trace.members[location.origin.node]?.name ?? location.origin.node.description
        for (node, answer) in trace.answers.sorted(by: { $0.key < $1.key })
        where answer.loops == 0 || answer.answered.count < answer.loops {
            var event = TraceEvent(.node, at: turn.now.wall, node: trace.members[node]?.name ?? node.description)
            event.reason = "has not answered: it is busy, or its version does not support traces"
            trace.append([event])
        }
        if let name = trace.command.subject.topic?.exact {
            if loop.topics.index(of: name) == nil {
                var event = TraceEvent(.topic, at: turn.now.wall, node: own, topic: name)
                let near = loop.topics.names.near(name).map { "\"\($0)\"" }.joined(separator: " or ")
                event.reason = "the topic does not exist" + (near.isEmpty ? "" : ": did you mean \(near)?")
                trace.append([event])
            }
        }
        if trace.command.subject.user != nil {
            for (id, member) in trace.members.sorted(by: { $0.key < $1.key }) where member.problem != nil {
                trace.append([nodeEvent(id, trace, loop, at: turn.now)])
            }
            if !trace.hasFoundUser { trace.append([absence(trace, loop, at: turn.now)]) }
        }
        trace.append([TraceEvent(.ready, at: turn.now.wall, node: own)])
        trace.isReady = true
        traces[number] = trace
    }

    /// Reports that the traced user is not connected to any reachable node. For each unreachable node, the report says
    /// whether the user was connected to that node before it became unreachable.
    private func absence(_ trace: Trace, _ loop: LoopView, at now: Now) -> TraceEvent {
        let subject = trace.command.subject
        var event = TraceEvent(.subscriber, at: now.wall, node: "", topic: subject.topic?.exact)
        event.client = TraceEvent.Client(user: subject.user ?? "", session: "")
        event.outcome = .absent
        event.reason = "the user is not connected to any node that has answered"
        for (id, member) in trace.members.sorted(by: { $0.key < $1.key }) {
            guard let problem = member.problem else { continue }
            switch trace.formerNodes[id] {
            case true?:
                event.node = member.name
                event.outcome = .unreachable
                event.time = loop.peers.lostSince[id] ?? now.wall
                event.reason += "; it was connected to \(member.name), which \(problem)"
            case false?: event.reason += "; it was not connected to \(member.name), which \(problem)"
            case nil:
                event.reason += "; it is unknown whether it was connected to \(member.name), which \(problem)"
            }
        }
        if let absentee = trace.command.absentee, let name = subject.topic?.exact,
            let topic = loop.topics.index(of: name),
            let obstacle = loop.access.obstacle(
                to: .read, name, loop.topics.readDefinition(of: loop.topics[topic]), for: absentee)
        {
            event.reason += "; it could not read the topic: \(obstacle)"
        }
        return event
    }

    /// Called when the client can receive more events.
    mutating func drained(_ connection: ConnectionID, _ turn: inout Turn) {
        guard !traces.isEmpty else { return }
        for number in traces.keys.sorted() where traces[number]?.connection == connection {
            traces[existing: number].resume()
            sendEvents(of: number, &turn)
        }
    }

    /// Sends the queued events to the client that started the trace, if that client is ready for them.
    private mutating func sendEvents(of number: UInt64, isDue: Bool = false, _ turn: inout Turn) {
        guard let trace = traces[number] else { return }
        let own = trace.members[location.origin.node]?.name ?? location.origin.node.description
        guard let reply = traces[existing: number].next(isDue: isDue, at: turn.now.wall, node: own) else { return }
        turn.emit(.reply(trace.connection, trace.reference, reply))
        if reply.isLast { endTrace(number, &turn) }
    }
}

extension ClusterSummary.Member {
    /// Why the cluster member is not receiving messages from this node; nil if there is no problem.
    fileprivate var problem: String? {
        switch state {
        case "dead": "is dead"
        case "away": "was stopped"
        case "absent": "has not been seen since this node started"
        default: isConnected ? nil : "cannot be reached"
        }
    }
}
