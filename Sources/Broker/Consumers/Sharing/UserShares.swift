/// Decides how many unacknowledged deliveries each user in a group may have.
///
/// The group has a total limit (its window), which all users share. But every user may have a few deliveries even when
/// the window is full. So users who never acknowledge cannot block the others.
struct UserShares {
    private typealias Share = (count: Int, bytes: Int)

    /// What each user may have even if the group has reached its total limit. A user who is below both of these numbers
    /// can always get another delivery.
    private static let guaranteed: Share = (count: 8, bytes: 256 << 10)

    /// Whether the group's filter has a wildcard. The users of such a group may work on unrelated topics, so one user
    /// must not use up the group's limit. Each user may take at most half of the deliveries that the others have left
    /// free, and at most half of the group's bytes.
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
