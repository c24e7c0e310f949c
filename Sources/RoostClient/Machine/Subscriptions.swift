import JSON

/// Manages the caller's subscriptions (*followers*) and the subscriptions on the node (*feeds*).
///
/// All followers of a topic or wildcard share one feed. A node sends each topic once per connection, from one position,
/// even if several feeds match it. A new follower that starts elsewhere therefore moves the position for every
/// follower. The client then resubscribes from the earliest position of all followers, and each follower skips the
/// messages that it has already received.
struct Subscriptions {
    /// How many times to try resuming on a node that does not know the topic yet. The client tries twice per second.
    static let resumeAttempts = 60
    /// Errors after which a resume is tried again.
    static let transient: Set<RoostError.Code> = [
        .topicNotFound, "RATE_LIMIT_EXCEEDED", "INTERNAL_ERROR", "NOT_REPLICATED", .timeout,
    ]

    /// Whether a resume is waiting to be tried again.
    private(set) var isWaiting = false
    private var followers: [FollowerID: Follower] = [:]
    private var feeds: [String: Feed] = [:]
    private var wildcards: [String] = []
    private var lastNumber = 0
    private var copies = RecentMessages<Copies>()
    /// Followers waiting to start. A follower waits while any overlapping feed has a request in flight or pending.
    private var joining: [FollowerID] = []
    /// Paused followers that have left their feed. Each one rejoins when its reader has caught up.
    private var absent: [FollowerID] = []
    /// Feeds that will resume as soon as no overlapping feed has a request in flight. Overlapping subscribes must be
    /// sent one at a time: a node may process them in any order, and the last one sets the topic's position.
    private var deferred: [String] = []
    /// Feeds whose position on the node was moved by one follower's subscribe. Their messages are ignored until the
    /// feed resumes from the earliest position of all followers.
    private var moved: Set<String> = []

    private var feedsInOrder: [Feed] { feeds.values.sorted { $0.number < $1.number } }

    // MARK: Caller actions

    /// Adds a follower. Returns an error if that is not possible.
    mutating func add(_ id: FollowerID, _ follower: Follower, _ link: inout Link) -> RoostError? {
        let topic = follower.topic
        if topic.contains(",") { return RoostError(.invalidMessage, "Topics cannot contain commas.") }
        let feed = feeds[topic]
        let isFollowed = feed != nil || absent.contains { followers[$0]?.topic == topic }
        if feed?.group != nil || (follower.options.group != nil && isFollowed) {
            return RoostError(.alreadySubscribed, "A connection consumes \(topic) for one group, or follows it.")
        }
        followers[id] = follower
        enterFeed(id)
        joining.append(id)
        startNext(&link)
        return nil
    }

    /// Removes a follower. The error is `nil` if the caller ended the subscription.
    mutating func remove(_ id: FollowerID, _ error: RoostError?, _ link: inout Link) {
        guard let follower = followers.removeValue(forKey: id) else { return }
        absent.removeAll { $0 == id }
        joining.removeAll { $0 == id }
        let position = feeds[follower.topic]?.followers.firstIndex(of: id)
        if let position { feeds[follower.topic]?.followers.remove(at: position) }
        link.followerEnded(id, error)
        if position != nil { left(follower.topic, &link) }
    }

    mutating func endAll(_ link: inout Link) {
        for feed in feedsInOrder { end(feed.topic, nil, &link) }
        for id in absent { remove(id, nil, &link) }
    }

    /// Pauses a follower whose reader is too slow. The follower receives no messages until `proceed` resumes it from
    /// its position.
    mutating func pause(_ id: FollowerID, _ link: inout Link) {
        guard let follower = followers[id], !follower.isPaused else { return }
        followers[id]?.isPaused = true
        joining.removeAll { $0 == id }
        // A follower with presence stays subscribed, so that the connection remains a member of the topic.
        if follower.options.presence || absent.contains(id) { return }
        followers[id]?.isLive = false
        absent.append(id)
        feeds[follower.topic]?.followers.removeAll { $0 == id }
        left(follower.topic, &link)
    }

    /// Resumes a follower whose reader has caught up.
    mutating func proceed(_ id: FollowerID, _ link: inout Link) {
        guard followers[id]?.isPaused == true else { return }
        followers[id]?.isPaused = false
        followers[id]?.isLive = false
        joining.append(id)
        startNext(&link)
    }

    /// Stores this client's presence state for a topic. Returns true if the subscription is not active yet, in which
    /// case the state is sent later.
    mutating func setPresence(_ state: JSONValue, in topic: String) -> Bool {
        guard let feed = feeds[topic] else { return false }
        feeds[topic]?.members.state = state
        return !feed.followers.contains { followers[$0]?.isLive == true }
    }

    // MARK: The connection

    /// Resumes all subscriptions on a new connection.
    mutating func connected(_ link: inout Link) {
        moved = []
        deferred = []
        // Followers that have a position are resumed together with their feed.
        joining.removeAll { !absent.contains($0) && followers[$0]?.isStarted == true }
        let known = Set(joining)
        for feed in feedsInOrder {
            feeds[feed.topic]?.isBusy = false
            feeds[feed.topic]?.plan = nil
            feeds[feed.topic]?.attempts = 0
            joining += feed.followers.filter { followers[$0]?.isStarted == false && !known.contains($0) }
        }
        for feed in feedsInOrder where isStarted(feed.topic) { resume(feed.topic, &link) }
        startNext(&link)
    }

    mutating func disconnected() {
        for id in followers.keys { followers[id]?.isLive = false }
    }

    /// Retries failed resumes. Called twice per second.
    mutating func retry(_ link: inout Link) {
        isWaiting = false
        for feed in feedsInOrder where feeds[feed.topic]?.isWaiting == true { resume(feed.topic, &link) }
    }

    // MARK: Frames

    mutating func received(_ event: Event, _ link: inout Link) {
        if event.group != nil {
            for id in feeds[event.topic]?.followers ?? [] { link.tell(id, .event(event)) }
            return
        }
        for id in receivers(of: event.topic) {
            guard case .new(let gap, let isWanted)? = followers[id]?.accept(event, &copies) else { continue }
            if let gap { link.tell(id, .gap(gap)) }
            if isWanted {
                link.tell(id, .event(event))
            } else {
                link.tell(id, .moved(.advanced([event.topic: [event.partition: event.offset]])))
            }
        }
    }

    mutating func receivedCursor(_ frame: JSONView, _ link: inout Link) {
        guard let topic = frame["topic"]?.string, let cursor = frame["cursor"]?.offsets else { return }
        for id in receivers(of: topic) { advance(id, [topic: cursor], &link) }
    }

    mutating func receivedGap(_ frame: JSONView, _ link: inout Link) {
        guard let topic = frame["topic"]?.string, let partition = frame["partition"]?.string,
            let first = frame["from"]?.unsigned, let last = frame["to"]?.unsigned
        else { return }
        for id in receivers(of: topic) {
            let seen = followers[id]?.offset(topic, partition) ?? 0
            guard last > seen else { continue }
            followers[id]?.advance(topic, to: [partition: last])
            let reason = frame["reason"]?.string ?? ""
            link.tell(
                id,
                .gap(Gap(topic: topic, partition: partition, reason: reason, first: max(first, seen + 1), last: last)))
        }
    }

    /// Handles the node's notice that it has stopped delivering a topic. Applies to all matching subscriptions.
    mutating func receivedEnd(_ frame: JSONView, _ link: inout Link) {
        guard let topic = frame["topic"]?.string else { return }
        let error = RoostError(frame)
        if error.code == "INTERNAL_ERROR" {
            // The node could not read the next messages, so the subscriptions are resumed.
            for related in feeds[topic]?.group == nil ? related(topic) : [topic] {
                let isBusy = feeds[related]?.isBusy ?? false
                feeds[related]?.isWaiting = !isBusy
            }
            isWaiting = true
            return
        }
        for id in wildcards.flatMap({ feeds[$0]?.followers ?? [] }) {
            for movement in followers[id]?.topicEnded(topic, at: link.now) ?? [] { link.tell(id, .moved(movement)) }
        }
        // Do not end a feed that has a request in flight. The response will show whether the topic is still available.
        if let feed = feeds[topic], !feed.isBusy {
            end(topic, error, &link)
        } else if error.code == "CONNECTION_LIMIT" {
            link.report(error)
        }
    }

    mutating func receivedPresence(_ frame: JSONView, _ link: inout Link) {
        guard let topic = frame["topic"]?.string, let feed = feeds[topic], feed.members.ticket == nil,
            let event = frame["event"]?.string, let data = frame["data"]
        else { return }
        if event != "count", feed.members.isCrowd { return askForMembers(topic, &link) }
        guard let presence = feeds[topic]?.members.update(event, data, former: link.former) else { return }
        tellAll(topic, .presence(presence), &link)
    }

    mutating func receivedTyping(_ frame: JSONView, _ link: inout Link) {
        guard let topic = frame["topic"]?.string, let data = frame["data"] else { return }
        feeds[topic]?.members.typing(data, isTyping: frame["event"]?.string == "start")
        if let feed = feeds[topic] { tellAll(topic, .typing(feed.members.typists), &link) }
    }

    /// Passes a request to this client's responder.
    func receivedRequest(_ frame: JSONView, _ link: inout Link) {
        let feed = frame["topic"]?.string.flatMap { feeds[$0] }
        guard let responder = feed?.followers.first(where: { followers[$0]?.options.respond == true }) else { return }
        link.perform(.respond(responder, frame, connection: link.connectionNumber))
    }

    /// Returns the followers that currently receive messages of a topic.
    private func receivers(of topic: String) -> [FollowerID] {
        if !moved.isEmpty, moved.contains(where: { topicMatches($0, topic) }) { return [] }
        var found = feeds[topic]?.followers ?? []
        for wildcard in wildcards where wildcard != topic && topicMatches(wildcard, topic) {
            found += feeds[wildcard]?.followers ?? []
        }
        return found.filter { id in followers[id].map { $0.isLive && !$0.isPaused } ?? false }
    }

    // MARK: Feeds

    private func isStarted(_ topic: String) -> Bool {
        feeds[topic]?.followers.contains { followers[$0]?.isStarted == true } ?? false
    }

    private mutating func enterFeed(_ id: FollowerID) {
        guard let follower = followers[id] else { return }
        let topic = follower.topic
        if feeds[topic] == nil {
            lastNumber += 1
            feeds[topic] = Feed(number: lastNumber, topic: topic, group: follower.options.group)
            if isWildcard(topic) { wildcards.append(topic) }
        }
        if feeds[topic]?.followers.contains(id) == false { feeds[topic]?.followers.append(id) }
    }

    /// Updates a feed after a follower has left. Ends the feed if no followers remain.
    private mutating func left(_ topic: String, _ link: inout Link) {
        guard let feed = feeds[topic] else { return }
        guard feed.followers.isEmpty else { return check(topic, &link) }
        feeds[topic] = nil
        wildcards.removeAll { $0 == topic }
        deferred.removeAll { $0 == topic }
        if feed.plan != nil, link.isConnected {
            link.ask("unsubscribe", ["topicName": JSONValue(stringLiteral: topic)])
        }
        let wasMoved = moved.remove(topic) != nil
        if wasMoved || feed.isBusy { rewind(topic, &link) }
        startNext(&link)
    }

    /// Removes all followers of a feed that no longer exists on the node.
    private mutating func end(_ topic: String, _ error: RoostError?, _ link: inout Link) {
        feeds[topic]?.isEnding = true
        feeds[topic]?.plan = nil
        for id in feeds[topic]?.followers ?? [] { remove(id, error, &link) }
    }

    /// Runs deferred resumes, then starts waiting followers in order. A resume or follower keeps waiting while an
    /// overlapping feed is busy.
    private mutating func startNext(_ link: inout Link) {
        guard link.isConnected else { return }
        for topic in deferred where deferred.contains(topic) { resume(topic, &link) }
        for id in joining {
            guard joining.contains(id), let topic = followers[id]?.topic else { continue }
            let isBlocked = related(topic).contains { each in
                feeds[each].map { $0.isBusy || $0.isWaiting || deferred.contains(each) } ?? false
            }
            if isBlocked { continue }
            joining.removeAll { $0 == id }
            start(id, &link)
        }
    }

    private mutating func start(_ id: FollowerID, _ link: inout Link) {
        guard let follower = followers[id] else { return }
        let topic = follower.topic
        absent.removeAll { $0 == id }
        enterFeed(id)
        if follower.isStarted { return resume(topic, &link) }
        let isShared = !sharing(topic).isEmpty
        if isShared, follower.options.since == nil, !isWildcard(topic) {
            // The other followers may still be reading old messages. Subscribing without a position would skip those
            // messages, so look up the topic's current position first.
            ask(topic, "get-topic", ["topicName": JSONValue(stringLiteral: topic)], .locate(id), &link)
        } else {
            let attributes = plan(topic, since: follower.options.since)
            ask(topic, "subscribe", attributes, .start(id, isShared: isShared), &link)
        }
    }

    /// Resumes the feeds that overlap a topic after a follower has left. That follower's subscribe may have moved their
    /// position on the node.
    private mutating func rewind(_ topic: String, _ link: inout Link) {
        guard link.isConnected else { return }
        for each in related(topic).filter(isStarted) {
            moved.insert(each)
            resume(each, &link)
        }
    }

    /// Resumes a feed from the earliest position of all related followers.
    private mutating func resume(_ topic: String, _ link: inout Link) {
        feeds[topic]?.isWaiting = false
        deferred.removeAll { $0 == topic }
        guard isStarted(topic), let feed = feeds[topic] else {
            // There is nothing to resume: the feed has ended, or none of its followers has a position.
            if moved.remove(topic) != nil { rewind(topic, &link) }
            return startNext(&link)
        }
        if feed.isBusy || related(topic).contains(where: { feeds[$0]?.isBusy == true }) {
            deferred.append(topic)
            return
        }
        ask(topic, "subscribe", plan(topic, since: feed.group == nil ? earliestCursor(topic) : nil), .resume, &link)
    }

    /// Sends a request about a feed. Its response is ignored if the feed has ended by then.
    private mutating func ask(
        _ topic: String, _ method: String, _ attributes: JSONValue, _ purpose: FeedRequest.Purpose, _ link: inout Link
    ) {
        guard let feed = feeds[topic] else { return }
        feeds[topic]?.isBusy = true
        if method == "subscribe" {
            let plan = Array(plan(topic).view.bytes)
            feeds[topic]?.plan = plan
        }
        let request = FeedRequest(topic: topic, feed: feed.number, purpose: purpose)
        link.ask(method, attributes, for: .feed(request), strikes: feed.strikes)
    }

    mutating func answered(
        _ request: FeedRequest, _ outcome: Result<JSONView?, RoostError>, strikes: Int, _ link: inout Link
    ) {
        let topic = request.topic
        guard feeds[topic]?.number == request.feed else { return }
        feeds[topic]?.isBusy = false
        if case .failure(let error) = outcome, error.code == .disconnected, strikes > 0 {
            feeds[topic]?.strikes = strikes
            if strikes >= Outbox.guilty { end(topic, error, &link) }
            return  // the request is retried on the next node
        }
        feeds[topic]?.strikes = 0
        guard link.isConnected else { return }
        switch (request.purpose, outcome) {
        case (.start(let id, _), .failure(let error)), (.locate(let id), .failure(let error)): remove(id, error, &link)
        case (.locate(let id), .success(let data)):
            setStart(id, [topic: data?["heads"]?.offsets ?? [:]], data, &link)
            if isStarted(topic) { resume(topic, &link) }
        case (.start(let id, let isShared), .success(let data)): started(id, topic, isShared: isShared, data, &link)
        case (.resume, .failure(let error)): resumeRefused(topic, error, &link)
        case (.resume, .success(let data)): resumed(topic, data, &link)
        }
        if feeds[topic]?.number == request.feed { check(topic, &link) }
        startNext(&link)
    }

    private mutating func started(
        _ id: FollowerID, _ topic: String, isShared: Bool, _ data: JSONView?, _ link: inout Link
    ) {
        guard feeds[topic]?.followers.contains(id) == true else { return rewind(topic, &link) }
        setStart(id, cursors(data, topic), data, &link)
        guard isShared else { return delivering(topic, &link) }
        moved.insert(topic)
        resume(topic, &link)
    }

    private mutating func setStart(
        _ id: FollowerID, _ cursors: [String: Offsets], _ data: JSONView?, _ link: inout Link
    ) {
        guard followers[id] != nil else { return }
        advance(id, cursors, &link)
        followers[id]?.isStarted = true
        tellRecovery(id, data, &link)
    }

    private mutating func resumeRefused(_ topic: String, _ error: RoostError, _ link: inout Link) {
        guard isStarted(topic) else { return resume(topic, &link) }
        if error.code == "CURSOR_TOO_OLD", forget(topic, error, &link) { return resume(topic, &link) }
        feeds[topic]?.attempts += 1
        guard Self.transient.contains(error.code), let feed = feeds[topic], feed.attempts < Self.resumeAttempts else {
            return end(topic, error, &link)
        }
        feeds[topic]?.isWaiting = true
        isWaiting = true
    }

    private mutating func resumed(_ topic: String, _ data: JSONView?, _ link: inout Link) {
        if deferred.contains(topic) { return }  // the position has changed since the request
        moved.remove(topic)
        feeds[topic]?.attempts = 0
        let cursors = cursors(data, topic)
        for id in feeds[topic]?.followers ?? [] where link.unsettled[id] == nil && !joining.contains(id) {
            for (topic, cursor) in cursors {
                if followers[id]?.resume(topic, at: cursor) == true {
                    link.tell(id, .moved(.replaced(topic: topic, cursor)))
                    continue
                }
                // The cursor describes the shared feed, not this follower. Take only the entries that mark partitions
                // as complete, because those apply to every follower.
                let complete = cursor.filter { $0.value == Offsets.complete }
                if !complete.isEmpty { advance(id, [topic: complete], &link) }
            }
            tellRecovery(id, data, &link)
        }
        delivering(topic, &link)
    }

    /// Returns the cursors in a response, by topic.
    private func cursors(_ data: JSONView?, _ topic: String) -> [String: Offsets] {
        guard let cursor = data?["cursor"] else { return isWildcard(topic) ? [:] : [topic: [:]] }
        guard isWildcard(topic) else { return [topic: cursor.offsets] }
        return Dictionary(cursor.members().map { ($0.key, $0.value.offsets) }) { first, _ in first }
    }

    private mutating func advance(_ id: FollowerID, _ cursors: [String: Offsets], _ link: inout Link) {
        for (topic, cursor) in cursors { followers[id]?.advance(topic, to: cursor) }
        link.tell(id, .moved(.advanced(cursors)))
    }

    private func tellRecovery(_ id: FollowerID, _ data: JSONView?, _ link: inout Link) {
        let missed = data?["missed"]?.integer.map(Int.init) ?? 0
        link.tell(id, .resumed(isRecovered: data?["recovered"]?.bool ?? true, missed: missed))
    }

    /// Marks a feed's followers as active, except those that are still waiting for their start position.
    private mutating func delivering(_ topic: String, _ link: inout Link) {
        var wantsPresence = false
        for id in feeds[topic]?.followers ?? [] {
            guard let follower = followers[id] else { continue }
            wantsPresence = wantsPresence || follower.options.presence
            guard follower.isStarted, !joining.contains(id) else { continue }
            followers[id]?.isLive = true
            link.followerStarted(id)
        }
        if wantsPresence { askForMembers(topic, &link) }
    }

    /// Subscribes again if the combined options of a feed's followers have changed.
    private mutating func check(_ topic: String, _ link: inout Link) {
        guard let feed = feeds[topic], link.isConnected, !feed.isEnding, !feed.isBusy else { return }
        let isStarted = isStarted(topic)
        if feed.isWaiting && isStarted { return }
        if feed.isWaiting || (isStarted && feed.plan != Array(plan(topic).view.bytes)) { resume(topic, &link) }
    }

    /// Returns the attributes of a subscribe that covers all followers of a feed.
    private func plan(_ topic: String, since: JSONValue? = nil) -> JSONValue {
        let wishes = feeds[topic]?.followers.compactMap { followers[$0]?.options } ?? []
        return JSONValue { writer in
            writer.beginObject()
            writer.key("topicName")
            writer.string(topic)
            if let since {
                writer.key("since")
                writer.raw(since.view.bytes)
            }
            if let first = wishes.first, let group = first.group {
                writer.key("group")
                writer.string(group)
                writer.key("ack")
                writer.bool(first.acknowledges)
                if let timeout = first.acknowledgementTimeout {
                    writer.key("ackTimeout")
                    writer.integer(timeout.wholeMilliseconds)
                }
            } else if let first = wishes.first {
                if !first.filters.isEmpty, wishes.allSatisfy({ $0.filters == first.filters }) {
                    writer.key("filters")
                    writer.beginObject()
                    for (key, value) in first.filters.sorted(by: { $0.key < $1.key }) {
                        writer.key(key)
                        writer.raw(value.view.bytes)
                    }
                    writer.endObject()
                }
                if wishes.contains(where: \.presence) {
                    writer.key("presence")
                    writer.bool(true)
                }
                if wishes.contains(where: \.respond) {
                    writer.key("respond")
                    writer.bool(true)
                }
            }
            writer.endObject()
        }
    }

    /// Returns the feeds that may overlap a topic or wildcard, including the feed for `topic` itself.
    private func related(_ topic: String) -> [String] {
        let candidates: [String]
        let isWild = isWildcard(topic)
        if isWild {
            candidates = feedsInOrder.map(\.topic)
        } else {
            candidates = (feeds[topic] == nil ? [] : [topic]) + wildcards
        }
        return candidates.filter { other in
            feeds[other]?.group == nil
                && (isWild && isWildcard(other) || topicMatches(topic, other) || topicMatches(other, topic))
        }
    }

    /// Returns the followers that already have a position, from all feeds that may overlap `topic`.
    private func sharing(_ topic: String) -> [FollowerID] {
        related(topic).flatMap { feeds[$0]?.followers ?? [] }.filter { followers[$0]?.isStarted == true }
    }

    /// Returns the earliest position among a topic's followers. For a wildcard, returns one position per matching
    /// topic.
    private func earliestCursor(_ filter: String) -> JSONValue {
        let sharing = sharing(filter).compactMap { followers[$0] }
        func earliest(_ topic: String) -> Offsets {
            let cursors = sharing.filter { topicMatches($0.topic, topic) }.map { $0.cursors[topic] ?? [:] }
            var earliest: Offsets = [:]
            for partition in Set(cursors.flatMap(\.keys)) {
                let offset = cursors.map { $0.offset(of: partition) }.min() ?? 0
                if offset > 0 { earliest[partition] = offset }
            }
            return earliest
        }
        return JSONValue { writer in
            guard isWildcard(filter) else { return writer.write(earliest(filter)) }
            let topics = Set(sharing.flatMap(\.cursors.keys)).filter { topicMatches(filter, $0) }
            writer.write(Dictionary(uniqueKeysWithValues: topics.map { ($0, earliest($0)) }))
        }
    }

    /// Removes positions that the node no longer knows, and reports them as gaps. Returns whether there were any.
    private mutating func forget(_ topic: String, _ error: RoostError, _ link: inout Link) -> Bool {
        var hasFound = false
        for id in sharing(topic) {
            for (topic, cursor) in followers[id]?.cursors ?? [:] {
                let partitions = cursor.keys.filter(error.message.contains).sorted()
                guard !partitions.isEmpty else { continue }
                hasFound = true
                followers[id]?.forget(partitions, of: topic)
                link.tell(id, .moved(.forgotten(topic: topic, partitions: partitions)))
                for partition in partitions {
                    link.tell(id, .gap(Gap(topic: topic, partition: partition, reason: error.code.rawValue)))
                }
            }
        }
        return hasFound
    }

    // MARK: Members

    /// Requests the member list and resends this client's presence state. This is needed after each subscribe, because
    /// the members may have changed while the client was disconnected.
    private mutating func askForMembers(_ topic: String, _ link: inout Link) {
        guard let feed = feeds[topic] else { return }
        let name = JSONValue(stringLiteral: topic)
        if feeds[topic]?.members.forgetTypists() == true { tellAll(topic, .typing([]), &link) }
        if let state = feed.members.state { link.ask("set-presence", ["topicName": name, "state": state]) }
        lastNumber += 1
        feeds[topic]?.members.ticket = lastNumber
        link.ask("presence", ["topicName": name], for: .members(topic: topic, ticket: lastNumber))
    }

    mutating func answeredMembers(
        of topic: String, ticket: Int, _ outcome: Result<JSONView?, RoostError>, _ link: inout Link
    ) {
        guard feeds[topic]?.members.ticket == ticket else { return }
        feeds[topic]?.members.ticket = nil
        guard case .success(let data?) = outcome, let count = data["count"]?.integer else { return }
        let list = data["members"]?.elements().map(Member.init) ?? []
        guard let presence = feeds[topic]?.members.replace(list, count: Int(count), former: link.former) else { return }
        tellAll(topic, .presence(presence), &link)
    }

    private func tellAll(_ topic: String, _ delivery: Delivery, _ link: inout Link) {
        for id in feeds[topic]?.followers ?? [] {
            guard let follower = followers[id], follower.isLive, follower.options.presence else { continue }
            link.tell(id, delivery)
        }
    }
}

extension RoostError {
    /// Creates an error from a node's response or message.
    init(_ frame: JSONView) {
        self.init(Code(rawValue: frame["code"]?.string ?? "REFUSED"), frame["error"]?.string ?? "refused without words")
    }
}

extension Duration {
    /// The duration in milliseconds, rounded, and limited to values that a node can parse.
    var wholeMilliseconds: Int64 {
        let (seconds, attoseconds) = components
        guard seconds.magnitude < 1 << 40 else { return seconds < 0 ? -(1 << 50) : 1 << 50 }
        return seconds * 1_000 + (attoseconds + 500_000_000_000_000) / 1_000_000_000_000_000
    }
}
