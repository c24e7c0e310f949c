/// Counts how much memory the dispatchers of consumer groups use on one event loop, for each user.
///
/// A dispatcher's memory is charged to one of the users in its group. If that user reaches a limit, the memory is
/// charged to another user in the group. So a user who is at a limit cannot slow down a group that has other users.
struct GroupMemory {
    /// Amounts of memory, in bytes.
    struct Usage: AdditiveArithmetic {
        /// The memory for the dispatchers' read positions (cursors) in topics.
        var positions = 0
        /// The memory for the messages that are waiting or in flight.
        var messages = 0

        static let zero = Usage()

        static func + (left: Usage, right: Usage) -> Usage {
            Usage(positions: left.positions + right.positions, messages: left.messages + right.messages)
        }

        static func - (left: Usage, right: Usage) -> Usage {
            Usage(positions: left.positions - right.positions, messages: left.messages - right.messages)
        }
    }

    /// The approximate size of a dispatcher's read position (cursor) in one topic, in bytes.
    static let positionBytes = 256
    /// A group is *small* if its cursors use at most 1/256 of the user's memory limit for cursors. The dispatcher of a
    /// small group is never closed to save memory. A user has fewer than 256 groups (``ConsumerLimits/groupsPerUser``),
    /// so the user's small groups together stay below the limit.
    private static let smallGroupDivisor = 256

    /// `user` is nil if no limit applies to the dispatcher.
    private var dispatchers: [ConsumerID: (user: String?, usage: Usage)] = [:]
    private var users: [String: Usage] = [:]

    /// The memory of all users together.
    var total: Usage { users.values.reduce(.zero, +) }

    /// Charges a dispatcher's memory to the user among `candidates` who has the most room. If there are no candidates,
    /// nobody is charged.
    mutating func assign(_ id: ConsumerID, toOneOf candidates: [String], limit: Usage) {
        let usage = remove(id)
        func rank(_ user: String) -> (Int, Int, String) {
            (hasRoomForPositions(user, limit: limit) ? 0 : 1, users[user]?.messages ?? 0, user)
        }
        dispatchers[id] = (candidates.min { rank($0) < rank($1) }, .zero)
        update(id, to: usage)
    }

    mutating func update(_ id: ConsumerID, to usage: Usage) {
        guard let (user, before) = dispatchers[id], usage != before else { return }
        dispatchers[id] = (user, usage)
        guard let user else { return }
        let sum = users[user, default: .zero] - before + usage
        users[user] = sum == .zero ? nil : sum
    }

    @discardableResult
    mutating func remove(_ id: ConsumerID) -> Usage {
        let usage = dispatchers[id]?.usage ?? .zero
        update(id, to: .zero)
        dispatchers[id] = nil
        return usage
    }

    func hasRoomForPositions(_ user: String, limit: Usage) -> Bool { users[user]?.positions ?? 0 < limit.positions }

    /// Whether a dispatcher must free its messages.
    func exceedsMessages(_ id: ConsumerID, limit: Usage) -> Bool {
        guard let user = dispatchers[id]?.user else { return false }
        return users[user]?.messages ?? 0 > limit.messages
    }

    /// Whether a dispatcher must close because the user who is charged for it has reached the memory limit for cursors.
    ///
    /// Only the cursors of the user's other dispatchers count. If this dispatcher's own cursors counted, closing it
    /// could bring the user below the limit, and it would open again at once.
    func exceedsPositions(_ id: ConsumerID, limit: Usage) -> Bool {
        guard let (user, own) = dispatchers[id], let user, own.positions > limit.positions / Self.smallGroupDivisor
        else { return false }
        return (users[user]?.positions ?? 0) - own.positions >= limit.positions
    }
}
