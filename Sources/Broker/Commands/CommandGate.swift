import Model

/// Decides whether a command may run now, or must wait until this event loop has processed earlier log records.
final class CommandGate {
    private let context: ShardContext
    private let authorizer: Authorizer
    private let topicHandler: TopicHandler
    private let validator: PublishValidator
    private let deliverer: Deliverer
    private let rowDeletions: RowDeleter

    init(
        context: ShardContext, authorizer: Authorizer, topicHandler: TopicHandler, validator: PublishValidator,
        deliverer: Deliverer, rowDeletions: RowDeleter
    ) {
        self.context = context
        self.authorizer = authorizer
        self.topicHandler = topicHandler
        self.validator = validator
        self.deliverer = deliverer
        self.rowDeletions = rowDeletions
    }

    /// Prepares to run a request. Returns false if the request cannot run yet.
    ///
    /// A request can depend on log records that this event loop has not processed yet. In that case, this method may
    /// process some of those records, up to the work limit of one delivery step.
    ///
    /// - Parameter mayWait: whether the caller can retry the request later. If not, the request may run before the
    ///   client's earlier messages are delivered.
    func prepare(_ request: Request, _ sessionIndex: SessionIndex, arrival: UInt64, mayWait: Bool, _ turn: inout Turn)
        -> Bool
    {
        if request.command.prerequisite == .allRecords { deliverer.deliverPending(&turn) }
        if wouldExposeRows(request.command, sessionIndex) { return false }
        guard mayWait || deliverer.isBehind else { return true }
        if mayWait, deliverer.isBehind, context.sessions[sessionIndex].lastWrite > context.topics.deliveredThrough,
            !request.mayOvertakeOwnWrites
        {
            return false
        }
        if lacksRecords(for: request.command, arrival: arrival) { return false }
        return createTopicsOnFirstUse(by: request.command, sessionIndex, &turn)
    }

    /// Returns a refusal if a command's content may be meant for a deleted private topic. See ``DelayedPublishers``.
    func refusalOfDelayed(_ command: Command, _ sessionIndex: SessionIndex, at now: Now) -> Refusal? {
        guard context.delayedPublishers.hasDeletions, let name = command.destination else { return nil }
        let sender = context.sessions[sessionIndex].sender
        let current = context.topics[name]?.definition
        let age: Duration = current.map { now.wall - $0.created.wall } ?? .zero
        let wasDeleted = age < DelayedPublishers.deletionLifetime && context.deletedGeneration(of: name) > 0
        let mustRefuse = context.delayedPublishers.mustRefuse(
            name, from: sender, current: current, wasDeleted: wasDeleted, at: now.monotonic)
        guard mustRefuse else { return nil }
        context.delayedPublishers.extendDelay(of: sender, at: now.monotonic)
        // A client without rights must get its usual refusal, which does not reveal the deletion.
        let principal = context.sessions[sessionIndex].principal
        let standIn = authorizer.standIn(for: name, principal)
        func mayUse(_ topic: TopicDefinition?) -> Bool {
            [AccessAction.read, .write].contains {
                context.access.refusal(of: $0, on: name, topic, for: principal) == nil
            }
        }
        guard mayUse(standIn) || mayUse(current ?? standIn) else { return nil }
        return .invalidMessage(
            "topic \"\(name)\" was deleted while this connection's messages were waiting: "
                + "check its permissions, then reconnect (over HTTP, wait a minute)")
    }

    /// Whether the command grants rights on a private table in which the session's earlier writes are still waiting.
    /// The new readers would see the values that these writes remove.
    private func wouldExposeRows(_ command: Command, _ sessionIndex: SessionIndex) -> Bool {
        guard case .changeTopic(let name, _, let permission?) = command,
            rowDeletions.hasWrites(to: name, from: context.sessions[sessionIndex].connection),
            let current = context.topics[name]?.definition.settings.permission
        else { return false }
        return current.isPrivate && !current.covers(permission)
    }

    /// Whether the command depends on records that this event loop has not processed yet.
    private func lacksRecords(for command: Command, arrival: UInt64) -> Bool {
        guard deliverer.isBehind else { return false }
        if context.topics.deliveredThrough < arrival, command.prerequisite == .allRecords { return true }
        guard context.hasUnappliedTopicChange else { return false }
        if context.topics.deliveredThrough < arrival, command.prerequisite == .topicChanges { return true }
        return command.namedTopics.contains(where: context.isOutdated)
    }

    /// Creates the missing topics that the command needs, if they may be created on first use. Returns false if a new
    /// topic is not yet visible on this event loop. In that case, call this method again later.
    ///
    /// The topics are created in advance, because a running command cannot pause. A command that created its own topic
    /// would have to block the loop and process all pending records before it could use the topic.
    private func createTopicsOnFirstUse(by command: Command, _ sessionIndex: SessionIndex, _ turn: inout Turn) -> Bool {
        if let message = command.message {
            guard context.topics.index(of: message.topic) == nil, message.mayCreateTopic,
                validator.checkFormat(of: message) == nil,
                authorizer.twinRefusal(message.twin, of: message.topic, .write, sessionIndex) == nil
            else { return true }
            return topicHandler.createOnFirstUse(
                message.topic, toDo: .write, message.createsTopic, grant: nil, sessionIndex, &turn)
        }
        guard case .subscribe(let subscribe) = command else { return true }
        let action: AccessAction = subscribe.joinsGroup || subscribe.responds ? .consume : .read
        if subscribe.channel.waitsForTopic, action == .read { return true }
        for filter in subscribe.filters {
            guard let name = filter.exact, context.topics.indexWithoutCopying(of: name) == nil,
                authorizer.twinRefusal(subscribe.channel.twin, of: name, .read, sessionIndex) == nil
            else { continue }
            guard !context.ledger.hasTopicChangeBacklog,
                topicHandler.createOnFirstUse(
                    name, toDo: action, subscribe.channel.topicDefaults, grant: subscribe.channel, sessionIndex, &turn)
            else { return false }
        }
        return true
    }
}

extension Refusal {
    /// The refusal from an overloaded event loop. It is used in three cases:
    /// - A request depends on records that the loop has not delivered yet, and the request cannot be postponed.
    /// - A client changes its presence while some event loop has too many queued presence events.
    /// - A request would add to a full queue of the control plane (``ControlTraffic``).
    package static let loopIsBehind = Refusal.unavailable("this node is busy with earlier messages: try again")

    /// The answer to a new subscription while the node is critically short of memory.
    package static let shortOfMemory = Refusal.unavailable(
        "this node is short of memory (limits.memory-bytes): subscribe again later")

    /// The answer to a subscription or presence state that the other nodes must keep, if one is short of memory.
    package static let peerIsShortOfMemory = Refusal.unavailable(
        "another node is short of memory (limits.memory-bytes): try again later")

    /// The answer to a user who keeps adding stored data while a node is short of memory.
    package static let allowanceUsedUp = Refusal.unavailable(
        "a node is short of memory, and the allowance for new data is used up until it recovers: restart that node, "
            + "delete data, or give the nodes more memory (limits.memory-bytes)")

    /// The answer to a change by a suspended user. See ``Ledger/admitChanges(_:by:)``.
    package static let userSuspended = Refusal.unavailable(
        "a node is short of memory, and the busiest users cannot make this change until it recovers: "
            + "restart that node, delete topics, or give the nodes more memory (limits.memory-bytes)")

    /// Whether this refusal is due to a brief overload. If so, a retry of the subscription is likely to succeed soon.
    /// Other causes of `unavailable`, such as too many topics or a full disk, can last until an operator steps in.
    package var isBriefOverload: Bool {
        self == .shortOfMemory || self == .peerIsShortOfMemory || self == .loopIsBehind
    }
}
