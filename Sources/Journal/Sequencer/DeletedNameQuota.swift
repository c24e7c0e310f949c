import Model

/// Limits how fast each user can create and delete topics with new names. The registry remembers every deleted name
/// forever, so without a limit one user could fill the memory.
///
/// The deleted names have a memory budget. Once it is used up, each deletion adds a fixed amount of time to the *debt*
/// of the topic's owner. The debt shrinks as time passes: a debt of one hour is gone an hour later. A user who owes a
/// day or more cannot create topics with new names. Deletions are never refused.
struct DeletedNameQuota: Sendable {
    /// How many bytes of memory the registry needs to remember one deleted topic. If the topic was purged, the registry
    /// keeps only a hash of the name, which needs less.
    private static let nameBytes = (kept: 400, purged: 40)
    /// Determines how fast a user may delete topics. Even after a purge, each deleted topic leaves a hash in the
    /// registry. At the permitted rate, one user takes this many days to fill `limit` bytes with such hashes.
    private static let daysToRefill = 500
    private static let day: Duration = .seconds(86_400)

    private let limit: Int
    /// How much each deletion adds to the debt of the topic's owner.
    private let cost: Duration
    /// The debts of the topics' owners. A restart clears them.
    private var debts = Debts<String>()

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
        debts.charge(cost, to: topic.owner, at: time)
    }

    /// Whether the quota lets the user `owner` create a topic with this name. Reusing the name of a deleted topic is
    /// always allowed. The registry already stores that name, so deleting the topic again takes no extra memory.
    func allows(_ name: TopicName, for owner: String, in registry: Registry, at now: WallTime) -> Bool {
        guard debts.owes(owner, atLeast: Self.day, at: now) else { return true }
        return !isFull(registry) || registry.ended(name) > 0
    }

    private func isFull(_ registry: Registry) -> Bool {
        registry.deletedCount * Self.nameBytes.kept + registry.forgottenCount * Self.nameBytes.purged > limit
    }
}
