import Model

/// How far a consumer has read in each topic.
///
/// A consumer takes new messages as they arrive (the live stream) while its delivery window has room. If a message
/// arrives while the window is full, the consumer falls behind in that topic. It later reads the missed messages from
/// the log. If it is behind in several topics, it reads one page from each in turn.
package struct ConsumerReader {
    /// How many parked topics return to the queue in one step.
    private static let unparkedPerStep = 16

    /// Why a read from the log was started.
    package enum Purpose {
        case backlog(TopicName)
        /// The read loads the messages of pending deliveries. Either the deliveries were restored from storage, or
        /// their messages were unloaded to save memory.
        case deliveries([PendingDelivery])
    }

    private struct Backlog {
        /// The consumer has read everything up to this local sequence number.
        var after: UInt64
        /// The generation of the topic whose catch-up buffer this reader uses; nil if it uses none. The generation
        /// distinguishes the topic from a later topic with the same name.
        var bufferedGeneration: UInt32?
        /// Messages up to this local sequence number must come from the log, not from the ``CatchUpBuffer``.
        var bufferedAfter: UInt64 = 0

        func isBuffered(in topic: TopicState) -> Bool { bufferedGeneration == topic.definition.generation }
    }

    private(set) var cursors: [TopicName: Cursor] = [:]
    private var backlogs: [TopicName: Backlog] = [:]
    /// The topics to read, in order; nil if there are none.
    @Indirect private var turns: ArrivalList<TopicName>?
    /// The topics that are not read at the moment: they wait for replication, or no member of the group can accept
    /// messages from them.
    @Indirect private var parked: ArrivalList<TopicName>?
    /// How many topics at the front of `parked` are due to be read again (see ``unparkAll()``).
    private var dueCount = 0
    @Indirect private var running: (id: ReadID, purpose: Purpose)?
    /// After a consumer moves to this node, some of its messages may not have been replicated here yet. The consumer
    /// waits for them until this time.
    private(set) var waitsUntil = MonotonicTime.zero
    /// This node's local sequence number when the consumer was opened.
    private(set) var openedAfter: UInt64 = 0
    /// This node's local sequence number when the consumer's rights or its group's members last changed.
    var rightsChangedAfter: UInt64 = 0
    /// Whether the reader stores a cursor for every topic. If false, it stores cursors only for topics with a backlog.
    /// Only a consumer whose state is saved needs all cursors.
    private let keepsCursors: Bool

    package init(keepsCursors: Bool) { self.keepsCursors = keepsCursors }

    /// The approximate memory of the cursors and backlogs in bytes, including the spare room in their tables.
    var byteCount: Int { (cursors.count + cursors.capacity + backlogs.count + backlogs.capacity) * 128 }

    /// Roughly how many bytes the reader's tables may allocate for a message in a topic that has no backlog.
    func bytesToGrow(for topic: TopicName) -> Int {
        var entries = backlogs.count == backlogs.capacity ? backlogs.count : 0
        if cursors.count == cursors.capacity, cursors[topic] == nil { entries += cursors.count }
        return entries * 128
    }

    var parkedCount: Int { parked?.count ?? 0 }

    var isReading: Bool { running != nil }

    func awaits(_ id: ReadID) -> Bool { running?.id == id }

    package var nextTopic: TopicName? { turns?.first }

    package func isBehind(in topic: TopicName) -> Bool { !backlogs.isEmpty && backlogs[topic] != nil }

    package func hasRead(_ offset: UInt64, of partition: Partition, in topic: TopicName) -> Bool {
        !cursors.isEmpty && offset <= cursors[topic]?[partition] ?? 0
    }

    /// Sets a cursor that was stored with the consumer.
    package mutating func restore(_ cursor: Cursor, in topic: TopicName) { cursors[topic] = cursor }

    /// Notes that the consumer was opened after the record with this local sequence number.
    mutating func noteOpening(after sequence: UInt64, at now: MonotonicTime) {
        (openedAfter, waitsUntil) = (sequence, now + ConsumerLimits.replicationWait)
    }

    /// Moves the consumer's cursor to the end of a topic. Does nothing if the consumer still has a backlog in that
    /// topic.
    mutating func advance(to heads: Heads, in topic: TopicName) {
        guard keepsCursors, !heads.isEmpty, !isBehind(in: topic) else { return }
        heads.merge(into: &cursors[topic, default: Cursor()])
    }

    private mutating func merge(_ cursor: Cursor, in topic: TopicName) {
        for (partition, offset) in cursor.offsets { cursors[topic, default: Cursor()].advance(partition, to: offset) }
    }

    /// Switches a topic from live delivery to reading from the log, and queues the first read. That read starts with
    /// `item`, the message that has just arrived.
    mutating func fallBehind(before item: Sequenced, _ message: Message, heads: Cursor) {
        merge(heads, in: message.topic)
        cursors[message.topic]?.rewind(item.record.partition(of: message), before: message.offset)
        backlogs[message.topic] = Backlog(after: item.sequence - 1)
        turns.append(message.topic)
    }

    /// Queues a topic to be read from the log, starting at the consumer's cursor.
    package mutating func catchUp(in topic: TopicName) {
        guard backlogs[topic] == nil else { return }
        backlogs[topic] = Backlog(after: 0)
        turns.append(topic)
    }

    package mutating func park(_ topic: TopicName) {
        guard turns?.contains(topic) == true else { return }
        turns.remove(topic)
        parked.append(topic)
    }

    /// Moves the cursor back to just before `delivery`, so that its message will be read again. Use this after dropping
    /// the delivery to save memory.
    ///
    /// Reading of the topic pauses until ``unpark(_:)``, ``unparkAll()`` or ``unparkDue()`` resumes it.
    package mutating func rewind(before delivery: PendingDelivery) {
        let topic = delivery.topic
        markUnread(from: delivery)
        if backlogs[topic] == nil { backlogs[topic] = Backlog(after: 0) }
        turns.remove(topic)
        parked.append(topic)
    }

    /// Moves the cursor back to just before `delivery`, without starting a backlog. That is enough for a message that
    /// has yet to arrive.
    mutating func markUnread(from delivery: PendingDelivery) {
        let topic = delivery.topic
        cursors[topic]?.rewind(delivery.partition, before: delivery.offset)
        if case .backlog(topic)? = running?.purpose { running = nil }
        backlogs[topic]?.after = 0
    }

    mutating func unpark(_ topic: TopicName) {
        if parked?.remove(topic) == true { turns.append(topic) }
    }

    /// Makes all parked topics due. There can be hundreds of thousands, so only the first few return to the queue now.
    /// The others return through ``unparkDue()``.
    package mutating func unparkAll() {
        dueCount = parkedCount
        unparkDue()
    }

    /// Moves a few of the due topics to the queue. Call this before each read.
    ///
    /// If due topics have left the list in other ways, as many of the later topics return early. That is harmless,
    /// because they are parked again.
    package mutating func unparkDue() {
        for _ in 0..<min(dueCount, Self.unparkedPerStep) {
            guard let topic = parked?.first else { return dueCount = 0 }
            parked.remove(topic)
            turns.append(topic)
            dueCount -= 1
        }
    }

    /// Finishes catching up in a topic, provided that the rest of the backlog is in memory.
    ///
    /// - Returns: the rest of the backlog; nil if it must be read from the log.
    mutating func joinLive(_ topic: TopicIndex, _ topics: inout Topics) -> [Sequenced]? {
        let name = topics[topic].name
        let (backlog, cursor) = (backlogs[existing: name], cursors[name] ?? Cursor())
        var rest: [Sequenced] = []
        if backlog.after < topics[topic].lastSequence, !topics[topic].isCovered(by: cursor) {
            let allowedAfter = max(backlog.bufferedAfter, rightsChangedAfter)
            guard backlog.isBuffered(in: topics[topic]),
                let recent = topics[topic].recent.after(backlog.after, allowedAfter: allowedAfter),
                recent.count <= ConsumerLimits.readAhead,
                // Lost messages need a gap notice, which only a read of the log produces.
                !recent.contains(where: \.isLost)
            else { return nil }
            rest = recent.filter { item in
                item.record.message.map { $0.offset > cursor[item.record.partition(of: $0)] } ?? false
            }
            // A jump in the offsets may need a gap notice too. In a table, it only skips outdated versions of rows.
            if topics[topic].definition.kind == .stream, topics[topic].definition.durability == .disk,
                Self.skipsOffsets(rest, after: cursor)
            {
                return nil
            }
        }
        endBacklog(of: name, &topics)
        advance(to: topics[topic].delivered, in: name)
        if !keepsCursors, topics[topic].covers(cursors[name] ?? Cursor()) {
            cursors[name] = nil
            cursors.shrinkIfSparse()
        }
        return rest
    }

    /// Whether an offset is missing between `cursor` and the messages in `items`, or between two of these messages.
    private static func skipsOffsets(_ items: [Sequenced], after cursor: Cursor) -> Bool {
        var seen = Heads()
        for item in items {
            guard let message = item.record.message else { continue }
            let partition = item.record.partition(of: message)
            if message.offset - 1 > max(seen[partition], cursor[partition]) { return true }
            seen.advance(partition, to: message.offset)
        }
        return false
    }

    /// Returns where the next read of a topic's backlog starts and ends. Also moves the topic to the back of the queue,
    /// so that the topics take turns.
    mutating func nextPage(of topic: TopicIndex, _ topics: inout Topics) -> TopicRead.Mode {
        let name = topics[topic].name
        if !backlogs[existing: name].isBuffered(in: topics[topic]) {
            topics.addReader(of: topic)
            backlogs[existing: name].bufferedAfter = topics.deliveredThrough
        }
        backlogs[existing: name].bufferedGeneration = topics[topic].definition.generation
        turns.remove(name)
        turns.append(name)
        return .following(
            cursor: cursors[name] ?? Cursor(), after: backlogs[existing: name].after, through: topics.deliveredThrough)
    }

    package mutating func readStarted(_ id: ReadID, for purpose: Purpose) { running = (id, purpose) }

    /// Ends a read from the log and returns why it was started; nil if its result is no longer needed.
    package mutating func readEnded(_ id: ReadID) -> Purpose? {
        guard running?.id == id else { return nil }
        return running.take()?.purpose
    }

    mutating func advance(past page: TopicPage, in topic: TopicName) {
        merge(page.cursor, in: topic)
        backlogs[topic]?.after = page.reached
    }

    /// Forgets a topic that is being deleted, or that no subscription matches any more.
    ///
    /// - Parameter generation: the last generation to forget. A consumer that has moved here from another node may
    ///   already have read later ones.
    mutating func forget(_ topic: TopicName, through generation: UInt32 = .max, _ topics: inout Topics) {
        endBacklog(of: topic, &topics)
        let later: Cursor? = cursors[topic]?.generations { $0 > generation }
        cursors[topic] = later?.isEmpty == false ? later : nil
        cursors.shrinkIfSparse()
    }

    /// The number of topics in which the consumer is behind.
    var backlogCount: Int { backlogs.count }

    /// Stops reading. Returns a reader that has only the backlogs, which the caller must end
    /// (``endBacklogs(upTo:_:)``).
    mutating func stop() -> ConsumerReader {
        var rest = ConsumerReader(keepsCursors: false)
        swap(&rest.backlogs, &backlogs)
        (rest.turns, rest.parked) = (turns.take(), parked.take())
        if case .backlog? = running?.purpose { running = nil }
        return rest
    }

    /// Ends up to `limit` backlogs, and returns their number. They end in queue order, which is the same in every run.
    @discardableResult
    mutating func endBacklogs(upTo limit: Int, _ topics: inout Topics) -> Int {
        let count = min(limit, backlogs.count)
        for _ in 0..<count {
            if let name = turns?.first ?? parked?.first ?? backlogs.keys.first { endBacklog(of: name, &topics) }
        }
        return count
    }

    /// Discards a topic's backlog. From now on, the consumer takes the topic's new messages as they arrive.
    mutating func endBacklog(of name: TopicName, _ topics: inout Topics) {
        guard let backlog = backlogs.removeValue(forKey: name) else { return }
        backlogs.shrinkIfSparse()
        topics.withoutLiveConsumers[name] = nil
        if let topic = topics.index(of: name), backlog.isBuffered(in: topics[topic]) { topics.removeReader(of: topic) }
        if case .backlog(name)? = running?.purpose { running = nil }
        turns.remove(name)
        parked?.remove(name)
    }
}
