import Model

/// Limits how fast each user can create and delete topics with new names. The registry remembers every deleted name
/// forever, so without a limit one user could fill the memory.
///
/// The quota applies once the deleted names exceed their memory limit. Each user then has a *debt*, measured in time.
/// Deleting a topic adds a fixed amount to the debt of the topic's owner. The debt shrinks by one second every second.
/// A user who owes a day or more cannot create topics with new names. Deletions are never refused.
struct DeletedNameQuota: Sendable {
    /// How many bytes of memory the registry needs to remember one deleted topic. If the topic was purged, the registry
    /// keeps only a hash of the name, which needs less.
    private static let nameBytes = (kept: 400, purged: 40)
    /// Determines how fast a user may delete topics. If one user deletes topics at the highest allowed rate, the hashes
    /// of their names take up `limit` bytes after this many days.
    private static let daysToRefill = 500
    private static let day: Duration = .seconds(86_400)

    private let limit: Int
    /// Each time a topic is deleted, this much time is added to its owner's debt (see ``DeletedNameQuota``).
    private let cost: Duration
    /// For each owner, the time at which the debt will reach zero (``DeletedNameQuota`` explains debts). A restart
    /// clears all debts.
    private var debtEnds: [String: WallTime] = [:]
    /// When `debtEnds` grows to this many entries, the expired ones are removed.
    private var pruningCount = 0

    /// - Parameter limit: the memory limit for the names of deleted topics, in bytes.
    init(limit: Int) {
        self.limit = limit
        cost = Self.day / max(1, limit / Self.nameBytes.purged / Self.daysToRefill)
    }

    /// Counts a deletion against the quota of the topic's owner. Only the first deletion of a name counts.
    mutating func charge(for transition: TopicTransition, in registry: Registry, at time: WallTime) {
        guard transition.after == nil, let topic = transition.before, topic.generation == 1, isFull(registry) else {
            return
        }
        debtEnds[topic.owner] = max(debtEnds[topic.owner] ?? time, time) + cost
        guard debtEnds.count >= pruningCount else { return }
        debtEnds = debtEnds.filter { $0.value > time }
        pruningCount = 2 * debtEnds.count + 1_024
    }

    /// Whether the owner may create a topic with this name. A name that was deleted before is always allowed, because
    /// the registry already stores it.
    func allows(_ name: TopicName, for owner: String, in registry: Registry, at now: WallTime) -> Bool {
        guard let end = debtEnds[owner], end >= now + Self.day else { return true }
        return !isFull(registry) || registry.ended(name) > 0
    }

    private func isFull(_ registry: Registry) -> Bool {
        registry.deletedCount * Self.nameBytes.kept + registry.forgottenCount * Self.nameBytes.purged > limit
    }
}
