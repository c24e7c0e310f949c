import Model

/// Limits the number of different filter shapes that one user's consumers use on an event loop. Two filters have the
/// same *shape* if they have the same number of levels and the same wildcards at the same levels, as in `a/+/c` and
/// `x/+/z`. Only wildcard filters with more than ``ConsumerLimits/shallowLevels`` levels count.
///
/// Each additional shape makes it slower to match a message against the filters. The limit is per user, because a user
/// could evade a per-connection limit by opening more connections.
struct ShapesOfUsers {
    /// The number of subscriptions, by user and then by filter shape. A shape says where a filter has its wildcards.
    private var users: [[UInt8]: [String: Int]] = [:]

    /// Returns a refusal if the new filter would give the user too many different arrangements of wildcards (shapes).
    /// Returns nil if the consumer may add the filter.
    func refusal(of filter: TopicFilter, for key: ConsumerKey) -> Refusal? {
        guard let (user, shape) = Self.entry(filter, key), let shapes = users[user], shapes[shape] == nil,
            shapes.count >= ConsumerLimits.deepShapesPerUser
        else { return nil }
        return .invalidMessage(
            "this user's consumers already have \(ConsumerLimits.deepShapesPerUser) different arrangements of "
                + "wildcards in filters with more than \(ConsumerLimits.shallowLevels) levels: use fewer levels")
    }

    mutating func insert(_ filter: TopicFilter, of key: ConsumerKey) {
        guard let (user, shape) = Self.entry(filter, key) else { return }
        users[user, default: [:]][shape, default: 0] += 1
    }

    mutating func remove(_ filter: TopicFilter, of key: ConsumerKey) {
        guard let (user, shape) = Self.entry(filter, key), let count = users[user]?[shape] else { return }
        users[user]![shape] = count > 1 ? count - 1 : nil
        if users[user]!.isEmpty { users[user] = nil }
    }

    /// Returns the consumer's user and the filter's shape (the positions of its wildcards). Returns nil for filters
    /// that do not count towards the user's limit on shapes: filters without wildcards, filters with few levels, and
    /// the filters of groups.
    private static func entry(_ filter: TopicFilter, _ key: ConsumerKey) -> (user: [UInt8], shape: String)? {
        guard filter.exact == nil, case .exclusive(let user, _) = key,
            filter.text.utf8.count(where: { $0 == UInt8(ascii: "/") }) >= ConsumerLimits.shallowLevels
        else { return nil }
        return (user, SessionWildcards.shape(of: filter))
    }
}
