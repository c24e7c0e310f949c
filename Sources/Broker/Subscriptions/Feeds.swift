import Model

/// Tracks how far each session has read in each topic, and whether the session gets live messages or is catching up
/// (``TopicFeed``). This class also sends messages and cursor updates to individual sessions.
package final class Feeds {
    private let context: ShardContext
    private let authorizer: Authorizer
    private var listedBranches: [TopicIndex: ConnectionList] = [:]
    /// Whether the last check found memory for more cursor notices, and for how many more notices that result holds.
    private var noticeCheck = (hasMemory: true, remainingUses: 0)

    /// Checking the ids of this many followers takes about as long as delivering a message to one receiver.
    private static let searchedFollowersPerDelivery = 8
    /// A loop with fewer deadlines than this may always schedule a cursor notice.
    private static let fewDeadlines = 4_096
    /// Measuring the memory is slow, so one check serves this many cursor notices.
    private static let noticesPerCheck = 256
    /// The approximate extra memory for each deadline when the queue doubles, or when all are due at once, in bytes.
    private static let deadlineBytes = 512

    package init(context: ShardContext, authorizer: Authorizer) {
        self.context = context
        self.authorizer = authorizer
    }

    /// A session's catch-up state in a topic; nil if the session is not reading the topic from the log.
    func reader(_ sessionIndex: SessionIndex, _ topic: TopicIndex) -> TopicFeed.Reading? {
        context.sessions[ifOpen: sessionIndex]?.feeds[topic]?.reading
    }

    /// The branches (additional sessions of a connection) that are on a topic's list of receivers.
    func listedBranches(of topic: TopicIndex) -> ConnectionList {
        listedBranches.isEmpty ? ConnectionList() : listedBranches[topic] ?? ConnectionList()
    }

    /// Starts to deliver a topic's messages to a session.
    func startFeed(_ feed: consuming TopicFeed, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        let stage = feed.stage
        context.sessions[sessionIndex].addFeed(consume feed, for: topic)
        context.topics.addFollower(sessionIndex, of: topic)
        enter(stage, sessionIndex, topic, &turn)
    }

    /// Changes how a session receives a topic's messages: from the log, or from the live stream.
    func move(_ sessionIndex: SessionIndex, _ topic: TopicIndex, to stage: TopicFeed.Stage, _ turn: inout Turn) {
        guard let feed = context.sessions[sessionIndex].feeds[topic] else { return }
        exit(feed.stage, sessionIndex, topic, &turn)
        context.sessions[sessionIndex].feeds[existing: topic].stage = stage
        if feed.sinceEntryCount > 0, case .listed = stage { setSinceEntryCount(0, sessionIndex, topic) }
        enter(stage, sessionIndex, topic, &turn)
    }

    /// Sets ``TopicFeed/sinceEntryCount``, and updates the session's total. The feed must exist.
    func setSinceEntryCount(_ count: Int, _ sessionIndex: SessionIndex, _ topic: TopicIndex) {
        let before = context.sessions[sessionIndex].feeds[existing: topic].sinceEntryCount
        context.sessions[sessionIndex].feeds[existing: topic].sinceEntryCount = UInt16(clamping: count)
        context.sessions[sessionIndex].countFeedCursor(entries: UInt16(clamping: count), replacing: before)
    }

    /// Starts sending a topic's messages to a session as they arrive (live delivery).
    ///
    /// Normally, the session joins the topic's list of receivers, which all get every message. In the following cases,
    /// the event loop instead decides for each message whether this session gets it:
    /// - The session filters the topic's messages.
    /// - Some of the topic's messages are visible only to certain readers.
    /// - The client is ahead of the event loop: it already has messages that the loop has yet to deliver.
    func goLive(_ sessionIndex: SessionIndex, _ topic: TopicIndex, seen: Cursor, after: UInt64, _ turn: inout Turn) {
        guard let feed = context.sessions[sessionIndex].feeds[topic] else { return }
        // The last two conditions scan the cursor, so the cheap ones come first.
        if feed.selectors == nil, !context.topics[topic].isRestricted, context.topics.deliveredThrough >= after,
            context.topics[topic].covers(seen), context.holdsCompleteRuns(of: seen)
        {
            sendCursorNotice(sessionIndex, topic, &turn)
            move(sessionIndex, topic, to: .listed, &turn)
        } else if case .selective = feed.stage {
            context.sessions[sessionIndex].feeds[existing: topic].stage = .selective(seen: seen, after: after)
        } else {
            move(sessionIndex, topic, to: .selective(seen: seen, after: after), &turn)
        }
    }

    private func enter(_ stage: TopicFeed.Stage, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn)
    {
        let connection = context.sessions[sessionIndex].connection
        switch stage {
        case .listed:
            if context.sessions[sessionIndex].root != nil { listedBranches[topic].append(connection) }
            turn.emit(.join(context.topics.addToList(of: topic), connection))
        case .selective: context.topics[topic].selective.append(connection)
        case .reading:
            context.topics.addReader(of: topic)
            let newest: UInt64 = context.topics.deliveredThrough
            edit(sessionIndex, topic) { $0.bufferedAfter = newest }
        }
    }

    private func exit(_ stage: TopicFeed.Stage, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        let connection = context.sessions[sessionIndex].connection
        switch stage {
        case .listed:
            if context.sessions[sessionIndex].root != nil { listedBranches[topic].remove(connection) }
            let (list, isDropped) = context.topics.removeFromList(of: topic)
            turn.emit(.leave(list, connection))
            if isDropped { turn.emit(.dropList(list)) }
        case .selective: context.topics[topic].selective.remove(connection)
        case .reading: context.topics.removeReader(of: topic)
        }
    }

    /// Returns the cursor to send to the client, with summary entries added where possible.
    ///
    /// A cursor has one offset for each partition, and each restart of a node adds a partition. If the client has read
    /// all of a node's old partitions, one *summary entry* can replace their offsets.
    ///
    /// Older clients do not understand summary entries, so the result normally keeps the offsets too. A newer client
    /// identifies itself through its `since` cursor, which has summary entries in place of the offsets. For such a
    /// client, the result leaves those offsets out.
    func summary(of startCursor: Cursor, _ topic: TopicIndex, for task: SubscribeTask) -> Cursor {
        var startCursor = startCursor
        let definition = context.topics[topic].definition
        // A summary entry in a cursor says that the client has read all of a node's old partitions. Add such entries
        // only for a disk topic. In a memory topic, the old partitions may have messages that never reached this node.
        if definition.durability == .disk, !context.peers.ended.complete.isEmpty,
            context.topics.deliveredThrough >= context.peers.ended.through
        {
            complete(&startCursor, context.topics[topic])
        }
        guard case .cursor(let since) = task.start(of: definition.name), !since.completePartitions.isEmpty,
            !since.isRedundant
        else { return startCursor }
        return startCursor.reduced
    }

    private func complete(_ startCursor: inout Cursor, _ state: TopicState) {
        var isWhole: [NodeID: Bool] = [:]
        for (partition, offset) in state.heads.offsets where partition.generation == state.definition.generation {
            let node = partition.origin.node
            guard let last = context.peers.ended.complete[node], partition.origin.epoch <= last else { continue }
            isWhole[node] = isWhole[node] ?? true && startCursor[partition] >= offset
        }
        for (node, isWhole) in isWhole where isWhole {
            let last = Origin(node: node, epoch: context.peers.ended.complete[existing: node])
            startCursor.complete(through: Partition(origin: last, generation: state.definition.generation))
        }
    }

    /// Updates a session's catch-up state for a topic.
    func edit(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ change: (inout TopicFeed.Reading) -> Void) {
        context.sessions[sessionIndex].feeds[topic]?.edit(change)
    }

    /// Takes the session that must not receive `message` off the topic's broadcast list. The session is put back on the
    /// list after the current batch of messages.
    func unlistSession(excludedBy message: Message, from topic: TopicIndex, _ turn: inout Turn) {
        guard context.topics[topic].list != nil else { return }
        // The search below visits every session that follows the topic, even those that get no live messages. The
        // number of deliveries does not reflect this cost, so count the search as extra work.
        turn.countUpdates(context.topics[topic].followerCount / Self.searchedFollowersPerDelivery)
        let excluded = context.topics[topic].followers { sessionIndex in
            (context.sessions[ifOpen: sessionIndex]?.name).map { message.excludes(session: $0) } ?? false
        }
        for sessionIndex in excluded {
            guard case .listed = context.sessions[sessionIndex].feeds[topic]?.stage else { continue }
            sendListCursor(topic, &turn)
            move(sessionIndex, topic, to: .selective(seen: context.topics[topic].heads, after: 0), &turn)
        }
    }

    /// What a delivery needs to know about a subscriber. One lookup serves a whole page of messages. Do not keep the
    /// value for longer, because it does not follow changes to the session.
    struct Receiver {
        let sessionIndex: SessionIndex
        let topic: TopicIndex
        fileprivate let connection: ConnectionID
        fileprivate let name: String
        fileprivate let selectors: [Selector]?
        /// Whether the client may need a cursor notice before its next message (see ``TopicFeed/unseen``).
        fileprivate var hasSkipped: Bool
    }

    /// Looks up a subscriber. The session must have a feed for the topic.
    func receiver(_ sessionIndex: SessionIndex, _ topic: TopicIndex) -> Receiver {
        let feed = context.sessions[sessionIndex].feeds[existing: topic]
        return Receiver(
            sessionIndex: sessionIndex, topic: topic, connection: context.sessions[sessionIndex].connection,
            name: context.sessions[sessionIndex].name, selectors: feed.selectors,
            hasSkipped: !feed.unseen.offsets.isEmpty)
    }

    /// Delivers a message to one subscriber. The message is skipped in these cases:
    /// - It is hidden from all subscribers, for example because it is a duplicate.
    /// - The subscriber may not read it.
    /// - It does not match the subscriber's filters.
    func deliverIfSelected(
        _ item: Sequenced, _ selected: inout SelectedMessage, to receiver: inout Receiver, _ turn: inout Turn
    ) {
        let sessionIndex = receiver.sessionIndex
        let isExcluded = !item.isSnapshot && selected.message.excludes(session: receiver.name)
        let sight =
            item.isSilent || isExcluded
            ? .hidden : authorizer.visibility(of: item, selected.message, sessionIndex, &selected.reportReaders)
        var item = item
        var isShown = false
        switch sight {
        case .hidden: break
        case .shown(let permit):
            isShown = selected.passes(receiver.selectors, permit) && !(item.isSnapshot && selected.message.isRowEnd)
        case .ended:
            // The subscriber is still receiving its snapshot and has not got this row yet. So it needs no delete event.
            guard !item.isSnapshot else { break }
            guard let end = Authorizer.ending(item, selected.message, ifSelectedBy: receiver.selectors) else { break }
            item = end
            isShown = true
        }
        guard isShown else {
            let partition = item.record.partition(of: selected.message)
            return skip(partition, selected.message.offset, for: &receiver, &turn)
        }
        if receiver.hasSkipped { sendCursorNotice(sessionIndex, receiver.topic, &turn) }
        receiver.hasSkipped = false
        context.counters[.delivered] += 1
        turn.emit(.notify(receiver.connection, .event(item)))
    }

    /// How many steps of work it takes to check a message for one subscriber (see ``DeliveryLag``).
    func steps(
        toCheck item: Sequenced, _ selected: inout SelectedMessage, _ sessionIndex: SessionIndex, _ topic: TopicIndex
    ) -> Int {
        let sight = authorizer.visibility(of: item, selected.message, sessionIndex, &selected.reportReaders)
        return selected.steps(toCheck: context.sessions[sessionIndex].feeds[topic]?.selectors, sight.permit)
    }

    /// Skips a message between two deliveries to `receiver`. The next delivery first sends the new cursor.
    func skip(_ partition: Partition, _ offset: UInt64, for receiver: inout Receiver, _ turn: inout Turn) {
        receiver.hasSkipped = true
        skip(partition, offset, receiver.sessionIndex, receiver.topic, &turn)
    }

    /// Skips a message that a subscriber must not see. The subscriber's cursor still moves past the message, so this
    /// method schedules a notice that tells the client its new cursor. If there is no memory for the timer, the notice
    /// waits for the topic's next message.
    func skip(
        _ partition: Partition, _ offset: UInt64, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        context.sessions[sessionIndex].feeds[existing: topic].unseen.advance(partition, to: offset)
        guard !context.sessions[sessionIndex].feeds[existing: topic].isNoticeScheduled else { return }
        guard hasMemoryForNotice(besides: turn.deadlineCount) else { return }
        context.sessions[sessionIndex].feeds[existing: topic].isNoticeScheduled = true
        let connection = context.sessions[sessionIndex].connection
        turn.schedule(.cursorNotice(connection, topic), at: turn.now.monotonic + context.settings.cursorNoticeDelay)
    }

    /// Whether the loop can afford one more timer. Each feed can have one, and they all share a queue that doubles in a
    /// single step.
    private func hasMemoryForNotice(besides deadlineCount: Int) -> Bool {
        guard deadlineCount >= Self.fewDeadlines else { return true }
        if noticeCheck.remainingUses == 0 {
            let hasMemory = context.hasMemory(deadlineCount * Self.deadlineBytes)
            noticeCheck = (hasMemory: hasMemory, remainingUses: Self.noticesPerCheck)
        }
        noticeCheck.remainingUses -= 1
        return noticeCheck.hasMemory
    }

    /// Sends a subscriber its new cursor, if the cursor has moved past messages that were not sent to the subscriber.
    func sendCursorNotice(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        guard let unseen = context.sessions[sessionIndex].feeds[topic]?.unseen, !unseen.offsets.isEmpty,
            let name = context.topics[ifKnown: topic]?.name
        else { return }
        context.sessions[sessionIndex].feeds[existing: topic].unseen = Cursor()
        turn.emit(.notify(context.sessions[sessionIndex].connection, .cursor(name, unseen)))
    }

    /// Tells a subscriber its new cursor. A timer calls this method after the cursor has moved past messages that were
    /// not sent to the subscriber.
    func noticeIsDue(_ connection: ConnectionID, _ topic: TopicIndex, _ turn: inout Turn) {
        guard let sessionIndex = context.sessions.index(of: connection),
            context.sessions[sessionIndex].feeds[topic] != nil
        else { return }
        context.sessions[sessionIndex].feeds[existing: topic].isNoticeScheduled = false
        if context.sessions[sessionIndex].isCongested,
            !context.sessions[sessionIndex].feeds[existing: topic].unseen.offsets.isEmpty
        {
            // The connection is congested, so try again later. If the subscriber gets a page of messages before then,
            // the new cursor is sent with that page.
            context.sessions[sessionIndex].feeds[existing: topic].isNoticeScheduled = true
            turn.schedule(.cursorNotice(connection, topic), at: turn.now.monotonic + context.settings.cursorNoticeDelay)
            return
        }
        sendCursorNotice(sessionIndex, topic, &turn)
    }

    /// Tells live subscribers that a range of offsets is missing. Subscribers of a table are not told, because the
    /// missing offsets are only outdated versions of rows. Their cursors just move past the range.
    func skipMissingOffsets(_ gap: Gap, _ topic: TopicIndex, _ turn: inout Turn) {
        guard liveGapReason(topic) == nil else { return reportLiveGap(gap, topic, &turn) }
        if context.topics[topic].list != nil { context.topics[topic].silent.advance(gap.partition, to: gap.to) }
        for connection in context.topics[topic].selective {
            guard let sessionIndex = context.sessions.index(of: connection),
                case .selective(let seen, _) = context.sessions[sessionIndex].feeds[topic]?.stage,
                gap.to > seen[gap.partition]
            else { continue }
            skip(gap.partition, gap.to, sessionIndex, topic, &turn)
        }
    }

    /// Returns the reason to give subscribers when a topic's live messages skip some offsets. Returns nil for a table:
    /// there, a skipped offset is only an outdated version of a row, so no gap is reported.
    func liveGapReason(_ topic: TopicIndex) -> Gap.Reason? {
        context.topics[topic].definition.kind == .table ? nil : jumpReason(topic)
    }

    /// Reports a gap to all live subscribers.
    private func reportLiveGap(_ gap: Gap, _ topic: TopicIndex, _ turn: inout Turn) {
        let name = context.topics[topic].name
        if let list = context.topics[topic].list {
            sendListCursor(topic, &turn)
            context.counters[.gaps] += 1
            turn.emit(.fanOutGap(list, name, gap))
        }
        for connection in context.topics[topic].selective {
            guard let sessionIndex = context.sessions.index(of: connection),
                case .selective(let seen, _) = context.sessions[sessionIndex].feeds[topic]?.stage,
                gap.to > seen[gap.partition]
            else { continue }
            let from = max(gap.from, seen[gap.partition] + 1)
            sendCursorNotice(sessionIndex, topic, &turn)
            context.counters[.gaps] += 1
            let rest = Gap(partition: gap.partition, from: from, to: gap.to, reason: gap.reason)
            turn.emit(.notify(connection, .gap(name, rest)))
        }
    }

    /// Returns why offsets are missing from the live stream:
    /// - `overrun` for a memory topic, whose ring buffer was overwritten.
    /// - `lost` for any other topic, because no node has the messages.
    func jumpReason(_ topic: TopicIndex) -> Gap.Reason {
        context.topics[topic].definition.durability == .memory ? .overrun : .lost
    }

    /// Tells the topic's live subscribers to move their cursors past messages that were deliberately skipped, such as
    /// duplicates.
    func sendListCursor(_ topic: TopicIndex, _ turn: inout Turn) {
        guard context.topics[topic].hasSilent else { return }
        let silent = context.topics[topic].silent
        context.topics[topic].silent = Cursor()
        guard let list = context.topics[topic].list else { return }
        turn.emit(.fanOutCursor(list, context.topics[topic].name, silent))
    }

    /// Marks a table as having rows that only some users may read. From now on, each message is checked separately for
    /// each subscriber, and no longer broadcast to all of them.
    func restrict(_ topic: TopicIndex, _ turn: inout Turn) {
        guard !context.topics[topic].isRestricted else { return }
        context.topics[topic].isRestricted = true
        sendListCursor(topic, &turn)
        let heads = context.topics[topic].heads
        for sessionIndex in context.topics[topic].followerSessions {
            guard case .listed = context.sessions[ifOpen: sessionIndex]?.feeds[topic]?.stage else { continue }
            move(sessionIndex, topic, to: .selective(seen: heads, after: 0), &turn)
        }
    }

    /// A session's cursor in a topic. It points just before the next message that the session will receive.
    func currentCursor(_ sessionIndex: SessionIndex, _ topic: TopicIndex) -> Cursor {
        guard context.sessions[sessionIndex].feeds.containsWithoutCopying(topic) else {
            return context.topics[topic].heads
        }
        switch context.sessions[sessionIndex].feeds[existing: topic].stage {
        case .listed: return context.topics[topic].heads
        case .reading(let reading): return reading.cursor
        case .selective(var seen, _):
            for (partition, offset) in context.topics[topic].heads.offsets { seen.advance(partition, to: offset) }
            return seen
        }
    }

    /// Makes a session read a topic from the log, beginning at the subscription's start position. A session that
    /// already receives the topic jumps to that position.
    ///
    /// - Parameter isHeld: whether to hold back the messages until the reply to the subscribe request has been sent.
    func followTopic(
        from page: TopicPage, _ task: SubscribeTask, _ sessionIndex: SessionIndex, _ topic: TopicIndex,
        isHeld: Bool = false, _ turn: inout Turn
    ) {
        let selectors = selectors(sessionIndex, context.topics[topic].name)
        let isSnapshot = task.isSnapshot(context.topics[topic].definition)
        let reading = TopicFeed.Stage.reading(
            TopicFeed.Reading(
                cursor: page.cursorBeforeGaps, after: 0,
                snapshotThrough: isSnapshot ? context.topics.deliveredThrough : 0, isHeld: isHeld))
        if context.sessions[sessionIndex].feeds[topic] == nil {
            startFeed(TopicFeed(selectors: selectors, stage: reading), sessionIndex, topic, &turn)
        } else {
            context.sessions[sessionIndex].feeds[existing: topic].selectors = selectors
            context.sessions[sessionIndex].feeds[existing: topic].unseen = Cursor()
            move(sessionIndex, topic, to: reading, &turn)
        }
        context.sessions[sessionIndex].feeds[existing: topic].startedBy = task.commandNumber
        var entryCount = 0
        if case .cursor(let since)? = task.start(of: context.topics[topic].name) { entryCount = since.entryCount }
        setSinceEntryCount(entryCount, sessionIndex, topic)
    }

    /// Whether a filter of the task's command has already moved the session to its start position in a topic.
    func isStarted(byCommandOf task: SubscribeTask, _ sessionIndex: SessionIndex, _ topic: TopicIndex) -> Bool {
        task.commandNumber != 0 && context.sessions[sessionIndex].feeds[topic]?.startedBy == task.commandNumber
    }

    /// The cursor for the reply to a filter whose command has already started the feed: the start of `page` or the
    /// feed's position, whichever is earlier.
    ///
    /// The page alone is not safe: "the last n messages" can start after messages that the feed has yet to send.
    func sharedStart(_ page: TopicPage, _ sessionIndex: SessionIndex, _ topic: TopicIndex) -> Cursor {
        let current = currentCursor(sessionIndex, topic)
        var start = page.cursorBeforeGaps
        for (partition, offset) in start.offsets where offset > current[partition] {
            start.rewind(partition, before: current[partition] + 1)
        }
        return start
    }

    /// Starts to deliver a topic's messages to a session, beginning with the next message that this event loop
    /// delivers.
    ///
    /// - Parameters:
    ///   - cursor: the session's starting position, evaluated only if needed. Most sessions join the topic's list of
    ///     receivers, which needs no cursor.
    ///   - wildcards: the session's wildcards that match the topic, if the caller knows them already.
    func follow(
        _ sessionIndex: SessionIndex, _ topic: TopicIndex, from cursor: @autoclosure () -> Cursor,
        wildcards: [TopicFilter]? = nil, _ turn: inout Turn
    ) {
        let selectors = selectors(sessionIndex, context.topics[topic].name, wildcards: wildcards)
        let stage: TopicFeed.Stage
        if context.sessions[sessionIndex].isCongested {
            stage = .reading(TopicFeed.Reading(cursor: cursor(), after: context.topics.deliveredThrough))
        } else if selectors == nil, !context.topics[topic].isRestricted {
            stage = .listed
        } else {
            stage = .selective(seen: cursor(), after: context.topics.deliveredThrough)
        }
        startFeed(TopicFeed(selectors: selectors, stage: stage), sessionIndex, topic, &turn)
    }

    /// Returns the selectors that decide which of a topic's messages a session receives. If the result is nil, the
    /// session receives all messages. If the array is empty, the session receives none.
    ///
    /// - Parameter wildcards: the session's wildcards that match the topic, if the caller knows them already.
    func selectors(_ sessionIndex: SessionIndex, _ topic: TopicName, wildcards: [TopicFilter]? = nil) -> [Selector]? {
        let subscription = context.sessions[sessionIndex].subscriptions.valueWithoutCopying(forKey: TopicFilter(topic))
        let named = subscription?.selector
        if named?.isUnconditional == true { return nil }
        var selectors = named.map { [$0] } ?? []
        let filters = wildcards ?? context.sessions[sessionIndex].wildcards.matching(topic)
        for filter in filters {
            guard let selector = context.sessions[sessionIndex].subscriptions[filter]?.selector else { continue }
            if selector.isUnconditional { return nil }
            selectors.append(selector)
        }
        // Equal selectors need to be checked only once.
        return selectors.count > 1 ? Array(Set(selectors)) : selectors
    }

    /// Starts a session's feed at the end of a topic. The feed delivers nothing until the node has replied to the
    /// subscribe request.
    func holdReader(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        let reading = TopicFeed.Reading(
            cursor: context.topics[topic].heads, after: context.topics.deliveredThrough, isHeld: true)
        let feed = TopicFeed(selectors: selectors(sessionIndex, context.topics[topic].name), stage: .reading(reading))
        startFeed(feed, sessionIndex, topic, &turn)
    }

    /// Removes a feed. Returns false if the session has no feed for the topic.
    func stop(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) -> Bool {
        guard let feed = context.sessions[sessionIndex].removeFeed(for: topic) else { return false }
        context.sessions[sessionIndex].countFeedCursor(entries: 0, replacing: feed.sinceEntryCount)
        context.topics.removeFollower(sessionIndex, of: topic)
        if feed.isNoticeScheduled { turn.cancel(.cursorNotice(context.sessions[sessionIndex].connection, topic)) }
        exit(feed.stage, sessionIndex, topic, &turn)
        return true
    }
}
