import Model

/// The context in which a shard processes one input: the current time, the effects produced so far, and the pending
/// deadlines. The shard passes it to every method that helps to process the input.
package struct Turn {
    package let now: Now
    /// The effects, in the order in which they must be carried out.
    package private(set) var effects: [ShardEffect] = []
    /// The number of requests that the shard has refused. `ofSubscriptions` is how many of them exceeded the
    /// subscription limit.
    private(set) var refusals: (all: UInt64, ofSubscriptions: UInt64) = (0, 0)
    /// How many more steps the consumer groups may take, in total, while the shard processes the current input. A step
    /// reads or assigns one message, or visits one topic.
    var groupBudget = ConsumerLimits.groupStepsPerTurn
    /// How many more queued steps (``ConsumerStep``) all consumers together may run for the current input.
    var queuedStepBudget = ConsumerLimits.queuedStepsPerTurn
    /// How many deliveries the shard has made for this input. A large message counts as several.
    /// ``DeliveryBacklog/receiversPerStep`` limits this number.
    private(set) var servedReceivers = 0
    private var agenda = Agenda()

    package init(at now: Now) { self.now = now }

    /// Swaps the turn's agenda (its pending deadlines and reads) and its effects with the two arguments.
    ///
    /// The shard uses this method to lend its own agenda and effects to the turn without copying them. It swaps once
    /// before it processes an input, and swaps back afterwards.
    mutating func exchange(_ agenda: inout Agenda, _ effects: inout [ShardEffect]) {
        swap(&self.agenda, &agenda)
        swap(&self.effects, &effects)
    }

    /// Adds the work of delivering `record` to `count` receivers to `servedReceivers`. Each delivery counts as 1, plus
    /// 1 for every 4 KiB of its `payloadCount`.
    mutating func countReceivers(_ count: Int, of record: Record) {
        servedReceivers += count * DeliveryBacklog.cost(of: record)
    }

    /// Counts work other than deliveries, such as updating subscriptions or checking large filters, towards
    /// `servedReceivers`. A `count` of 10 means that the work takes about as long as 10 deliveries.
    mutating func countUpdates(_ count: Int) { servedReceivers += count }

    /// Runs a search for the filters that match a topic, and counts its steps towards `servedReceivers`. See
    /// `FilterTree.matches(_:steps:)`.
    mutating func countingSteps<Found>(of search: (_ steps: inout Int) -> Found) -> Found {
        var steps = 0
        let found = search(&steps)
        countUpdates(steps / DeliveryBacklog.searchStepsPerReceiver)
        return found
    }

    // MARK: Effects

    mutating func emit(_ effect: consuming ShardEffect) { effects.append(effect) }

    /// Sends the reply to a request, if the client asked for one.
    mutating func answer(_ reply: consuming Reply, _ connection: ConnectionID, _ reference: RequestReference) {
        if reference.wantsReply { effects.append(.reply(connection, reference, reply)) }
    }

    mutating func refuse(_ refusal: Refusal, _ connection: ConnectionID, _ reference: RequestReference) {
        refusals.all += 1
        if case .subscriptionLimit = refusal { refusals.ofSubscriptions += 1 }
        effects.append(.reply(connection, reference, .refused(refusal)))
    }

    // MARK: Deadlines and reads

    /// The time of the next deadline; the distant future if there is none.
    package var nextDeadline: MonotonicTime { agenda.nextDeadline }

    /// The number of pending deadlines.
    var deadlineCount: Int { agenda.deadlines.count }

    /// A number that this event loop has not used before.
    package mutating func nextNumber() -> UInt64 { agenda.nextNumber() }

    /// Sets the time of a deadline. The distant future means never.
    ///
    /// Overdue deadlines take turns. A time in the past does not put a deadline ahead of those that the last round left
    /// waiting. Nor does it cost one of them its place.
    mutating func schedule(_ deadline: Deadline, at time: MonotonicTime) {
        let start = agenda.roundStart
        if time <= now.monotonic, agenda.deadlines.isDue(deadline, at: start) { return }
        agenda.deadlines.schedule(deadline, at: max(time, start))
    }

    mutating func cancel(_ deadline: Deadline) { agenda.deadlines.cancel(deadline) }

    /// Starts a round of the deadlines that are due now. Those that are scheduled later wait for the next round.
    ///
    /// - Returns: the value to pass to ``removeNextDue(inRound:)``.
    mutating func startRound() -> UInt64 {
        agenda.roundStart = now.monotonic
        return agenda.deadlines.lastNumber
    }

    /// Removes and returns the earliest deadline of a round; nil if none is left.
    mutating func removeNextDue(inRound round: UInt64) -> Deadline? {
        agenda.deadlines.removeFirst(dueAt: now.monotonic, through: round)
    }

    /// Sets a timeout.
    mutating func expire(_ item: Expiries.Item, at time: MonotonicTime) {
        if let due = agenda.expiries.insert(item, at: time) { schedule(.expiry(due), at: due) }
    }

    /// Cancels a timeout.
    ///
    /// - Parameter time: the time that was passed to ``expire(_:at:)``.
    mutating func cancel(_ item: Expiries.Item, at time: MonotonicTime) { agenda.expiries.remove(item, at: time) }

    /// Removes and returns some of the items that time out at `time`. Call this when the deadline `.expiry(time)` is
    /// due. If items remain, that deadline is due again in the next round.
    mutating func removeExpired(at time: MonotonicTime) -> [Expiries.Item] {
        let (items, hasMore) = agenda.expiries.removeExpired(at: time)
        if hasMore { schedule(.expiry(time), at: now.monotonic) }
        return items
    }

    /// Registers a pending read and returns its new id. `purpose` says what to do with the result of the read.
    mutating func newRead(for purpose: ReadPurpose) -> ReadID {
        let id = ReadID(rawValue: nextNumber())
        agenda.reads[id] = purpose
        return id
    }

    /// Removes a pending read and returns its purpose; nil if it was already answered.
    mutating func removePendingRead(of id: ReadID) -> ReadPurpose? { agenda.reads.removeValue(forKey: id) }
}

/// The deadlines and reads that a shard is waiting for.
struct Agenda {
    fileprivate var deadlines = DeadlineQueue<Deadline>()
    /// When the shard last started to handle the deadlines that were due.
    fileprivate var roundStart = MonotonicTime.zero
    fileprivate var expiries = Expiries()
    fileprivate var reads: [ReadID: ReadPurpose] = [:]
    private var lastNumber: UInt64

    init(after lastNumber: UInt64 = 0) { self.lastNumber = lastNumber }

    /// The time of the next deadline; the distant future if there is none.
    @inline(__always) var nextDeadline: MonotonicTime { deadlines.next }

    /// Returns the connection that is waiting for the read `id`; nil if there is none. Also returns nil for a read that
    /// must finish even if its client disconnects.
    func connection(awaiting id: ReadID) -> ConnectionID? {
        guard let purpose = reads[id] else { return nil }
        switch purpose {
        case .resolve(_, let connection, _), .follow(let connection, _), .history(let connection, _, _, _, _),
            .row(let connection, _, _, _, _), .retained(let connection, _), .numbered(let connection, _, _, _),
            .describe(let connection, _, _, _), .presence(let connection, _, _), .cluster(let connection, _),
            .figures(let connection, _):
            return connection
        case .removal, .bookmark, .followedFigures, .trace, .group, .groupRecords, .consumer, .consumerRecords:
            return nil
        }
    }

    func purpose(of id: ReadID) -> ReadPurpose? { reads[id] }

    mutating func cancelRead(_ id: ReadID) { reads[id] = nil }

    /// See ``Turn/nextNumber()``.
    mutating func nextNumber() -> UInt64 {
        lastNumber += 1
        return lastNumber
    }
}
