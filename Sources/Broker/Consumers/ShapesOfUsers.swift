import Model

/// Counts how many different filter shapes each user's consumers use on one event loop. A filter's *shape* says which
/// levels are wildcards: `a/+/c` and `x/+/z` have the same shape. Only filters with more than
/// ``ConsumerLimits/shallowLevels`` levels count.
///
/// Each message is matched against the filters of all consumers, and each shape adds a path to that search. A limit for
/// each connection is not enough, because a user can open many connections.
struct ShapesOfUsers {
    /// For each user, the number of subscriptions with each shape.
    private var users: [[UInt8]: [String: Int]] = [:]

    /// Why a consumer cannot add a filter; nil if it can.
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

    /// Returns nil if the filter does not count towards the limit. Filters without wildcards and filters with few
    /// levels do not count. Neither do the filters of groups, because groups have their own limits.
    private static func entry(_ filter: TopicFilter, _ key: ConsumerKey) -> (user: [UInt8], shape: String)? {
        guard filter.exact == nil, case .exclusive(let user, _) = key,
            filter.text.utf8.count(where: { $0 == UInt8(ascii: "/") }) >= ConsumerLimits.shallowLevels
        else { return nil }
        return (user, SessionWildcards.shape(of: filter))
    }
}
