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

    /// The users in a group. The group's memory counts towards the limit of one of them. Returns no users if an admin
    /// is in the group, because then the group's memory is unlimited.
    private func limitedUsers(of key: ConsumerKey) -> [String] {
        guard let group = consumers.groups[key], group.principal(where: context.access.isAdmin) == nil else {
            return []
        }
        return group.counts.userNames
    }

    /// Chooses the user who is charged for a consumer group's memory. `dispatcher` is the consumer that hands out the
    /// group's messages.
    func assignMemory(of dispatcher: Consumer) {
        let (users, limit) = (limitedUsers(of: dispatcher.key), groupMemoryLimit)
        consumers.groupMemory.assign(dispatcher.id, toOneOf: users, limit: limit)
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
            consumers.groupMemory.update(id, to: dispatcher.memoryUsage)
        }
        // Do not close the dispatcher here, because the caller is still using it. Set a timer that closes it.
        if exceedsPositions(dispatcher) { turn.schedule(.consumerGroup(dispatcher.key), at: turn.now.monotonic) }
    }

    func exceedsPositions(_ dispatcher: Consumer) -> Bool {
        consumers.groupMemory.exceedsPositions(dispatcher.id, limit: groupMemoryLimit)
    }

    /// Whether a group that was closed to save memory must stay closed. It stays closed while all of its users are at
    /// their memory limit for cursors.
    func staysSuspended(_ key: ConsumerKey) -> Bool {
        guard consumers.groups[key]?.isSuspended == true else { return false }
        let (users, limit) = (limitedUsers(of: key), groupMemoryLimit)
        return !users.isEmpty && !users.contains { consumers.groupMemory.hasRoomForPositions($0, limit: limit) }
    }
}

extension Consumer {
    fileprivate var memoryUsage: GroupMemory.Usage {
        GroupMemory.Usage(positions: reader.cursors.count * GroupMemory.positionBytes, messages: window.loadedBytes)
    }
}
