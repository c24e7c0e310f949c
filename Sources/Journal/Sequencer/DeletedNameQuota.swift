import Model

/// Limits how fast each topic owner adds to the names of deleted topics, which the registry must keep for ever.
///
/// There is no limit while the names fit into their memory. After that, each owner has a daily allowance of deletions.
/// A deletion is never refused, but an owner who is over the allowance cannot create topics with new names.
struct DeletedNameQuota: Sendable {
    /// The memory of a deleted name in bytes, before and after a purge.
    private static let nameBytes = (kept: 400, purged: 40)
    /// The number of days after which one owner can have filled the memory for names once more.
    private static let daysToRefill = 500
    private static let day: Duration = .seconds(86_400)

    private let limit: Int
    /// How long it takes to pay off one deletion.
    private let cost: Duration
    /// For each owner, when all deletions are paid off. A restart forgets these times.
    private var debtEnds: [String: WallTime] = [:]
    /// The size of `debtEnds` at which the debts that have ended are removed.
    private var pruningCount = 0

    /// - Parameter limit: the memory for the names, in bytes.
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
