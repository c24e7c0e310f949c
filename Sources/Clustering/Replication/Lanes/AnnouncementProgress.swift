import Model

/// What this node has announced to a peer, and what the peer has confirmed.
///
/// A node announces:
/// - its interest, which means the filters that its clients subscribe to
/// - which clients are present in topics
/// - its subscriber counts
/// - how far it has synced each journal
/// - the reading of its clock
package struct AnnouncementProgress {
    private var owesVector = false
    /// The version of the presence set that must be sent before the owed vector; nil until the vector is due. A peer
    /// that has stalled serves clients again when it gets the vector, so it must know the group members by then.
    private var presenceBeforeVector: UInt64?
    private var lastVector: MonotonicTime?
    private var owesSubscribers = true
    private var subscribersVersion: UInt64 = 0
    private var owedInterest: OwedInterest? = .all
    /// The number of the frame that carries this node's latest subscription filters; nil until that frame is sent.
    private var interestFrame: UInt64?
    private var lastWholeInterest: MonotonicTime?
    /// The newest version of this node's interest (its subscribed filters) that the peer has confirmed.
    package private(set) var confirmedInterest: UInt64 = 0
    private var presence = Presence()
    /// When this node last sent its clock reading to the peer.
    private var lastClock = MonotonicTime.zero

    /// Tracks the delivery of this node's presence set (the clients that are present in topics) to the peer.
    private struct Presence {
        /// The newest version of this node's presence set that was queued for the peer; 0 for none. This version may
        /// not have been sent yet.
        var told: UInt64 = 0
        /// The version of this node's presence list that the peer will have once all frames in flight arrive.
        var sent: UInt64 = 0
        /// The version that the peer has received.
        var received: UInt64 = 0
        /// The number of the frame that carries the end of the latest whole list; nil until that frame is sent.
        var listFrame: UInt64?
        /// Whether another whole list must follow the one that is queued.
        var owesList = false
        /// Whether the end of any whole list has been sent.
        var hasSentList = false
        var lastReset: MonotonicTime?
    }

    /// A change of this node's interest (its subscribed filters) that is queued for the peer.
    private enum OwedInterest {
        /// All subscribed filters. They replace the peer's copy.
        case all
        /// The filters that were added and removed since the last version that was sent to the peer.
        case change(InterestDifference)
    }

    package init() {}

    /// Whether any announcement is queued.
    package var isPending: Bool { owesVector || owesSubscribers || owedInterest != nil }

    // MARK: Announcements

    /// Queues an announcement that tells the peer how far this node has synced each journal. Does so at most once per
    /// `interval`.
    package mutating func announceVector(interval: Duration, at now: MonotonicTime) {
        if let lastVector, now - lastVector < interval { return }
        lastVector = now
        owesVector = true
    }

    /// Notes that the peer must be sent this node's subscriber counts. Does nothing if `version` is the same as in the
    /// previous call.
    package mutating func announceSubscribers(_ version: UInt64) {
        guard subscribersVersion != version else { return }
        subscribersVersion = version
        owesSubscribers = true
    }

    /// Queues a change of this node's interest (its subscribed filters).
    package mutating func announce(_ change: InterestDifference) {
        switch owedInterest {
        case .all: break
        case nil: owedInterest = .change(change)
        case .change(var merged):
            // Clear `owedInterest` first, so that `merged` holds the only reference to its filters. Swift can then
            // change them without a copy.
            owedInterest = nil
            merged.merge(change)
            owedInterest = .change(merged)
        }
    }

    /// Checks whether the peer has lost its copy of this node's subscription filters or presence list. If so, sends the
    /// whole list again. For example, a peer drops both copies when it declares this node dead.
    ///
    /// - Parameters:
    ///   - interest: the version of the filters that the peer has; 0 if it has none.
    ///   - theirs: the version of the presence list that the peer has; 0 if it has none.
    ///   - interval: the minimum time between two resends.
    package mutating func compare(
        interest: UInt64, presence theirs: UInt64?, in window: SendWindow, interval: Duration, at now: MonotonicTime
    ) {
        if theirs == 0, presence.listFrame.map(window.isReceived) ?? false,
            presence.lastReset.map({ now - $0 >= interval }) ?? true
        {
            presence = Presence(sent: presence.sent, lastReset: now)
        }
        if interest == 0, interestFrame.map(window.isReceived) ?? false,
            lastWholeInterest.map({ now - $0 >= interval }) ?? true
        {
            lastWholeInterest = now
            owedInterest = .all
        }
    }

    /// Returns true if at least `interval` has passed since this node last sent its clock reading. In that case, the
    /// interval starts again, and the caller must send a new reading.
    package mutating func markClockSentIfDue(after interval: Duration = .zero, at now: MonotonicTime) -> Bool {
        guard now - lastClock >= interval else { return false }
        lastClock = now
        return true
    }

    // MARK: Sending

    /// Queues the presence changes that were not sent to the peer yet, or the whole list if the peer needs it.
    ///
    /// - Parameter version: the version of the wire format that the peer supports.
    package mutating func queuePresence(
        _ announcements: PresenceAnnouncements, in version: UInt8, to queue: inout ItemQueue
    ) {
        guard version >= WireVersions.presence, presence.told < announcements.version else { return }
        if let changes = announcements.changes(after: presence.told, in: version) {
            queue.append(changes)
        } else {
            // A queued list holds a copy of the presence set, so let the previous list leave first.
            presence.owesList = presence.told > 0 && presence.listFrame == nil
            guard !presence.owesList else { return }
            queue.append(list: announcements.wholeSet(in: version))
            presence.listFrame = nil
        }
        presence.told = announcements.version
    }

    /// Whether presence changes could not be queued yet. They count as part of the backlog in ``PresenceQueue``.
    package var owesPresence: Bool { presence.owesList }

    /// Whether a whole list is queued for a peer that has no copy. Records must not overtake this list, or a starting
    /// peer would serve clients before it knows this node's responders and group members.
    var isSendingFirstList: Bool { presence.told > 0 && !presence.hasSentList }

    /// Returns the updates that this node still has to send to the peer, and clears them. They say how far this node
    /// has synced its logs, and how many subscribers it has.
    ///
    /// - Parameter vector: how far this node has synced each replicated log to disk.
    package mutating func drainItems(
        for peer: NodeID, vector: VersionVector, subscribers: [TopicName: UInt64]
    ) -> [LaneItem] {
        var items: [LaneItem] = []
        if owesVector {
            let version = presenceBeforeVector ?? presence.told
            owesVector = presence.sent < version || isSendingFirstList
            presenceBeforeVector = owesVector ? version : nil
            if !owesVector { items += LaneItem.vector(vector, to: peer) }
        }
        if owesSubscribers { items += LaneItem.subscribers(subscribers) }
        owesSubscribers = false
        return items
    }

    /// Removes and returns the queued change of this node's subscription filters, if there is one.
    package mutating func drainInterest(_ interests: InterestAnnouncements) -> InterestDifference? {
        defer { owedInterest = nil }
        switch owedInterest {
        case nil: return nil
        case .all:
            interestFrame = nil
            return interests.whole
        case .change(let change): return change
        }
    }

    /// Notes that an item was added to a frame.
    package mutating func sent(_ item: LaneItem, in frame: UInt64) {
        if let version = item.presenceThrough { presence.sent = version }
        if case .presenceSet(_, _, true, _) = item { (presence.listFrame, presence.hasSentList) = (frame, true) }
        if case .interest = item { interestFrame = frame }
    }

    /// The newest version of this node's presence set that was sent to the peer. It may not have arrived yet.
    package var sentPresence: UInt64 { presence.sent }

    // MARK: Confirmations

    /// The version of this node's presence that the peer has received.
    package var receivedPresence: UInt64 { presence.received }

    /// Notes that the peer has received a version of this node's presence.
    package mutating func received(presence version: UInt64) { presence.received = version }

    /// Records that the peer has confirmed the given version of this node's interest (its subscribed filters).
    package mutating func confirmed(interest version: UInt64) { confirmedInterest = max(confirmedInterest, version) }
}

extension LaneItem {
    /// The version of the sender's presence list that the receiver has after applying this item; nil if the item is not
    /// about presence.
    ///
    /// If a complete list is split over several items, this is nil for all but the last item.
    fileprivate var presenceThrough: UInt64? {
        switch self {
        case .presence(let base, let changes): base + UInt64(changes.count)
        case .presenceSet(let version, _, true, _): version
        default: nil
        }
    }
}
