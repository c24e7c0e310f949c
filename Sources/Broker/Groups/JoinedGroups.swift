import Model

/// Counts how many queue groups each user has joined in each topic, on one event loop. Groups that use acknowledgements
/// are not counted.
struct JoinedGroups {
    private struct Scope: Hashable {
        let user: String
        let topic: TopicName
    }

    /// The number of the user's members in each group.
    private var memberCounts: [Scope: [GroupKey: Int]] = [:]
    /// The number of each user's groups in all topics.
    private var groupCounts: [String: Int] = [:]

    /// Whether the user may join this group without exceeding `limit` groups in the topic. Only groups without
    /// acknowledgements count.
    func hasRoom(for key: GroupKey, user: String, limit: Int) -> Bool {
        guard !key.acknowledges, let groups = memberCounts[Scope(user: user, topic: key.topic)] else { return true }
        return groups.count < limit || groups[key] != nil
    }

    /// Whether the user may join this group without exceeding `totalLimit` groups in all topics together.
    func hasRoom(for key: GroupKey, user: String, totalLimit: Int) -> Bool {
        key.acknowledges || groupCounts[user, default: 0] < totalLimit || hasMember(of: key, user: user)
    }

    private func hasMember(of key: GroupKey, user: String) -> Bool {
        memberCounts[Scope(user: user, topic: key.topic)]?[key] != nil
    }

    mutating func addMember(of key: GroupKey, user: String) {
        guard !key.acknowledges else { return }
        if !hasMember(of: key, user: user) { groupCounts[user, default: 0] += 1 }
        memberCounts[Scope(user: user, topic: key.topic), default: [:]][key, default: 0] += 1
    }

    mutating func removeMember(of key: GroupKey, user: String) {
        let scope = Scope(user: user, topic: key.topic)
        guard let count = memberCounts[scope]?[key] else { return }
        if count == 1, let groups = groupCounts[user] { groupCounts[user] = groups > 1 ? groups - 1 : nil }
        memberCounts[scope]?[key] = count > 1 ? count - 1 : nil
        memberCounts[scope]?.shrinkIfSparse()
        if memberCounts[scope]?.isEmpty == true { memberCounts[scope] = nil }
    }
}
