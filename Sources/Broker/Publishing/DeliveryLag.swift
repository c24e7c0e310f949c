import Model

/// Decides when an event loop is so far behind that the subscribers of costly messages must read them from the log.
///
/// A loop delivers all records in one order, so a burst of costly messages delays every client of the loop. Catching up
/// from the log does not, because the clients take turns.
///
/// Work is counted in *steps*. Checking a message against a subscription is one step. Sending it to a subscriber that
/// is served individually adds four more. The clock plays no part, so a busy machine changes nothing.
///
/// To measure the lag, this type marks the newest record, and counts the steps that the loop needs to reach it. If they
/// exceed the limit, the loop is *overloaded* until it has delivered all records that were waiting at that moment.
struct DeliveryLag {
    private static let stepsPerSend = 4

    private let limits: ShardSettings.LagSettings
    /// The local sequence number of the marked record.
    private var mark: UInt64 = 0
    private var stepsSinceMark = 0
    /// The local sequence number at which the latest overload ends.
    private(set) var overloadEnd: UInt64 = 0
    /// How many costly messages of each topic the loop has delivered during the overload.
    private var messageCounts: [TopicName: Int] = [:]
    /// The steps for the lossy topics of each owner during the overload.
    private var lossySteps: [String: Int] = [:]

    init(limits: ShardSettings.LagSettings) { self.limits = limits }

    /// Which subscribers of a message must switch to the log; nil if none must.
    ///
    /// - Parameter checks: how many checks the message needs.
    func postponement(_ sequence: UInt64, of topic: TopicDefinition, checks: Int, _ ledger: any Ledger) -> Postponement?
    {
        guard sequence < overloadEnd, checks >= limits.costlyChecks,
            messageCounts[topic.name, default: 0] >= limits.burstMessages
        else { return nil }
        guard topic.isLossy else { return .everyone }
        // Postponed subscribers will probably miss messages. So wait longer, and spare the users who cost little.
        guard exceeds(limits.lossySteps, with: lossySteps[topic.owner, default: 0], ledger) else { return nil }
        return .users(withChecks: limits.costlyChecks)
    }

    /// Call this after delivering a costly message, if more records are waiting.
    mutating func count(_ sequence: UInt64, of topic: TopicDefinition, checks: Int, sends: Int, _ ledger: any Ledger) {
        let steps = checks + sends * Self.stepsPerSend
        guard sequence >= overloadEnd else {
            messageCounts[topic.name, default: 0] += 1
            if topic.isLossy { lossySteps[topic.owner, default: 0] += steps }
            return
        }
        if sequence >= mark {
            (mark, stepsSinceMark) = (ledger.lastSequence, 0)
            (messageCounts, lossySteps) = ([:], [:])
        }
        stepsSinceMark += steps
        if exceeds(limits.steps, with: stepsSinceMark, ledger) { overloadEnd = ledger.lastSequence }
    }

    private func exceeds(_ limit: Int, with steps: Int, _ ledger: any Ledger) -> Bool {
        steps >= limit || (steps >= limits.urgentSteps && ledger.isMailboxFilling)
    }
}

/// Which subscribers of a topic must switch to the log.
enum Postponement {
    case everyone
    /// The users whose subscriptions need at least this many checks for each message.
    case users(withChecks: Int)

    /// Returns the subscribers that must switch.
    ///
    /// - Parameter cost: returns a subscriber's user, and how many checks the subscriber needs for each message.
    func select<Subscriber>(from subscribers: [Subscriber], cost: (Subscriber) -> (user: String, checks: Int))
        -> [Subscriber]
    {
        guard case .users(let least) = self else { return subscribers }
        let totals = Dictionary(subscribers.map(cost).map { ($0.user, $0.checks) }, uniquingKeysWith: +)
        return subscribers.filter { totals[cost($0).user, default: 0] >= least }
    }
}

extension TopicDefinition {
    /// Whether the topic keeps so little history that a subscriber could miss messages while it catches up.
    fileprivate var isLossy: Bool {
        let retention = settings.retention
        return durability == .memory || retention.messages ?? .max < 1_000_000 || retention.bytes ?? .max < 256 << 20
            || retention.seconds ?? .max < 3_600
    }
}
