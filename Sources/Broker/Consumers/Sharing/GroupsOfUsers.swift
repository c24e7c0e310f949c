import Model

/// The consumer groups that each user has joined, on any node.
///
/// A group reads every topic that matches its filter. It stores a position in the topic, and handles each message. To
/// bound this work, there is a limit on how many groups of one user may read the same topic.
struct GroupsOfUsers {
    private var members: [String: (user: String, group: ConsumerKey)] = [:]
    private var users: [String: [ConsumerKey: (pattern: Pattern, memberCount: Int)]] = [:]

    /// A filter whose levels are hashed, so that it is cheap to compare with many others.
    private struct Pattern: Hashable {
        private static let one = Substring("+").hashValue
        private static let rest = Substring("#").hashValue

        private let levels: [Int]
        let isExact: Bool

        init(_ group: ConsumerKey) {
            guard case .group(let filter, _) = group else { preconditionFailure("members belong to groups") }
            (levels, isExact) = (filter.text.topicLevels.map(\.hashValue), filter.exact != nil)
        }

        /// Whether some topic name could match both this filter and `other`.
        func overlaps(_ other: Pattern) -> Bool {
            let (one, rest) = (Self.one, Self.rest)
            for (left, right) in zip(levels, other.levels) {
                if left == rest || right == rest { return true }
                guard left == right || left == one || right == one else { return false }
            }
            // "a/#" also matches "a".
            let (shorter, longer) = levels.count < other.levels.count ? (levels, other.levels) : (other.levels, levels)
            return shorter.count == longer.count || longer[shorter.count] == rest
        }

        /// Given any one topic that matches `self`, how many of `patterns` can match it too? Returns an upper bound for
        /// that number.
        func countOfOverlapping(_ patterns: [Pattern]) -> Int {
            var (wildcards, names) = (0, [Pattern: Int]())
            for other in patterns where other.overlaps(self) {
                if other.isExact { names[other, default: 0] += 1 } else { wildcards += 1 }
            }
            return wildcards + (names.values.max() ?? 0)
        }
    }

    /// Checks the user's limits on groups. Returns nil if the user may join the group.
    func refusal(of group: ConsumerKey, for user: String) -> Refusal? {
        guard let own = users[user], own[group] == nil else { return nil }
        guard own.count < ConsumerLimits.groupsPerUser else {
            return .consumerGroupLimit(ConsumerLimits.groupsPerUser, isPerTopic: false)
        }
        let (new, limit) = (Pattern(group), ConsumerLimits.overlappingGroupsPerUser)
        let all = own.values.map(\.pattern) + [new]
        // At most `limit` of a user's groups may match the same topic. The new group must stay within this limit. It
        // also must not push an existing wildcard group over the limit, because that group's members could then not
        // rejoin after a reconnect.
        let isOver =
            new.countOfOverlapping(all) > limit
            || all.contains { !$0.isExact && $0.overlaps(new) && $0.countOfOverlapping(all) > limit }
        return isOver ? .consumerGroupLimit(limit, isPerTopic: true) : nil
    }

    /// Does nothing if the member is already known.
    mutating func insert(_ member: String, of user: String, in group: ConsumerKey) {
        guard members[member] == nil else { return }
        members[member] = (user, group)
        users[user, default: [:]][group, default: (Pattern(group), 0)].memberCount += 1
    }

    mutating func remove(_ member: String) {
        guard let (user, group) = members.removeValue(forKey: member) else { return }
        users[existing: user][existing: group].memberCount -= 1
        if users[existing: user][existing: group].memberCount == 0 { users[existing: user][group] = nil }
        users[existing: user].shrinkIfSparse()
        if users[existing: user].isEmpty { users[user] = nil }
    }
}
