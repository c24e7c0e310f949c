import DequeModule
import Model

/// Serves subscribers from the log until they can join the live stream.
package final class CatchUp {
    private let context: ShardContext
    private let reads: ReadScheduler
    private let monitoring: MonitoringHandler
    private let feeds: Feeds
    private var sweeps = FeedSweeps()
    private var parsedPage: ParsedPage?
    /// The subscribers that were taken off live delivery of a topic because the event loop is overloaded. They catch up
    /// from the log later (see ``DeliveryLag``).
    private var postponed: [(connection: ConnectionID, topic: TopicIndex)] = []
    /// The local sequence number at which the overload ends.
    private var postponedUntil: UInt64 = 0
    /// The postponed feeds that may now catch up, but have not started yet.
    private var resuming = Deque<(connection: ConnectionID, topic: TopicIndex)>()

    /// A subscriber's state while it gets a series of messages and gaps from the log.
    private struct Replay {
        var receiver: Feeds.Receiver
        var cursor: Cursor
        /// See ``TopicFeed/Reading/snapshotThrough``.
        let snapshotThrough: UInt64
        /// The topic's generation; nil if the topic no longer exists.
        let generation: UInt32?
    }

    package init(context: ShardContext, reads: ReadScheduler, monitoring: MonitoringHandler, feeds: Feeds) {
        self.context = context
        self.reads = reads
        self.monitoring = monitoring
        self.feeds = feeds
    }

    /// Advances a subscriber that is catching up from the log. Switches it to live delivery if it has caught up, and
    /// otherwise queues a read of the next page. Does nothing while a read is in progress.
    func continueCatchUp(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        guard let reading = feeds.reader(sessionIndex, topic), reading.read == nil, !reading.isQueued, !reading.isHeld,
            !context.sessions[sessionIndex].isCongested
        else { return }
        if joinLiveIfCaughtUp(reading, sessionIndex, topic, &turn) { return }
        feeds.edit(sessionIndex, topic) { $0.isQueued = true }
        context.sessions[sessionIndex].reads.enqueue(.follow(topic))
        reads.startReads(sessionIndex, &turn)
    }

    /// Switches a subscriber from the log to live delivery if possible, and returns whether it did. The switch is
    /// possible once the topic's in-memory buffer holds every message that the subscriber still needs.
    private func joinLiveIfCaughtUp(
        _ reading: TopicFeed.Reading, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn
    ) -> Bool {
        guard let state = context.topics[ifKnown: topic] else { return false }
        if reading.after >= state.lastSequence || state.isCovered(by: reading.cursor) {
            feeds.goLive(sessionIndex, topic, seen: reading.cursor, after: reading.after, &turn)
            return true
        }
        // Deliver the recent messages from memory only if they all fit into one round of work. They may not fit if the
        // subscriber has large message filters (selectors). The subscriber then reads small pages from the log instead.
        guard let recent = bufferedMessages(for: reading, sessionIndex, in: state),
            recent.count <= messagesPerRound(sessionIndex, topic)
        else { return false }
        if monitoring.isTracing { monitoring.trace(recent, fromLogTo: sessionIndex, topic, &turn) }
        let jump = feeds.liveGapReason(topic)
        withReplay(sessionIndex, topic) { replay in
            for item in recent { deliverFromLog(item, jump: jump, &replay, &turn) }
        }
        guard let cursor = feeds.reader(sessionIndex, topic)?.cursor else { return false }
        feeds.goLive(sessionIndex, topic, seen: cursor, after: context.topics.deliveredThrough, &turn)
        return true
    }

    /// The messages that a subscriber has not read yet; nil if it must get some of them from the log.
    private func bufferedMessages(for reading: TopicFeed.Reading, _ sessionIndex: SessionIndex, in topic: TopicState)
        -> Deque<Sequenced>.SubSequence?
    {
        let allowedAfter = max(reading.bufferedAfter, context.sessions[sessionIndex].rightsChangedAfter)
        return topic.recent.after(reading.after, allowedAfter: allowedAfter)
    }

    /// Delivers a page that was read for a subscriber, and continues the catch-up.
    ///
    /// - Returns: an error if the read failed. The caller must then stop delivering the topic to this subscriber.
    package func pageRead(
        _ id: ReadID, _ result: Result<TopicPage, Refusal>, _ sessionIndex: SessionIndex, _ topic: TopicIndex,
        _ turn: inout Turn
    ) -> Refusal? {
        guard feeds.reader(sessionIndex, topic)?.read == id else { return nil }
        feeds.edit(sessionIndex, topic) { $0.read = nil }
        switch result {
        case .failure(let refusal): return refusal
        case .success(let page):
            // The connection is congested, so drop the page. It is read again once the connection has drained.
            guard !context.sessions[sessionIndex].isCongested else { return nil }
            if monitoring.isTracing {
                monitoring.trace(page.messages, page.gaps, fromLogTo: sessionIndex, topic, &turn)
            }
            withReplay(sessionIndex, topic) { deliverPage(page, &$0, &turn) }
            skip(to: page.cursor, sessionIndex, topic, &turn)
            feeds.edit(sessionIndex, topic) { $0.after = max($0.after, page.reached) }
            continueCatchUp(sessionIndex, topic, &turn)
            return nil
        }
    }

    /// Looks up a subscriber once for all deliveries in `body`, and then stores its new cursor. Does nothing if the
    /// subscriber is not catching up.
    private func withReplay(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ body: (inout Replay) -> Void) {
        guard let reading = feeds.reader(sessionIndex, topic) else { return }
        var replay = Replay(
            receiver: feeds.receiver(sessionIndex, topic), cursor: reading.cursor,
            snapshotThrough: reading.snapshotThrough, generation: context.topics[ifKnown: topic]?.definition.generation)
        body(&replay)
        feeds.edit(sessionIndex, topic) { $0.cursor = replay.cursor }
    }

    /// Delivers the messages of a page to its reader, and reports the gaps between them.
    private func deliverPage(_ page: TopicPage, _ replay: inout Replay, _ turn: inout Turn) {
        var gaps: [Partition: ArraySlice<Gap>] = [:]
        for gap in page.gaps { gaps[gap.partition, default: []].append(gap) }
        let selectors = selectorsForSkipping(in: page, replay.receiver.sessionIndex, replay.receiver.topic)
        if selectors != nil, parsedPage?.holds(page.messages) != true {
            if parsedPage == nil { turn.schedule(.parsedPage, at: turn.now.monotonic + ParsedPage.lifetime) }
            parsedPage = ParsedPage(page.messages)
        }
        for index in page.messages.indices {
            var parsed: SelectedMessage?
            if let selectors {
                parsed = parsedPage?.message(at: index, unlessRejectedBy: selectors)
                if parsed == nil { continue }
            }
            let item = page.messages[index]
            guard let message = item.record.message else { continue }
            let partition = item.record.partition(of: message)
            while let gap = gaps[partition]?.first, gap.from < message.offset {
                gaps[partition]?.removeFirst()
                reportGap(gap, &replay, &turn)
            }
            deliverFromLog(item, parsed: parsed, jump: nil, &replay, &turn)
        }
        for partition in gaps.keys.sorted() {
            for gap in gaps[partition] ?? [] { reportGap(gap, &replay, &turn) }
        }
    }

    /// Returns a reader's selectors, so that the caller can skip the messages that they reject. Returns nil if no
    /// message of the page may be skipped.
    private func selectorsForSkipping(in page: TopicPage, _ sessionIndex: SessionIndex, _ topic: TopicIndex)
        -> [Selector]?
    {
        // If the page contains a lost message, do not skip the messages that fail the selectors. The reader is told
        // about the loss as a gap that starts at its cursor. Messages skipped just before the lost one would fall into
        // that gap, and would look lost too.
        guard let selectors = context.sessions[sessionIndex].feeds[topic]?.selectors,
            !page.messages.contains(where: \.isLost)
        else { return nil }
        return selectors
    }

    /// Advances a reader to `cursor` without delivering the messages in between or reporting a gap.
    private func skip(to cursor: Cursor, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        guard let ahead = feeds.reader(sessionIndex, topic).map({ cursor.entries(after: $0.cursor) }) else { return }
        for (partition, offset) in ahead.sorted {
            feeds.skip(partition, offset, sessionIndex, topic, &turn)
            feeds.edit(sessionIndex, topic) { $0.cursor.advance(partition, to: offset) }
        }
    }

    /// Delivers one message to a subscriber that is catching up.
    ///
    /// - Parameter jump: why messages may be missing before this one. If any are missing, the subscriber gets a gap
    ///   notice with this reason. Pass nil to send no notice.
    private func deliverFromLog(
        _ item: Sequenced, parsed: SelectedMessage? = nil, jump: Gap.Reason?, _ replay: inout Replay, _ turn: inout Turn
    ) {
        guard let message = item.record.message else { return }
        let partition = item.record.partition(of: message)
        let seen = replay.cursor[partition]
        guard message.offset > seen, message.generation == replay.generation else { return }
        if item.isLost {
            let reason = feeds.jumpReason(replay.receiver.topic)
            let gap = Gap(partition: partition, from: seen + 1, to: message.offset, reason: reason)
            return reportGap(gap, &replay, &turn)
        }
        if message.offset > seen + 1 {
            if let jump {
                let gap = Gap(partition: partition, from: seen + 1, to: message.offset - 1, reason: jump)
                reportGap(gap, &replay, &turn)
            } else {
                feeds.skip(partition, message.offset - 1, for: &replay.receiver, &turn)
            }
        }
        replay.cursor.advance(partition, to: message.offset)
        var selected = parsed ?? SelectedMessage(message)
        var item = item
        item.isSnapshot = replay.snapshotThrough >= item.sequence
        feeds.deliverIfSelected(item, &selected, to: &replay.receiver, &turn)
    }

    /// Tells a subscriber that a range of messages is missing. Reports only the part of the range that lies after the
    /// subscriber's cursor.
    private func reportGap(_ gap: Gap, _ replay: inout Replay, _ turn: inout Turn) {
        let (sessionIndex, topic) = (replay.receiver.sessionIndex, replay.receiver.topic)
        let seen = replay.cursor[gap.partition]
        guard gap.to > seen, let name = context.topics[ifKnown: topic]?.name else { return }
        let from = max(gap.from, seen + 1)
        if from > seen + 1 {
            context.sessions[sessionIndex].feeds[existing: topic].unseen.advance(gap.partition, to: from - 1)
        }
        feeds.sendCursorNotice(sessionIndex, topic, &turn)
        context.counters[.gaps] += 1
        let rest = Gap(partition: gap.partition, from: from, to: gap.to, reason: gap.reason)
        turn.emit(.notify(context.sessions[sessionIndex].connection, .gap(name, rest)))
        replay.cursor.advance(gap.partition, to: gap.to)
    }

    /// Moves a session's read position in a topic to the cursor of `page`, and continues reading from there. If the
    /// page begins with a gap (missing messages), the subscriber is told about the gap first.
    func continueReading(from page: TopicPage, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        // Report only the gaps at the start of the page. Later gaps are reported as the subscriber reaches them.
        withReplay(sessionIndex, topic) { replay in
            for gap in page.gaps where gap.from - 1 <= replay.cursor[gap.partition] { reportGap(gap, &replay, &turn) }
        }
        skip(to: page.cursor, sessionIndex, topic, &turn)
        feeds.edit(sessionIndex, topic) { $0.cursor = $0.cursor.trimmed }
        continueCatchUp(sessionIndex, topic, &turn)
    }

    package func followFromBeginning(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        // Even a new topic can have messages, because they can reach this node before the topic's definition does. The
        // session must read those messages from the log.
        guard !context.topics[topic].delivered.isEmpty else {
            return feeds.follow(sessionIndex, topic, from: Cursor(), &turn)
        }
        let stage = TopicFeed.Stage.reading(TopicFeed.Reading(cursor: Cursor(), after: 0))
        let feed = TopicFeed(selectors: feeds.selectors(sessionIndex, context.topics[topic].name), stage: stage)
        feeds.startFeed(feed, sessionIndex, topic, &turn)
        continueCatchUp(sessionIndex, topic, &turn)
    }

    /// Called when the connection's outbound queue exceeds its limit.
    package func congested(_ connection: ConnectionID, _ turn: inout Turn) {
        guard let sessionIndex = context.sessions.index(of: connection), !context.sessions[sessionIndex].isCongested
        else { return }
        context.sessions[sessionIndex].isCongested = true
        // Leave HTTP requests out of the count of slow clients. The node marks an HTTP request's session as congested
        // on purpose, to make the result arrive one chunk at a time. A connection with branches counts only once.
        let isMain = context.sessions[sessionIndex].root == nil
        if isMain, context.sessions[sessionIndex].dialect != Session.requestDialect {
            context.counters[.congestions] += 1
        }
        updateFeeds(of: sessionIndex, &turn)
    }

    /// Switches a feed from live delivery to the log. The feed continues after the last delivered message.
    private func stopLiveDelivery(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        switch context.sessions[sessionIndex].feeds[topic]?.stage {
        case nil, .reading: return
        case .listed:
            let reading = TopicFeed.Reading(cursor: context.topics[topic].heads, after: context.topics.deliveredThrough)
            return feeds.move(sessionIndex, topic, to: .reading(reading), &turn)
        case .selective(let seen, let after):
            let reading = TopicFeed.Reading(cursor: seen, after: max(after, context.topics.deliveredThrough))
            feeds.move(sessionIndex, topic, to: .reading(reading), &turn)
        }
        // The feed now holds the only reference to the client's cursor, so advancing it makes no copy.
        let heads = context.topics[topic].heads
        feeds.edit(sessionIndex, topic) { reading in
            for (partition, offset) in heads.offsets { reading.cursor.advance(partition, to: offset) }
        }
    }

    /// Stops live delivery of a topic to the subscribers whose send queue is full. They catch up from the log.
    ///
    /// Call this after delivering a live message. ``FeedSweeps`` also stops delivery to such subscribers, but can take
    /// several iterations of the event loop. In that time, a busy topic could flood them.
    func delivered(in topic: TopicIndex, _ turn: inout Turn) {
        guard sweeps.hasCongestedLiveFeeds else { return }
        turn.countUpdates(context.topics[topic].followerCount)
        let congested = context.topics[topic].followers(where: { context.sessions[ifOpen: $0]?.isCongested == true })
        if !congested.isEmpty { feeds.sendListCursor(topic, &turn) }
        for sessionIndex in congested { stopLiveDelivery(sessionIndex, topic, &turn) }
    }

    /// Stops live delivery to the subscribers that `postponement` selects. They later catch up from the log. Only
    /// subscribers that are served individually are affected.
    ///
    /// - Parameter sequence: the subscribers start to catch up once the loop has delivered this record. If they started
    ///   at once, they could be back on live delivery before the topic's next message, and no work would be saved.
    /// - Returns: the postponed sessions.
    func postponeIndividualFeeds(
        of topic: TopicIndex, _ postponement: Postponement, judgingBy item: Sequenced, until sequence: UInt64,
        _ turn: inout Turn
    ) -> [SessionIndex] {
        guard let message = item.record.message else { return [] }
        var selected = SelectedMessage(message)
        let chosen = postponement.select(from: individualReceivers(of: topic), in: context.sessions) {
            feeds.steps(toCheck: item, &selected, $0, topic)
        }
        turn.countUpdates(selected.checkingCost + selected.parsingCost)
        postpone(chosen, in: topic, until: sequence, &turn)
        return chosen
    }

    /// Like ``postponeIndividualFeeds(of:_:judgingBy:until:_:)``, but only for some users. It estimates their work from
    /// their filters alone, which is much faster than checking a message.
    func postponeIndividualFeeds(
        of topic: TopicIndex, for users: Set<String>, until sequence: UInt64, _ turn: inout Turn
    ) {
        let receivers = individualReceivers(of: topic)
        turn.countUpdates(receivers.count)
        let candidates = receivers.filter { users.contains(context.sessions[$0].principal.user) }
        let postponement = Postponement.users(withChecks: context.settings.lag.costlyChecks)
        let chosen = postponement.select(from: candidates, in: context.sessions) {
            context.sessions[$0].feeds[topic]?.selectors?.estimatedSteps ?? 1
        }
        postpone(chosen, in: topic, until: sequence, &turn)
    }

    private func individualReceivers(of topic: TopicIndex) -> [SessionIndex] {
        let connections = Array(context.topics[topic].selective) + Array(feeds.listedBranches(of: topic))
        return connections.compactMap { context.sessions.index(of: $0) }
    }

    private func postpone(_ chosen: [SessionIndex], in topic: TopicIndex, until sequence: UInt64, _ turn: inout Turn) {
        guard !chosen.isEmpty else { return }
        if postponed.isEmpty { postponedUntil = sequence }
        turn.countUpdates(chosen.count)
        feeds.sendListCursor(topic, &turn)
        for sessionIndex in chosen {
            stopLiveDelivery(sessionIndex, topic, &turn)
            postponed.append((context.sessions[sessionIndex].connection, topic))
            context.counters[.postponements] += 1
        }
    }

    /// Call this after delivering all records up to the local sequence number `sequence`. Once delivery reaches
    /// `postponedUntil`, this method schedules the catch-up of the postponed feeds.
    func deliveryAdvanced(to sequence: UInt64, _ turn: inout Turn) {
        guard !postponed.isEmpty, sequence >= postponedUntil else { return }
        if resuming.isEmpty { turn.schedule(.postponedFeeds, at: turn.now.monotonic + TopicWork.pause) }
        resuming += exchange(&postponed, with: [])
    }

    /// Lets subscribers catch up on the topics that the event loop stopped delivering to them during an overload. Each
    /// call does a limited amount of work (``FeedSweeps/feedsPerRound``).
    func resumePostponedFeeds(_ turn: inout Turn) {
        var work = 0
        while work < FeedSweeps.feedsPerRound, let (connection, topic) = resuming.popFirst() {
            work += 1
            guard let sessionIndex = context.sessions.index(of: connection),
                let feed = context.sessions[sessionIndex].feeds[topic], let reading = feed.reading
            else { continue }
            // Some feeds deliver nothing, such as the feed of a queue group member. They can skip what they missed.
            if feed.selectors?.count == 1, feed.selectors?[0].acceptsNothing == true, reading.read == nil,
                !reading.isHeld
            {
                work += feed.cursorCopyCost
                skip(to: context.topics[topic].heads, sessionIndex, topic, &turn)
                feeds.edit(sessionIndex, topic) { $0.after = max($0.after, context.topics.deliveredThrough) }
            }
            work += replayCost(sessionIndex, topic)
            continueCatchUp(sessionIndex, topic, &turn)
        }
        guard !resuming.isEmpty else { return resuming = [] }
        turn.schedule(.postponedFeeds, at: turn.now.monotonic + TopicWork.pause)
    }

    /// Updates a session's feeds when the session becomes congested or has room again. If it has many feeds, the work
    /// is spread over several iterations of the event loop.
    private func updateFeeds(of sessionIndex: SessionIndex, _ turn: inout Turn) {
        let connection = context.sessions[sessionIndex].connection
        if context.sessions[sessionIndex].feeds.count <= FeedSweeps.immediateFeeds, !sweeps.contains(connection) {
            let topics = context.sessions[sessionIndex].feeds.keys.sorted()
            if topics.allSatisfy({ replayCost(sessionIndex, $0) == 0 }) {
                return update(topics[...], of: sessionIndex, &turn)
            }
        }
        sweeps.start(for: connection, isCongested: context.sessions[sessionIndex].isCongested)
        // Start now, unless this round's work limit is used up. In that case, the sweep waits for the next round, which
        // is already scheduled.
        if !sweeps.isExhausted { sweep(&turn) }
    }

    /// Estimates the work of replaying the recent messages that a feed has missed. A large message counts as several.
    private func replayCost(_ sessionIndex: SessionIndex, _ topic: TopicIndex) -> Int {
        guard !context.sessions[sessionIndex].isCongested, let reading = feeds.reader(sessionIndex, topic),
            let state = context.topics[ifKnown: topic], reading.after < state.lastSequence,
            let recent = bufferedMessages(for: reading, sessionIndex, in: state)
        else { return 0 }
        // Estimate the cost of replaying the missed messages. If there are too many for one round, the feed will not
        // replay them at all, so count only one message.
        let count = recent.count <= messagesPerRound(sessionIndex, topic) ? recent.count : 1
        return context.sessions[sessionIndex].feeds[topic]?.cost(ofReplaying: recent.prefix(count)) ?? 0
    }

    private func messagesPerRound(_ sessionIndex: SessionIndex, _ topic: TopicIndex) -> Int {
        context.sessions[sessionIndex].feeds[topic]?.messagesPerRound ?? .max
    }

    private func update(_ topics: ArraySlice<TopicIndex>, of sessionIndex: SessionIndex, _ turn: inout Turn) {
        if context.sessions[sessionIndex].isCongested {
            for topic in topics { stopLiveDelivery(sessionIndex, topic, &turn) }
        } else {
            for topic in topics { continueCatchUp(sessionIndex, topic, &turn) }
        }
    }

    private func sweep(_ turn: inout Turn) {
        while let (sessionIndex, topics) = sweeps.nextPortion(in: context.sessions, replayCost: replayCost) {
            update(topics, of: sessionIndex, &turn)
        }
        if sweeps.isExhausted { turn.schedule(.feedSweeps, at: turn.now.monotonic + TopicWork.pause) }
    }

    /// Runs the next round of ``FeedSweeps``.
    func sweepsAreDue(_ turn: inout Turn) {
        sweeps.startRound()
        sweep(&turn)
    }

    func closed(_ connection: ConnectionID) { sweeps.forget(connection) }

    func dropParsedPage() { parsedPage = nil }

    /// Starts the queued read of a subscriber's next page, unless the subscriber has caught up in the meantime.
    package func readNextPage(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        guard let reading = feeds.reader(sessionIndex, topic), reading.isQueued,
            let definition = context.topics[ifKnown: topic]?.definition
        else { return }
        feeds.edit(sessionIndex, topic) { $0.isQueued = false }
        if joinLiveIfCaughtUp(reading, sessionIndex, topic, &turn) { return }
        let mode = TopicRead.Mode.following(
            cursor: reading.cursor, after: reading.after, through: context.topics.deliveredThrough)
        let purpose = ReadPurpose.follow(context.sessions[sessionIndex].connection, topic)
        let id = reads.read(
            definition.name, definition.generation, mode, for: purpose,
            messageLimit: messagesPerRound(sessionIndex, topic), sessionIndex, &turn)
        feeds.edit(sessionIndex, topic) { $0.read = id }
    }

    /// Continues to catch up in all topics of a session that is no longer congested.
    func drained(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        updateFeeds(of: sessionIndex, &turn)
        reads.startReads(sessionIndex, &turn)
    }
}
