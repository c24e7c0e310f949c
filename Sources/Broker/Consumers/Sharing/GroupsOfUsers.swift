import Model

/// The consumer groups that each user has joined, on any node.
///
/// A group reads every topic that matches its filter. It stores a position in the topic, and handles each message. To
/// bound this work, there is a limit on how many groups of one user may read the same topic.
struct GroupsOfUsers {
    private var members: [String: (user: String, group: ConsumerKey)] = [:]
    private var users: [String: [ConsumerKey: (pattern: Pattern, memberCount: Int)]] = [:]
    /// Caches the overlap of each user's wildcards, by ``Pattern/hash``, until that user's groups change. Refused
    /// groups change nothing, so a client can ask for any number of them.
    private var overlaps: [String: [Int: Overlap]] = [:]

    /// The groups that overlap a filter.
    private struct Overlap {
        /// The number of groups with a wildcard.
        var wildcards = 0
        /// The largest number of groups on the same exact name.
        var exact = 0

        /// An upper bound for the number of groups that match any one topic of the filter.
        var count: Int { wildcards + exact }
    }

    /// A filter whose levels are hashed, so that it is cheap to compare with many others.
    private struct Pattern {
        private static let one = Substring("+").hashValue
        private static let rest = Substring("#").hashValue

        private let levels: [Int]
        let isExact: Bool
        /// A hash of all levels.
        let hash: Int

        init(_ group: ConsumerKey) {
            guard case .group(let filter, _) = group else { preconditionFailure("members belong to groups") }
            let hashes: [Int] = filter.text.topicLevels.map(\.hashValue)
            (levels, isExact, hash) = (hashes, filter.exact != nil, hashes.hashValue)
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

        func overlap(with patterns: [Pattern]) -> Overlap {
            var (wildcards, names) = (0, [Int: Int]())
            for other in patterns where other.overlaps(self) {
                if other.isExact { names[other.hash, default: 0] += 1 } else { wildcards += 1 }
            }
            return Overlap(wildcards: wildcards, exact: names.values.max() ?? 0)
        }
    }

    /// Checks the user's limits on groups. Returns nil if the user may join the group.
    mutating func refusal(of group: ConsumerKey, for user: String) -> Refusal? {
        guard let own = users[user], own[group] == nil else { return nil }
        guard own.count < ConsumerLimits.groupsPerUser else {
            return .consumerGroupLimit(ConsumerLimits.groupsPerUser, isPerTopic: false)
        }
        let (new, limit) = (Pattern(group), ConsumerLimits.overlappingGroupsPerUser)
        let all: [Pattern] = own.values.map(\.pattern)
        // At most `limit` of a user's groups may match the same topic. The new group must stay within this limit. It
        // also must not push an existing wildcard group over the limit, because that group's members could then not
        // rejoin after a reconnect.
        let ofNew = new.overlap(with: all)
        guard ofNew.count < limit else { return .consumerGroupLimit(limit, isPerTopic: true) }
        for pattern in all where !pattern.isExact && pattern.overlaps(new) {
            var overlap: Overlap = overlaps[user]?[pattern.hash] ?? pattern.overlap(with: all)
            overlaps[user, default: [:]][pattern.hash] = overlap
            if new.isExact { overlap.exact = max(overlap.exact, ofNew.exact + 1) } else { overlap.wildcards += 1 }
            if overlap.count > limit { return .consumerGroupLimit(limit, isPerTopic: true) }
        }
        return nil
    }

    /// Does nothing if the member is already known.
    mutating func insert(_ member: String, of user: String, in group: ConsumerKey) {
        guard members[member] == nil else { return }
        members[member] = (user, group)
        if users[user]?[group] == nil { overlaps[user] = nil }
        users[user, default: [:]][group, default: (Pattern(group), 0)].memberCount += 1
    }

    mutating func remove(_ member: String) {
        guard let (user, group) = members.removeValue(forKey: member) else { return }
        users[existing: user][existing: group].memberCount -= 1
        if users[existing: user][existing: group].memberCount == 0 {
            users[existing: user][group] = nil
            overlaps[user] = nil
        }
        users[existing: user].shrinkIfSparse()
        if users[existing: user].isEmpty { users[user] = nil }
    }
}
