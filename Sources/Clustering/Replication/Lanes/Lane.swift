import Model

/// The replication connection between this node and a peer. It carries a stream of frames in each direction.
///
/// A lane belongs to one process of the peer: if the peer restarts, it gets a new lane. If the peer only stops
/// responding, the lane is kept, even after the peer is declared dead.
struct Lane {
    let peer: NodeID
    let boot: Boot
    /// The version of the wire format that both nodes use.
    let version: UInt8
    var window: SendWindow
    var inbound = ReceiveWindow()
    /// The queued control messages: the session start, requests for records, and replies. They are sent before any
    /// records.
    private var control = ItemQueue()
    private var presence = PresenceQueue()
    var peerMessages = EnvelopeQueue()
    var push = RecordPush()
    private(set) var backlog = SendBacklog()
    /// How many more bytes of records can wait or be in flight before the backlog is long; negative if it is long.
    private var recordRoom = 0
    var reads = PeerReads()
    var corrections = TopicCorrections()
    /// The cursor of ``RecentDeletions/nextCopies(after:peerSynced:synced:ledger:)``.
    var deletionCursor: UInt64 = 0
    var told = AnnouncementProgress()
    /// The change of this node's subscription filters that is being sent.
    var ownInterest = InterestQueue()
    var interest = PeerInterest()
    private var interestUpdates = InterestUpdates()
    private var interestAnswer = InterestAnswer()
    var digests = DigestComparison()
    /// Which records the peer has, according to its latest report: the position of its newest record in each journal.
    var known = VersionVector()
    /// The version of this node's interest that the peer had confirmed before it reported `known`.
    var knownAfterInterest: UInt64 = 0
    var registryTarget = RegistryTarget()
    var replayTarget = ReplayTarget()
    /// The epoch of the peer, which identifies its current process; nil until the peer has reported it.
    var epoch: Epoch?
    /// Whether the membership protocol considers the peer alive.
    var isReachable = true
    /// Whether this connection currently fails to carry frames, in one or both directions. The peer may still count as
    /// alive, because the membership protocol decides that separately.
    var isSilent = false
    /// Whether the peer has been silent for so long that it is down, cut off or fenced (``StallFence``).
    var isGivenUp = false
    /// Whether the peer has announced that it stops.
    var isAway = false
    /// Whether the peer's disk accepted records at the last check.
    var isWritable = true
    /// How many bytes of records go ahead of the messages between event loops, because those have filled a frame.
    private var bytesOwedToRecords = 0
    /// When a frame, or a part of one, last arrived from the peer.
    private(set) var lastHeard: MonotonicTime
    /// When the peer last granted flow control credit. ``LaneFrame/pauseCredit`` counts as credit, and a
    /// credit lasts while the peer's next frame is arriving.
    private(set) var lastCredit: MonotonicTime
    private var lastPulse: MonotonicTime
    private var lastReconnect: MonotonicTime

    init(peer: NodeID, boot: Boot, version: UInt8, at now: MonotonicTime) {
        self.peer = peer
        self.boot = boot
        self.version = version
        window = SendWindow(at: now)
        lastHeard = now
        lastCredit = now
        lastPulse = now
        lastReconnect = now
    }

    /// The peer's node id and current epoch; nil until the peer has reported the epoch.
    var run: Origin? { epoch.map { Origin(node: peer, epoch: $0) } }

    // MARK: Time

    /// How long the connection has been silent. This is the longer of two times:
    ///
    /// - the time since a frame, or a part of one, last arrived from the peer
    /// - the time that this node's frames have waited for an acknowledgement
    func silence(at now: MonotonicTime) -> Duration { max(now - lastHeard, window.silence(at: now)) }

    /// Whether the connection to a reachable peer is idle. This means that no control message or announcement is
    /// queued, and no frame has been in flight for `time`.
    func isIdle(for time: Duration, at now: MonotonicTime) -> Bool {
        isReachable && control.isEmpty && presence.isEmpty && !told.isPending && window.isIdle(for: time, at: now)
    }

    /// Whether to reconnect to the peer. That is needed when one direction of the connection has been silent for
    /// `interval`. Two attempts to reconnect are at least `interval` apart.
    func needsConnection(after interval: Duration, at now: MonotonicTime) -> Bool {
        isReachable && now - lastReconnect >= interval && silence(at: now) >= interval
    }

    /// Notes that a new connection is being opened.
    mutating func reconnected(at now: MonotonicTime) { lastReconnect = now }

    /// Returns whether a heartbeat is due, and if so, marks it as sent.
    ///
    /// Heartbeats are sent even on a busy connection. The peer needs them to find out which announcements and records
    /// this node is missing. Other frames do not carry that information.
    mutating func markPulseSentIfDue(after interval: Duration, at now: MonotonicTime) -> Bool {
        guard now - lastPulse >= interval else { return false }
        lastPulse = now
        return true
    }

    // MARK: Receiving

    /// Processes the acknowledgements in a frame from the peer.
    mutating func heard(_ frame: LaneFrame, at now: MonotonicTime) {
        lastHeard = now
        if let presence = window.acknowledge(received: frame.received, durable: frame.durable, at: now) {
            told.received(presence: presence)
        }
        window.credit = frame.credit
        if frame.credit > 0 { lastCredit = now }
    }

    /// Notes that frames from the peer have kept the connection busy for `time`, and that bytes have just arrived.
    ///
    /// The peer's acknowledgements and credit cannot overtake these frames, so their absence proves nothing.
    mutating func transferred(for time: Duration, at now: MonotonicTime) {
        lastHeard = now
        if window.credit > 0 { lastCredit = now }
        window.reduceSilence(by: time, at: now)
    }

    /// Notes the peer's report that this node's bytes keep arriving there.
    mutating func peerIsReceiving(at now: MonotonicTime) {
        window.resetSilence(at: now)
        backlog.noteProgress(at: now)
    }

    /// Checks whether the peer has lost its copy of this node's subscription filters or presence list. A lost list is
    /// sent again. `interest` and `presence` are the versions that the peer says it has; 0 for none.
    mutating func compareAnnouncements(
        interest: UInt64, presence: UInt64?, interval: Duration, at now: MonotonicTime
    ) {
        told.compare(interest: interest, presence: presence, in: window, interval: interval, at: now)
    }

    /// Tells the lane which records this node has synced to disk. The lane can then acknowledge the peer's frames as
    /// durable.
    ///
    /// - Parameters:
    ///   - sequence: the local sequence number of the last synced record.
    ///   - vector: for each writer, the position of its last synced record.
    mutating func synced(through sequence: UInt64, _ vector: VersionVector) {
        let run = self.run
        // An outdated peer gets nothing more until it is upgraded, so it would wait for its corrections for ever.
        let reported = push.isOutdated ? sequence : min(sequence, corrections.syncLimit)
        inbound.synced(through: reported) { slot in run.map { vector[$0, slot] } ?? .max }
    }

    /// Prepares the next corrections, and acknowledges the frames whose corrections the peer has received.
    mutating func advanceCorrections(_ records: SyncedRecords, ledger: any ReplicaLedger) {
        corrections.advance(window: window, ledger: ledger)
        synced(through: records.through, records.vector)
    }

    /// Starts pushing this node's records, beginning after the positions that the peer already has.
    mutating func startPush(from vector: VersionVector, of own: Origin, tail: RecordTail) {
        window.restart(ownDurable: push.start(from: vector, of: own, tail: tail))
    }

    // MARK: The peer's interest

    /// When ``advanceInterest(topics:settings:in:)`` must be called next.
    var nextInterestScan: MonotonicTime { interestUpdates.nextDeadline }

    /// Queues a change of the peer's interest (its subscribed filters).
    mutating func queueInterest(base: UInt64, version: UInt64, added: [TopicFilter], removed: [TopicFilter]) {
        let applied = interest.version
        interestUpdates.append(base: base, version: version, added: added, removed: removed, applied: applied)
    }

    /// Applies the subscription changes that the peer has sent, and confirms them to the peer. If the peer has
    /// subscribed to a memory topic, the confirmation includes the offset of this node's latest message in that topic.
    mutating func advanceInterest(
        topics: PublishedTopics, settings: ReplicationSettings, in turn: inout ReplicationTurn
    ) {
        guard acceptsItems(settings) else { return dropInterest(in: &turn) }
        let (ledger, now) = (turn.ledger, turn.now)
        while let names = interestUpdates.advance(&interest, topics: topics, settings: settings, at: now) {
            let marks: [HighWatermark] = ledger.highWatermarks(of: names.filter { !interestAnswer.contains($0) })
            let answer: [LaneItem] = LaneItem.interestConfirmed(version: interest.version, highWatermarks: marks)
            append(interestAnswer.items + answer)
            interestAnswer = InterestAnswer()
        }
        interestAnswer.add(interestUpdates.drainFound(), ledger: ledger)
        for garbage in interestUpdates.drainGarbage() { turn.effects.append(.free(garbage)) }
    }

    /// Updates the offsets that are prepared for the next confirmation. Call it for every batch.
    mutating func updateInterestAnswer(for batch: [Sequenced], ledger: any ReplicaLedger) {
        if !interestAnswer.isEmpty { interestAnswer.update(for: batch, ledger: ledger) }
    }

    /// Drops this node's copy of the peer's filters, and the queued changes. The next heartbeat reports version 0 to
    /// the peer, which then sends all its filters again.
    mutating func dropInterest(in turn: inout ReplicationTurn) {
        turn.effects.append(.free(Garbage((interest, interestUpdates, interestAnswer))))
        interest = PeerInterest()
        interestUpdates = InterestUpdates()
        interestAnswer = InterestAnswer()
    }

    // MARK: Sending

    /// Queues control items. The lane sends them before any records.
    mutating func append(_ items: [LaneItem]) { control.append(items) }

    /// Queues what the peer lacks of this node's presence.
    mutating func queuePresence(_ announcements: PresenceAnnouncements, _ settings: ReplicationSettings) {
        guard presence.count < settings.maximumControlItems else { return }
        presence.append(announcements, in: version, told: &told)
    }

    /// Queues a control item. The lane sends control items first, and records afterwards.
    mutating func append(_ item: LaneItem) { control.append(item) }

    /// Queues the control messages that start a session with the peer, unless they are already queued.
    mutating func append(start vector: VersionVector, epoch: Epoch) {
        guard !control.contains(where: \.isStart) else { return }
        control.append(LaneItem.start(vector, epoch: epoch, to: peer))
    }

    /// Whether the queue of outgoing control messages has room. While the queue is full:
    ///
    /// - This node requests no records from the peer.
    /// - This node cannot confirm changes to the peer's subscription filters. If a change arrives, this node discards
    ///   its copy of the filters. The peer later notices that the copy is missing, and resends all filters.
    func acceptsItems(_ settings: ReplicationSettings) -> Bool { control.count < settings.maximumControlItems }

    /// How many bytes may be sent now.
    func room(_ settings: ReplicationSettings) -> Int {
        push.isOutdated ? 0 : window.room(bytes: settings.windowBytes, frames: settings.maximumUnsyncedFrames)
    }

    /// Fills the next frame from these sources, in order of priority:
    ///
    /// 1. control messages
    /// 2. presence changes, unless they must give way (see ``PresenceQueue``)
    /// 3. corrections of topics, and then this node's subscription filters
    /// 4. messages for the peer's event loops
    /// 5. data that was read from the log or a ring buffer
    /// 6. this node's newest records
    mutating func fill(
        _ body: inout FrameBody, from tail: RecordTail, encoded: inout EncodedRecords, at now: MonotonicTime
    ) {
        while !body.isFull, let item = control.first {
            body.append(item)
            told.sent(item, in: window.nextSequence)
            control.removeFirst()
        }
        if !told.isSendingFirstList, presence.givesWay() {
            fillAfterPresence(&body, from: tail, encoded: &encoded, at: now)
            if !body.isEmpty { return }
        }
        presence.fill(&body, frame: window.nextSequence, told: &told)
        if told.owesPresence, !body.isEmpty { return }
        fillAfterPresence(&body, from: tail, encoded: &encoded, at: now)
    }

    private mutating func fillAfterPresence(
        _ body: inout FrameBody, from tail: RecordTail, encoded: inout EncodedRecords, at now: MonotonicTime
    ) {
        corrections.fill(&body, frame: window.nextSequence)
        while let part = ownInterest.moveNext(into: &body, of: window) { told.sent(part, in: window.nextSequence) }
        // A frame is normally filled with peer messages first, and then with log records. But after peer messages have
        // filled a frame, as many bytes of records go first. Otherwise a flood of peer messages could stop replication.
        let recordsGoFirst = bytesOwedToRecords > 0
        if !recordsGoFirst { fillWithPeerMessages(&body, at: now) }
        let sizeBefore = body.bytes.count
        if push.fill(&body, from: tail, encoded: &encoded, interest: &interest) {
            window.passedOver(through: push.through)
        }
        guard recordsGoFirst else { return }
        bytesOwedToRecords -= body.bytes.count - sizeBefore
        if control.isEmpty { fillWithPeerMessages(&body, at: now) }
    }

    private mutating func fillWithPeerMessages(_ body: inout FrameBody, at now: MonotonicTime) {
        guard !body.isFull else { return }
        let sizeBefore = body.bytes.count
        peerMessages.fill(&body, at: now)
        bytesOwedToRecords = body.isFull ? body.bytes.count - sizeBefore : 0
    }

    /// Notes how far the peer lags behind this node's records. Call it after sending.
    ///
    /// The backlog is long if the peer needs more than about half a second to receive the records, including those in
    /// flight. It is also long if the unsent records fill a quarter of the tail, or must come from the log.
    mutating func updateBacklog(in tail: RecordTail, at now: MonotonicTime) {
        let isConnected = isReachable && !isSilent
        let limit: Int = min(tail.limit / 4, window.congestionLimit - window.unreceivedRecordBytes)
        recordRoom = push.unsentBytes(in: tail).map { limit - $0 } ?? -1
        backlog.update(isLong: recordRoom < 0, position: push.readPosition, isConnected: isConnected, at: now)
    }

    /// The lane's part in ``NetworkRoom``; nil if it makes no progress. The network is not the limit if it carries a
    /// whole send window in half a second.
    func networkRoom(_ settings: ReplicationSettings) -> Int? {
        if backlog.state == .stuck { return nil }
        return window.congestionLimit < settings.windowBytes ? recordRoom : Int.max
    }

    /// Numbers a new frame and adds it to the send window, where it stays until the peer has received it.
    mutating func enqueue(_ body: FrameBody, at now: MonotonicTime) -> (sequence: UInt64, body: [UInt8]) {
        window.append(body, ownThrough: push.through, presence: told.sentPresence, at: now)
    }

    /// Returns the high watermarks (the last offsets of memory topics) that must be sent to the peer now.
    mutating func drainHighWatermarks(topics: PublishedTopics, ledger: any ReplicaLedger) -> [HighWatermark] {
        push.drainHighWatermarks(&interest, topics: topics, ledger: ledger)
    }

    /// Encodes a frame with the current acknowledgements.
    ///
    /// - Parameter sequence: the number of the frame; 0 for an unnumbered frame, which is not resent if it is lost.
    mutating func frame(_ sequence: UInt64, _ body: [UInt8], credit: UInt64) -> [UInt8] {
        let header = LaneFrame(
            version: version, sequence: sequence, received: inbound.received, durable: inbound.durable, credit: credit,
            items: [])
        inbound.acknowledged()
        return header.encode(followedBy: body)
    }

    /// Removes and returns the messages that must go back to their senders, oldest first. These are the messages that
    /// the peer has not acknowledged. A message stays queued if its ``ReturnPolicy`` forbids sending it back.
    mutating func returnUndeliverable() -> [Envelope] { window.returnUndeliverable() + peerMessages.removeReturnable() }
}
