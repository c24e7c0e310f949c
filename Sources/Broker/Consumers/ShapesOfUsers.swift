import Model

/// Limits the ``DeepShapes`` of one user's consumers on an event loop, both in number and in total levels.
///
/// Each additional shape makes it slower to match a message against the filters. The limit is per user, because a user
/// could evade a per-connection limit by opening more connections.
struct ShapesOfUsers {
    /// Contains only the users who have deep filters.
    private var users: [[UInt8]: DeepShapes] = [:]

    /// Returns a refusal if the new filter would give the user too many different arrangements of wildcards (shapes).
    /// Returns nil if the consumer may add the filter.
    func refusal(of filter: TopicFilter, for key: ConsumerKey) -> Refusal? {
        guard let (user, shape) = Self.entry(filter, key), let shapes = users[user] else { return nil }
        let (levelLimit, shapeLimit) = (ConsumerLimits.deepLevelsPerUser, ConsumerLimits.deepShapesPerUser)
        if shapes.hasRoom(for: shape, levelLimit: levelLimit, shapeLimit: shapeLimit) { return nil }
        return .invalidMessage(
            "in filters with more than \(ConsumerLimits.shallowLevels) levels, this user's consumers may have at most "
                + "\(shapeLimit) different arrangements of wildcards, with \(levelLimit) levels in total: "
                + "use fewer levels")
    }

    mutating func insert(_ filter: TopicFilter, of key: ConsumerKey) {
        guard let (user, shape) = Self.entry(filter, key) else { return }
        users[user, default: DeepShapes()].insert(shape)
    }

    mutating func remove(_ filter: TopicFilter, of key: ConsumerKey) {
        guard let (user, shape) = Self.entry(filter, key) else { return }
        users[user]?.remove(shape)
        if users[user]?.isEmpty == true { users[user] = nil }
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
