/// Limits the number and size of one event loop's pending requests.
///
/// One user could use up the limit and block all others, so users with few requests may exceed it. For example, assume
/// that the loop has reached a limit of 1,000 requests. It still accepts requests from users who have fewer than 50
/// pending (5% of the limit), up to a total of 2,000 (twice the limit). The limit on bytes works in the same way.
struct RequestQuota {
    private struct Usage {
        var count = 0
        var bytes = 0

        func hasRoom(for size: Int, within limit: Usage) -> Bool { count < limit.count && bytes + size <= limit.bytes }

        mutating func change(by requests: Int, of size: Int) {
            count += requests
            bytes += requests * size
        }
    }

    private let limit: Usage
    private let limitWithReserve: Usage
    private let share: Usage
    private var total = Usage()
    private var users: [String: Usage] = [:]

    /// - Parameter largestRequest: in bytes. A user's share has room for one such request, even if `bytes` is low.
    init(count: Int, bytes: Int, largestRequest: Int) {
        limit = Usage(count: count, bytes: bytes)
        limitWithReserve = Usage(count: count * 2, bytes: bytes * 2)
        share = Usage(count: count / 20, bytes: max(bytes / 20, largestRequest))
    }

    func admits(bytes: Int, from user: String) -> Bool {
        if total.hasRoom(for: bytes, within: limit) { return true }
        return total.hasRoom(for: bytes, within: limitWithReserve)
            && users[user, default: Usage()].hasRoom(for: bytes, within: share)
    }

    mutating func add(bytes: Int, from user: String) {
        total.change(by: 1, of: bytes)
        users[user, default: Usage()].change(by: 1, of: bytes)
    }

    mutating func remove(bytes: Int, from user: String) {
        total.change(by: -1, of: bytes)
        users[user]?.change(by: -1, of: bytes)
        if users[user]?.count == 0 { users[user] = nil }
    }
}
