import Model

/// A read-only view of an event loop's state, used to explain to operators why a client does or does not get a message.
///
/// To limit the cost, the view examines only a few subscribers of a topic and just counts the rest. When an operator
/// traces one user, the view still finds that user's sessions, because it looks them up by name.
///
/// Do not store a view. It shares copy-on-write storage with the loop, so the loop's next change would copy that
/// storage.
package struct LoopView {
    /// How many subscribers of a message are reported individually.
    static let subscriberLimit = 20

    let location: ShardLocation
    let access: AccessPolicy
    let peers: Peers
    let sessions: Sessions
    let topics: Topics
    let subscriptions: Subscriptions
    let memberships: GroupMemberships
    let consumers: Consumers
    /// Returns nil if a message is hidden from a session that may read the topic. For example, a table row can
    /// be restricted to certain readers.
    let readPermit: (Sequenced, Message, SessionIndex) -> ReadPermit?

    package init(
        location: ShardLocation, access: AccessPolicy, peers: Peers, sessions: Sessions, topics: Topics,
        subscriptions: Subscriptions, memberships: GroupMemberships, consumers: Consumers,
        readPermit: @escaping (Sequenced, Message, SessionIndex) -> ReadPermit?
    ) {
        self.location = location
        self.access = access
        self.peers = peers
        self.sessions = sessions
        self.topics = topics
        self.subscriptions = subscriptions
        self.memberships = memberships
        self.consumers = consumers
        self.readPermit = readPermit
    }

    func client(_ sessionIndex: SessionIndex) -> TraceEvent.Client { location.client(sessions[sessionIndex]) }

    /// Whether any of a session's subscriptions matches a topic.
    func isSubscribed(_ sessionIndex: SessionIndex, to topic: TopicIndex, named name: TopicName) -> Bool {
        sessions[sessionIndex].feeds[topic] != nil || sessions[sessionIndex].wildcards.hasMatch(for: name)
            || consumerStanding(sessionIndex, name) != nil
    }

    /// Reports the connections and subscriptions of a user.
    func describe(_ user: String, at now: Now) -> [TraceEvent] {
        let storage = sessions.sessions(of: user, upTo: Self.subscriberLimit)
        var events = storage.map { sessionIndex in
            let session = sessions[sessionIndex]
            let summary = SessionSummary([session], consumer: consumers[session.connection], refusals: [])
            let words = Self.words(for: summary.filters, of: summary.subscriptions)
            return location.event(
                .subscriber, at: now.wall, nil, client(sessionIndex), .connected, "it has subscribed to \(words)")
        }
        if storage.isEmpty, let entry = sessions.ended.last(of: user) { events.append(closed(entry, nil)) }
        if sessions.count(of: user) > storage.count {
            var more = location.event(.more, at: now.wall, nil)
            more.count = UInt64(sessions.count(of: user) - storage.count)
            events.append(more)
        }
        return events
    }

    /// Returns a trace event for a session that has ended. If the session was subscribed to the topic `name`, the event
    /// names that topic.
    private func closed(_ entry: EndedSessions.Entry, _ name: TopicName?) -> TraceEvent {
        let client = TraceEvent.Client(user: entry.user, session: "")
        let isSubscriber = name.map { name in entry.filters.contains { $0.matches(name) } } ?? true
        // The session's list of filters is cut off at `filterLimit`. So if the list is full and no filter matches, we
        // cannot tell whether the session was subscribed to the topic.
        let isKnown = isSubscriber || entry.filters.count < SessionSummary.filterLimit
        let words =
            isSubscriber ? "" : "; it had subscribed to \(Self.words(for: entry.filters, of: entry.filters.count))"
        return location.event(
            .closed, at: entry.end.time, isSubscriber ? name : nil, client, nil,
            entry.end.reason + (isKnown ? words : ""))
    }

    /// Returns a trace event for each session of `user`. The event says whether the session receives the topic's
    /// messages, and why. If `user` is nil, returns such events for some of the topic's subscribers.
    func explain(_ name: TopicName, to user: String?, at now: Now) -> [TraceEvent] {
        let storage = user.map { sessions.sessions(of: $0, upTo: Self.subscriberLimit) } ?? subscribers(of: name)
        var events = storage.prefix(Self.subscriberLimit).map { sessionIndex in
            let (outcome, reason) = standing(sessionIndex, name)
            return location.event(.subscriber, at: now.wall, name, client(sessionIndex), outcome, reason)
        }
        let ended = user.map { sessions.ended.last(of: $0).map { [$0] } ?? [] } ?? sessions.ended.newest(5, of: name)
        // A user who has connected again is not reported as disconnected.
        for entry in ended where sessions.count(of: entry.user) == 0 { events.append(closed(entry, name)) }
        return events + more(than: storage.count, name, user, at: now)
    }

    /// A trace lists at most `subscriberLimit` subscribers. If there are more, returns an event that says how many were
    /// left out.
    func more(than count: Int, _ name: TopicName, _ user: String?, at now: Now) -> [TraceEvent] {
        let all = user.map { sessions.count(of: $0) } ?? max(count, consumers.subscriberCount(of: name, among: topics))
        guard all > Self.subscriberLimit else { return [] }
        var event = location.event(.more, at: now.wall, name)
        event.count = UInt64(all - Self.subscriberLimit)
        return [event]
    }

    /// Returns a sample of a topic's subscribers. The sample can include wildcard subscribers that receive nothing from
    /// the topic, for example because they lack read permission.
    func subscribers(of name: TopicName) -> [SessionIndex] {
        guard let topic = topics.index(of: name) else { return [] }
        var found = topics[topic].followers(upTo: Self.subscriberLimit).filter { !sessions[$0].isClosed }
        found += consumers.reading(name).prefix(Self.subscriberLimit).compactMap { $0.session(in: sessions) }
            .filter { !found.contains($0) }
        var steps = 0
        for (_, connections) in subscriptions.wildcards(matching: name, steps: &steps).prefix(Self.subscriberLimit) {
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
        let permission = access.obstacle(
            to: .read, name, topics.readDefinition(of: topics[topic]), for: session.principal)
        let filter = TopicFilter(name)
        let isSubscribed = session.subscriptions[filter] != nil || session.wildcards.hasMatch(for: name)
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

    /// Lists some of a session's subscriptions. Filters that resemble `name` come first, because the client may have
    /// meant `name` and mistyped it.
    private func subscriptions(of sessionIndex: SessionIndex, near name: TopicName) -> String {
        let filters = sessions[sessionIndex].subscriptions.keys(upTo: 1_000).sorted()
        let near = filters.filter { $0.isNear(name) }
        return Self.words(
            for: near + filters.filter { !$0.isNear(name) }, of: sessions[sessionIndex].subscriptions.count)
    }

    /// Formats up to three filters as text, followed by "and N more" if there are others.
    private static func words(for filters: [TopicFilter], of count: Int) -> String {
        guard !filters.isEmpty else { return "nothing" }
        let shown = filters.prefix(3)
        let more = count > shown.count ? " and \(count - shown.count) more" : ""
        return shown.map { "\"\($0)\"" }.joined(separator: ", ") + more
    }

    /// Returns whether a message is delivered to a session, and why or why not.
    func outcome(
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

    /// Whether a message is sent to a session's client or withheld, and why.
    func visibility(
        of item: Sequenced, _ selected: inout SelectedMessage, _ sessionIndex: SessionIndex, _ feed: TopicFeed
    ) -> (TraceEvent.Outcome, String) {
        if item.isSilent { return (.sent, "it has already received a copy of this message") }
        // Never apply a session's filters to a row that it may not read, even if it gets a delete event instead. The
        // outcome would confirm guesses about the row's value.
        guard let permit = readPermit(item, selected.message, sessionIndex) else {
            return (.forbidden, "it is not among the row's readers")
        }
        guard let selectors = feed.selectors, !selected.passes(selectors, permit) else { return (.sent, "") }
        return (.filtered, "it gets only messages with \(Self.words(for: selectors))")
    }

    /// Explains how a session's consumer receives a topic's messages: immediately, after a delay, or as a member of a
    /// group. Returns nil if the consumer is not subscribed to the topic.
    private func consumerStanding(_ sessionIndex: SessionIndex, _ name: TopicName) -> (TraceEvent.Outcome, String)? {
        guard let consumer = consumers[sessions[sessionIndex].connection] else { return nil }
        guard !consumer.subscriptions.matching(name).isEmpty else {
            let group = consumer.subscriptions.memberships.keys.first { $0.filter.matches(name) }?.group
            return group.map { (.group, "each message goes to one member of its group \"\($0)\"") }
        }
        guard consumer.window.isOpen else {
            return (.queued, "its window is full: it has not acknowledged \(consumer.window.size) messages")
        }
        let isBehind = consumer.window.hasQueued || consumer.reader.isBehind(in: name)
        return isBehind ? (.queued, "it is still catching up on earlier messages") : (.sent, "")
    }

    /// Whether a topic is stored on disk. Messages of disk topics are replicated to every node, while messages of
    /// memory topics go only to nodes with subscribers.
    func isOnDisk(_ topic: TopicName) -> Bool { topics[topic]?.definition.durability == .disk }

    /// Whether a principal may read every message of a stream.
    func mayRead(_ name: TopicName?, _ principal: Principal) -> Bool {
        guard let state = name.flatMap({ topics[$0] }), !state.isRestricted || access.isAdmin(principal) else {
            return false
        }
        return access.refusal(of: .read, on: state.name, topics.readDefinition(of: state), for: principal) == nil
    }
}

extension ShardLocation {
    /// Creates a trace event that names this node as its source.
    func event(
        _ kind: TraceEvent.Kind, at time: WallTime, _ topic: TopicName?, _ client: TraceEvent.Client? = nil,
        _ outcome: TraceEvent.Outcome? = nil, _ reason: String = ""
    ) -> TraceEvent {
        var event = TraceEvent(kind, at: time, node: origin.node.description, topic: topic)
        (event.client, event.outcome, event.reason) = (client, outcome, reason)
        return event
    }

    /// Describes a session for operators. If a connection has several sessions, all of them are shown with the
    /// connection id of its first session.
    func client(_ session: Session) -> TraceEvent.Client {
        let location = TraceEvent.Client.Location(
            loop: loop, connection: session.root ?? session.connection, dialect: session.dialect)
        return TraceEvent.Client(user: session.principal.user, session: session.name, location: location)
    }
}
