import Model

/// Limits the memory that one user's consumer groups use on this event loop.
///
/// One limit applies to the messages that the groups hold in memory. Another applies to the groups' read positions.
/// Reaching a limit loses no messages of disk topics, because they are still in the log.
final class GroupMemoryLimiter {
    private let context: ShardContext
    private let consumers: Consumers
    private var isShortOfMemory = false

    init(context: ShardContext, consumers: Consumers) {
        self.context = context
        self.consumers = consumers
    }

    private var groupMemoryLimit: GroupMemory.Usage {
        let cap = isShortOfMemory ? context.settings.groupBytesInShortage : (messages: .max, positions: .max)
        return GroupMemory.Usage(
            positions: min(context.settings.consumers.groupPositionBytes, cap.positions),
            messages: min(context.settings.consumers.groupMessageBytes, cap.messages))
    }

    /// Lowers the limits while the node is short of memory, and enforces them at once.
    func setShortOfMemory(_ isShort: Bool, _ turn: inout Turn) {
        isShortOfMemory = isShort
        guard isShort else { return }
        for dispatcher in consumers.dispatchers { limitMemory(of: dispatcher, &turn) }
    }

    private func payerCandidates(of key: ConsumerKey) -> [String] { consumers.groups[key]?.payerCandidates ?? [] }

    /// Chooses the user who is charged for a consumer group's memory. `dispatcher` is the consumer that hands out the
    /// group's messages.
    func assignMemory(of dispatcher: Consumer) {
        var users: [String] = payerCandidates(of: dispatcher.key)
        // The current payer may be the only user who has room for the group's positions.
        if !users.isEmpty, let payer = consumers.groupMemory.payer(of: dispatcher.id),
            consumers.groups[dispatcher.key]?.counts[payer] != 0
        {
            users.append(payer)
        }
        consumers.groupMemory.assign(dispatcher.id, toOneOf: users, limit: groupMemoryLimit)
    }

    /// Updates the recorded memory use of a group's dispatcher, and enforces the limits. Ignores other consumers.
    func limitMemory(of dispatcher: Consumer, _ turn: inout Turn) {
        guard dispatcher.key.isGroup else { return }
        let (id, limit) = (dispatcher.id, groupMemoryLimit)
        consumers.groupMemory.update(id, to: dispatcher.memoryUsage)
        guard consumers.groupMemory.exceedsMessages(id, limit: limit) || exceedsPositions(dispatcher) else { return }
        assignMemory(of: dispatcher)
        if consumers.groupMemory.exceedsMessages(id, limit: limit) {
            dispatcher.window.unloadMessages()
            consumers.groups[dispatcher.key]?.rotatePayerCandidates()
            consumers.groupMemory.update(id, to: dispatcher.memoryUsage)
        }
        // Do not close the dispatcher here, because the caller is still using it. Set a timer that closes it.
        if exceedsPositions(dispatcher) { turn.schedule(.consumerGroup(dispatcher.key), at: turn.now.monotonic) }
    }

    func exceedsPositions(_ dispatcher: Consumer) -> Bool {
        consumers.groupMemory.exceedsPositions(dispatcher.id, limit: groupMemoryLimit)
    }

    /// Whether a group that was closed to save memory must stay closed. It stays closed until it finds a user who is
    /// below the memory limit for cursors. In a large group, each call tries other users.
    func staysSuspended(_ key: ConsumerKey) -> Bool {
        guard consumers.groups[key]?.isSuspended == true else { return false }
        let (users, limit) = (payerCandidates(of: key), groupMemoryLimit)
        if users.isEmpty || users.contains(where: { consumers.groupMemory.hasRoomForPositions($0, limit: limit) }) {
            return false
        }
        consumers.groups[key]?.rotatePayerCandidates()
        return true
    }
}

extension Consumer {
    fileprivate var memoryUsage: GroupMemory.Usage {
        GroupMemory.Usage(positions: reader.cursors.count * GroupMemory.positionBytes, messages: window.loadedBytes)
    }
}
