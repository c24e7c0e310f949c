import Model

/// One attempt to collect a consumer's newest record from all reachable nodes. Such an attempt is called a *claim*.
///
/// A node makes a claim before it opens a consumer, and before a cleanup that it cannot decide alone. The claim needs
/// answers from a majority of the nodes, unless it opens a consumer that neither loads nor saves a position. Normally,
/// every acknowledged write is also stored on a majority. Any two majorities overlap, so at least one answer contains
/// the latest acknowledged write.
///
/// This guarantee does not hold if the number of nodes is greater than the setting `replicas`. For example, with 5
/// nodes and `replicas: 3`, a write may be on only 2 nodes. The other 3 form a majority that has not seen it.
struct ConsumerClaim {
    /// How often a running claim is retried. A retry asks the nodes that have become reachable, and repeats any request
    /// that was lost.
    static let retry: Duration = .milliseconds(250)
    /// How long this node waits for an answer from a node that seems to be reachable.
    private static let reachableNodeTimeout: Duration = .seconds(3)
    /// How long this node waits for a majority of the nodes, and for the holder's node. After that, the claim fails.
    private static let timeout: Duration = .seconds(5)
    /// How often the holder's node is asked again until it answers. Nobody reports the loss of an answer.
    private static let reminderInterval: Duration = .seconds(1)

    /// The request to open the consumer. It is nil if this node wants to clean up the consumer instead of opening it.
    let request: DirectoryMessage.OpenRequest?
    let inquiry: ConsumerMessage.Inquiry
    private let startTime: MonotonicTime
    private var nextReminder: MonotonicTime
    private var awaited: Set<Origin> = []
    /// The nodes whose inquiry was lost since the last call of ``ask(_:about:_:)``, which asks them again.
    private var lost: Set<Origin> = []
    private var answered: Set<NodeID> = []
    private(set) var newest: ConsumerRecord?

    init(
        for request: DirectoryMessage.OpenRequest?, origin: Origin, wireVersion: UInt8, clock: inout ClaimClock,
        _ turn: inout Turn
    ) {
        self.request = request
        inquiry = .init(
            origin: origin, number: turn.nextNumber(), opensAt: request == nil ? nil : clock.next(at: turn.now.wall),
            rights: wireVersion >= WireVersions.consumerRights ? request?.rights : nil)
        startTime = turn.now.monotonic
        nextReminder = startTime + Self.reminderInterval
    }

    /// Requests the consumer's record from each reachable node that has not been asked yet. Stops waiting for
    /// unreachable nodes.
    mutating func ask(_ peers: Peers, about key: ConsumerKey, _ turn: inout Turn) {
        let open = peers.runs.filter {
            $0.node != inquiry.origin.node && peers.reaches($0.node) && !answered.contains($0.node)
        }
        for peer in open.subtracting(awaited).sorted() {
            turn.send(.inquiry(key, inquiry, to: peer), toDirectoryOf: peer)
        }
        (awaited, lost) = (open, [])
    }

    /// Repeats the inquiry if the claim has lacked the holder's answer for a while.
    ///
    /// - Parameter local: this node's copy of the consumer's record.
    mutating func remindHolder(local: ConsumerRecord?, _ turn: inout Turn) {
        guard turn.now.monotonic >= nextReminder else { return }
        var complete = self
        complete.add(local, from: inquiry.origin)
        guard complete.lacksHolder, let record = complete.newest else { return }
        let holder: Origin = record.version.writer
        nextReminder = turn.now.monotonic + Self.reminderInterval
        if awaited.contains(holder) { turn.send(.inquiry(record.key, inquiry, to: holder), toDirectoryOf: holder) }
    }

    mutating func add(_ record: ConsumerRecord?, from origin: Origin) {
        awaited.remove(origin)
        answered.insert(origin.node)
        guard let record else { return }
        if newest.map({ $0.version < record.version }) ?? true { newest = record }
        // In a mixed cluster, answers lack the fields for checking the will. Take them from a copy that has them, such
        // as this node's own.
        guard newest?.version == record.version else { return }
        if let classes = record.will?.classes { newest?.will?.classes = classes }
        if let version = record.will?.topicVersion { newest?.will?.topicVersion = version }
    }

    mutating func inquiryLost(to peer: Origin) {
        if awaited.remove(peer) != nil { lost.insert(peer) }
    }

    /// Whether the claim must wait for more answers.
    ///
    /// A lost inquiry counts only if it was meant for the node that holds the consumer, or that is about to publish its
    /// will. Only that node knows the latest progress, and it must learn that the client has returned.
    func awaitsAnswers(at now: MonotonicTime) -> Bool {
        let lacksWriter: Bool =
            newest.map { ($0.status == .held || $0.will != nil) && lost.contains($0.version.writer) } ?? false
        return (!awaited.isEmpty || lacksWriter) && now < startTime + Self.reachableNodeTimeout
    }

    /// Whether a reachable node holds the consumer and has not answered, although the client needs that answer.
    ///
    /// The consumer must not be opened then. Its old connection could keep saving, so two connections would continue
    /// from the same state. The old client may also have withdrawn its will.
    ///
    /// A client that resets a consumer without a will uses nothing of the old record, so it need not wait. Neither does
    /// a group, because two dispatchers only deliver some messages twice.
    var lacksHolder: Bool {
        guard let request, let newest, newest.status == .held, !newest.key.isGroup else { return false }
        let holder: Origin = newest.version.writer
        return (request.resumes || newest.will != nil) && (awaited.contains(holder) || lost.contains(holder))
    }

    func hasMajority(of members: Int) -> Bool { answered.count > members / 2 }

    /// Whether these nodes have answered. If all `members` have answered, any other node has left the cluster.
    func hasAnswers(from nodes: Set<NodeID>, of members: Int) -> Bool {
        nodes.isSubset(of: answered) || answered.count >= members
    }

    func isOverdue(at now: MonotonicTime) -> Bool { now >= startTime + Self.timeout }

    /// Whether this claim wins against a concurrent claim of another node. Both nodes reach the same result.
    ///
    /// The claim whose client has more rights wins, so that a weak token cannot block a stronger one. If neither client
    /// has more rights, the later claim wins (see ``ClaimClock``).
    func beats(_ other: ConsumerMessage.Inquiry) -> Bool {
        if let own = inquiry.rights, let rival = other.rights {
            if own.exceeds(rival) { return true }
            if rival.exceeds(own) { return false }
        }
        let never = WallTime(milliseconds: .min)
        return (inquiry.opensAt ?? never, inquiry.origin) > (other.opensAt ?? never, other.origin)
    }
}

/// Assigns a time to each new claim. That time is later than the time of every claim received from other nodes. This is
/// a Lamport clock that follows the wall clock where it can.
///
/// When two claims with equal rights compete, the claim with the later time wins. The wall clock alone is not enough
/// for this, because the clocks of nodes differ and two claims can start in the same millisecond. Three claims could
/// then defeat each other in a circle, and no client would keep the consumer:
///
/// 1. Claim A (time 30) beats claim B (time 20), and opens the consumer.
/// 2. Claim C starts afterwards, on a node whose clock is behind (time 10). A has finished, so C does not compete with
///    it, and takes the consumer away from A's client.
/// 3. B's request for the consumer's record was delayed, and reaches C's node only now. B has the later time, so it
///    beats C.
struct ClaimClock {
    private var earliest = WallTime(milliseconds: .min)

    /// Returns the time for a new claim of this node. The times never decrease, even if the wall clock is set back.
    mutating func next(at now: WallTime) -> WallTime {
        earliest = max(earliest, now)
        return earliest
    }

    /// Notes the time of another node's claim.
    mutating func advance(past inquiry: ConsumerMessage.Inquiry) {
        if let time = inquiry.opensAt { earliest = max(earliest, time + .milliseconds(1)) }
    }
}
