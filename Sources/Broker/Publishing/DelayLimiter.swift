import Model

/// Disconnects a user who delays an event loop for too long with messages to that user's own connections. Changes
/// to a topic count like messages of its owner.
///
/// This is the last resort after ``DeliveryLag``, which postpones only some kinds of subscribers. This type measures
/// time, and finds the cause by sampling the messages in proportion to their work.
///
/// The user must be both the publisher and most of the receivers. Otherwise, a publisher could get other users'
/// subscribers disconnected, or a subscriber another user's publisher. A topic's record does not say who has changed
/// it, so a user who may change another user's topics can still get that owner disconnected.
///
/// There is one exception: receivers with *overlapping* filters, which match the same topic many times. They multiply
/// the work of every message, so they are disconnected whoever publishes.
final class DelayLimiter {
    /// Who is blamed for some work.
    private enum Suspect: Hashable {
        case user(String)
        case overlappingFilters
    }

    private enum Cause {
        case message
        /// A message in the same topic as the one before it. The matching filters are cached, so they cost nothing.
        case repeatedTopic
        case topicChange
    }

    private struct Receiver {
        let session: SessionIndex
        /// How many of the session's filters are matched against each message or change of the topic.
        var filterCount = 1
    }

    /// A receiver's filters count as overlapping if at least this many match a topic.
    private static let leastOverlap = 4
    /// A user with fewer overlapping filters than this cannot be the cause of a long delay.
    private static let leastTotalOverlap = 256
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
    /// The part of `totalSteps` that each suspect has caused, according to the samples.
    private var blame: [Suspect: Int] = [:]
    /// The part of each suspect's blame for which a user's receivers were accused. Overlapping filters are blamed as a
    /// whole, so this keeps a user from being closed for the earlier work of others.
    private var involvement: [Suspect: [String: Int]] = [:]
    private var stepsSinceSample = 0
    private var sampleInterval = stepsPerSample

    init(context: ShardContext, consumers: Consumers) {
        self.context = context
        self.consumers = consumers
    }

    /// Counts the work that a message has caused. Call this if more records are waiting.
    ///
    /// - Parameter repeatsTopic: whether the previous record was a message in the same topic.
    func count(_ steps: Int, for message: Message, repeatsTopic: Bool, at sequence: UInt64, _ turn: inout Turn) {
        let cause: Cause = repeatsTopic ? .repeatedTopic : .message
        count(steps, by: message.publisher, in: message.topic, cause: cause, at: sequence, &turn)
    }

    /// Counts the work that creating, changing or deleting a topic has caused. Call this if more records are waiting.
    func count(_ steps: Int, for transition: TopicTransition, at sequence: UInt64, _ turn: inout Turn) {
        guard let owner = (transition.after ?? transition.before)?.owner else { return }
        count(steps, by: owner, in: transition.name, cause: .topicChange, at: sequence, &turn)
    }

    private func count(
        _ steps: Int, by user: String, in name: TopicName, cause: Cause, at sequence: UInt64, _ turn: inout Turn
    ) {
        guard let limit = context.settings.lag.delayLimit else { return }
        let now = turn.now.monotonic
        if sequence >= mark.sequence {
            mark = (context.ledger.lastSequence, now)
            (totalSteps, stepsSinceSample, blame, involvement) = (0, 0, [:], [:])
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
        var receivers = receivers(ofMessageIn: name, &turn)
        switch cause {
        case .message: break
        case .repeatedTopic: receivers = receivers.map { Receiver(session: $0.session) }
        case .topicChange: receivers += wildcardSubscribers(of: name, &turn)
        }
        for (suspect, accused) in suspects(among: receivers, publisher: user) {
            let blamed = blame[suspect, default: 0] + sampled
            blame[suspect] = blamed
            let isGuilty = now - mark.time >= limit && 2 * blamed > totalSteps
            for (user, receivers) in groupedByUser(accused).sorted(by: { $0.key < $1.key }) {
                let involved = (involvement[suspect]?[user] ?? 0) + sampled
                involvement[suspect, default: [:]][user] = involved
                if isGuilty, involved >= context.settings.lag.steps { evict(receivers, &turn) }
            }
        }
    }

    /// The suspects whose receivers cause most of the work for a record, each with these receivers.
    private func suspects(among receivers: [Receiver], publisher: String) -> [(Suspect, [Receiver])] {
        func work(of receivers: [Receiver]) -> Int { receivers.reduce(0) { $0 + $1.filterCount } }
        let total = work(of: receivers)
        var suspects: [(Suspect, [Receiver])] = []
        // Anonymous clients share a name, but have nothing to do with each other. They are not listed by user.
        if context.sessions.count(of: publisher) > 0 {
            let own = receivers.filter { context.sessions[$0.session].principal.user == publisher }
            suspects.append((.user(publisher), own))
        }
        let overlapping = groupedByUser(receivers.filter { $0.filterCount >= Self.leastOverlap })
        let costly = overlapping.values.filter { work(of: $0) >= Self.leastTotalOverlap }
        suspects.append((.overlappingFilters, Array(costly.joined())))
        return suspects.filter { 2 * work(of: $0.1) > total }
    }

    private func groupedByUser(_ receivers: [Receiver]) -> [String: [Receiver]] {
        Dictionary(grouping: receivers) { context.sessions[$0.session].principal.user }
    }

    private func evict(_ receivers: [Receiver], _ turn: inout Turn) {
        for sessionIndex in receivers.map(\.session).sorted() where !context.isEvicted(sessionIndex) {
            context.counters[.delayingConnections] += 1
            context.evict(context.sessions[sessionIndex].connection, because: .delay, &turn)
        }
    }

    /// The sessions that get a topic's messages live or through a consumer.
    private func receivers(ofMessageIn name: TopicName, _ turn: inout Turn) -> [Receiver] {
        let matching = turn.countingSteps { consumers.receivers(ofMessageIn: name, steps: &$0) }
        turn.countUpdates(matching.count)
        var receivers: [Receiver] = []
        for consumer in matching {
            guard let sessionIndex = context.session(of: consumer) else { continue }
            receivers.append(Receiver(session: sessionIndex, filterCount: consumer.subscriptions.matching(name).count))
        }
        guard let topic = context.topics.index(of: name) else { return receivers }
        turn.countUpdates(context.topics[topic].followerCount)
        let followers = context.topics[topic].followers {
            context.sessions[ifOpen: $0]?.isClosed == false && context.sessions[$0].feeds[topic]?.reading == nil
        }
        return followers.map { Receiver(session: $0) } + receivers
    }

    /// The sessions whose wildcards match a name, even if the topic is deleted or they may not read it.
    private func wildcardSubscribers(of name: TopicName, _ turn: inout Turn) -> [Receiver] {
        let matches = turn.countingSteps { context.subscriptions.wildcards(matching: name, steps: &$0) }
        var counts: [SessionIndex: Int] = [:]
        for (_, subscribers) in matches {
            for connection in subscribers {
                turn.countUpdates(1)
                if let sessionIndex = context.sessions.index(of: connection) { counts[sessionIndex, default: 0] += 1 }
            }
        }
        return counts.map { Receiver(session: $0.key, filterCount: $0.value) }
    }
}
