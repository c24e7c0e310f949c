import DequeModule
import Model

/// One node's dispatch state for one queue group: queued messages, in-flight messages, and the read position in the
/// log.
///
/// A message is *settled* once it is acknowledged or abandoned. The dispatcher tracks only unsettled messages: those
/// that are queued or in flight. ``DeadLetterQueue`` keeps those that are about to become dead letters. In the
/// partitions that this node dispatches, every other message up to ``position`` is settled.
///
/// To save memory, the dispatcher can *unload* its messages. An unloaded message keeps its place in the queue and its
/// count of attempts, but not its content. The content is *reloaded* from the log when it is needed. For a memory
/// topic, the log has only the recent history, so the content may be gone by then.
package struct GroupDispatcher {
    let key: GroupKey
    let generation: UInt32
    private(set) var isOnMemoryTopic: Bool
    var position: GroupReadPosition
    var reload: GroupReload?
    /// Messages that have used up their delivery attempts, but cannot move to the dead-letter topic yet. A message
    /// waits here if it must first be loaded into memory again, or if the node has refused to store its dead letter.
    private(set) var exhausted: [Work] = []
    /// The memory that the loaded messages use, whether they wait or are in flight.
    private(set) var loadedBytes = 0
    /// Messages to redeliver. They are dispatched before new messages.
    private var again = Deque<Work>()
    private var fresh = Deque<Work>()
    private(set) var waitingCount = 0
    /// The payload bytes of the waiting messages.
    private(set) var waitingBytes = 0
    /// Acknowledgements that must still be saved in the group's record, although this dispatcher no longer tracks their
    /// messages. Either another node has taken over the partition, or the group has dropped its entries to save memory.
    var lateAcknowledgements = OffsetRanges()
    private(set) var inFlight: [UInt64: InFlightMessage] = [:]
    private(set) var members: LoadBalancer<GroupMember>
    private var throttles = MemberThrottles()
    /// Whether the group's record must be written even if it has not changed.
    var isRefreshDue = false
    /// The user whose budget pays for the messages that this group tracks (``entryCount``). When a member joins an
    /// empty group, this is that member's user. After that, it is the user who most recently got a message.
    private(set) var account = GroupBudget.Account.nobody
    /// The highest ``entryCount`` since ``freeSpareCapacity()`` last rebuilt the containers.
    private var peakEntryCount = 0

    /// The number of messages that the dispatcher tracks, whether they are loaded or not.
    var entryCount: Int { waitingCount + inFlight.count + exhausted.count }

    /// A message to dispatch.
    package struct Work {
        /// The message's record; nil while the message is unloaded.
        fileprivate(set) var item: Sequenced?
        let partition: Partition
        package let offset: UInt64
        /// The size of the message, including its headers.
        let bytes: Int
        /// How many times the message was dispatched.
        var attempts = 0
        /// Why the last attempt failed; empty if no attempt has failed.
        var lastFailure = ""
        /// Whether another node took over the partition while this message was in flight. If so, that node handles any
        /// retry.
        var isHandedOver = false

        /// An estimate of the memory that a record uses in addition to ``bytes``.
        static let overhead = 256

        package init(item: Sequenced, partition: Partition, offset: UInt64) {
            self.item = item
            self.partition = partition
            self.offset = offset
            bytes = item.record.payloadCount
        }

        var message: Message? { item?.record.message }

        /// The memory of the message; 0 if it is unloaded.
        var loadedBytes: Int { item == nil ? 0 : Self.overhead + bytes }
    }

    /// A message that a member has received and not yet acknowledged.
    struct InFlightMessage {
        var work: Work
        let address: ConnectionAddress
        let deadline: MonotonicTime
    }

    init(
        key: GroupKey, generation: UInt32, isOnMemoryTopic: Bool, readThrough: Cursor,
        members: LoadBalancer<GroupMember>
    ) {
        self.key = key
        self.generation = generation
        self.isOnMemoryTopic = isOnMemoryTopic
        position = GroupReadPosition(topic: key.topic, readThrough: readThrough)
        self.members = members
    }

    /// Enqueues a new message.
    mutating func append(_ work: Work) {
        // The topic can change from disk to memory: two nodes may create it at the same time with different settings,
        // and only one definition wins.
        if work.item?.record.isOfMemory == true { isOnMemoryTopic = true }
        fresh.append(work)
        count(work, 1)
    }

    /// Enqueues a message for redelivery, ahead of all new messages.
    mutating func putBack(_ work: Work) {
        guard !work.isHandedOver else { return }
        again.append(work)
        count(work, 1)
    }

    /// Enqueues a message that did not reach its member. First deliveries must stay in order. So if no member has seen
    /// the message yet, it goes ahead of the later messages of its partition.
    mutating func putBackDeclined(_ work: Work) {
        guard work.attempts == 0, !work.isHandedOver else { return putBack(work) }
        var destination = again.endIndex
        for index in again.indices.reversed() where again[index].partition == work.partition {
            guard again[index].attempts == 0 else { continue }
            guard again[index].offset > work.offset else { break }
            destination = index
        }
        again.insert(work, at: destination)
        count(work, 1)
    }

    /// Puts a message back at the front of the queue, because no member had room for it.
    mutating func requeue(_ work: Work) {
        again.prepend(work)
        count(work, 1)
    }

    private mutating func count(_ work: Work, _ change: Int) {
        waitingCount += change
        waitingBytes += change * work.bytes
        loadedBytes += change * work.loadedBytes
    }

    /// Whether the queue has reached its message limit or its byte limit. Both limits are divided by `share`: pass 2 to
    /// ask whether the queue is half full.
    func isFull(_ limits: (messages: Int, bytes: Int), share: Int = 1) -> Bool {
        waitingCount >= limits.messages / share || waitingBytes >= limits.bytes / share
    }

    /// Removes and returns the next message to dispatch.
    mutating func next() -> Work? {
        guard let work = again.popFirst() ?? fresh.popFirst() else { return nil }
        count(work, -1)
        return work
    }

    mutating func addMember(_ member: GroupMember) {
        if members.isEmpty { account = member.account }
        members.insert(member)
    }

    mutating func setAckTimeout(_ timeout: Duration, of session: String) {
        members.edit(session) { $0.ackTimeout = timeout }
    }

    /// Removes a member. Returns the messages that it had not acknowledged, oldest first.
    mutating func removeMember(_ session: String) -> [(number: UInt64, flight: InFlightMessage)] {
        var removed: [(number: UInt64, flight: InFlightMessage)] = []
        for number in members[session]?.inFlight.sorted() ?? [] {
            if let flight = revoke(number, from: session) { removed.append((number, flight)) }
        }
        members.remove(session)
        throttles.remove(session)
        return removed
    }

    /// Chooses the member that gets a message; nil if no member has room.
    ///
    /// Members on this node are preferred, then those with the fewest messages in flight. Ties are broken round-robin.
    ///
    /// - Parameter unreachable: nodes whose members get no messages.
    mutating func chooseMember(
        for work: Work, within limits: (messages: Int, bytes: Int), avoiding unreachable: Set<NodeID>
    ) -> ConnectionAddress? {
        members.avoid(unreachable)
        return members.choose(below: limits.messages) { $0.load == 0 || $0.bytes + work.bytes <= limits.bytes }
    }

    /// Grows the windows of the throttled members that are due.
    mutating func growWindows(at now: MonotonicTime, _ settings: ShardSettings.GroupSettings) {
        throttles.growWindows(of: &members, at: now, settings)
    }

    /// When the next member's window grows; the distant future if no member is throttled.
    var nextWake: MonotonicTime { throttles.nextDeadline }

    /// Marks a message as in flight to a member.
    mutating func markInFlight(
        _ work: Work, to address: ConnectionAddress, as number: UInt64, until deadline: MonotonicTime
    ) {
        members.edit(address.session) {
            $0.inFlight.insert(number)
            $0.bytes += work.bytes
        }
        account = members[address.session]?.account ?? account
        loadedBytes += work.loadedBytes
        inFlight[number] = InFlightMessage(work: work, address: address, deadline: deadline)
    }

    /// Takes back an in-flight message from a member. Returns nil if the session has no message with this delivery
    /// number.
    mutating func revoke(_ number: UInt64, from session: String) -> InFlightMessage? {
        guard let flight = inFlight[number], flight.address.session == session else { return nil }
        inFlight[number] = nil
        loadedBytes -= flight.work.loadedBytes
        members.edit(session) {
            $0.inFlight.remove(number)
            $0.inFlight.shrinkIfSparse()
            $0.bytes -= flight.work.bytes
        }
        return flight
    }

    /// Pauses delivery to a member that has declined a message.
    mutating func pause(_ session: String, at now: MonotonicTime, _ settings: ShardSettings.GroupSettings) {
        throttles.pause(session, of: &members, at: now, settings)
    }

    mutating func acknowledged(by session: String) { throttles.acknowledged(by: session, of: &members) }

    /// Removes the messages for which `isGone` returns true, whether they wait for a member or are ``exhausted``.
    mutating func dropWaiting(where isGone: (Work) -> Bool) {
        updateWaiting { isGone($0) ? nil : $0 }
        for work in exhausted where isGone(work) { loadedBytes -= work.loadedBytes }
        exhausted.removeAll(where: isGone)
    }

    /// Replaces each waiting message with the result of `update`, or removes it if the result is nil.
    private mutating func updateWaiting(_ update: (Work) -> Work?) {
        for work in [again, fresh].joined() { count(work, -1) }
        again = Deque(again.compactMap(update))
        fresh = Deque(fresh.compactMap(update))
        for work in [again, fresh].joined() { count(work, 1) }
    }

    /// Frees the content of all messages, whether they wait or are in flight.
    mutating func unload() {
        guard loadedBytes > 0 else { return }
        for index in again.indices { again[index].item = nil }
        for index in fresh.indices { fresh[index].item = nil }
        for index in exhausted.indices { exhausted[index].item = nil }
        for number in Array(inFlight.keys) { inFlight[number]?.work.item = nil }
        loadedBytes = 0
    }

    /// Rebuilds the dispatcher's collections once the number of messages has fallen to a quarter of its peak. A
    /// collection never shrinks by itself, so an idle group would otherwise keep all the memory that it needed at the
    /// peak.
    mutating func freeSpareCapacity() {
        peakEntryCount = max(peakEntryCount, entryCount)
        guard peakEntryCount > Self.keptCapacity, entryCount <= peakEntryCount / 4 else { return }
        peakEntryCount = entryCount
        again = Deque(Array(again))
        fresh = Deque(Array(fresh))
        exhausted = exhausted.map { $0 }
        inFlight = Dictionary(uniqueKeysWithValues: inFlight.map { ($0.key, $0.value) })
        members.freeSpareCapacity()
    }

    /// ``freeSpareCapacity()`` does nothing unless the entry count has exceeded this number. Smaller queues waste too
    /// little memory to be worth shrinking.
    private static let keptCapacity = 16

    /// Adds a message to ``exhausted``.
    mutating func appendExhausted(_ work: Work) {
        exhausted.append(work)
        loadedBytes += work.loadedBytes
    }

    /// Removes and returns the loaded messages of ``exhausted``. The caller must write their dead letters.
    mutating func removeLoadedExhausted(atMost limit: Int = .max) -> [Work] {
        var (loaded, kept): ([Work], [Work]) = ([], [])
        for work in exhausted {
            if work.item != nil, loaded.count < limit { loaded.append(work) } else { kept.append(work) }
        }
        exhausted = kept
        for work in loaded { loadedBytes -= work.loadedBytes }
        return loaded
    }

    /// Returns the highest offset among a partition's queued messages whose content is not in memory. Ignores messages
    /// that are in flight.
    func lastUnloadedOffset(of partition: Partition) -> UInt64? {
        var last: UInt64?
        func visit(_ work: Work) {
            if work.item == nil, work.partition == partition { last = max(last ?? 0, work.offset) }
        }
        exhausted.forEach(visit)
        again.forEach(visit)
        fresh.forEach(visit)
        return last
    }

    /// Restores the content of messages that were dropped from memory. `page` comes from the log, and covers the given
    /// offsets of `partition`. If the log no longer has a message, for example because it has expired, the message is
    /// removed.
    ///
    /// - Returns: the restored messages that have no delivery attempts left. The caller must write their dead letters.
    mutating func reload(from page: TopicPage, of partition: Partition, covering offsets: ClosedRange<UInt64>) -> [Work]
    {
        var items: [UInt64: Sequenced] = [:]
        for item in page.messages where !item.isLost {
            if let message = item.record.message { items[message.offset] = item }
        }
        func reloaded(_ work: Work) -> Work? {
            guard work.item == nil, work.partition == partition, offsets.contains(work.offset) else { return work }
            var work = work
            work.item = items[work.offset]
            return work.item == nil ? nil : work
        }
        updateWaiting(reloaded)
        let loaded = removeLoadedExhausted()
        let remaining = exhausted.compactMap(reloaded)
        exhausted = remaining.filter { $0.item == nil }
        return loaded + remaining.filter { $0.item != nil }
    }

    /// Hands partitions over to another node. Members can still acknowledge the messages that are in flight.
    mutating func handOver(_ partitions: Set<Partition>) {
        position.stopSkipping(in: partitions)
        dropWaiting { partitions.contains($0.partition) }
        for (number, flight) in inFlight where partitions.contains(flight.work.partition) {
            inFlight[number]?.work.isHandedOver = true
        }
    }

    /// Returns the offsets of the messages that are settled, which means acknowledged or abandoned.
    ///
    /// - Parameters:
    ///   - floor: returns a partition's offset up to which all messages are already known to be settled.
    ///   - letters: dead letters that have not been written to the dead-letter topic yet. They do not count as settled.
    ///   - isOwned: selects the partitions to check.
    func settled(after floor: (Partition) -> UInt64, except letters: [Work], where isOwned: (Partition) -> Bool)
        -> OffsetRanges
    {
        var outstanding: [Partition: [UInt64]] = [:]
        func hold(_ work: Work) { outstanding[work.partition, default: []].append(work.offset) }
        letters.forEach(hold)
        exhausted.forEach(hold)
        again.forEach(hold)
        fresh.forEach(hold)
        for flight in inFlight.values { hold(flight.work) }
        var settled = lateAcknowledgements
        for (partition, last) in position.readThrough.offsets where isOwned(partition) {
            settled.insert(
                after: floor(partition), through: last, of: partition, without: outstanding[partition]?.sorted() ?? [])
        }
        return settled
    }
}
