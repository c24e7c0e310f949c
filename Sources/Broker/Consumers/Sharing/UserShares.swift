/// Counts the deliveries that the members of a wildcard group have in flight, for each user.
///
/// A user can take at most half of the room that the other users leave. So a user whose members never acknowledge
/// cannot fill the group's window.
struct UserShares {
    private var users: [String: (count: Int, bytes: Int)] = [:]
    private var count = 0
    private(set) var bytes = 0

    func hasRoom(for user: String) -> Bool {
        guard let own = users[user] else { return true }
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
