/// Lets topics with the same groups share one list in memory.
///
/// Every topic stores the groups of its creator, and every record from a peer or a file has its own copy of them.
/// Without sharing, a user with many groups could fill the memory by creating topics.
struct GroupLists: Equatable, Sendable {
    /// The maximum number of remembered lists. At the limit, all are forgotten; their topics still share them.
    private static let limit = 1_024

    private var lists: Set<[String]> = []

    /// Returns an equal change that uses a shared list.
    mutating func sharingGroups(of change: TopicChange) -> TopicChange {
        guard
            case .created(let name, let number, let kind, let durability, let owner, let groups, let settings) = change
        else { return change }
        return .created(
            name, generation: number, kind: kind, durability: durability, owner: owner, groups: shared(groups),
            settings: settings)
    }

    /// Returns an equal entry that uses shared lists.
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
        return lists.insert(groups).memberAfterInsert
    }

    /// Always true, because a cache must not make two registries differ.
    static func == (left: GroupLists, right: GroupLists) -> Bool { true }
}
