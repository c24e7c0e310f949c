import DequeModule
import Model

/// A queue of jobs that affect many topics. Each iteration of the event loop processes a limited number of topics, so a
/// large job takes several iterations.
///
/// The jobs of one session run in order, and the sessions are served round-robin.
///
/// ``TopicWorker`` and ``SubscriptionLifecycle`` share one instance.
package final class TopicWork {
    /// The pause between two rounds of work: 50 µs. During the pause, the event loop serves its sockets.
    static let pause: Duration = .microseconds(50)

    /// How many topic names may pile up in replies that a congested client has not read yet.
    ///
    /// The reply to a wildcard subscription lists every matching topic, so it can be large. At this limit, the client's
    /// next wildcard subscription waits until the client has read the earlier replies. The same applies to a
    /// subscription whose reply repeats a large cursor. Each repeated entry counts as a topic.
    static let unreadTopicLimit = 4_096

    /// How many subscriptions can continue at once after waiting for a confirmation, between two rounds of work.
    /// Further ones are queued. Any number of subscriptions can be waiting for the same slow node.
    private static let confirmedLimit = 256

    package enum Job {
        /// Stores a subscription's queue group, or tells the other nodes about its responder or group member.
        case announce((inout Turn) -> Void)
        /// Finds where a subscription starts in each of its topics. A wildcard can match many topics, so this can take
        /// several steps. `after` is the last topic that has been handled so far.
        case start(SubscribeTask.ID, after: TopicName? = nil)
        /// Starts the session's oldest postponed wildcard subscription.
        case startPostponed
        /// Activates a subscription, so that it starts to receive messages.
        case activate(SubscribeTask.ID)
        /// Continues to activate a wildcard subscription, one matching topic after another.
        case continueActivation
        /// Ends subscriptions. `number` comes from the same counter as the ids of subscribe tasks. So a task with a
        /// lower id was requested before this unsubscribe request.
        case unsubscribe([TopicFilter], RequestReference, number: UInt64)
        case leave(Leaving)
        case checkAccess(AccessCheck)
    }

    /// The second half of an unsubscribe request. The subscriptions are already removed, but the session must still
    /// stop following their topics.
    package struct Leaving {
        let filters: [TopicFilter]
        let reference: RequestReference
        /// The wildcards that the client has unsubscribed from.
        let wildcards: FilterTree<Void>
        /// Either walk finds all topics that the session must leave. It is not known which one is shorter, so they take
        /// turns until one has finished.
        var feeds: FeedWalk
        /// Nil if the wildcards do not narrow down the topics.
        var names: NameWalk?
        /// The cost of checking one topic, in units of work. The check includes matching the topic against the
        /// wildcards that the client has unsubscribed from.
        let costPerTopic: Int

        /// How many topics a walk visits before the other one continues.
        static let stride = 32

        var isFinished: Bool { feeds.isFinished || names?.isFinished == true }
    }

    /// The remaining work of rechecking a session's read permissions.
    package struct AccessCheck {
        /// The walk through the topics that the session follows.
        var walk = FeedWalk()
        /// Whether to also look for topics that the session could not read before, but may read now. If such a topic
        /// matches one of the session's wildcards, the session starts to receive its messages.
        var offersTopics = true
        /// The search for such topics; nil until it begins.
        var names: NameWalk?
    }

    /// How many more topics can be processed in this iteration of the event loop.
    private(set) var left: Int
    private let topicsPerTurn: Int
    /// How many subscriptions count towards ``confirmedLimit``.
    private var confirmedCount = 0
    /// Whether the next round of work is scheduled.
    private var isScheduled = false
    /// The queued jobs of each session. A session with a running job keeps its entry, even if its queue is empty, so
    /// that it counts as busy.
    private var jobs: [ConnectionID: Deque<Job>] = [:]
    private var turns = Deque<ConnectionID>()
    /// For each congested session, the total number of topics in the replies that its client has not read yet. The
    /// count is reset when the congestion ends.
    private var unreadTopics: [ConnectionID: Int] = [:]
    /// The sessions whose jobs are paused until the client has read its replies. They are left out of `turns`, the
    /// round-robin queue.
    private var suspended: Set<ConnectionID> = []
    /// The wildcard subscriptions that cannot start yet, because their session has reached the limit
    /// ``ShardSettings/ConnectionSettings/pendingStarts``. They wait for the session's other jobs to finish. So they
    /// must stay out of the `jobs` queue, where they would block the very jobs that they wait for.
    private var postponed: [ConnectionID: Deque<SubscribeTask.ID>] = [:]
    /// The sessions that have a ``Job/startPostponed`` job in their queue.
    private var resuming: Set<ConnectionID> = []
    /// The progress of each ``Job/continueActivation`` job.
    private var activations: [ConnectionID: WildcardActivation] = [:]
    /// The sessions whose rights have changed and whose access check is not finished. The value is the number of the
    /// session's last change (see `lastChange`).
    private var uncheckedSessions: [ConnectionID: UInt64] = [:]
    /// Counts the changes of rights, across all sessions.
    private var lastChange: UInt64 = 0
    /// For each topic, the value of `lastChange` when the topic's followers were last checked.
    private var checkedTopics: [TopicIndex: UInt64] = [:]

    package init(topicsPerTurn: Int) {
        precondition(topicsPerTurn > 0, "a turn must be able to look at a topic")
        self.topicsPerTurn = topicsPerTurn
        left = topicsPerTurn
    }

    /// Whether this iteration of the event loop has processed its maximum number of topics.
    package var isExhausted: Bool { left <= 0 }

    package func isBusy(with connection: ConnectionID) -> Bool { jobs[connection] != nil }

    package func resetBudget() {
        left = topicsPerTurn
        confirmedCount = 0
        isScheduled = false
    }

    /// Returns whether a subscription that has got its confirmation may continue at once, and if so, counts it.
    func admitConfirmed(of connection: ConnectionID) -> Bool {
        guard confirmedCount < Self.confirmedLimit, !isBusy(with: connection) else { return false }
        confirmedCount += 1
        return true
    }

    /// Whether the caller must schedule another round of jobs, in a later iteration of the event loop.
    package func needsTurn() -> Bool {
        guard !isScheduled, isExhausted || !turns.isEmpty else { return false }
        isScheduled = true
        return true
    }

    /// Subtracts `count` topics from the work limit for this iteration of the event loop.
    package func spend(_ count: Int) { left -= count }

    /// How many more topics this iteration of the event loop can process, if each one uses `cost` units of the work
    /// limit. Rounds up, so that every job makes progress.
    func topicsLeft(costing cost: Int) -> Int { (left + cost - 1) / cost }

    /// Subtracts the cost of processing `count` topics from the work limit. Each topic uses `cost` units.
    func spend(_ count: Int, costing cost: Int) { left -= min(count * cost, left) }

    /// Adds a job to the end of its session's queue.
    package func append(_ job: Job, of connection: ConnectionID) {
        if jobs[connection] == nil { turns.append(connection) }
        jobs[connection, default: Deque()].append(job)
    }

    /// Queues a check of what a session may read, as two jobs:
    /// 1. Stop delivering the topics that the session may no longer read. This job goes to the front of the queue, so
    ///    that a client cannot delay it by sending many requests.
    /// 2. Start delivering newly readable topics that match the session's wildcards. This job goes to the back.
    package func appendAccessCheck(of connection: ConnectionID) {
        if jobs[connection] == nil || suspended.remove(connection) != nil { turns.append(connection) }
        var start: TopicIndex?
        if case .checkAccess(let unfinished)? = jobs[connection]?.first {
            // Begin at the topic where the unfinished access check stopped, and wrap around to the earlier topics. A
            // client can restart the check by changing its token. If every check began at the first topic, a client
            // could restart it so often that the last topics were never checked. The client would then keep receiving
            // messages that it may no longer read.
            start = unfinished.walk.next
            // The new access check replaces the unfinished one. Remove the old check, so that checks do not pile up.
            if !unfinished.offersTopics { _ = jobs[existing: connection].popFirst() }
        }
        let revocation = AccessCheck(walk: FeedWalk(startingAt: start), offersTopics: false)
        jobs[connection, default: Deque()].prepend(.checkAccess(revocation))
        if case .checkAccess(let check)? = jobs[existing: connection].last, check.offersTopics, check.names == nil {
            return
        }
        jobs[existing: connection].append(.checkAccess(AccessCheck(walk: .finished)))
    }

    /// Marks a session as busy. Call it before you run one of the session's jobs without queueing it.
    func markRunning(for connection: ConnectionID) { jobs[connection] = Deque() }

    /// Removes and returns the next job of the session whose turn it is.
    package func next() -> (connection: ConnectionID, job: Job)? {
        while let connection = turns.popFirst() {
            if let job = jobs[connection]?.popFirst() { return (connection, job) }
        }
        return nil
    }

    /// Called after a job has run. `rest` is the unfinished part of the job.
    package func end(for connection: ConnectionID, rest: Job?) {
        guard jobs[connection] != nil else { return }
        if let rest { jobs[existing: connection].prepend(rest) }
        if jobs[existing: connection].isEmpty { jobs[connection] = nil } else { turns.append(connection) }
    }

    /// Removes the jobs of a closed session.
    package func forget(_ connection: ConnectionID) {
        jobs.discard(connection)
        activations.discard(connection)
        postponed.discard(connection)
        resuming.discard(connection)
        unreadTopics.discard(connection)
        suspended.discard(connection)
        markChecked(connection)
    }

    // MARK: Unfinished access checks

    /// Notes that a session needs an access check. It might have lost the permission to read some of its topics.
    func markUnchecked(_ connection: ConnectionID) {
        lastChange += 1
        uncheckedSessions[connection] = lastChange
    }

    /// Notes that the session's permissions have been rechecked for every topic that the session follows.
    func markChecked(_ connection: ConnectionID) {
        guard uncheckedSessions.discard(connection) != nil else { return }
        // Shrink the dictionary to keep iteration fast: iterating visits its empty slots too.
        uncheckedSessions.shrinkIfSparse()
        if uncheckedSessions.isEmpty { checkedTopics = [:] }
    }

    /// Whether any session has an unfinished access check. Such a session might still follow a topic after losing the
    /// permission to read it.
    var hasUncheckedSessions: Bool { !uncheckedSessions.isEmpty }

    /// Returns the sessions that follow `topic` and have had their rights changed since the last call for this topic.
    /// The result is sorted. The caller must check that these sessions may still read the topic.
    func followersToCheck(of topic: TopicIndex, in context: ShardContext) -> [SessionIndex] {
        let checked = checkedTopics.updateValue(lastChange, forKey: topic) ?? 0
        guard checked < lastChange else { return [] }
        // Iterate over the unchecked sessions or over the topic's followers, whichever are fewer. If we always used the
        // followers, one client could force a scan of all of them for each message, just by changing its token often.
        guard uncheckedSessions.count < context.topics[topic].followerCount else {
            return context.topics[topic].followers { uncheckedSessions[context.sessions[$0].connection] ?? 0 > checked }
        }
        let changed = uncheckedSessions.compactMap { $0.value > checked ? context.sessions.index(of: $0.key) : nil }
        return changed.filter { context.sessions[$0].feeds[topic] != nil }.sorted()
    }

    // MARK: Backpressure

    /// Call this when sending a reply that lists `count` topics to a congested connection. The topics count towards
    /// ``unreadTopicLimit``.
    func countUnreadTopics(_ count: Int, of connection: ConnectionID) {
        unreadTopics[connection, default: 0] += count
    }

    /// Whether the client must read its replies before its next wildcard subscription can start. The reply to such a
    /// subscription lists the matching topics, and the number of topics in unread replies is limited.
    func hasTooManyUnreadTopics(_ connection: ConnectionID) -> Bool {
        unreadTopics[connection, default: 0] >= Self.unreadTopicLimit
    }

    /// Puts a job back at the front of its session's queue, and pauses the session's jobs until its congestion ends.
    package func suspend(_ job: Job, of connection: ConnectionID) {
        jobs[connection, default: Deque()].prepend(job)
        suspended.insert(connection)
    }

    /// Called when a session is no longer congested.
    package func drained(_ connection: ConnectionID) {
        unreadTopics[connection] = nil
        if suspended.remove(connection) != nil { turns.append(connection) }
    }

    // MARK: Postponed subscriptions

    func hasPostponed(_ connection: ConnectionID) -> Bool { postponed[connection] != nil }

    func postpone(_ id: SubscribeTask.ID, of connection: ConnectionID) {
        postponed[connection, default: Deque()].append(id)
    }

    /// Queues a ``Job/startPostponed`` job if the session has a postponed subscription. At most one such job is queued
    /// for a session. Returns whether a job was added.
    func resumePostponed(of connection: ConnectionID) -> Bool {
        guard hasPostponed(connection), resuming.insert(connection).inserted else { return false }
        append(.startPostponed, of: connection)
        return true
    }

    /// Removes and returns the session's oldest postponed subscription, which may have been cancelled while it waited.
    ///
    /// - Parameter hasRoom: pass false to leave the subscription postponed. The result is then nil.
    func popPostponed(of connection: ConnectionID, if hasRoom: Bool) -> SubscribeTask.ID? {
        resuming.remove(connection)
        guard hasRoom else { return nil }
        let id = postponed[connection]?.popFirst()
        if postponed[connection]?.isEmpty == true { postponed[connection] = nil }
        return id
    }

    // MARK: Wildcard activations

    /// The wildcard subscription that is being activated for a session. A session has at most one at a time.
    subscript(activationOf connection: ConnectionID) -> WildcardActivation? {
        _read { yield activations[connection] }
        _modify { yield &activations[connection] }
    }

    /// The wildcard subscription that is being activated for a session. The session must have one.
    subscript(existingActivationOf connection: ConnectionID) -> WildcardActivation {
        get { activations[existing: connection] }
        _modify { yield &activations[existing: connection] }
    }

    /// While a wildcard subscription is being set up, it collects the topics that match. This method adds one topic to
    /// that collection. Call it before the session starts to receive the topic's messages.
    ///
    /// Does nothing if the wildcard does not match the topic, or if the subscription has finished collecting.
    ///
    /// - Returns: whether the topic's messages must be held back until the subscribe reply is sent.
    func gather(_ topic: TopicIndex, named name: TopicName, for connection: ConnectionID) -> Bool {
        guard !activations.isEmpty, activations[connection]?.isGathering == true,
            activations[existing: connection].task.filter.matches(name)
        else { return false }
        return activations[existing: connection].gather(topic)
    }

    /// Called when a session stops following a topic.
    func forget(_ topic: TopicIndex, of connection: ConnectionID) {
        if !activations.isEmpty { activations[connection]?.forget(topic) }
    }
}
