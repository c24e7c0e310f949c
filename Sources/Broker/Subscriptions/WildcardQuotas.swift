/// Limits the wildcard shapes of each user's sessions on one event loop. See ``SessionWildcards`` for *shape*.
///
/// When a topic is created or changed, the loop searches the wildcards of all sessions, and then visits each
/// subscription that matches. A limit for each connection is not enough, because a user can open many connections.
struct WildcardQuotas {
    /// Limits the total number of levels in one user's deep shapes. A shape is deep if it has more than
    /// ``ConsumerLimits/shallowLevels`` levels. Each shape counts once, even if many sessions use it. The limit bounds
    /// the time to search the wildcards.
    static let deepLevelsPerUser = 2_048
    /// How many shapes a session can have before further ones count towards ``extraShapesPerUser``.
    static let freeShapesPerSession = 16
    /// The maximum number of extra shapes in all sessions of one user. A session's extra shapes are those beyond
    /// ``freeShapesPerSession``. The limit bounds the number of subscriptions that can match one topic.
    static let extraShapesPerUser = 1_024

    private struct Usage {
        /// The number of sessions that use each deep shape.
        var deepShapes: [String: Int] = [:]
        var deepLevels = 0
        var extraShapes = 0
    }

    /// Contains only the users who use some of their quota.
    private var users: [String: Usage] = [:]

    /// Why a session cannot add a shape that is new to it; nil if it can.
    ///
    /// - Parameter others: the number of the session's other shapes.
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

    /// Counts a shape that is new to a session. `others` is the number of the session's other shapes.
    mutating func insert(_ shape: String, besides others: Int, for user: String) {
        var usage = users.removeValue(forKey: user) ?? Usage()
        if others >= Self.freeShapesPerSession { usage.extraShapes += 1 }
        if let levels = Self.deepLevels(in: shape) {
            if usage.deepShapes[shape] == nil { usage.deepLevels += levels }
            usage.deepShapes[shape, default: 0] += 1
        }
        if usage.deepLevels > 0 || usage.extraShapes > 0 { users[user] = usage }
    }

    /// Stops counting a shape that a session no longer has. `others` is the number of the session's remaining shapes.
    mutating func remove(_ shape: String, besides others: Int, for user: String) {
        guard var usage = users.removeValue(forKey: user) else { return }
        if others >= Self.freeShapesPerSession { usage.extraShapes -= 1 }
        if let count = usage.deepShapes[shape] {
            usage.deepShapes[shape] = count > 1 ? count - 1 : nil
            if count == 1 { usage.deepLevels -= SessionWildcards.levels(in: shape) }
        }
        if usage.deepLevels > 0 || usage.extraShapes > 0 { users[user] = usage }
    }

    /// The number of levels of a deep shape; nil for other shapes.
    private static func deepLevels(in shape: String) -> Int? {
        let levels = SessionWildcards.levels(in: shape)
        return levels > ConsumerLimits.shallowLevels ? levels : nil
    }
}
