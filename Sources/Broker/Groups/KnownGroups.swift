import Model

/// All queue groups in the cluster that use acknowledgements, as stored in `$groups`. Also counts the groups of each
/// topic and of each user.
struct KnownGroups {
    private var groups: [GroupKey: KnownGroup] = [:]
    private var keysOfTopics: [TopicName: Set<GroupKey>] = [:]
    private var creators = CreatorCounts()
    /// A group leaves this collection when it becomes known, so it never counts twice.
    private var pending = PendingGroups()
    /// How many records from `$groups` have been merged so far.
    var recordCount: UInt64 = 0

    var count: Int { groups.count }

    var keys: some Collection<GroupKey> { groups.keys }

    subscript(key: GroupKey) -> KnownGroup? {
        get { groups[key] }
        set {
            let before = groups[key]
            groups[key] = newValue
            if before?.record.user != newValue?.record.user {
                if let user = before?.record.user { creators.add(-1, of: user, in: key.topic) }
                if let user = newValue?.record.user { creators.add(1, of: user, in: key.topic) }
            }
            if before == nil, newValue != nil {
                keysOfTopics[key.topic, default: []].insert(key)
                pending.remove(key)
            }
            if before != nil, newValue == nil {
                keysOfTopics[key.topic]?.remove(key)
                keysOfTopics[key.topic]?.shrinkIfSparse()
                if keysOfTopics[key.topic]?.isEmpty == true { keysOfTopics[key.topic] = nil }
            }
        }
    }

    func keys(of topic: TopicName) -> Set<GroupKey> { keysOfTopics[topic] ?? [] }

    /// Counts a new group towards the limits until the loop receives its record. See ``PendingGroups``.
    mutating func addPending(_ key: GroupKey, of user: String, sequence: UInt64) {
        if groups[key] == nil { pending.insert(key, of: user, sequence: sequence) }
    }

    /// Stops counting the pending groups whose records have arrived without making them known.
    mutating func removePending(through sequence: UInt64) { pending.removeDelivered(through: sequence) }

    /// Whether there is room for a group that another node has created. This check allows more groups than the
    /// configured limit, because during a network partition each side can create groups up to that limit.
    func hasRoomForMerged(within settings: ShardSettings) -> Bool { count < Self.reserve * settings.groups.limit }

    /// Returns a refusal if a limit prevents the user from creating a group; nil if the group is known or pending.
    func refusal(of key: GroupKey, to user: String, isManager: Bool, isAdmin: Bool, within settings: ShardSettings)
        -> Refusal?
    {
        guard groups[key] == nil, !pending.contains(key) else { return nil }
        let topic: TopicName = key.topic
        let ofTopic: Int = keys(of: topic).count + pending.count(in: topic)
        let own: Int = creators.count(of: user, in: topic) + pending.creators.count(of: user, in: topic)
        guard Self.hasRoom(settings.groups.perTopic, all: ofTopic, own: own, isManager) else {
            return .groupLimit(topic, own: own, all: ofTopic)
        }
        let all: Int = count + pending.count
        let ownOfAll: Int = creators.count(of: user) + pending.creators.count(of: user)
        guard Self.hasRoom(settings.groups.limit, all: all, own: ownOfAll, isAdmin) else {
            return .groupLimit(nil, own: ownOfAll, all: all)
        }
        return nil
    }

    /// Whether a user can create another group. `all` is the number of existing groups, and `own` is how many of them
    /// the user created. For example, with a `limit` of 100:
    ///
    /// - While there are fewer than 100 groups in total, an ordinary user can have up to 50.
    /// - Once there are 100 in total, an ordinary user can create a group only if `own` is less than 5.
    /// - If `manages` is true, the user can have up to 100 groups, even if the total is over 100.
    /// - Once there are 400 in total, nobody can create a group.
    private static func hasRoom(_ limit: Int, all: Int, own: Int, _ manages: Bool) -> Bool {
        guard all < reserve * limit else { return false }
        if manages { return own < limit }
        return all < limit && own < max(1, limit / 2) || own < max(1, limit / 20)
    }

    /// The hard maximum number of groups, as a multiple of the configured limit. The configured limit is soft:
    /// `hasRoom` lets some users exceed it.
    private static var reserve: Int { 4 }
}
