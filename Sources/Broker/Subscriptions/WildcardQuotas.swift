/// Limits the wildcard filters of each user on one event loop. The limits count *shapes*: filters have the same shape
/// if they have the same number of levels, and the same wildcards in the same positions (``SessionWildcards``).
///
/// Whenever a topic is created or changed, the loop must visit every matching subscription. The limits bound that work.
/// They apply to users rather than connections, because one user can open many connections.
struct WildcardQuotas {
    /// Limits the long wildcard filters of one user, so that matching a topic against them stays fast.
    ///
    /// Only filters with more than ``ConsumerLimits/shallowLevels`` levels count. Their numbers of levels are added up,
    /// and the sum must not exceed this limit. Filters that differ only in their literal text count only once.
    static let deepLevelsPerUser = 2_048
    /// How many filter shapes a session may use before they count towards ``extraShapesPerUser``. Two filters have the
    /// same shape if they differ only in their literal text, like `a/+` and `b/+`.
    static let freeShapesPerSession = 16
    /// The maximum number of filter shapes in all sessions of one user. Two filters have the same shape if they differ
    /// only in their literal text. The first ``freeShapesPerSession`` shapes of each session are not counted.
    ///
    /// A topic can match only one filter of each shape. So fewer shapes mean fewer matching subscriptions.
    static let extraShapesPerUser = 1_024

    private struct Usage {
        var deepShapes = DeepShapes()
        var extraShapes = 0

        var isEmpty: Bool { deepShapes.isEmpty && extraShapes == 0 }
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
        if usage.deepShapes.hasRoom(for: shape, levelLimit: Self.deepLevelsPerUser) { return nil }
        return .invalidMessage(
            "this user's connections have too many different arrangements of wildcards in filters with more than "
                + "\(ConsumerLimits.shallowLevels) levels: use fewer levels")
    }

    /// Updates the user's quota when a session starts to use a new shape. A shape is the arrangement of wildcards in a
    /// filter. `others` is how many shapes the session already had.
    mutating func insert(_ shape: String, besides others: Int, for user: String) {
        var usage = users.removeValue(forKey: user) ?? Usage()
        if others >= Self.freeShapesPerSession { usage.extraShapes += 1 }
        usage.deepShapes.insert(shape)
        if !usage.isEmpty { users[user] = usage }
    }

    /// Call this when a session has no more filters of this shape (arrangement of wildcards). `others` is the number of
    /// shapes that the session still has.
    mutating func remove(_ shape: String, besides others: Int, for user: String) {
        guard var usage = users.removeValue(forKey: user) else { return }
        if others >= Self.freeShapesPerSession { usage.extraShapes -= 1 }
        usage.deepShapes.remove(shape)
        if !usage.isEmpty { users[user] = usage }
    }
}
