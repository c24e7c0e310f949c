/// Everything known about one topic name. Merging two entries is commutative, associative and idempotent, so all nodes
/// reach the same state.
///
/// A topic that is deleted and then created again gets a new generation number. Deleting a generation also deletes all
/// earlier ones. Conflicts are resolved as follows:
/// - Concurrent creations: the earliest (time, origin) wins. It determines the owner, kind, durability and initial
///   settings.
/// - Concurrent settings changes: the highest (revision, time, origin) wins. A change is ignored if it names a
///   different owner than the winning creation.
package struct TopicEntry: Equatable, Sendable {
    private var storage: Storage

    /// Both cases have the size of a single pointer.
    private enum Storage: Equatable {
        /// The usual case: the topic has not changed since its creation, and all earlier generations are deleted. The
        /// whole entry can then be derived from the definition.
        case unchanged(TopicDefinition)
        indirect case general(TopicName, ended: UInt32, [Generation], live: TopicDefinition?)
    }

    /// What is known about one generation.
    package struct Generation: Equatable, Sendable {
        package let number: UInt32
        package var creation: Creation?
        /// The settings with which the topic was created. Nil if this node has not seen the record that created the
        /// topic, or if the settings have been replaced since.
        var initialSettings: TopicSettings?
        /// Changes to the topic's settings, newest first. Each change names the user who owned the topic when the
        /// change was made. The list keeps only the newest change for each owner.
        ///
        /// There can be several owners if two users create the topic at the same time, because the nodes then briefly
        /// disagree. Only the change that names the current owner takes effect. The other changes are kept, because a
        /// creation record that arrives late can still replace the owner.
        var changes: [Settings] = []
    }

    /// The properties that are fixed when the topic is created.
    package struct Creation: Equatable, Sendable {
        package let stamp: Stamp
        package let kind: TopicDefinition.Kind
        package let durability: TopicDefinition.Durability
        package let owner: String
        package let groups: [String]
    }

    /// A topic's settings. If several nodes change them concurrently, `revision` and `stamp` decide which change wins.
    package struct Settings: Equatable, Sendable {
        package let revision: UInt64
        package let stamp: Stamp
        package let value: TopicSettings
        /// Who owned the topic when the change was made; nil if the change applies regardless of the owner.
        package let owner: String?
    }

    package init(name: TopicName, ended: UInt32 = 0) { self.init(name: name, ended: ended, generations: []) }

    init(name: TopicName, ended: UInt32, generations: [Generation]) {
        let live = generations.first { $0.creation != nil && $0.settings != nil }?.definition(of: name)
        if let live, live.generation - 1 == ended, generations == [Generation(creating: live)] {
            storage = .unchanged(live)
        } else {
            storage = .general(name, ended: ended, generations, live: live)
        }
    }

    package var name: TopicName {
        switch storage {
        case .unchanged(let live): live.name
        case .general(let name, _, _, _): name
        }
    }

    /// The highest deleted generation; 0 for none.
    package var ended: UInt32 {
        switch storage {
        case .unchanged(let live): live.generation - 1
        case .general(_, let ended, _, _): ended
        }
    }

    /// The known generations after `ended`, ascending.
    package var generations: [Generation] {
        switch storage {
        case .unchanged(let live): [Generation(creating: live)]
        case .general(_, _, let generations, _): generations
        }
    }

    /// The definition of the current generation; nil if the topic does not exist.
    package var live: TopicDefinition? {
        switch storage {
        case .unchanged(let live): live
        case .general(_, _, _, let live): live
        }
    }

    /// Whether all known generations are deleted.
    var isDeleted: Bool { live == nil && generations.isEmpty }

    /// The entry as a list of changes, for use in a snapshot. Another node can rebuild the entry from this list. Each
    /// change keeps its original stamp (time and origin), except for a deletion, which gets a placeholder.
    package var snapshotChanges: [(change: TopicChange, stamp: Stamp)] {
        var changes: [(change: TopicChange, stamp: Stamp)] = []
        if ended > 0 {
            changes.append((.destroyed(name, generation: ended), .snapshotDeletion))
        }
        for generation in generations {
            if let creation = generation.creation {
                // The change that creates the topic needs settings, but the original settings may be gone. Use the
                // current ones. The defaults would be unsafe: the receiving node would treat a private topic as public
                // until the real settings arrive.
                let settings = generation.settings
                changes.append(
                    (
                        .created(
                            name, generation: generation.number, kind: creation.kind, durability: creation.durability,
                            owner: creation.owner, groups: creation.groups, settings: settings ?? TopicSettings()),
                        creation.stamp
                    ))
            }
            // The changes are listed newest first, so that the receiving node never uses outdated settings, not even
            // briefly.
            for settings in generation.changes {
                changes.append(
                    (
                        .changed(
                            name, generation: generation.number, revision: settings.revision, settings: settings.value,
                            owner: settings.owner),
                        settings.stamp
                    ))
            }
        }
        return changes
    }

    /// The generation number to use when the topic is next created. The number never exceeds `UInt32.max`. Once that
    /// generation is deleted, the topic cannot be created again.
    package var nextGeneration: UInt32 { ended.addingWithSaturation(1) }

    /// The revision of the current settings; 0 if there are none.
    package var revision: UInt64 { lastChange?.revision ?? 0 }

    /// The change that set the current settings; nil if the topic does not exist or still has its initial settings.
    package var lastChange: Settings? {
        switch storage {
        case .unchanged: nil
        case .general(_, _, let generations, _): generations.first { $0.creation != nil }?.change
        }
    }

    /// Whether this entry contains a change of settings whose `owner` is not nil. Older builds cannot read such an
    /// entry.
    package var hasOwnersInChanges: Bool {
        guard case .general(_, _, let generations, _) = storage else { return false }
        return generations.contains { $0.hasOwnersInChanges }
    }

    package mutating func merge(_ change: TopicChange, stamp: Stamp) {
        switch change {
        case .created(_, let number, let kind, let durability, let owner, let groups, let settings):
            merge(
                Generation(
                    number: number,
                    creation: Creation(stamp: stamp, kind: kind, durability: durability, owner: owner, groups: groups),
                    initialSettings: settings))
        case .changed(_, let number, let revision, let settings, let owner):
            let change = Settings(revision: revision, stamp: stamp, value: settings, owner: owner)
            merge(Generation(number: number, changes: [change]))
        case .destroyed(_, let number): end(number)
        }
    }

    package mutating func merge(_ other: TopicEntry) {
        end(other.ended)
        for generation in other.generations { merge(generation) }
    }

    /// Replaces the entry's own definition with the given object, if the two are equal. Sharing one object saves
    /// memory.
    mutating func share(_ definition: TopicDefinition) {
        guard definition == live else { return }
        switch storage {
        case .unchanged: storage = .unchanged(definition)
        case .general: storage = .general(name, ended: ended, generations, live: definition)
        }
    }

    /// Deletes a generation and all earlier ones.
    mutating func end(_ number: UInt32) {
        guard number > ended else { return }
        self = TopicEntry(name: name, ended: number, generations: generations.filter { $0.number > number })
    }

    private mutating func merge(_ other: Generation) {
        guard other.number > ended else { return }
        var merged = generations
        let index = merged.firstIndex { $0.number >= other.number } ?? merged.count
        if index < merged.count, merged[index].number == other.number {
            merged[index].merge(other)
        } else {
            merged.insert(other, at: index)
        }
        // Rebuild the entry only if something has changed. An unchanged entry keeps its definition object, which other
        // parts of the node share.
        if merged != generations { self = TopicEntry(name: name, ended: ended, generations: merged) }
    }
}

extension TopicEntry.Generation {
    /// Builds the generation of a newly created topic from the topic's definition.
    fileprivate init(creating topic: TopicDefinition) {
        let stamp = Stamp(time: topic.created, origin: topic.creator)
        number = topic.generation
        creation = TopicEntry.Creation(
            stamp: stamp, kind: topic.kind, durability: topic.durability, owner: topic.owner, groups: topic.groups)
        initialSettings = topic.settings
    }

    fileprivate func definition(of name: TopicName) -> TopicDefinition? {
        guard let creation, let settings else { return nil }
        return TopicDefinition(
            name: name, generation: number, kind: creation.kind, durability: creation.durability,
            owner: creation.owner, groups: creation.groups, created: creation.stamp.time,
            creator: creation.stamp.origin, settings: settings)
    }

    /// The current settings; nil if this node does not have the record that created the topic.
    fileprivate var settings: TopicSettings? { change?.value ?? initialSettings }

    /// The change that set the current settings. Nil if the settings were never changed, or if this node does not have
    /// the record that created the topic.
    fileprivate var change: TopicEntry.Settings? {
        guard let creation else { return nil }
        return changes.first { $0.owner == nil || $0.owner == creation.owner }
    }

    var hasOwnersInChanges: Bool { changes.contains { $0.owner != nil } }

    fileprivate mutating func merge(_ other: Self) {
        if let new = other.creation, creation.map({ new.stamp < $0.stamp }) ?? true {
            (creation, initialSettings) = (new, other.initialSettings)
        }
        add(other.changes)
    }

    /// Records changes to the topic's settings. Each change can name the user who owned the topic at the time. For each
    /// owner, only the change with the highest revision is kept.
    mutating func add(_ others: [TopicEntry.Settings]) {
        var owners: Set<String?> = []
        changes = (changes + others).sorted { $0.precedes($1) }.filter { owners.insert($0.owner).inserted }
        if change != nil { initialSettings = nil }
    }
}

extension TopicEntry.Settings {
    /// Whether this change wins a conflict with `other`.
    ///
    /// The same change can arrive twice, once without its `owner` field, because older builds drop that field. The copy
    /// that has the field wins.
    fileprivate func precedes(_ other: Self) -> Bool {
        (revision, stamp, owner == nil ? 0 : 1) > (other.revision, other.stamp, other.owner == nil ? 0 : 1)
    }
}

/// The time and origin of a record. No two records have the same stamp.
package struct Stamp: Hashable, Comparable, Sendable {
    package let time: HybridTime
    package let origin: Origin

    package init(time: HybridTime, origin: Origin) {
        self.time = time
        self.origin = origin
    }

    /// A placeholder stamp for topic deletions in a snapshot. The real stamp of a deletion is not kept.
    package static let snapshotDeletion = Stamp(
        time: .zero, origin: Origin(node: NodeID(rawValue: 0), epoch: Epoch(rawValue: 0)))

    package static func < (left: Stamp, right: Stamp) -> Bool { (left.time, left.origin) < (right.time, right.origin) }
}
