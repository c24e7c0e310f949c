/// Lets topics with the same user groups share one list in memory.
///
/// Every topic stores its creator's groups, and each record that is decoded contains a new copy of that list. Without
/// sharing, a user with many groups could fill the memory by creating topics.
struct GroupLists: Equatable, Sendable {
    /// The maximum number of lists to remember. At this limit, all of them are forgotten. Topics that already share a
    /// list continue to share it.
    private static let limit = 1_024

    /// A list that is hashed without normalizing its names again.
    private struct List: Hashable, Sendable {
        let names: [String]

        func hash(into hasher: inout Hasher) {
            for name in names { hasher.combine(name: name) }
        }
    }

    private var lists: Set<List> = []

    /// Returns `change` with its list of groups replaced by the shared copy of that list.
    mutating func sharingGroups(of change: TopicChange) -> TopicChange {
        guard
            case .created(let name, let number, let kind, let durability, let owner, let groups, let settings) = change
        else { return change }
        return .created(
            name, generation: number, kind: kind, durability: durability, owner: owner, groups: shared(groups),
            settings: settings)
    }

    /// Returns `entry` with each list of groups replaced by the shared copy of that list.
    mutating func sharingGroups(of entry: TopicEntry) -> TopicEntry {
        guard entry.live?.groups.isEmpty == false else { return entry }
        var generations = entry.generations
        for index in generations.indices {
            guard let creation = generations[index].creation else { continue }
            generations[index].creation = TopicEntry.Creation(
                stamp: creation.stamp, kind: creation.kind, durability: creation.durability, owner: creation.owner,
                groups: shared(creation.groups))
        }
        return TopicEntry(name: entry.name, ended: entry.ended, generations: generations)
    }

    private mutating func shared(_ groups: [String]) -> [String] {
        guard !groups.isEmpty else { return groups }
        if lists.count >= Self.limit { lists.removeAll() }
        return lists.insert(List(names: groups)).memberAfterInsert.names
    }

    /// Always true: this type is only a cache, and must not affect the comparison of two ``Registry`` values.
    static func == (left: GroupLists, right: GroupLists) -> Bool { true }
}
