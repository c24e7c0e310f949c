import Model

/// Limits how fast each owner can use up topic names. The registry must remember every deleted name forever, so a user
/// who keeps creating and deleting topics could otherwise fill the memory.
///
/// The quota applies only after the deleted names have exceeded their memory limit. Each deletion then adds to the
/// owner's debt, which is paid off as time passes. An owner with a day or more of debt cannot create topics with new
/// names. Deletions themselves are never refused.
struct DeletedNameQuota: Sendable {
    /// The memory that one deleted name uses, in bytes. A purge replaces the name with a short hash.
    private static let nameBytes = (kept: 400, purged: 40)
    /// Sets the allowed rate of deletions. At that rate, one owner needs this many days to add another `limit` bytes of
    /// purged names.
    private static let daysToRefill = 500
    private static let day: Duration = .seconds(86_400)

    private let limit: Int
    /// The debt that one deletion adds, expressed as the time until it is paid off.
    private let cost: Duration
    /// For each owner, the time at which the owner's debt is paid off. A restart clears all debts.
    private var debtEnds: [String: WallTime] = [:]
    /// When `debtEnds` grows to this size, its paid-off debts are removed.
    private var pruningCount = 0

    /// - Parameter limit: the memory limit for the names of deleted topics, in bytes.
    init(limit: Int) {
        self.limit = limit
        cost = Self.day / max(1, limit / Self.nameBytes.purged / Self.daysToRefill)
    }

    /// Charges the owner if `transition` deletes a topic whose name was never deleted before.
    mutating func charge(for transition: TopicTransition, in registry: Registry, at time: WallTime) {
        guard transition.after == nil, let topic = transition.before, topic.generation == 1, isFull(registry) else {
            return
        }
        debtEnds[topic.owner] = max(debtEnds[topic.owner] ?? time, time) + cost
        guard debtEnds.count >= pruningCount else { return }
        debtEnds = debtEnds.filter { $0.value > time }
        pruningCount = 2 * debtEnds.count + 1_024
    }

    /// Whether the owner may create a topic with this name. A name that was used before needs no new memory.
    func allows(_ name: TopicName, for owner: String, in registry: Registry, at now: WallTime) -> Bool {
        guard let end = debtEnds[owner], end >= now + Self.day else { return true }
        return !isFull(registry) || registry.ended(name) > 0
    }

    private func isFull(_ registry: Registry) -> Bool {
        registry.deletedCount * Self.nameBytes.kept + registry.forgottenCount * Self.nameBytes.purged > limit
    }
}
