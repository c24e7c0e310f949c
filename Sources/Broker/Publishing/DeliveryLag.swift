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
    /// The steps for the memory topics of each owner during the overload.
    private var memorySteps: [String: Int] = [:]

    init(limits: ShardSettings.LagSettings) { self.limits = limits }

    /// Whether the subscribers of a message must switch to the log.
    ///
    /// - Parameter checks: how many checks the message needs.
    func postpones(_ sequence: UInt64, of topic: TopicDefinition, checks: Int, _ ledger: any Ledger) -> Bool {
        guard sequence < overloadEnd, checks >= limits.costlyChecks,
            messageCounts[topic.name, default: 0] >= limits.burstMessages
        else { return false }
        // A memory topic keeps few messages, so its subscribers will probably miss some. That is the last resort, and
        // another owner's burst must not cause it.
        return topic.durability == .disk
            || exceeds(limits.memorySteps, with: memorySteps[topic.owner, default: 0], ledger)
    }

    /// Call this after delivering a costly message, if more records are waiting.
    mutating func count(_ sequence: UInt64, of topic: TopicDefinition, checks: Int, sends: Int, _ ledger: any Ledger) {
        let steps = checks + sends * Self.stepsPerSend
        guard sequence >= overloadEnd else {
            messageCounts[topic.name, default: 0] += 1
            if topic.durability == .memory { memorySteps[topic.owner, default: 0] += steps }
            return
        }
        if sequence >= mark {
            (mark, stepsSinceMark) = (ledger.lastSequence, 0)
            (messageCounts, memorySteps) = ([:], [:])
        }
        stepsSinceMark += steps
        if exceeds(limits.steps, with: stepsSinceMark, ledger) { overloadEnd = ledger.lastSequence }
    }

    private func exceeds(_ limit: Int, with steps: Int, _ ledger: any Ledger) -> Bool {
        steps >= limit || (steps >= limits.urgentSteps && ledger.isMailboxFilling)
    }
}
