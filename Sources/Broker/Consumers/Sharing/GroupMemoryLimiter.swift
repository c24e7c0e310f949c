import Model

/// Limits the memory that one user's consumer groups use on this event loop.
///
/// There is one limit for messages and one for cursors. No messages are lost when a limit is reached, because they stay
/// in the log.
final class GroupMemoryLimiter {
    private let context: ShardContext
    private let consumers: Consumers

    init(context: ShardContext, consumers: Consumers) {
        self.context = context
        self.consumers = consumers
    }

    private var groupMemoryLimit: GroupMemory.Usage {
        GroupMemory.Usage(
            positions: context.settings.consumers.groupPositionBytes,
            messages: context.settings.consumers.groupMessageBytes
        )
    }

    /// The users to whom a group's memory can be charged. Empty if an admin is in the group, because such a group has
    /// no limit.
    private func limitedUsers(of key: ConsumerKey) -> [String] {
        guard let group = consumers.groups[key], !group.hasMember(where: context.access.isAdmin) else { return [] }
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

    /// Whether a group that was closed to save memory must stay closed. Each user has a memory limit for cursors. The
    /// group stays closed until one of the users in the group has room for more cursors.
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
