/// Counts the memory of the dispatchers on one event loop, for each user.
///
/// A dispatcher counts for one of the users in its group, and moves to another one if that user reaches a limit. So a
/// user without room cannot slow down a group that she shares with others.
struct GroupMemory {
    /// Amounts of memory, in bytes.
    struct Usage: Equatable {
        /// The positions in topics.
        var positions = 0
        /// The messages that are waiting or in flight.
        var messages = 0
    }

    /// The approximate size of the position in one topic, in bytes.
    static let positionBytes = 256
    /// A group may always use the limit on positions divided by this number. The number is above
    /// ``ConsumerLimits/groupsPerUser``, so a user's small groups together stay below the limit.
    private static let smallGroupDivisor = 256

    /// `user` is nil if no limit applies to the dispatcher.
    private var dispatchers: [ConsumerID: (user: String?, usage: Usage)] = [:]
    private var users: [String: Usage] = [:]

    /// The memory of all users together.
    var total: Usage {
        users.values.reduce(Usage()) {
            Usage(positions: $0.positions + $1.positions, messages: $0.messages + $1.messages)
        }
    }

    /// Lets a dispatcher count for the user with the most room; for nobody if there are no candidates.
    mutating func assign(_ id: ConsumerID, toOneOf candidates: [String], limit: Usage) {
        let usage = remove(id)
        func rank(_ user: String) -> (Int, Int, String) {
            (hasRoomForPositions(user, limit: limit) ? 0 : 1, users[user]?.messages ?? 0, user)
        }
        dispatchers[id] = (candidates.min { rank($0) < rank($1) }, Usage())
        update(id, to: usage)
    }

    mutating func update(_ id: ConsumerID, to usage: Usage) {
        guard let (user, before) = dispatchers[id], usage != before else { return }
        dispatchers[id] = (user, usage)
        guard let user else { return }
        var sum = users[user] ?? Usage()
        sum.positions += usage.positions - before.positions
        sum.messages += usage.messages - before.messages
        users[user] = sum == Usage() ? nil : sum
    }

    @discardableResult
    mutating func remove(_ id: ConsumerID) -> Usage {
        let usage = dispatchers[id]?.usage ?? Usage()
        update(id, to: Usage())
        dispatchers[id] = nil
        return usage
    }

    func hasRoomForPositions(_ user: String, limit: Usage) -> Bool { users[user]?.positions ?? 0 < limit.positions }

    /// Whether a dispatcher must free its messages.
    func exceedsMessages(_ id: ConsumerID, limit: Usage) -> Bool {
        guard let user = dispatchers[id]?.user else { return false }
        return users[user]?.messages ?? 0 > limit.messages
    }

    /// Whether a dispatcher must close. Its own positions do not count, so the user is still at the limit afterwards,
    /// and the dispatcher does not open again at once.
    func exceedsPositions(_ id: ConsumerID, limit: Usage) -> Bool {
        guard let (user, own) = dispatchers[id], let user, own.positions > limit.positions / Self.smallGroupDivisor
        else { return false }
        return (users[user]?.positions ?? 0) - own.positions >= limit.positions
    }
}
