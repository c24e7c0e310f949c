import Model

// While a trace is active on any node, each event loop reports whether its clients receive the traced messages. To
// limit the cost, it checks only a few subscribers per message and counts the rest. A traced user's sessions are looked
// up by name, so they are found even among thousands of subscribers.

extension Shard {
    /// How many subscribers of a message are reported individually.
    private static var subscriberLimit: Int { 20 }

    /// Handles a trace order. If the order asks for it, reports whether the topic's subscribers receive its messages.
    func watch(_ order: TraceOrder, _ turn: inout Turn) {
        if order.isForNode {
            var own = order
            own.isForNode = false
            for loop in 0..<location.loops where loop != location.loop {
                turn.emit(.peerMessage(.trace(own), to: location.origin.node, loop: loop))
            }
        }
        tracing.apply(order, at: turn.now)
        if let index = tracing.watches.firstIndex(where: { $0.id == order.id && $0.leftOut > 0 }) {
            report([], index, &turn)
        }
        turn.schedule(.traceOrders, at: tracing.nextEnd)
        if order.explains { explain(order, &turn) }
    }

    func traceOrdersAreDue(_ turn: inout Turn) {
        tracing.endOrders(at: turn.now.monotonic)
        turn.schedule(.traceOrders, at: tracing.nextEnd)
    }

    // MARK: Current state

    /// Reports the current state of the subscribers, or of a user. A client is reported as receiving only after it has
    /// proved that it is reading.
    private func explain(_ order: TraceOrder, _ turn: inout Turn) {
        let (subject, now) = (order.subject, turn.now)
        var events: [TraceEvent] = []
        if let name = subject.topic?.exact {
            events = explain(name, to: subject.user, at: now)
        } else if let user = subject.user {
            events = describe(user, at: now)
        }
        events += refusedSubscriptions(for: subject)
        if location.loop == 0 { events += formerUsers(for: subject, at: now) }
        var known: [TraceEvent] = []
        for event in events {
            let check = ReceiptChecks.Check(trace: order.id, event: event, begin: now.monotonic, isAwaited: true)
            guard event.kind == .subscriber, event.outcome.map(Self.dependsOnReading) == true,
                let connection = event.client?.location?.connection, tracing.receipts.append(check, of: connection)
            else {
                known.append(event)
                continue
            }
            tracing.unexplained[order.id, default: 0] += 1
        }
        let isComplete = tracing.unexplained[order.id] == nil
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

    /// Reports the connections and subscriptions of a user.
    private func describe(_ user: String, at now: Now) -> [TraceEvent] {
        let storage = sessions.sessions(of: user, upTo: Self.subscriberLimit)
        var events = storage.map { sessionIndex in
            let summary = summary(of: sessions[sessionIndex].connection, branches: [])
            let words = Self.words(for: summary?.filters ?? [], of: summary?.subscriptions ?? 0)
            return event(
                .subscriber, at: now.wall, nil, client(sessionIndex), .connected, "it has subscribed to \(words)")
        }
        if storage.isEmpty, let entry = sessions.ended.last(of: user) { events.append(closed(entry, nil)) }
        if sessions.count(of: user) > storage.count {
            var more = event(.more, at: now.wall, nil)
            more.count = UInt64(sessions.count(of: user) - storage.count)
            events.append(more)
        }
        return events
    }

    /// Reports the end of a session. The event names the topic only if the session had subscribed to it.
    private func closed(_ entry: EndedSessions.Entry, _ name: TopicName?) -> TraceEvent {
        let client = TraceEvent.Client(user: entry.user, session: "")
        let isSubscriber = name.map { name in entry.filters.contains { $0.matches(name) } } ?? true
        // The stored list of filters may be truncated. In that case, the session may have been subscribed even though
        // no filter in the list matches.
        let isKnown = isSubscriber || entry.filters.count < SessionSummary.filterLimit
        let words =
            isSubscriber ? "" : "; it had subscribed to \(Self.words(for: entry.filters, of: entry.filters.count))"
        return event(
            .closed, at: entry.end.time, isSubscriber ? name : nil, client, nil,
            entry.end.reason + (isKnown ? words : ""))
    }

    /// Reports the latest subscriptions that were refused.
    private func refusedSubscriptions(for subject: TraceSubject) -> [TraceEvent] {
        let found = tracing.refusals.newest(Self.refusalLimit) { concerns($0, subject) }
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
        event(
            .subscriptionRefused, at: refused.time, refused.filter.exact, refused.client, nil,
            "its subscription to \"\(refused.filter)\" was refused: \(refused.reason)")
    }

    /// Remembers that a subscription was refused, and reports it to traces.
    func noteRefusal(
        of filter: TopicFilter, _ refusal: Refusal, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let refused = RefusedSubscription(
            time: turn.now.wall, filter: filter, reason: refusal.sentence, client: client(sessionIndex))
        tracing.refusals.append(refused)
        for index in tracing.watches.indices where concerns(refused, tracing.watches[index].subject) {
            guard tracing.admitsMessage(index, at: turn.now.monotonic) else { continue }
            report([event(for: refused)], index, &turn)
        }
    }

    /// Reports who was connected to nodes that cannot be reached now.
    private func formerUsers(for subject: TraceSubject, at now: Now) -> [TraceEvent] {
        tracing.users.nodes.filter { !peers.reaches($0) }.compactMap { node in
            var event = event(.node, at: peers.lostSince[node] ?? now.wall, nil)
            event.node = node.description
            if let user = subject.user {
                guard let wasConnected = tracing.users.knows(user, at: node) else { return nil }
                event.kind = .closed
                event.client = TraceEvent.Client(user: user, session: "")
                event.outcome = wasConnected ? .unreachable : .absent
            } else {
                let (names, count) = tracing.users.users(of: node, upTo: Self.subscriberLimit)
                guard count > 0 else { return nil }
                let more = count > names.count ? " and \(count - names.count) more" : ""
                event.reason = "these users were connected to it: \(names.joined(separator: ", "))\(more)"
            }
            return event
        }
    }

    /// Tells the other nodes who is connected to this event loop, if that has changed.
    package func shareUsers(at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        let outdated = tracing.users.takeOutdated(peers.runs, version: sessions.usersVersion)
        guard !outdated.isEmpty else { return }
        let (names, count) = sessions.users
        let list = UserList(origin: location.origin, loop: location.loop, names: names, count: count)
        for run in outdated where run.node != location.origin.node {
            turn.emit(.peerMessage(.users(list), to: run.node, loop: 0))
        }
    }

    /// Reports whether the sessions of a user receive a topic's messages, and if not, why. If `user` is nil, reports
    /// this for some of the topic's subscribers.
    private func explain(_ name: TopicName, to user: String?, at now: Now) -> [TraceEvent] {
        let storage = user.map { sessions.sessions(of: $0, upTo: Self.subscriberLimit) } ?? subscribers(of: name)
        var events = storage.prefix(Self.subscriberLimit).map { sessionIndex in
            let (outcome, reason) = standing(sessionIndex, name)
            return event(.subscriber, at: now.wall, name, client(sessionIndex), outcome, reason)
        }
        let ended = user.map { sessions.ended.last(of: $0).map { [$0] } ?? [] } ?? sessions.ended.newest(5, of: name)
        // A user who has connected again is not reported as disconnected.
        for entry in ended where sessions.count(of: entry.user) == 0 { events.append(closed(entry, name)) }
        return events + more(than: storage.count, name, user, at: now)
    }

    /// Returns an event with the number of subscribers that were not reported individually.
    private func more(than count: Int, _ name: TopicName, _ user: String?, at now: Now) -> [TraceEvent] {
        let all = user.map { sessions.count(of: $0) } ?? max(count, subscriberCount(of: name))
        guard all > Self.subscriberLimit else { return [] }
        var event = event(.more, at: now.wall, name)
        event.count = UInt64(all - Self.subscriberLimit)
        return [event]
    }

    /// Returns a sample of a topic's subscribers. It includes sessions that have a matching wildcard but get no
    /// messages, for example because they lack read permission.
    private func subscribers(of name: TopicName) -> [SessionIndex] {
        guard let topic = topics.index(of: name) else { return [] }
        var found = topics[topic].followers(upTo: Self.subscriberLimit)
        found += consumers.reading(name).prefix(Self.subscriberLimit).compactMap(session).filter { !found.contains($0) }
        for (_, connections) in subscriptions.wildcards(matching: name).prefix(Self.subscriberLimit) {
            for connection in connections.prefix(Self.subscriberLimit) {
                guard let sessionIndex = sessions.index(of: connection), sessions[sessionIndex].feeds[topic] == nil,
                    !found.contains(sessionIndex)
                else { continue }
                found.append(sessionIndex)
            }
        }
        return found
    }

    /// Whether a session receives a topic's messages, and if not, why.
    private func standing(_ sessionIndex: SessionIndex, _ name: TopicName) -> (TraceEvent.Outcome, String) {
        let session = sessions[sessionIndex]
        guard let topic = topics.index(of: name) else {
            return (
                .unsubscribed,
                "the topic does not exist; it has subscribed to \(subscriptions(of: sessionIndex, near: name))"
            )
        }
        if let feed = session.feeds[topic] {
            if let group = memberships.group(of: session.connection, in: name)?.name {
                return (.group, "each message goes to one member of its group \"\(group)\"")
            }
            if case .reading = feed.stage { return (.queued, delay(of: session)) }
            guard let selectors = feed.selectors else { return (.sent, "") }
            return (.filtered, "it gets only messages with \(Self.words(for: selectors))")
        }
        let permission = access.obstacle(to: .read, name, readDefinition(of: topics[topic]), for: session.principal)
        let filter = TopicFilter(name)
        let isSubscribed = session.subscriptions[filter] != nil || !wildcards(sessionIndex, matching: name).isEmpty
        if let permission { return (.forbidden, permission) }
        if let standing = consumerStanding(sessionIndex, name) { return standing }
        if isSubscribed || session.tasks[filter] != nil { return (.subscribing, "its subscription is not live yet") }
        let others =
            session.subscriptions.count == 0
            ? "" : ", only to \(subscriptions(of: sessionIndex, near: name)), which does not match \"\(name)\""
        return (.unsubscribed, "it has not subscribed to the topic\(others)")
    }

    private func delay(of session: Session) -> String {
        session.isCongested
            ? "it reads too slowly, and will get this message from the log when it catches up"
            : "it is still catching up on earlier messages from the log"
    }

    private static func words(for selectors: [Selector]) -> String {
        selectors.prefix(3).map(\.description).joined(separator: ", or ")
            + (selectors.count > 3 ? ", or \(selectors.count - 3) further filters" : "")
    }

    /// Lists some of a session's subscriptions. Those with names similar to the topic come first, because the user may
    /// have confused them.
    private func subscriptions(of sessionIndex: SessionIndex, near name: TopicName) -> String {
        let filters = sessions[sessionIndex].subscriptions.keys(upTo: 1_000).sorted()
        let near = filters.filter { $0.isNear(name) }
        return Self.words(
            for: near + filters.filter { !$0.isNear(name) }, of: sessions[sessionIndex].subscriptions.count)
    }

    /// Names at most three filters, and says how many more there are.
    private static func words(for filters: [TopicFilter], of count: Int) -> String {
        guard !filters.isEmpty else { return "nothing" }
        let shown = filters.prefix(3)
        let more = count > shown.count ? " and \(count - shown.count) more" : ""
        return shown.map { "\"\($0)\"" }.joined(separator: ", ") + more
    }

    // MARK: Receipts

    /// Pings clients to check that they have read their messages. Measures the queued output of clients that do not
    /// answer in time.
    func receiptsAreDue(_ turn: inout Turn) {
        for connection in tracing.receipts.unpinged {
            let number = turn.nextNumber()
            tracing.receipts.notePing(number, to: connection)
            turn.emit(.ping(connection, number))
        }
        for connection in tracing.receipts.takeDue(at: turn.now.monotonic) { turn.emit(.measureOutput(connection)) }
        turn.schedule(.receipts, at: tracing.receipts.nextDue)
    }

    /// Handles the result of a `.ping` effect: the client has answered the ping.
    package func pingAnswered(
        _ connection: ConnectionID, _ number: UInt64, at now: Now, into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        let passed = tracing.receipts.answered(connection, number, at: turn.now.monotonic)
        guard !passed.isEmpty else { return }
        let time = turn.now.wall
        tell(passed, &turn) { check in
            guard check.event.kind == .delivery else { return check.event }
            // If the message was still queued, it had not been written before the ping. The pong then does not prove
            // that the client has read it.
            guard check.event.outcome == .sent else { return nil }
            var event = check.event
            (event.outcome, event.time) = (.received, time)
            return event
        }
        if !tracing.receipts.unpinged.isEmpty { turn.schedule(.receipts, at: turn.now.monotonic) }
    }

    /// Handles the result of a `.measureOutput` effect: how much output is queued for a client.
    package func outputMeasured(
        _ connection: ConnectionID, _ state: OutputState, at now: Now, into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        if !state.answersPings, state.waitingBytes == 0 {
            return tell(tracing.receipts.remove(connection), &turn) { check in
                var event = check.event
                if event.kind == .delivery {
                    event.reason = "its machine has received it; this transport does not show whether it was read"
                }
                return event
            }
        }
        tell(tracing.receipts.takeLate(connection, at: turn.now.monotonic), &turn) { check in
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

    /// Ends the checks of a connection that is closing.
    func dropReceipts(of connection: ConnectionID, _ turn: inout Turn) {
        tell(tracing.receipts.remove(connection), &turn) { _ in nil }
    }

    /// Reports the results of receipt checks, which test whether clients are reading. A trace becomes ready when its
    /// last awaited check has completed.
    private func tell(
        _ checks: [ReceiptChecks.Check], _ turn: inout Turn, event: (ReceiptChecks.Check) -> TraceEvent?
    ) {
        var traces: [TraceID] = []
        for check in checks where !traces.contains(check.trace) { traces.append(check.trace) }
        for trace in traces {
            let own = checks.filter { $0.trace == trace }
            let (events, awaited) = (own.compactMap(event), own.count(where: \.isAwaited))
            let left = tracing.unexplained[trace].map { $0 - awaited }
            if awaited > 0 { tracing.unexplained[trace] = left == 0 ? nil : left }
            let isComplete = awaited > 0 && left == 0
            if !events.isEmpty || isComplete { send(events, for: trace, isComplete: isComplete, &turn) }
        }
    }

    /// Reports the delivery outcome for each subscriber. Whether the clients have read the messages is reported later.
    private func reportDeliveries(_ events: [TraceEvent], _ index: Int, _ turn: inout Turn) {
        report(events, index, &turn)
        let before = tracing.receipts.count
        for event in events where event.kind == .delivery && event.outcome.map(Self.dependsOnReading) == true {
            guard let connection = event.client?.location?.connection else { continue }
            let check = ReceiptChecks.Check(trace: tracing.watches[index].id, event: event, begin: turn.now.monotonic)
            _ = tracing.receipts.append(check, of: connection)
        }
        // The ping must follow the message, which is written only at the end of this iteration of the event loop.
        if tracing.receipts.count > before { turn.schedule(.receipts, at: turn.now.monotonic) }
    }

    // MARK: Messages

    /// Reports messages that clients of this loop have published, and publishes that were refused.
    func trace(
        _ batch: PublishBatch, _ results: [Result<Receipt, Refusal>], _ turn: inout Turn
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
            guard let sessionIndex = sessions.index(of: entry.connection) else { continue }
            let client = client(sessionIndex)
            for index in tracing.watches.indices {
                let subject = tracing.watches[index].subject
                guard subject.includes(entry.topic), subject.tellsOrigin(of: client.user),
                    tracing.admitsMessage(index, at: turn.now.monotonic)
                else { continue }
                var told = event(.published, at: turn.now.wall, entry.topic, client)
                if let refusal {
                    told.kind = .refused
                    told.reason = refusal.sentence
                } else if let receipt, let draft {
                    told.message = Stamp(time: receipt.time, origin: receipt.partition.origin)
                    if receipt.isRepeat {
                        told.kind = .refused
                        told.reason = "it is a duplicate: a message with the same messageId was published before"
                    }
                    // The data of a row is left out, because the row can have restricted readers.
                    if draft.row == nil, draft.payload.count <= TraceEvent.dataLimit {
                        told.data = (draft.metadata?.contentType ?? .json).json(of: draft.payload)
                    }
                }
                report([told], index, &turn)
            }
        }
    }

    /// Reports what will happen to a message on this loop, before it is delivered.
    func trace(
        _ item: Sequenced, _ message: Message, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        for index in tracing.watches.indices {
            let subject = tracing.watches[index].subject
            guard subject.includes(message.topic) else { continue }
            let tellsOrigin = subject.tellsOrigin(of: message.publisher) && location.loop == 0
            let isForAll = subject.tellsEverybody(of: message.publisher)
            let storage =
                isForAll
                ? subscribers(of: message.topic)
                : subject.user.map { sessions.sessions(of: $0, upTo: Self.subscriberLimit) } ?? []
            var selected = SelectedMessage(message)
            var events: [TraceEvent] = []
            for sessionIndex in storage.prefix(Self.subscriberLimit) {
                // If a user is traced in all topics, only topics that the user has subscribed to are reported.
                let isWanted =
                    sessions[sessionIndex].feeds[topic] != nil
                    || !wildcards(sessionIndex, matching: message.topic).isEmpty
                    || consumerStanding(sessionIndex, message.topic) != nil
                guard subject.topic != nil || isWanted else { continue }
                let (outcome, reason) = outcome(of: item, &selected, sessionIndex, topic)
                events.append(event(.delivery, at: turn.now.wall, message.topic, client(sessionIndex), outcome, reason))
            }
            if isForAll { events += more(than: storage.count, message.topic, nil, at: turn.now) }
            if tellsOrigin {
                let publisher = TraceEvent.Client(user: message.publisher, session: message.source)
                events.insert(event(.arrived, at: turn.now.wall, message.topic, publisher), at: 0)
            }
            guard !events.isEmpty, tracing.admitsMessage(index, at: turn.now.monotonic) else { continue }
            for location in events.indices { events[location].message = item.record.stamp }
            reportDeliveries(events, index, &turn)
        }
    }

    /// What happens to a message for one session.
    private func outcome(
        of item: Sequenced, _ selected: inout SelectedMessage, _ sessionIndex: SessionIndex, _ topic: TopicIndex
    ) -> (TraceEvent.Outcome, String) {
        let (session, name) = (sessions[sessionIndex], selected.message.topic)
        guard let feed = session.feeds[topic], memberships.group(of: session.connection, in: name) == nil
        else {
            return standing(sessionIndex, name)
        }
        if item.isLost { return (.lost, "no node has the message any more") }
        if case .reading = feed.stage { return (.queued, delay(of: session)) }
        return visibility(of: item, &selected, sessionIndex, feed)
    }

    /// Whether a client is shown a message that reaches its session, and if not, why.
    private func visibility(
        of item: Sequenced, _ selected: inout SelectedMessage, _ sessionIndex: SessionIndex, _ feed: TopicFeed
    ) -> (TraceEvent.Outcome, String) {
        if item.isSilent { return (.sent, "it has already received a copy of this message") }
        if case .hidden = visibility(of: item, selected.message, sessionIndex) {
            return (.forbidden, "it is not among the row's readers")
        }
        guard let selectors = feed.selectors, !selected.passes(selectors) else { return (.sent, "") }
        return (.filtered, "it gets only messages with \(Self.words(for: selectors))")
    }

    /// Reports the messages and gaps that a session receives while it catches up from the log.
    func trace(
        _ items: some Collection<Sequenced>, _ gaps: [Gap] = [], fromLogTo sessionIndex: SessionIndex,
        _ topic: TopicIndex,
        _ turn: inout Turn
    ) {
        guard let name = topics[ifKnown: topic]?.name, let feed = sessions[sessionIndex].feeds[topic] else { return }
        let client = client(sessionIndex)
        for index in tracing.watches.indices {
            let watch = tracing.watches[index]
            guard watch.subject.includes(name), watch.subject.user.map({ $0 == client.user }) ?? true else { continue }
            var events: [TraceEvent] = []
            for item in items where item.record.time.wall >= watch.begin {
                guard let message = item.record.message, tracing.admitsMessage(index, at: turn.now.monotonic) else {
                    continue
                }
                var selected = SelectedMessage(message)
                let (outcome, reason) = visibility(of: item, &selected, sessionIndex, feed)
                var told = event(
                    .delivery, at: turn.now.wall, name, client, outcome, reason.isEmpty ? "from the log" : reason)
                told.message = item.record.stamp
                events.append(told)
            }
            for gap in gaps.prefix(Self.subscriberLimit) {
                let words = "messages \(gap.from) to \(gap.to) of one node are no longer retained (\(gap.reason))"
                events.append(event(.delivery, at: turn.now.wall, name, client, .lost, words))
            }
            if !events.isEmpty { reportDeliveries(events, index, &turn) }
        }
    }

    /// Reports which member of a group receives a message.
    func trace(
        _ work: GroupDelivery, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        let (name, client) = (work.key.topic, client(sessionIndex))
        for index in tracing.watches.indices {
            let subject = tracing.watches[index].subject
            guard subject.includes(name), subject.user.map({ $0 == client.user }) ?? true,
                tracing.admitsMessage(index, at: turn.now.monotonic)
            else { continue }
            var told = event(.delivery, at: turn.now.wall, name, client, .sent, "for its group \"\(work.key.name)\"")
            told.message = work.item.record.stamp
            reportDeliveries([told], index, &turn)
        }
    }

    /// Reports that the connection of a subscriber has closed.
    func traceEnd(_ end: SessionEnd, _ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let client = client(sessionIndex)
        for index in tracing.watches.indices {
            let subject = tracing.watches[index].subject
            let name = subject.topic?.exact
            let isFollower =
                name.flatMap { topics.index(of: $0) }.map { sessions[sessionIndex].feeds[$0] != nil } ?? false
            guard subject.user.map({ $0 == client.user }) ?? isFollower else { continue }
            report([event(.closed, at: end.time, isFollower ? name : nil, client, nil, end.reason)], index, &turn)
        }
    }

    private func report(_ events: [TraceEvent], _ index: Int, _ turn: inout Turn) {
        let id = tracing.watches[index].id
        let report = TraceReport(
            id: id, events: events, leftOut: tracing.takeLeftOut(index), node: location.origin.node, loop: location.loop
        )
        turn.emit(.peerMessage(.traced(report), to: id.origin.node, loop: id.loop))
    }

    private func event(
        _ kind: TraceEvent.Kind, at time: WallTime, _ topic: TopicName?, _ client: TraceEvent.Client? = nil,
        _ outcome: TraceEvent.Outcome? = nil, _ reason: String = ""
    ) -> TraceEvent {
        var event = TraceEvent(kind, at: time, node: location.origin.node.description, topic: topic)
        (event.client, event.outcome, event.reason) = (client, outcome, reason)
        return event
    }

    /// Describes a session for operators. An additional session (a branch) is shown with the connection of its main
    /// session.
    private func client(_ sessionIndex: SessionIndex) -> TraceEvent.Client {
        let session = sessions[sessionIndex]
        let location = TraceEvent.Client.Location(
            loop: location.loop, connection: session.root ?? session.connection, dialect: session.dialect)
        return TraceEvent.Client(user: session.principal.user, session: session.name, location: location)
    }
}

extension Record {
    /// The stamp from which the message's id is derived.
    fileprivate var stamp: Stamp { Stamp(time: time, origin: origin) }
}
