import Model

/// Produces this event loop's trace events, which describe what happens to messages. The events go to the node to which
/// the operator is connected, where ``Traces`` collects them.
///
/// When no trace is active, the only cost per message is a check for an empty list.
package struct TraceWatches {
    /// The maximum number of traces for which a loop reports events. Requests for further traces are ignored.
    private static let watchLimit = 64
    /// How long an event loop keeps sending events to a trace after the trace was last renewed. After this time, the
    /// loop assumes that the operator who started the trace is gone.
    private static let orderLimit: Duration = .seconds(10)

    private let location: ShardLocation
    private var watches: [Watch] = []
    private var receipts = ReceiptChecks()
    private(set) var refusals = RefusedSubscriptions()
    /// The users who are connected to other nodes.
    private var users = KnownUsers()
    /// For each trace, the number of clients that have yet to answer a ping (see ``ReceiptChecks``). Until they have
    /// answered, the trace's report about the subscribers is incomplete.
    private var unexplained: [TraceID: Int] = [:]

    /// One trace for which this loop reports events.
    private struct Watch {
        /// The rate limit for reported messages: messages per second, and burst size.
        private static let (rate, burst) = (100, 200)

        let id: TraceID
        let subject: TraceSubject
        /// When the trace began. Messages published before this time are not traced, even if a client reads them from
        /// the log later.
        let startTime: WallTime
        var end: MonotonicTime
        var pace: TokenBucket
        /// The number of messages omitted since the last report because of the rate limit.
        var leftOut: UInt64 = 0

        init(_ order: TraceOrder, at now: Now) {
            (id, subject, startTime) = (order.id, order.subject, now.wall)
            end = now.monotonic + TraceWatches.orderLimit
            pace = TokenBucket(burst: Self.burst, perSecond: Self.rate, at: now.monotonic)
        }
    }

    package init(location: ShardLocation) { self.location = location }

    /// Whether no trace needs events from this loop.
    package var isEmpty: Bool { watches.isEmpty }

    /// Whether any trace covers the messages of a topic.
    package func includes(_ topic: TopicName) -> Bool { watches.contains { $0.subject.includes(topic) } }

    /// When the next trace will expire, unless a ``TraceOrder`` renews it.
    private var nextEnd: MonotonicTime { watches.map(\.end).min() ?? .distantFuture }

    // MARK: Orders

    /// Starts, renews or ends a trace on this event loop, as `order` says.
    private mutating func apply(_ order: TraceOrder, at now: Now) {
        let index = watches.firstIndex { $0.id == order.id }
        if let index, order.follows {
            watches[index].end = now.monotonic + Self.orderLimit
        } else if let index {
            watches.remove(at: index)
        } else if order.follows, watches.count < Self.watchLimit {
            watches.append(Watch(order, at: now))
        }
    }

    /// Applies the trace's rate limit to one message. Returns false, and counts the message as omitted, if the limit is
    /// exceeded.
    private mutating func admitsMessage(_ index: Int, at now: MonotonicTime) -> Bool {
        if watches[index].pace.tryAcquire(at: now) { return true }
        watches[index].leftOut += 1
        return false
    }

    /// Starts, renews or ends a trace, as `order` says. If `order.explains` is true, also reports whether the traced
    /// subscribers are currently receiving messages.
    package mutating func watch(_ order: TraceOrder, _ loop: LoopView, _ turn: inout Turn) {
        if order.isForNode {
            var own = order
            own.isForNode = false
            for other in 0..<location.loops where other != location.loop {
                turn.emit(.peerMessage(.trace(own), to: location.origin.node, loop: other))
            }
        }
        apply(order, at: turn.now)
        if let index = watches.firstIndex(where: { $0.id == order.id && $0.leftOut > 0 }) {
            report([], index, &turn)
        }
        turn.schedule(.traceOrders, at: nextEnd)
        if order.explains { explain(order, loop, &turn) }
    }

    /// Ends the traces that were not renewed in time. This loop sends no more reports about them.
    package mutating func endExpiredOrders(_ turn: inout Turn) {
        let now = turn.now.monotonic
        watches.removeAll { $0.end <= now }
        turn.schedule(.traceOrders, at: nextEnd)
    }

    // MARK: Current state

    /// Reports to a trace the current state of a topic's subscribers, or of a user.
    ///
    /// A client can seem healthy although it has stopped reading. So the node pings such clients first, and reports
    /// each one when it answers or when the ping times out.
    private mutating func explain(_ order: TraceOrder, _ loop: LoopView, _ turn: inout Turn) {
        let (subject, now) = (order.subject, turn.now)
        var events: [TraceEvent] = []
        if let name = subject.topic?.exact {
            events = loop.explain(name, to: subject.user, at: now)
        } else if let user = subject.user {
            events = loop.describe(user, at: now)
        }
        events += refusedSubscriptions(for: subject)
        if location.loop == 0 { events += formerUsers(for: subject, loop.peers, at: now) }
        var known: [TraceEvent] = []
        for event in events {
            let check = ReceiptChecks.Check(trace: order.id, event: event, startTime: now.monotonic, isAwaited: true)
            guard event.kind == .subscriber, event.outcome.map(Self.dependsOnReading) == true,
                let connection = event.client?.location?.connection, receipts.append(check, of: connection)
            else {
                known.append(event)
                continue
            }
            unexplained[order.id, default: 0] += 1
        }
        let isComplete = unexplained[order.id] == nil
        if isComplete || !known.isEmpty { send(known, for: order.id, isComplete: isComplete, &turn) }
        if !isComplete { receiptsAreDue(&turn) }
    }

    private static func dependsOnReading(_ outcome: TraceEvent.Outcome) -> Bool {
        outcome == .sent || outcome == .queued || outcome == .connected
    }

    private func send(_ events: [TraceEvent], for trace: TraceID, isComplete: Bool, _ turn: inout Turn) {
        let report = TraceReport(
            id: trace, events: events, node: location.origin.node, loop: location.loop,
            loops: isComplete ? location.loops : 0)
        turn.emit(.peerMessage(.traced(report), to: trace.origin.node, loop: trace.loop))
    }

    /// Returns trace events for the most recently refused subscriptions.
    private func refusedSubscriptions(for subject: TraceSubject) -> [TraceEvent] {
        let found = refusals.newest(Self.refusalLimit) { concerns($0, subject) }
        return found.map { event(for: $0) }
    }

    private func concerns(_ refused: RefusedSubscription, _ subject: TraceSubject) -> Bool {
        guard subject.user.map({ $0 == refused.client.user }) ?? true else { return false }
        guard let topic = subject.topic else { return true }
        return topic == refused.filter || topic.exact.map { refused.filter.matches($0) } ?? false
            || refused.filter.exact.map { topic.matches($0) } ?? false
    }

    private static var refusalLimit: Int { 5 }

    private func event(for refused: RefusedSubscription) -> TraceEvent {
        location.event(
            .subscriptionRefused, at: refused.time, refused.filter.exact, refused.client, nil,
            "its subscription to \"\(refused.filter)\" was refused: \(refused.reason)")
    }

    /// Remembers that a subscription was refused, and reports it to traces.
    package mutating func noteRefusal(
        of filter: TopicFilter, _ refusal: Refusal, _ session: Session, _ turn: inout Turn
    ) {
        let refused = RefusedSubscription(
            time: turn.now.wall, filter: filter, reason: refusal.sentence, client: location.client(session))
        refusals.append(refused)
        for index in watches.indices where concerns(refused, watches[index].subject) {
            guard admitsMessage(index, at: turn.now.monotonic) else { continue }
            report([event(for: refused)], index, &turn)
        }
    }

    /// For each unreachable node, reports which users were last known to be connected to it.
    private func formerUsers(for subject: TraceSubject, _ peers: Peers, at now: Now) -> [TraceEvent] {
        users.nodes.filter { !peers.reaches($0) }.compactMap { node in
            var event = location.event(.node, at: peers.lostSince[node] ?? now.wall, nil)
            event.node = node.description
            if let user = subject.user {
                guard let wasConnected = users.knows(user, at: node) else { return nil }
                event.kind = .closed
                event.client = TraceEvent.Client(user: user, session: "")
                event.outcome = wasConnected ? .unreachable : .absent
            } else {
                let (names, count) = users.users(of: node, upTo: LoopView.subscriberLimit)
                guard count > 0 else { return nil }
                let more = count > names.count ? " and \(count - names.count) more" : ""
                event.reason = "these users were connected to it: \(names.joined(separator: ", "))\(more)"
            }
            return event
        }
    }

    /// Tells the other nodes who is connected to this event loop, if that has changed.
    mutating func shareUsers(_ sessions: Sessions, with peers: Peers, _ turn: inout Turn) {
        let outdated = users.markUpToDate(peers.runs, version: sessions.usersVersion)
        guard !outdated.isEmpty else { return }
        let (names, count) = sessions.users
        let list = UserList(origin: location.origin, loop: location.loop, names: names, count: count)
        for run in outdated where run.node != location.origin.node {
            turn.emit(.peerMessage(.users(list), to: run.node, loop: 0))
        }
    }

    /// Remembers who is connected to an event loop of another node.
    mutating func noteUsers(_ list: UserList) { users.note(list) }

    // MARK: Receipts

    /// Checks whether clients have read the traced messages, by sending each client a ping. A pong proves that the
    /// client has read everything that was sent before the ping. If no pong arrives in time, this method asks how much
    /// output is still queued for the client.
    package mutating func receiptsAreDue(_ turn: inout Turn) {
        for connection in receipts.unpinged {
            let number = turn.nextNumber()
            receipts.notePing(number, to: connection)
            turn.emit(.ping(connection, number))
        }
        for connection in receipts.connectionsToMeasure(at: turn.now.monotonic) {
            turn.emit(.measureOutput(connection))
        }
        turn.schedule(.receipts, at: receipts.nextDue)
    }

    /// Handles the result of a `.ping` effect: the client has answered the ping.
    package mutating func pingAnswered(
        _ connection: ConnectionID, _ number: UInt64, _ turn: inout Turn
    ) {
        let passed = receipts.answered(connection, number, at: turn.now.monotonic)
        guard !passed.isEmpty else { return }
        let time = turn.now.wall
        reportChecks(passed, &turn) { check in
            guard check.event.kind == .delivery else { return check.event }
            // The pong confirms only messages that were written before the ping, not those that were still queued.
            guard check.event.outcome == .sent else { return nil }
            var event = check.event
            (event.outcome, event.time) = (.received, time)
            return event
        }
        if !receipts.unpinged.isEmpty { turn.schedule(.receipts, at: turn.now.monotonic) }
    }

    /// Handles the result of a `.measureOutput` effect: how much output is queued for a client.
    package mutating func outputMeasured(
        _ connection: ConnectionID, _ state: OutputState, _ turn: inout Turn
    ) {
        if !state.answersPings, state.waitingBytes == 0 {
            return reportChecks(receipts.remove(connection), &turn) { check in
                var event = check.event
                if event.kind == .delivery {
                    event.reason = "its machine has received it; this transport does not show whether it was read"
                }
                return event
            }
        }
        reportChecks(receipts.markLate(connection, at: turn.now.monotonic), &turn) { check in
            var event = check.event
            let words =
                state.answersPings
                ? "it is not reading: it has not answered a ping"
                : "it is not reading: its machine accepts no more data"
            event.reason = event.reason.isEmpty ? words : "\(words); \(event.reason)"
            (event.outcome, event.since, event.waitingBytes) = (.unread, state.heardAt, state.waitingBytes)
            return event
        }
    }

    /// Stops waiting for pongs from a connection that is closing.
    package mutating func closed(_ connection: ConnectionID, _ turn: inout Turn) {
        guard receipts.count > 0 else { return }
        reportChecks(receipts.remove(connection), &turn) { _ in nil }
    }

    /// Sends the results of `checks` to the traces that asked for them. A check pings a client to find out whether the
    /// client is reading its messages.
    ///
    /// A trace begins with a report on the state of the subscribers. That report needs the checks marked `isAwaited`.
    /// Once they have all finished, this method marks the report as complete.
    private mutating func reportChecks(
        _ checks: [ReceiptChecks.Check], _ turn: inout Turn, event: (ReceiptChecks.Check) -> TraceEvent?
    ) {
        var traces: [TraceID] = []
        for check in checks where !traces.contains(check.trace) { traces.append(check.trace) }
        for trace in traces {
            let own = checks.filter { $0.trace == trace }
            let (events, awaited) = (own.compactMap(event), own.count(where: \.isAwaited))
            let left = unexplained[trace].map { $0 - awaited }
            if awaited > 0 { unexplained[trace] = left == 0 ? nil : left }
            let isComplete = awaited > 0 && left == 0
            if !events.isEmpty || isComplete { send(events, for: trace, isComplete: isComplete, &turn) }
        }
    }

    /// Reports the delivery outcome for each subscriber. Whether the clients have read the messages is reported later.
    private mutating func reportDeliveries(_ events: [TraceEvent], _ index: Int, _ turn: inout Turn) {
        report(events, index, &turn)
        let before = receipts.count
        for event in events where event.kind == .delivery && event.outcome.map(Self.dependsOnReading) == true {
            guard let connection = event.client?.location?.connection else { continue }
            let check = ReceiptChecks.Check(trace: watches[index].id, event: event, startTime: turn.now.monotonic)
            _ = receipts.append(check, of: connection)
        }
        // A ping checks whether the client has read the message, so the ping must be sent after the message. But the
        // message is written only at the end of this iteration of the event loop. So schedule the ping for later.
        if receipts.count > before { turn.schedule(.receipts, at: turn.now.monotonic) }
    }

    // MARK: Messages

    /// Reports the result of each publish by this loop's clients: accepted or refused.
    mutating func trace(
        _ batch: PublishBatch, _ results: [Result<Receipt, Refusal>], _ loop: LoopView, _ turn: inout Turn
    ) {
        var next = 0
        for entry in batch.entries {
            var (refusal, receipt, draft) = (entry.refusal, Receipt?.none, Draft?.none)
            if refusal == nil {
                switch results[next] {
                case .success(let taken): receipt = taken
                case .failure(let failure): refusal = failure
                }
                draft = batch.drafts[next]
                next += 1
            }
            guard let sessionIndex = loop.sessions.index(of: entry.connection) else { continue }
            let client = loop.client(sessionIndex)
            for index in watches.indices {
                let subject = watches[index].subject
                guard subject.includes(entry.topic), subject.showsOrigin(of: client.user),
                    admitsMessage(index, at: turn.now.monotonic)
                else { continue }
                var event = location.event(.published, at: turn.now.wall, entry.topic, client)
                if let refusal {
                    event.kind = .refused
                    event.reason = refusal.sentence
                } else if let receipt, let draft {
                    event.message = Stamp(time: receipt.time, origin: receipt.partition.origin)
                    if receipt.isRepeat {
                        event.kind = .refused
                        event.reason = "it is a duplicate: a message with the same messageId was published before"
                    }
                    // Omit the payload of a table row, because rows can have their own read permissions.
                    if draft.row == nil, draft.payload.count <= TraceEvent.dataLimit {
                        event.data = (draft.metadata?.contentType ?? .json).json(of: draft.payload)
                    }
                }
                report([event], index, &turn)
            }
        }
    }

    /// Emits trace events for a message. For each traced subscriber on this loop, an event says whether the subscriber
    /// will get the message. Call this before the message is delivered.
    mutating func trace(
        _ item: Sequenced, _ message: Message, _ topic: TopicIndex, _ loop: LoopView, _ turn: inout Turn
    ) {
        let author = ForeignUser.user(of: message.publisher)
        for index in watches.indices {
            let subject = watches[index].subject
            guard subject.includes(message.topic) else { continue }
            let showsOrigin = subject.showsOrigin(of: author) && location.loop == 0
            let isForAll = subject.showsAllSubscribers(of: author)
            let storage =
                isForAll
                ? loop.subscribers(of: message.topic)
                : subject.user.map { loop.sessions.sessions(of: $0, upTo: LoopView.subscriberLimit) } ?? []
            var selected = SelectedMessage(message)
            var events: [TraceEvent] = []
            for sessionIndex in storage.prefix(LoopView.subscriberLimit) {
                // If the trace names a user but no topic, report only the topics that the user has subscribed to.
                let isWanted = loop.isSubscribed(sessionIndex, to: topic, named: message.topic)
                guard subject.topic != nil || isWanted else { continue }
                let (outcome, reason) = loop.outcome(of: item, &selected, sessionIndex, topic)
                events.append(
                    location.event(
                        .delivery, at: turn.now.wall, message.topic, loop.client(sessionIndex), outcome, reason))
            }
            if isForAll { events += loop.more(than: storage.count, message.topic, nil, at: turn.now) }
            if showsOrigin {
                let publisher = TraceEvent.Client(user: message.publisher, session: message.source)
                events.insert(location.event(.arrived, at: turn.now.wall, message.topic, publisher), at: 0)
            }
            guard !events.isEmpty, admitsMessage(index, at: turn.now.monotonic) else { continue }
            for location in events.indices { events[location].message = item.record.stamp }
            reportDeliveries(events, index, &turn)
        }
    }

    /// Traces the messages that a session reads from the log while catching up, and any ranges of messages that it has
    /// missed.
    mutating func trace(
        _ items: some Collection<Sequenced>, _ gaps: [Gap] = [], fromLogTo sessionIndex: SessionIndex,
        _ topic: TopicIndex,
        _ loop: LoopView, _ turn: inout Turn
    ) {
        guard let name = loop.topics[ifKnown: topic]?.name, let feed = loop.sessions[sessionIndex].feeds[topic] else {
            return
        }
        let client = loop.client(sessionIndex)
        for index in watches.indices {
            let watch = watches[index]
            guard watch.subject.includes(name), watch.subject.user.map({ $0 == client.user }) ?? true else { continue }
            var events: [TraceEvent] = []
            for item in items where item.record.time.wall >= watch.startTime {
                guard let message = item.record.message, admitsMessage(index, at: turn.now.monotonic) else {
                    continue
                }
                var selected = SelectedMessage(message)
                let (outcome, reason) = loop.visibility(of: item, &selected, sessionIndex, feed)
                var event = location.event(
                    .delivery, at: turn.now.wall, name, client, outcome, reason.isEmpty ? "from the log" : reason)
                event.message = item.record.stamp
                events.append(event)
            }
            for gap in gaps.prefix(LoopView.subscriberLimit) {
                let words = "messages \(gap.from) to \(gap.to) of one node are no longer retained (\(gap.reason))"
                events.append(location.event(.delivery, at: turn.now.wall, name, client, .lost, words))
            }
            if !events.isEmpty { reportDeliveries(events, index, &turn) }
        }
    }

    /// Reports which member of a group receives a message.
    mutating func trace(
        _ work: GroupDelivery, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ loop: LoopView, _ turn: inout Turn
    ) {
        let (name, client) = (work.key.topic, loop.client(sessionIndex))
        for index in watches.indices {
            let subject = watches[index].subject
            guard subject.includes(name), subject.user.map({ $0 == client.user }) ?? true,
                admitsMessage(index, at: turn.now.monotonic)
            else { continue }
            var event = location.event(
                .delivery, at: turn.now.wall, name, client, .sent, "for its group \"\(work.key.name)\"")
            event.message = work.item.record.stamp
            reportDeliveries([event], index, &turn)
        }
    }

    /// Reports that the connection of a subscriber has closed.
    mutating func traceEnd(_ end: SessionEnd, _ sessionIndex: SessionIndex, _ loop: LoopView, _ turn: inout Turn) {
        let client = loop.client(sessionIndex)
        for index in watches.indices {
            let subject = watches[index].subject
            let name = subject.topic?.exact
            let isFollower =
                name.flatMap { loop.topics.index(of: $0) }.map { loop.sessions[sessionIndex].feeds[$0] != nil } ?? false
            guard subject.user.map({ $0 == client.user }) ?? isFollower else { continue }
            report(
                [location.event(.closed, at: end.time, isFollower ? name : nil, client, nil, end.reason)], index, &turn)
        }
    }

    private mutating func report(_ events: [TraceEvent], _ index: Int, _ turn: inout Turn) {
        let id = watches[index].id
        let report = TraceReport(
            id: id, events: events, leftOut: watches[index].leftOut, node: location.origin.node, loop: location.loop)
        watches[index].leftOut = 0
        turn.emit(.peerMessage(.traced(report), to: id.origin.node, loop: id.loop))
    }
}

extension Record {
    /// The stamp from which the message's id is derived.
    fileprivate var stamp: Stamp { Stamp(time: time, origin: origin) }
}
