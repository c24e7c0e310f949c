/// Tracks how much memory the consumer groups of each user take up on one event loop.
///
/// Several users can have members in the same group, but only one of them is charged for the group's memory. When that
/// user reaches a memory limit, another of these users is charged instead. This way, one user's limit does not slow
/// down the whole group.
struct GroupMemory {
    /// Amounts of memory, in bytes.
    struct Usage: AdditiveArithmetic {
        /// The bytes that dispatchers use to remember how far they have read in each topic.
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
    /// A group is *small* if its read positions use at most 1/256 of the user's memory limit. The node frees memory by
    /// closing groups, but it never closes a small one. A user has fewer than 256 groups
    /// (``ConsumerLimits/groupsPerUser``), so small groups alone cannot exceed the limit.
    private static let smallGroupDivisor = 256

    /// Each dispatcher's memory use, and the user who is charged for it (nil if no limit applies).
    private var dispatchers: [ConsumerID: (user: String?, usage: Usage)] = [:]
    private var users: [String: Usage] = [:]

    /// The memory of all users together.
    var total: Usage { users.values.reduce(.zero, +) }

    /// Charges a dispatcher's memory to one of the users in `candidates`. Users who still have room for read positions
    /// come first. Among them, the user with the fewest bytes of messages is chosen. If `candidates` is empty, nobody
    /// is charged.
    mutating func assign(_ id: ConsumerID, toOneOf candidates: [String], limit: Usage) {
        let usage = remove(id)
        func rank(_ user: String) -> (Int, Int, String) {
            (hasRoomForPositions(user, limit: limit) ? 0 : 1, users[user]?.messages ?? 0, user)
        }
        dispatchers[id] = (candidates.min { rank($0) < rank($1) }, .zero)
        update(id, to: usage)
    }

    /// The user who is charged for a dispatcher's memory.
    func payer(of id: ConsumerID) -> String? { dispatchers[id]?.user }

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

    /// Whether the dispatcher `id` must unload its messages from memory. Each dispatcher's memory is charged to a user.
    /// The result is true if that user is over the memory limit for messages.
    func exceedsMessages(_ id: ConsumerID, limit: Usage) -> Bool {
        guard let user = dispatchers[id]?.user else { return false }
        return users[user]?.messages ?? 0 > limit.messages
    }

    /// Whether a dispatcher must close to save memory. Dispatchers use memory to remember their read positions, and
    /// each user has a limit on that memory.
    ///
    /// Only the user's other dispatchers are counted. If this dispatcher were counted too, closing it could bring the
    /// user below the limit, and it would reopen at once.
    func exceedsPositions(_ id: ConsumerID, limit: Usage) -> Bool {
        guard let (user, own) = dispatchers[id], let user, own.positions > limit.positions / Self.smallGroupDivisor
        else { return false }
        return (users[user]?.positions ?? 0) - own.positions >= limit.positions
    }
}
