/// Decides how many unacknowledged deliveries each user in a group may have.
///
/// The group has a total limit (its window), which all users share. But every user may have a few deliveries even when
/// the window is full. So users who never acknowledge cannot block the others.
struct UserShares {
    private typealias Share = (count: Int, bytes: Int)

    /// Each user's guaranteed share of unacknowledged deliveries. A user who is below both `count` and `bytes` can get
    /// another delivery, even if the group has reached its total limit.
    private static let guaranteed: Share = (count: 8, bytes: 256 << 10)

    /// Whether the group's filter has a wildcard.
    ///
    /// The users of a wildcard group may work on unrelated topics, so one user must not fill the group's whole window.
    /// Instead of the group's total limit, two limits therefore apply to each user's unacknowledged deliveries:
    ///
    /// - Count: half of the room that the other users have left in the window.
    /// - Size: half of the window's byte limit.
    private let isWildcard: Bool
    private var users: [String: Share] = [:]
    private(set) var count = 0
    private(set) var bytes = 0

    init(isWildcard: Bool) { self.isWildcard = isWildcard }

    func hasRoom(for user: String) -> Bool {
        let own = users[user] ?? (count: 0, bytes: 0)
        if own.count < Self.guaranteed.count, own.bytes < Self.guaranteed.bytes { return true }
        guard isWildcard else { return count < ConsumerLimits.window && bytes < ConsumerLimits.windowBytes }
        return own.count < ConsumerLimits.window - count && own.bytes < ConsumerLimits.windowBytes / 2
    }

    mutating func add(bytes: Int, to user: String) { change(user, count: 1, bytes: bytes) }

    mutating func remove(bytes: Int, from user: String) { change(user, count: -1, bytes: -bytes) }

    private mutating func change(_ user: String, count: Int, bytes: Int) {
        let own = users[user] ?? (count: 0, bytes: 0)
        users[user] = own.count + count > 0 ? (own.count + count, own.bytes + bytes) : nil
        self.count += count
        self.bytes += bytes
    }
}
