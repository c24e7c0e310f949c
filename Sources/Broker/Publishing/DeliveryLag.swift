import Model

/// Decides when an event loop is so far behind that the subscribers of costly messages must read them from the log.
///
/// A loop delivers all records in one order, so a burst of costly messages delays every client of the loop. Reading
/// from the log is fairer, because the clients take turns.
///
/// A subscriber that is switched to the log is *postponed*. It misses any message that expires before it is read. In a
/// memory topic, that can be most of a long burst. So a client is postponed only if its subscriptions to the topic
/// are many, or slow to check.
///
/// Work is counted in *steps*, not in time, so the load on the machine has no effect. Checking a message against a
/// subscription is one step. Sending it to a subscriber that is served individually adds four more. Large filters
/// and tests of long headers add steps too (``SelectedMessage/checkingCost``), and so does parsing a large payload.
///
/// To measure the lag, this type marks the newest record, and counts the steps that the loop needs to reach it. If the
/// count reaches the limit, the loop is *overloaded*. The overload ends when the loop has delivered all records that
/// were waiting when it began.
struct DeliveryLag {
    private static let stepsPerSend = 4

    private let limits: ShardSettings.LagSettings
    /// The local sequence number of the marked record.
    private var mark: UInt64 = 0
    private var stepsSinceMark = 0
    /// The loop counts as overloaded until it has delivered the records up to this local sequence number.
    private(set) var overloadEnd: UInt64 = 0
    /// How many costly messages of each topic the loop has delivered during the overload.
    private var messageCounts: [TopicName: Int] = [:]
    /// What the topics of each owner have cost during the overload.
    private var owners: [String: OwnerLoad] = [:]

    private struct OwnerLoad {
        /// The work spent on delivering the owner's messages, in steps.
        var steps = 0
        /// The number of costly messages.
        var messages = 0
        /// The users who were postponed in one of the owner's topics.
        var postponedUsers: Set<String> = []
    }

    init(limits: ShardSettings.LagSettings) { self.limits = limits }

    /// Decides which subscribers of a message must stop getting live deliveries, and read from the log instead. Returns
    /// nil if all of them can stay on live delivery.
    ///
    /// - Parameter checks: the work of matching the message against the subscriptions, as a number of checks.
    func postponement(_ sequence: UInt64, of topic: TopicDefinition, checks: Int) -> Postponement? {
        guard sequence < overloadEnd, checks >= limits.costlyChecks else { return nil }
        // It is expensive to choose the subscribers that must read from the log. So choose them only once every
        // `burstMessages` messages of the topic, or of an owner who has exceeded `userSteps`.
        let isTopicDue = messageCounts[topic.name]?.isMultiple(of: limits.burstMessages) == true
        guard let owner = owners[topic.owner], owner.steps >= limits.userSteps else {
            return isTopicDue ? .connections(withChecks: limits.costlyChecks) : nil
        }
        let isDue = isTopicDue || owner.messages.isMultiple(of: limits.burstMessages)
        return isDue ? .users(withChecks: limits.costlyChecks) : nil
    }

    /// Notes that a user's subscriptions to a topic were postponed. If the topic's owner has exceeded
    /// ``ShardSettings/LagSettings/userSteps``, this then applies to all topics of that owner.
    mutating func postponed(_ user: String, in topic: TopicDefinition) {
        guard owners[topic.owner]?.steps ?? 0 >= limits.userSteps else { return }
        owners[existing: topic.owner].postponedUsers.insert(user)
    }

    /// The users who must read a topic from the log for the rest of the overload. Without this, a burst with only a few
    /// messages in each topic would be checked in full.
    func postponedUsers(in topic: TopicDefinition) -> Set<String> { owners[topic.owner]?.postponedUsers ?? [] }

    /// Counts the work spent on a message, in order to detect that the loop is overloaded. Call it after delivering a
    /// costly message, if more records are waiting.
    mutating func count(_ sequence: UInt64, of topic: TopicDefinition, checks: Int, sends: Int, _ ledger: any Ledger) {
        let steps = checks + sends * Self.stepsPerSend
        guard sequence >= overloadEnd else {
            messageCounts[topic.name, default: 0] += 1
            owners[topic.owner, default: OwnerLoad()].steps += steps
            owners[existing: topic.owner].messages += 1
            return
        }
        if sequence >= mark {
            (mark, stepsSinceMark) = (ledger.lastSequence, 0)
            (messageCounts, owners) = ([:], [:])
        }
        stepsSinceMark += steps
        if stepsSinceMark >= limits.steps || (stepsSinceMark >= limits.urgentSteps && ledger.isMailboxFilling) {
            overloadEnd = ledger.lastSequence
        }
    }
}

/// Selects the subscribers of a topic that must stop getting live deliveries, and read from the log instead.
enum Postponement {
    /// Selects a connection if matching one message against its subscriptions takes at least this many checks.
    case connections(withChecks: Int)
    /// Selects a user's sessions if matching one message against all their subscriptions takes at least this many
    /// checks.
    case users(withChecks: Int)

    /// Returns the sessions that must switch from live delivery to reading from the log.
    ///
    /// - Parameter checks: returns how many checks it takes to match one message against a session's subscriptions.
    func select(from indexes: [SessionIndex], in sessions: Sessions, checks: (SessionIndex) -> Int) -> [SessionIndex] {
        func select<Key: Hashable>(by key: (SessionIndex) -> Key, reaching least: Int) -> [SessionIndex] {
            var totals: [Key: Int] = [:]
            for index in indexes { totals[key(index), default: 0] += checks(index) }
            return indexes.filter { totals[key($0), default: 0] >= least }
        }
        switch self {
        case .connections(let least):
            return select(by: { sessions[$0].root ?? sessions[$0].connection }, reaching: least)
        case .users(let least): return select(by: { sessions[$0].principal.user }, reaching: least)
        }
    }
}
