import Model

/// Disconnects a user who delays an event loop for too long with messages to that user's own connections.
///
/// This is the last resort after ``DeliveryLag``, which postpones only some kinds of subscribers. This type measures
/// time, and finds the cause by sampling the messages in proportion to their work.
///
/// The user must be both the publisher and most of the receivers. Otherwise, a publisher could get other users'
/// subscribers disconnected, or a subscriber another user's publisher.
final class DelayLimiter {
    /// A message that causes less work than this is not counted. The unit is the step of ``DeliveryLag``.
    static let leastSteps = 16
    /// The average work between two samples, in steps.
    private static let stepsPerSample = 65_536

    private let context: ShardContext
    private let consumers: Consumers
    /// A record that has waited at least since `time`, identified by its local sequence number.
    private var mark = (sequence: UInt64(0), time: MonotonicTime.zero)
    /// The work since the mark was set.
    private var totalSteps = 0
    /// The part of `totalSteps` that each user has caused, according to the samples.
    private var blame: [String: Int] = [:]
    private var stepsSinceSample = 0
    private var sampleInterval = stepsPerSample

    init(context: ShardContext, consumers: Consumers) {
        self.context = context
        self.consumers = consumers
    }

    /// Counts the work that a message has caused. Call this if more records are waiting.
    func count(_ steps: Int, for message: Message, at sequence: UInt64, in topic: TopicIndex, _ turn: inout Turn) {
        guard let limit = context.settings.lag.delayLimit else { return }
        let now = turn.now.monotonic
        if sequence >= mark.sequence {
            mark = (context.ledger.lastSequence, now)
            (totalSteps, stepsSinceSample, blame) = (0, 0, [:])
        }
        totalSteps += steps
        // Samples are slow, and most backlogs are short.
        guard now - mark.time >= limit / 8 else { return }
        stepsSinceSample += steps
        guard stepsSinceSample >= sampleInterval else { return }
        // With a fixed interval, a client could choose which messages are sampled.
        var chance = RandomSource(seed: UInt64(truncatingIfNeeded: now.nanoseconds) ^ sequence)
        sampleInterval = Int.random(in: 1...2 * Self.stepsPerSample, using: &chance)
        let sampled = exchange(&stepsSinceSample, with: 0)
        let own = ownReceivers(of: message, in: topic, &turn)
        guard !own.isEmpty else { return }
        let blamed = blame[message.publisher, default: 0] + sampled
        blame[message.publisher] = blamed
        guard now - mark.time >= limit, blamed >= context.settings.lag.steps, 2 * blamed > totalSteps else { return }
        for sessionIndex in own where !context.isEvicted(sessionIndex) {
            context.counters[.delayingConnections] += 1
            context.evict(context.sessions[sessionIndex].connection, because: .delay, &turn)
        }
    }

    /// The sessions of a message's publisher that get it live or through a consumer. The result is empty unless they
    /// are most of its receivers.
    private func ownReceivers(of message: Message, in topic: TopicIndex, _ turn: inout Turn) -> [SessionIndex] {
        // Anonymous clients share a name, but have nothing to do with each other. They are not listed by user.
        guard context.sessions.count(of: message.publisher) > 0 else { return [] }
        let followers = context.topics[topic].followers {
            context.sessions[ifOpen: $0]?.isClosed == false && context.sessions[$0].feeds[topic]?.reading == nil
        }
        let matching = turn.countingSteps { consumers.receivers(ofMessageIn: message.topic, steps: &$0) }
        let receivers = followers + matching.compactMap { context.session(of: $0) }
        turn.countUpdates(context.topics[topic].followerCount + matching.count)
        let own = receivers.filter { context.sessions[$0].principal.user == message.publisher }
        return 2 * own.count > receivers.count ? own : []
    }
}
