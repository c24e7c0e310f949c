import DequeModule
import Model

/// The messages that a consumer has read from its topics and that its client has not acknowledged yet. Each message
/// keeps the same 16-bit number until it is acknowledged. Messages are sent in the order in which they were added.
package struct DeliveryWindow {
    /// The maximum number of deliveries that are saved with the consumer. The window itself can hold more, for example
    /// in a group with many users.
    static let storedLimit = ConsumerLimits.window + 2 * ConsumerLimits.readAhead
    /// The approximate memory of a delivery without its message, in bytes.
    static let deliveryBytes = 256

    /// The maximum number of deliveries in flight.
    let size: Int
    private var deliveries: [UInt16: PendingDelivery] = [:]
    /// The deliveries that are waiting to be sent, in order. Each element is a key in `deliveries`.
    private var queue = Deque<UInt16>()
    private var queuePeak = PeakCount()
    private var last = PendingDelivery.ID()
    /// The total size of the deliveries' messages. A message counts even if it is no longer in memory.
    private var bytes = 0
    /// The total length of the deliveries' lists of matching subscriptions.
    private var matchCount = 0
    /// The deliveries whose messages are in memory. Tracked only for a group's dispatcher.
    private var loaded: Set<UInt16> = []
    private(set) var loadedBytes = 0
    /// How many deliveries and bytes each user has in flight. Nil unless this consumer hands out the messages of a
    /// group.
    @Indirect private var shares: UserShares?
    /// The deliveries that are neither queued nor in flight, because no member of the group can take them now.
    private var aside = SetAsideDeliveries()
    /// Nil until a delivery is sent with a deadline, or to a member of a group.
    @Indirect private var inFlight: InFlightIndex?
    /// How many of the deliveries come from groups.
    private(set) var assignedCount = 0
    /// The deliveries up to this serial number have been saved and replicated.
    private(set) var savedThrough: UInt64 = 0
    /// No delivery in flight times out before this time.
    package private(set) var nextTimeout = MonotonicTime.distantFuture

    package init(size: Int, of key: ConsumerKey) {
        self.size = min(max(1, size), ConsumerLimits.window)
        shares = key.isGroup ? UserShares(isWildcard: key.isWildcardGroup) : nil
    }

    package var lastNumber: UInt16 { last.number }

    /// The delivery to send next.
    package var next: PendingDelivery? { queue.first.flatMap { deliveries[$0] } }

    var hasQueued: Bool { !queue.isEmpty }

    /// The approximate memory of the deliveries and their messages in bytes.
    var byteCount: Int {
        bytes + deliveries.count * Self.deliveryBytes + matchCount * MemoryLayout<ConsumerSubscription>.stride
    }

    /// Whether the window has room to send another delivery. Always true if the consumer hands out a group's messages.
    /// In that case, each user in the group has a separate limit, which ``hasRoom(for:)`` checks.
    package var isOpen: Bool { shares != nil || deliveries.count - queue.count < size }

    /// How many more messages the consumer may read. The value is negative if a page from the log has overfilled the
    /// window.
    var room: Int {
        var room = size + ConsumerLimits.readAhead - deliveries.count
        // For a group, count only the unsent deliveries. If deliveries in flight counted too, busy members could use up
        // all the room, and idle members would get nothing. A group may hold `2 * readAhead` unsent deliveries. Half of
        // that is for messages that no member can take now, and half is for new messages.
        if let shares { room = max(room, 2 * ConsumerLimits.readAhead - (deliveries.count - shares.count)) }
        return bytes - (shares?.bytes ?? 0) < ConsumerLimits.windowBytes ? room : min(0, room)
    }

    /// Whether the window has room for another message from an `enqueue` command or from a group. This limit does not
    /// apply to messages from the consumer's own subscriptions.
    var acceptsEnqueued: Bool {
        deliveries.count < ConsumerLimits.enqueued.count && bytes < ConsumerLimits.enqueued.bytes
    }

    subscript(number: UInt16) -> PendingDelivery? { deliveries[number] }

    func contains(_ id: PendingDelivery.ID) -> Bool { deliveries[id.number]?.id == id }

    /// Queues a delivery under the next free number.
    package mutating func append(_ delivery: PendingDelivery) {
        repeat { last.number &+= 1 } while last.number == 0 || deliveries[last.number] != nil
        insert(delivery, as: last.number)
    }

    private mutating func insert(_ delivery: PendingDelivery, as number: UInt16) {
        var delivery = delivery
        last.serial += 1
        delivery.id = PendingDelivery.ID(number: number, serial: last.serial)
        deliveries[number] = delivery
        queue.append(number)
        bytes += delivery.size
        matchCount += delivery.subscriptions.count
        if delivery.item != nil { noteLoaded(number) }
        if delivery.assignment != nil { assignedCount += 1 }
    }

    /// Marks the next queued delivery as in flight.
    ///
    /// - Parameter user: in a group, the name of the user who receives the delivery. Each user may have only a limited
    ///   number of deliveries in flight.
    package mutating func markNextSent(until deadline: MonotonicTime, to member: String? = nil, of user: String? = nil)
    {
        let number = queue.removeFirst()
        queuePeak.shrinkIfSparse(&queue, keeping: ConsumerLimits.readAhead)
        deliveries[existing: number].markSent(until: deadline, to: member, of: user)
        let size = deliveries[existing: number].size
        if let user { shares?.add(bytes: size, to: user) }
        // If a group assigned the message to this consumer, release the message's memory now. This consumer will not
        // need it again, because the group's dispatcher does any resending.
        if deliveries[existing: number].assignment != nil { deliveries[existing: number].item = nil }
        nextTimeout = min(nextTimeout, deadline)
        guard deadline < .distantFuture || member != nil else { return }
        if inFlight == nil { inFlight = InFlightIndex() }
        inFlight?.insert(number, until: deadline, member: member)
    }

    @discardableResult
    package mutating func remove(_ number: UInt16) -> PendingDelivery? {
        guard let delivery = deliveries.removeValue(forKey: number) else { return nil }
        deliveries.shrinkIfSparse()
        inFlight?.remove(number, member: delivery.member)
        if delivery.deadline == nil, !aside.remove(delivery) {
            let index: Int = queueIndex(for: delivery.id)
            if index < queue.count, queue[index] == number { queue.remove(at: index) }
        }
        if let user = delivery.user { shares?.remove(bytes: delivery.size, from: user) }
        subtractSize(of: delivery)
        if delivery.assignment != nil { assignedCount -= 1 }
        return delivery
    }

    private mutating func subtractSize(of delivery: PendingDelivery) {
        bytes -= delivery.size
        matchCount -= delivery.subscriptions.count
        if loaded.remove(delivery.id.number) != nil { loadedBytes -= delivery.size }
        loaded.shrinkIfSparse()
    }

    private mutating func noteLoaded(_ number: UInt16) {
        if shares != nil, loaded.insert(number).inserted { loadedBytes += deliveries[existing: number].size }
    }

    mutating func setStage(_ stage: PendingDelivery.Stage, of number: UInt16) { deliveries[number]?.stage = stage }

    /// Puts a delivery that is in flight back into the queue, at its original place.
    ///
    /// - Parameter wasDeclined: true if the last attempt never reached a client.
    package mutating func requeue(_ number: UInt16, wasDeclined: Bool = false) {
        guard let delivery = deliveries[number], delivery.deadline != nil else { return }
        inFlight?.remove(number, member: delivery.member)
        deliveries[existing: number].deadline = nil
        deliveries[existing: number].member = nil
        if let user = deliveries[existing: number].user.take() { shares?.remove(bytes: delivery.size, from: user) }
        if wasDeclined { deliveries[existing: number].wasSent = delivery.isRepeat }
        enqueue(delivery.id)
    }

    private mutating func enqueue(_ id: PendingDelivery.ID) { queue.insert(id.number, at: queueIndex(for: id)) }

    /// The place of a delivery in `queue`, which is sorted by serial number. It is usually the front.
    private func queueIndex(for id: PendingDelivery.ID) -> Int {
        func isBefore(_ number: UInt16) -> Bool {
            number != id.number && deliveries[existing: number].id.serial < id.serial
        }
        guard let first = queue.first, isBefore(first) else { return 0 }
        var (low, high) = (1, queue.count)
        while low < high {
            let middle: Int = (low + high) / 2
            if isBefore(queue[middle]) { low = middle + 1 } else { high = middle }
        }
        return low
    }

    /// Returns the deliveries whose deadline has passed, newest first. The caller must requeue or remove them.
    package mutating func overdueDeliveries(at now: MonotonicTime) -> [PendingDelivery] {
        let numbers: [UInt16] = inFlight?.removeDue(at: now) ?? []
        nextTimeout = inFlight?.nextDeadline ?? .distantFuture
        return newestFirst(numbers)
    }

    /// Returns the deliveries, newest first, because requeuing is cheapest in that order.
    private func newestFirst(_ numbers: [UInt16]) -> [PendingDelivery] {
        numbers.map { deliveries[existing: $0] }.sorted { $0.id.serial > $1.id.serial }
    }

    // MARK: Groups

    /// Puts the deliveries that a member has in flight back into the queue.
    package mutating func requeueDeliveries(of member: String) {
        for delivery in newestFirst(Array(inFlight?.numbers(of: member) ?? [])) { requeue(delivery.id.number) }
    }

    /// Whether a user's share of the window has room for another delivery.
    func hasRoom(for user: String) -> Bool { shares?.hasRoom(for: user) ?? true }

    /// Frees the memory of all messages. The deliveries stay in the window, but each message must be reloaded from the
    /// log before it can be sent.
    mutating func unloadMessages() {
        for number in loaded { deliveries[existing: number].item = nil }
        (loaded, loadedBytes) = ([], 0)
    }

    func hasSetAside(_ topic: TopicName) -> Bool { aside.contains(topic) }

    /// Takes the next delivery out of the queue. It stays out until ``requeueSetAside(of:)`` is called for its topic.
    mutating func setNextAside() { aside.append(deliveries[existing: queue.removeFirst()]) }

    /// Requeues the deliveries that ``setNextAside()`` took out of the queue for `topic`. If `topic` is nil, does this
    /// for all topics.
    mutating func requeueSetAside(of topic: TopicName? = nil) {
        for id in aside.removeAll(of: topic).sorted(by: { $0.serial > $1.serial }) { enqueue(id) }
    }

    /// Frees space if too many deliveries have been set aside. A delivery is set aside when no member of the group can
    /// take it. This method picks one topic, and removes and returns its waiting deliveries. The caller must later read
    /// those messages from the log again.
    ///
    /// If possible, the method removes only deliveries that were never given to a member. These are the topic's newest
    /// messages, so reading them again causes no duplicates.
    mutating func removeExcess() -> [PendingDelivery]? {
        guard aside.isOverfull else { return nil }
        let fresh = aside.largest { !deliveries[existing: $0.number].wasAssigned }
        guard let topic = fresh ?? aside.largest(containing: { _ in true }) else { return nil }
        let excess = (aside.ids(of: topic).map(\.number) + queue).compactMap { number in
            deliveries[number].flatMap { $0.topic == topic && (fresh == nil || !$0.wasAssigned) ? $0 : nil }
        }
        let numbers = Set(excess.map(\.id.number))
        queue.removeAll(where: numbers.contains)
        for delivery in excess {
            aside.remove(delivery)
            deliveries[delivery.id.number] = nil
            subtractSize(of: delivery)
        }
        deliveries.shrinkIfSparse()
        return excess
    }

    // MARK: Saving and resuming

    /// The deliveries to save, in order.
    ///
    /// For an ordinary consumer, the result has at most ``storedLimit`` entries. It leaves out the messages that came
    /// from a group, because the group's dispatcher saves those. For a dispatcher, the result contains all deliveries.
    package var stored: [PendingDelivery] {
        guard shares == nil else { return deliveries.values.sorted { $0.id.serial < $1.id.serial } }
        let sent: [PendingDelivery] = deliveries.values.filter { $0.deadline != nil && $0.assignment == nil }
        let queued = queue.lazy.map { deliveries[existing: $0] }.filter { $0.assignment == nil }
        return (sent + Array(queued.prefix(Self.storedLimit - sent.count))).sorted { $0.id.serial < $1.id.serial }
    }

    /// Whether a delivery from an `enqueue` command, such as a retained message, has not been saved yet.
    /// Deliveries without a guarantee do not count.
    var hasUnsavedEnqueued: Bool {
        deliveries.values.contains { !$0.tag.isEmpty && $0.guarantee != .unacknowledged && $0.id.serial > savedThrough }
    }

    mutating func markSaved(through serial: UInt64) { savedThrough = max(savedThrough, serial) }

    /// Queues deliveries that were restored from storage. Each delivery keeps the number that it had before. The caller
    /// must load a delivery's message before sending it.
    package mutating func restore(_ stored: [PendingDelivery], lastNumber: UInt16) {
        for var delivery in stored where deliveries[delivery.id.number] == nil {
            delivery.wasAssigned = true
            insert(delivery, as: delivery.id.number)
        }
        (last.number, savedThrough) = (lastNumber, last.serial)
    }

    /// Returns the queued deliveries whose messages can be loaded in the same log read as `first`. Looks only at the
    /// front of the queue.
    func unloaded(like first: PendingDelivery) -> [PendingDelivery] {
        queue.prefix(ConsumerLimits.readAhead).map { deliveries[existing: $0] }
            .filter { $0.needsMessage && $0.partition == first.partition && $0.topic == first.topic }
            .filter { $0.offset >= first.offset }
    }

    mutating func load(_ item: Sequenced, for subscriptions: [ConsumerSubscription], into number: UInt16) {
        // Discard the message if its topic's deliveries were set aside while it was being read from the log. `aside`
        // has already counted their sizes, and loading the message would make that count wrong.
        guard !aside.contains(deliveries[existing: number].topic) else { return }
        bytes += item.record.payloadCount - deliveries[existing: number].size
        deliveries[existing: number].item = item
        deliveries[existing: number].size = item.record.payloadCount
        matchCount += subscriptions.count - deliveries[existing: number].subscriptions.count
        deliveries[existing: number].subscriptions = subscriptions
        noteLoaded(number)
    }
}

/// A message in a consumer's window.
package struct PendingDelivery {
    package struct ID: Equatable {
        var number: UInt16 = 0
        /// Identifies the delivery within its window, and is never reused. The client sees only the 16-bit `number`,
        /// which can be reused.
        var serial: UInt64 = 0
    }

    /// The progress of an exactly-once delivery. A delivery with a weaker guarantee always stays at `unconfirmed`.
    enum Stage {
        case unconfirmed
        /// The client has confirmed the receipt.
        case received
        /// No node will send the message again. The client has confirmed receiving it or the node has abandoned it, and
        /// that outcome has been replicated.
        case released
    }

    var id = ID()
    let topic: TopicName
    let partition: Partition
    package let offset: UInt64
    let guarantee: DeliveryGuarantee
    /// The message to deliver; nil if it is not in memory, for example after the consumer has resumed.
    fileprivate(set) var item: Sequenced?
    /// The size of the message in bytes; 0 if it has never been loaded.
    fileprivate(set) var size = 0
    var subscriptions: [ConsumerSubscription] = []
    var tag: [UInt8] = []
    var stage = Stage.unconfirmed
    /// Whether the message may have been sent.
    var wasSent = false
    /// The value that `wasSent` had before the latest delivery attempt. If the receiver declines that attempt,
    /// `wasSent` is reset to this value.
    fileprivate var isRepeat = false
    /// When the delivery times out; nil unless it is in flight.
    fileprivate(set) var deadline: MonotonicTime?
    /// The group member to which the message is assigned. Used only in the window of a group's dispatcher.
    fileprivate(set) var member: String?
    /// The user that ``member`` is logged in as. Used only in the window of a group's dispatcher.
    fileprivate var user: String?
    /// True if the message has been sent at least once, even if a group member then declined it. Also true for a
    /// delivery that was restored from storage, because its message may have been sent before.
    fileprivate var wasAssigned = false
    /// Identifies whom to notify when this delivery is finished. Set only if a group assigned the message to this
    /// consumer.
    var assignment: ConsumerMessage.Assignment?

    package init(topic: TopicName, partition: Partition, offset: UInt64, guarantee: DeliveryGuarantee) {
        (self.topic, self.partition, self.offset, self.guarantee) = (topic, partition, offset, guarantee)
    }

    init(_ item: Sequenced, _ message: Message, _ guarantee: DeliveryGuarantee, for matches: [ConsumerSubscription]) {
        self.init(
            topic: message.topic, partition: item.record.partition(of: message), offset: message.offset,
            guarantee: guarantee)
        (self.item, size) = (item, item.record.payloadCount)
        subscriptions = matches
    }

    var needsMessage: Bool { item == nil && stage == .unconfirmed }

    var wasUnloaded: Bool { item == nil && size > 0 }

    fileprivate mutating func markSent(until deadline: MonotonicTime, to member: String?, of user: String?) {
        (isRepeat, wasSent, self.deadline, self.member) = (wasSent, true, deadline, member)
        (wasAssigned, self.user) = (true, user)
    }
}
