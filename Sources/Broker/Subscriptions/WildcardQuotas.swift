/// Limits the wildcard filters of each user on one event loop. The limits count *shapes*: filters have the same shape
/// if their wildcards are in the same positions (``SessionWildcards``).
///
/// Whenever a topic is created or changed, the loop must find and visit every matching subscription. A per-connection
/// limit would not bound that work, because a user can open many connections.
struct WildcardQuotas {
    /// The maximum total number of levels in all the different shapes (arrangements of wildcards) of one user. Shapes
    /// with up to ``ConsumerLimits/shallowLevels`` levels are not counted. Without this limit, matching a topic against
    /// the user's filters could take too long.
    static let deepLevelsPerUser = 2_048
    /// Each session may use this many shapes (arrangements of wildcards). Any further shapes count towards
    /// ``extraShapesPerUser``.
    static let freeShapesPerSession = 16
    /// The maximum number of shapes (arrangements of wildcards) in all sessions of one user. The first
    /// ``freeShapesPerSession`` shapes of each session are not counted. This limits the number of subscriptions that
    /// can match one topic.
    static let extraShapesPerUser = 1_024

    private struct Usage {
        /// For each shape with more than ``ConsumerLimits/shallowLevels`` levels, the number of sessions that use it.
        var deepShapes: [String: Int] = [:]
        var deepLevels = 0
        var extraShapes = 0
    }

    /// Contains only the users who use some of their quota.
    private var users: [String: Usage] = [:]

    /// Checks whether a session may use a new shape (an arrangement of wildcards). Returns nil if it may, and otherwise
    /// the refusal.
    ///
    /// - Parameter others: how many shapes the session already has.
    func refusal(of shape: String, besides others: Int, for user: String) -> Refusal? {
        guard let usage = users[user] else { return nil }
        if others >= Self.freeShapesPerSession, usage.extraShapes >= Self.extraShapesPerUser {
            return .invalidMessage(
                "too many of this user's connections have more than \(Self.freeShapesPerSession) different "
                    + "arrangements of wildcards: unsubscribe from something, or use a broader filter")
        }
        guard let levels = Self.deepLevels(in: shape), usage.deepShapes[shape] == nil,
            usage.deepLevels + levels > Self.deepLevelsPerUser
        else { return nil }
        return .invalidMessage(
            "this user's connections have too many different arrangements of wildcards in filters with more than "
                + "\(ConsumerLimits.shallowLevels) levels: use fewer levels")
    }

    /// Counts a shape (an arrangement of wildcards) that a session has just started to use. `others` is how many shapes
    /// the session already had.
    mutating func insert(_ shape: String, besides others: Int, for user: String) {
        var usage = users.removeValue(forKey: user) ?? Usage()
        if others >= Self.freeShapesPerSession { usage.extraShapes += 1 }
        if let levels = Self.deepLevels(in: shape) {
            if usage.deepShapes[shape] == nil { usage.deepLevels += levels }
            usage.deepShapes[shape, default: 0] += 1
        }
        if usage.deepLevels > 0 || usage.extraShapes > 0 { users[user] = usage }
    }

    /// Call this when a session has no more filters of this shape (arrangement of wildcards). `others` is the number of
    /// shapes that the session still has.
    mutating func remove(_ shape: String, besides others: Int, for user: String) {
        guard var usage = users.removeValue(forKey: user) else { return }
        if others >= Self.freeShapesPerSession { usage.extraShapes -= 1 }
        if let count = usage.deepShapes[shape] {
            usage.deepShapes[shape] = count > 1 ? count - 1 : nil
            if count == 1 { usage.deepLevels -= SessionWildcards.levels(in: shape) }
        }
        if usage.deepLevels > 0 || usage.extraShapes > 0 { users[user] = usage }
    }

    /// Returns the number of levels in `shape`, which is a filter's arrangement of wildcards. Returns nil if the number
    /// is at most ``ConsumerLimits/shallowLevels``.
    private static func deepLevels(in shape: String) -> Int? {
        let levels = SessionWildcards.levels(in: shape)
        return levels > ConsumerLimits.shallowLevels ? levels : nil
    }
}
