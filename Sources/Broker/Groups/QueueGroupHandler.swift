import Model

/// Runs the dispatchers of queue groups, and writes their progress to the log.
final class QueueGroupHandler {
    private let context: ShardContext
    private let authorizer: Authorizer
    private let groupMembers: GroupMemberHandler
    private let deadLetters: DeadLetterWriter
    private var groups: QueueGroups
    /// While the node has a write backlog, dead letters wait until this time.
    private var nextDeadLettersAt = MonotonicTime.zero

    /// The pause between two rounds of dead letters, while the node has a write backlog.
    private static let deadLetterPause: Duration = .milliseconds(250)

    init(context: ShardContext, authorizer: Authorizer, groupMembers: GroupMemberHandler, deadLetters: DeadLetterWriter)
    {
        self.context = context
        self.authorizer = authorizer
        self.groupMembers = groupMembers
        self.deadLetters = deadLetters
        groups = QueueGroups(settings: context.settings, location: context.location)
    }

    /// True if this event loop has no queue groups to dispatch messages to.
    var isEmpty: Bool { groups.isEmpty }

    /// The number of groups from `$groups` that this event loop has in memory.
    var knownCount: Int { groups.knownCount }

    /// Does the scheduled work of the queue groups.
    func groupsAreDue(_ turn: inout Turn) {
        guard groups.beginRound(at: turn.now.monotonic) else { return }
        writeProgress(groups.recordsToWriteBeforeTakeover(at: turn.now.monotonic), &turn)
        if let living = groups.takeOver(&context.topics, &turn) {
            groupMembers.forgetDeliveries(ofRunsExcept: living, &turn)
        }
        writeDeadLetters(&turn)
        writeProgress(groups.recordsToWrite(&context.topics, &turn), &turn)
        context.deliverPending(&turn)
        groups.rereadSkippedRecords(context.ledger, &context.topics, &turn)
        groups.endRound(&context.topics, &turn)
    }

    private func writeProgress(_ records: [GroupRecord], _ turn: inout Turn) {
        guard !records.isEmpty else { return }
        for case .failure in context.ledger.publish(records.map { $0.draft() }) { groups.recordsNotWritten(&turn) }
    }

    /// Returns the reason why a connection cannot join a group; nil if it can.
    func groupRefusal(_ filter: TopicFilter, _ command: Command.Subscribe, _ sessionIndex: SessionIndex) -> Refusal? {
        guard let options = command.group else { return nil }
        guard let name = filter.exact else {
            return .invalidMessage("\"group\" needs a topic name: \"\(filter)\" is a wildcard")
        }
        guard !options.name.isEmpty, options.name.utf8.count <= context.settings.textBytes else {
            return .invalidMessage("\"group\" must have 1 to \(context.settings.textBytes) bytes in Unicode NFC")
        }
        guard command.since == nil, command.conditions.isEmpty else {
            return .invalidMessage(
                "\"group\" cannot be combined with \"since\" or \"filters\": the members of a group share one "
                    + "position in the topic")
        }
        guard let topic = context.topics.index(of: name) else { return .topicUnknown(name) }
        if let refusal = authorizer.memberRefusal(sessionIndex, topic, acknowledges: options.acknowledges) {
            return refusal
        }
        let key = GroupKey(name, options)
        if options.acknowledges, let refusal = limitRefusal(of: key, in: topic, sessionIndex) { return refusal }
        return groupMembers.limitRefusal(of: key, sessionIndex)
    }

    /// Returns a refusal if the group is new and would exceed a limit on the number of groups.
    private func limitRefusal(of key: GroupKey, in topic: TopicIndex, _ sessionIndex: SessionIndex) -> Refusal? {
        let principal = context.sessions[sessionIndex].principal
        let isManager =
            context.access.refusal(of: .manage, on: key.topic, context.topics[topic].definition, for: principal) == nil
        return groups.refusal(
            of: key, to: principal.user, isManager: isManager, isAdmin: context.access.isAdmin(principal),
            deliveredThrough: context.topics.deliveredThrough)
    }

    private static var groupTopic: TopicCreation {
        TopicCreation(
            name: GroupRecord.topic, kind: .stream, durability: .disk, owner: "", groups: [],
            settings: TopicSettings(
                retention: Retention(messages: GroupRecord.retentionMessages), permission: .ownerOnly))
    }

    /// Stops handing out messages that need acknowledgements, and saves the progress of each queue group.
    ///
    /// - Returns: true if no message is in flight.
    func pause(_ turn: inout Turn) -> Bool {
        groups.pause(&turn)
        groupsAreDue(&turn)
        return !groups.hasMessagesInFlight
    }

    func setShortOfMemory(_ isShort: Bool) { groups.setShortOfMemory(isShort) }

    /// Stops sending messages to unreachable nodes, and schedules a reassignment of the partitions.
    func peersChanged(_ change: Peers.Change, _ turn: inout Turn) {
        if change.affectsReachability {
            groups.reachChanged(context.peers.unreachable.nodes, hasRecovered: !change.recovered.isEmpty, &turn)
        }
        let ignoringIfUnchanged = change.affectsReachability || change.hasEndedRuns && groups.hasAssignedPartitions
        groups.peersChanged(context.peers.runs, ignoringIfUnchanged: ignoringIfUnchanged, &turn)
    }

    /// Prepares a group for a new member: writes the group's record to `$groups`, unless a recent record is already
    /// there. Returns a refusal if the group would exceed a limit, or if the write fails.
    func writeRecord(of key: GroupKey, in topic: TopicIndex, _ sessionIndex: SessionIndex, _ turn: inout Turn)
        -> Refusal?
    {
        // Other groups may have been created since the subscription was checked.
        if let refusal = limitRefusal(of: key, in: topic, sessionIndex) { return refusal }
        let generation = context.topics[topic].definition.generation
        if groups.isSuperseded(key, generation: generation) { return .topicUnknown(key.topic) }
        let user = context.sessions[sessionIndex].principal.user
        let record = groups.recordToJoin(
            key, generation: generation, user: user,
            start: context.topics[topic].heads, &context.topics, &turn)
        guard let record else { return nil }
        if context.find(GroupRecord.topic, &turn) == nil { _ = context.ledger.createTopic(Self.groupTopic) }
        let result = context.ledger.publish([record.draft(isAwaited: true)]).first
        if case .failure(let refusal)? = result { return refusal }
        if case .success(let receipt)? = result {
            context.sessions[sessionIndex].noteWrite(receipt.sequence)
            groups.addPending(key, of: user, sequence: receipt.sequence)
        }
        context.deliverPending(&turn)
        return nil
    }

    private func writeDeadLetters(_ turn: inout Turn) {
        if turn.now.monotonic < nextDeadLettersAt, context.ledger.hasWriteBacklog {
            return groups.continueDeadLetters(&turn)
        }
        let letters = groups.drainDeadLetters()
        if !letters.isEmpty { nextDeadLettersAt = turn.now.monotonic + Self.deadLetterPause }
        var failedCount = 0
        for (key, work) in letters where groups.contains(key) {
            let creator = groups.creator(of: key)
            switch groups.isWaitingToRetry(key) ? .refused : deadLetters.write(work, of: key, creator: creator, &turn) {
            case .written: groups.deadLetterWritten(of: key, &turn)
            case .failed:
                groups.keepDeadLetter(work, of: key)
                failedCount += 1
            case .refused: groups.deadLetterRefused(work, of: key, &turn)
            case .dropped: break
            }
        }
        // After a round without progress, wait for the usual retry.
        if failedCount < letters.count { groups.continueDeadLetters(&turn) }
    }

    // MARK: Calls that are passed on to `QueueGroups`

    /// Describes at most `limit` of this loop's groups.
    func summaries(of topic: TopicName?, limit: Int, at time: WallTime) -> [GroupSummary] {
        groups.summaries(of: topic, limit: limit, context.topics, at: time)
    }

    /// Starts loading the saved progress of all groups from `$groups`.
    func loadProgress(_ turn: inout Turn) { groups.loadProgress(context.ledger, &context.topics, &turn) }

    /// Handles a group member that joined, left or changed, on any node.
    func memberChanged(_ event: PresenceEvent, _ turn: inout Turn) {
        groups.memberChanged(event, &context.topics, &turn)
    }

    /// Called when a topic is created. Starts the topic's queue groups.
    func topicCreated(_ topic: TopicName, _ turn: inout Turn) { groups.topicCreated(topic, &context.topics, &turn) }

    /// Removes the groups of a deleted topic.
    func topicEnded(_ topic: TopicName, _ turn: inout Turn) { groups.topicEnded(topic, &context.topics, &turn) }

    /// Enqueues a message for the groups of its topic, or merges a record from `$groups`.
    func offer(_ item: Sequenced, _ message: Message, _ turn: inout Turn) {
        if message.topic == GroupRecord.topic {
            return groups.merge(item, message, context.ledger, &context.topics, &turn)
        }
        groups.offer(item, message, &context.topics, &turn)
    }

    /// Handles a page that a group has read from the log.
    func pageRead(_ id: ReadID, _ key: GroupKey, _ result: Result<TopicPage, Refusal>, _ turn: inout Turn) {
        groups.page(id, key, result, &context.topics, &turn)
        context.counters[.skippedByQueueGroups] = groups.skippedCount
    }

    /// Handles a member's acknowledgement of a message.
    func acknowledged(_ id: DeliveryID, by session: String, _ turn: inout Turn) {
        groups.acknowledged(id, by: session, &context.topics, &turn)
    }

    /// Handles a failed delivery to a group member.
    func declined(_ id: DeliveryID, by session: String, _ turn: inout Turn) {
        groups.declined(id, by: session, &context.topics, &turn)
    }

    /// Handles a message whose acknowledgement has timed out.
    func ackTimeoutExpired(_ number: UInt64, _ turn: inout Turn) {
        groups.ackTimeoutExpired(number, &context.topics, &turn)
    }

    /// Schedules an acknowledgement to be sent again, because it did not reach the dispatching node.
    func resendAcknowledgement(_ id: DeliveryID, from session: String, _ turn: inout Turn) {
        groups.resendAcknowledgement(id, from: session, &turn)
    }

    /// Dispatches messages again after ``pause(_:)``.
    func resume(_ turn: inout Turn) { groups.resume(&turn) }

    /// Handles a page that was read from `$groups`.
    func recordsRead(_ id: ReadID, _ result: Result<TopicPage, Refusal>, _ turn: inout Turn) {
        groups.recordsPage(id, result, context.ledger, &context.topics, &turn)
    }

    /// Looks up the stored state of a group that uses acknowledgements.
    func group(_ key: GroupKey, generation: UInt32) -> KnownGroup? { groups.group(key, generation: generation) }

    /// Removes expired groups to make room for others, at most once a second.
    func forgetUnused(_ turn: inout Turn) { groups.forgetUnused(context.ledger, &context.topics, &turn) }
}
