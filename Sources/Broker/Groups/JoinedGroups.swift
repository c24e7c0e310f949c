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

    /// Whether the user may join this group without exceeding `limit` groups in the topic. Only groups without
    /// acknowledgements count.
    func hasRoom(for key: GroupKey, user: String, limit: Int) -> Bool {
        guard !key.acknowledges, let groups = memberCounts[Scope(user: user, topic: key.topic)] else { return true }
        return groups.count < limit || groups[key] != nil
    }

    mutating func addMember(of key: GroupKey, user: String) {
        guard !key.acknowledges else { return }
        memberCounts[Scope(user: user, topic: key.topic), default: [:]][key, default: 0] += 1
    }

    mutating func removeMember(of key: GroupKey, user: String) {
        let scope = Scope(user: user, topic: key.topic)
        guard let count = memberCounts[scope]?[key] else { return }
        memberCounts[scope]?[key] = count > 1 ? count - 1 : nil
        memberCounts[scope]?.shrinkIfSparse()
        if memberCounts[scope]?.isEmpty == true { memberCounts[scope] = nil }
    }
}
