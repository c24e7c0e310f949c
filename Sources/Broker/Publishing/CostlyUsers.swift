import Model

/// Disconnects a user whose subscriptions keep the event loop far behind. Its clients can reconnect and resume.
///
/// *Work* is counted in steps: one step checks one message against one subscription, or sends it to one subscriber.
/// The first few steps for each connection are free, so no user is blamed for having many connections. All further
/// steps are the user's *extra work*. They come from many subscriptions of one connection that match the same topic.
///
/// The clock plays no part, so a busy machine does not get anybody disconnected. Anonymous clients are never
/// disconnected, because the node cannot tell which of them belong together.
///
/// Counting every step for every user would slow down delivery. So this class examines only a sample of the messages.
/// The samples then vote on who causes most of the work (the majority vote of Boyer and Moore).
final class CostlyUsers {
    /// One message is examined after this many steps.
    private static let stepsPerSample = 32_768
    /// A user is blamed for a message only if it causes at least this many extra steps.
    private static let leastExtraSteps = 16
    /// A user is disconnected when it has caused this many steps more than everybody else together. They take about a
    /// second.
    private static let leadLimit = 1_500_000
    /// Replaces `leadLimit` while the loop's mailbox is filling up. A full mailbox makes the node refuse all writes.
    private static let urgentLeadLimit = 131_072

    private let context: ShardContext
    private let consumers: Consumers
    private let feeds: Feeds
    private let catchUp: CatchUp
    private var stepsSinceSample = 0
    /// The user who leads the vote.
    private var suspect = ""
    /// By how many steps `suspect` leads.
    private var lead = 0

    init(context: ShardContext, consumers: Consumers, feeds: Feeds, catchUp: CatchUp) {
        self.context = context
        self.consumers = consumers
        self.feeds = feeds
        self.catchUp = catchUp
    }

    /// Forgets the work so far. Call this when the loop has delivered all its records.
    func loopCaughtUp() { (stepsSinceSample, lead) = (0, 0) }

    /// Call this right after delivering a message, if more records are waiting.
    func count(steps: Int, for message: Message, _ topic: TopicIndex, _ turn: inout Turn) {
        stepsSinceSample += steps
        guard stepsSinceSample >= Self.stepsPerSample else { return }
        let votes = exchange(&stepsSinceSample, with: 0)
        let sample = examine(message, in: topic)
        guard let (user, extra) = sample.extraWork.first(where: { $0.value.steps > sample.steps / 2 }),
            extra.steps >= Self.leastExtraSteps
        else {
            lead = max(0, lead - votes)
            return
        }
        lead += user == suspect ? votes : -votes
        if lead < 0 { (suspect, lead) = (user, -lead) }
        lead = min(lead, Self.leadLimit)
        guard user == suspect, lead >= Self.urgentLeadLimit else { return }
        if lead >= Self.leadLimit || context.ledger.isMailboxFilling { disconnect(extra.sessions, &turn) }
    }

    /// Finds out who caused the work for the message that was just delivered.
    private func examine(_ message: Message, in topic: TopicIndex) -> Sample {
        let branches = feeds.listedBranches(of: topic)
        let consumerCount = consumers.hasFilters ? consumers.receivers(ofMessageIn: message.topic).count : 0
        var sample = Sample(steps: context.topics[topic].listedCount - branches.count + consumerCount)
        for connection in branches {
            guard let sessionIndex = context.sessions.index(of: connection) else { continue }
            sample.add(steps: 1, of: context.sessions[sessionIndex])
        }
        for connection in context.topics[topic].selective {
            guard let sessionIndex = context.sessions.index(of: connection),
                let feed = context.sessions[sessionIndex].feeds[topic]
            else { continue }
            sample.add(steps: max(1, feed.selectors?.count ?? 1), of: context.sessions[sessionIndex])
        }
        return sample
    }

    private func disconnect(_ sessions: [ConnectionID], _ turn: inout Turn) {
        for session in sessions {
            // A client can delay the end of its connection for seconds. So stop its live deliveries now.
            catchUp.congested(session, &turn)
            turn.emit(.close(session, code: 1013, reason: "your subscriptions delay the node's other clients"))
        }
    }
}

/// The work for one message.
private struct Sample {
    /// The number of steps for each connection that are not extra work.
    private static let freeSteps = 4

    private(set) var steps: Int
    /// For each user, the number of extra steps and the sessions that caused them.
    private(set) var extraWork: [String: (steps: Int, sessions: [ConnectionID])] = [:]
    /// The steps for each connection so far.
    private var connectionSteps: [ConnectionID: Int] = [:]

    /// - Parameter steps: the steps for which nobody is blamed.
    init(steps: Int) { self.steps = steps }

    mutating func add(steps count: Int, of session: Session) {
        steps += count
        guard !session.principal.isAnonymous else { return }
        let connection = session.root ?? session.connection
        let total = connectionSteps[connection, default: 0] + count
        connectionSteps[connection] = total
        let extra = min(count, total - Self.freeSteps)
        guard extra > 0 else { return }
        extraWork[session.principal.user, default: (0, [])].steps += extra
        extraWork[session.principal.user]?.sessions.append(session.connection)
    }
}
