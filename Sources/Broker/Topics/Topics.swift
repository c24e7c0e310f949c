import Model

/// The index of a topic in a shard. It is reused after the topic is deleted.
package struct TopicIndex: Hashable, Comparable {
    /// Every session stores an index, so it has only 32 bits.
    private let bits: UInt32

    fileprivate init(rawValue: Int) { bits = UInt32(rawValue) }

    fileprivate var rawValue: Int { Int(bits) }

    package static func < (left: TopicIndex, right: TopicIndex) -> Bool { left.rawValue < right.rawValue }
}

/// The topics that one event loop knows, and how far it has delivered their messages.
package struct Topics {
    private var states: [TopicState?] = []
    /// Finds a topic in `states` by its name.
    private var indexes = HashIndex()
    /// The names of the topics, in order.
    private(set) var names = TopicNames()
    /// The number of topics that each user owns.
    private(set) var countsOfOwners: [String: Int] = [:]
    /// The topics whose messages go to at least one session.
    private var followed: Set<TopicIndex> = []
    /// The topics whose catch-up buffers may hold messages.
    private var buffered: Set<TopicIndex> = []
    /// An estimate of the total size of the catch-up buffers, in bytes. It is never too low. It can be too high,
    /// because it is not reduced when a reader leaves.
    private var bufferedBytes = 0
    /// Whether the node is short of memory. If so, the catch-up buffers get a fraction of their usual limit.
    var isShortOfMemory = false
    private var freeIndexes: [TopicIndex] = []
    private var freeLists: [ListID] = []
    private var listCount: UInt32 = 0
    /// How many topics this loop has added, including those that were deleted since. Wraps around.
    private(set) var insertionCount: UInt32 = 0
    /// The last local sequence number that this loop has delivered.
    package var deliveredThrough: UInt64
    /// The topic creations, changes and deletions that the peers have not confirmed yet.
    var confirmations = TopicConfirmations()
    /// The topics whose new messages do not have to be offered to consumers. Such a topic has many consumers, but each
    /// of them is either catching up from the log or lacks read permission.
    ///
    /// An entry is valid only while its ``ConsumerConditions`` stay the same. It is removed when a consumer catches up.
    /// All entries are removed when the access policy changes.
    var withoutLiveConsumers: [TopicName: ConsumerConditions] = [:]

    package init(deliveredThrough: UInt64 = 0) { self.deliveredThrough = deliveredThrough }

    var count: Int { indexes.count }

    /// Whether any session receives any topic.
    var hasFollowers: Bool { !followed.isEmpty }

    package func index(of name: TopicName) -> TopicIndex? {
        indexes.position(hash: name.shortHash) { states[$0]?.name == name }.map { TopicIndex(rawValue: $0) }
    }

    /// Like ``index(of:)``, for code that runs for every message.
    ///
    /// This method changes nothing. It is `mutating` only because the compiler would otherwise copy the whole struct.
    mutating func indexWithoutCopying(of name: TopicName) -> TopicIndex? { index(of: name) }

    /// Goes through the batch from the index `start`, and skips the messages that have no reader on this event loop.
    /// They count as delivered. Stops at the first record that needs normal delivery, which is several times slower
    /// than skipping.
    ///
    /// - Returns: the index of that record, or the end of the batch.
    mutating func skipUnreadMessages(in batch: [Sequenced], from start: Int, through last: UInt64) -> Int {
        var previous: (name: TopicName, topic: TopicIndex)?
        var next = start
        while next < batch.count {
            let (sequence, record) = (batch[next].sequence, batch[next].record)
            guard sequence > deliveredThrough, sequence <= last, let message = record.message else { return next }
            if previous?.name != message.topic { previous = index(of: message.topic).map { (message.topic, $0) } }
            guard let topic = previous?.topic,
                states[topic.rawValue]!.skipIfUnread(message, in: record.partition(of: message), sequence: sequence)
            else { return next }
            // This message has no readers. The messages that directly follow it in the same partition (its burst) have
            // none either, so skip to the last of them.
            var newest = batch.endOfBurst(from: next) - 1
            while batch[newest].sequence > last { newest -= 1 }
            if newest > next, let message = batch[newest].record.message {
                _ = states[topic.rawValue]!.skipIfUnread(
                    message, in: record.partition(of: message), sequence: batch[newest].sequence)
            }
            deliveredThrough = batch[newest].sequence
            next = newest + 1
        }
        return batch.count
    }

    /// Returns a topic, which must exist.
    subscript(topic: TopicIndex) -> TopicState {
        _read { yield states[topic.rawValue]! }
        _modify { yield &states[topic.rawValue]! }
    }

    /// Returns a topic; nil if it was removed.
    subscript(ifKnown topic: TopicIndex) -> TopicState? {
        _read { yield states[topic.rawValue] }
    }

    package subscript(name: TopicName) -> TopicState? { index(of: name).flatMap { states[$0.rawValue] } }

    /// The number of subscribed connections for each topic. Topics without subscribers are left out.
    package var followerCounts: [TopicName: UInt64] {
        Dictionary(uniqueKeysWithValues: followed.lazy.map { (self[$0].name, UInt64(self[$0].followerCount)) })
    }

    /// The number of topics that have subscribers.
    var followedCount: Int { followed.count }

    /// Returns a part of ``followerCounts``. Checks at most `stepLimit` topics, and returns at most `limit` of them.
    ///
    /// A topic never changes its position. So a series of calls visits it once, if it exists throughout.
    ///
    /// - Parameter start: 0, or the `next` of the previous call. `next` is nil after the last topic.
    func followerCounts(from start: Int, limit: Int, stepLimit: Int) -> (counts: [TopicName: UInt64], next: Int?) {
        var counts: [TopicName: UInt64] = [:]
        var position = start
        let end = min(states.count, start + stepLimit)
        while position < end, counts.count < limit {
            let topic = TopicIndex(rawValue: position)
            if followed.contains(topic) { counts[self[topic].name] = UInt64(self[topic].followerCount) }
            position += 1
        }
        return (counts, position < states.count ? position : nil)
    }

    mutating func addFollower(_ session: SessionIndex, of topic: TopicIndex) {
        self[topic].addFollower(session)
        if self[topic].followerCount == 1 { followed.insert(topic) }
    }

    mutating func removeFollower(_ session: SessionIndex, of topic: TopicIndex) {
        self[topic].removeFollower(session)
        if self[topic].followerCount == 0 { followed.remove(topic) }
    }

    /// Adds a topic. `heads` is a cursor: the topic's messages up to that cursor count as already delivered.
    @discardableResult
    package mutating func insert(_ definition: TopicDefinition, heads: Cursor) -> TopicIndex {
        precondition(index(of: definition.name) == nil, "a topic is added once")
        names.insert(definition)
        addToCount(of: definition.owner, 1)
        let state = TopicState(
            definition, heads: heads, lastSequence: deliveredThrough, insertionNumber: insertionCount)
        insertionCount &+= 1
        let topic: TopicIndex
        if let free = freeIndexes.popLast() {
            topic = free
            states[free.rawValue] = state
        } else {
            topic = TopicIndex(rawValue: states.count)
            states.append(state)
        }
        indexes.insert(topic.rawValue, hash: definition.name.shortHash)
        return topic
    }

    /// Whether a topic was added after ``insertionCount`` had the value `count`.
    func wasInserted(_ topic: TopicIndex, since count: UInt32) -> Bool {
        self[topic].insertionNumber &- count < insertionCount &- count
    }

    package mutating func remove(_ topic: TopicIndex) {
        guard let name = states[topic.rawValue]?.name else { return }
        addToCount(of: self[topic].definition.owner, -1)
        states[topic.rawValue] = nil
        indexes.remove(topic.rawValue, hash: name.shortHash)
        followed.remove(topic)
        withoutLiveConsumers[name] = nil
        names.remove(name)
        freeIndexes.append(topic)
    }

    /// Replaces the definition of a topic. The generation stays the same.
    mutating func redefine(_ topic: TopicIndex, as definition: TopicDefinition) {
        addToCount(of: self[topic].definition.owner, -1)
        addToCount(of: definition.owner, 1)
        self[topic].definition = definition
        names.replace(definition)
    }

    private mutating func addToCount(of owner: String, _ difference: Int) {
        let count = countsOfOwners[owner, default: 0] + difference
        countsOfOwners[owner] = count > 0 ? count : nil
    }

    // MARK: Receivers

    /// A faster form of `self[topic].list`, for code that runs for every message. In Swift 6.3, `if let list =
    /// self[topic].list` allocates memory. See ``indexWithoutCopying(of:)`` for why this method is `mutating`.
    mutating func list(of topic: TopicIndex) -> ListID? { states[topic.rawValue]!.list }

    /// Registers a subscriber that has no filters and gets every new message of the topic.
    ///
    /// - Returns: the id of the topic's list of such subscribers.
    package mutating func addToList(of topic: TopicIndex) -> ListID {
        self[topic].listedCount += 1
        if let list = states[topic.rawValue]!.list { return list }
        let list = freeLists.popLast() ?? ListID(index: listCount)
        if list.index == listCount { listCount += 1 }
        self[topic].list = list
        return list
    }

    /// Removes one receiver from the topic's list of live receivers.
    ///
    /// - Returns: the list's id, and whether the list is now empty. The id of an empty list can be reused for another
    ///   topic.
    package mutating func removeFromList(of topic: TopicIndex) -> (list: ListID, isDropped: Bool) {
        guard let list = self[topic].list else { preconditionFailure("a topic with live receivers has a list") }
        self[topic].listedCount -= 1
        guard self[topic].listedCount == 0 else { return (list, false) }
        self[topic].list = nil
        freeLists.append(list)
        return (list, true)
    }

    /// Registers a reader that is catching up from the log. While there is such a reader, the topic's most recent
    /// messages are buffered in memory.
    package mutating func addReader(of topic: TopicIndex) { self[topic].addReader(after: deliveredThrough) }

    package mutating func removeReader(of topic: TopicIndex) { self[topic].removeReader() }

    /// Adds a message to the topic's catch-up buffer, if anyone is reading the topic from the log.
    ///
    /// There is a limit on the total size of all topics' buffers. If the total exceeds it, this method empties every
    /// buffer, so that stalled readers cannot tie up memory. Active readers can still catch up, because the buffers of
    /// busy topics refill quickly.
    mutating func appendToRecent(_ item: Sequenced, of topic: TopicIndex, within settings: ShardSettings) {
        guard self[topic].hasReaders else { return }
        bufferedBytes += self[topic].appendToRecent(item, within: settings)
        buffered.insert(topic)
        let limit = settings.reads.totalRecentBytes / (isShortOfMemory ? ShardSettings.bufferDivisorInShortage : 1)
        guard bufferedBytes > limit else { return }
        for each in buffered { states[each.rawValue]?.dropRecent() }
        (buffered, bufferedBytes) = ([], 0)
    }

    /// Returns the topic definition that decides who may read a topic. Normally, this is the topic's own definition.
    ///
    /// A dead-letter topic holds the failed messages of another topic, its source. It uses the source's current
    /// definition, so that permission changes apply to both topics. If the source was deleted or recreated, only admins
    /// may read the failed messages. The dead-letter topic's own owner and mask never count: they may come from a user
    /// who lost the race to create the source.
    func readDefinition(of state: TopicState) -> TopicDefinition { readDefinition(for: state.definition) }

    /// Like ``readDefinition(of:)``, for the topic whose definition is `own`.
    func readDefinition(for own: TopicDefinition) -> TopicDefinition {
        guard let name = own.name.deadLetterSource else { return own }
        if let source = self[name]?.definition, own.keepsDeadLetters(of: source) { return source }
        return TopicDefinition(own, permission: .adminsOnly)
    }
}
