/// Everything known about one topic name. Merging two entries is commutative, associative and idempotent, so all nodes
/// reach the same state.
///
/// A topic that is deleted and then created again gets a new generation number. Deleting a generation also deletes all
/// earlier ones, and so does creating one. So the current generation never decreases, in whatever order the records
/// arrive. (A spare ``DeadLetterGeneration`` is the exception.) Conflicts are resolved as follows:
/// - If two nodes create the topic concurrently, the creation with the lowest (time, origin) wins. It determines the
///   owner, kind, durability and initial settings.
/// - If two nodes change the settings concurrently, the change with the highest (revision, time, origin) wins.
/// - Each change of settings records who owned the topic. The change is ignored if the winning creation has a different
///   owner.
package struct TopicEntry: Equatable, Sendable {
    private var storage: Storage

    /// The contents of the entry. To save memory, each case takes up only one pointer.
    private enum Storage: Equatable {
        /// The usual case: nobody has changed the topic since it was created, and all earlier topics with this name are
        /// deleted. Storing the topic's definition is then enough.
        case unchanged(TopicDefinition)
        /// Like `unchanged`, but the settings come from a change, and no conflicting change is known. `namesOwner` says
        /// whether that change has a ``Settings/owner``. This case takes 64 bytes, and `general` about 400.
        indirect case changed(TopicDefinition, revision: UInt64, Stamp, namesOwner: Bool)
        indirect case general(TopicName, ended: UInt32, [Generation], live: TopicDefinition?)
    }

    /// What is known about one generation.
    package struct Generation: Equatable, Sendable {
        package let number: UInt32
        package var creation: Creation?
        /// The settings with which the topic was created. Nil if this node has not seen the record that created the
        /// topic, or if the settings have been replaced since.
        var initialSettings: TopicSettings?
        /// Changes to the topic's settings, newest first. Each change records who owned the topic at the time. The list
        /// keeps only the newest change for each owner.
        ///
        /// If two users create the topic at the same time, the nodes briefly disagree about the owner. Only the change
        /// that was made under the current owner takes effect. The others are kept because the owner can still change:
        /// this node may yet learn that another user created the topic first.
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

    /// A topic's settings. If several nodes change them concurrently, the change with the highest `revision` wins. If
    /// the revisions are equal, the later `stamp` wins.
    package struct Settings: Equatable, Sendable {
        package let revision: UInt64
        package let stamp: Stamp
        package let value: TopicSettings
        /// The topic's owner at the time of this settings change. The change applies only if this user is still the
        /// owner. If nil, the change applies regardless of the owner.
        package let owner: String?
    }

    package init(name: TopicName, ended: UInt32 = 0) { self.init(name: name, ended: ended, generations: []) }

    init(name: TopicName, ended: UInt32, generations: [Generation]) {
        var (ended, generations) = (ended, generations)
        // A spare number can belong to an older source topic than a lower number, so it proves nothing.
        let newest = generations.lastIndex { $0.creation != nil && !DeadLetterGeneration.isSpare($0.number, of: name) }
        if let newest, generations[newest].number - 1 > ended {
            ended = generations[newest].number - 1
            generations.removeFirst(newest)
        }
        let live = generations.first { $0.creation != nil && $0.settings != nil }?.definition(of: name)
        if let live, live.generation - 1 == ended {
            let compact = TopicEntry(live, lastChange: generations[0].change)
            if compact.generations == generations {
                storage = compact.storage
                return
            }
        }
        storage = .general(name, ended: ended, generations, live: live)
    }

    /// Creates a compact entry, which knows only the current topic and the change that its settings come from.
    private init(_ live: TopicDefinition, lastChange: Settings?) {
        if let change = lastChange {
            storage = .changed(live, revision: change.revision, change.stamp, namesOwner: change.owner != nil)
        } else {
            storage = .unchanged(live)
        }
    }

    package var name: TopicName {
        switch storage {
        case .unchanged(let live), .changed(let live, _, _, _): live.name
        case .general(let name, _, _, _): name
        }
    }

    /// The newest generation of the topic that has been deleted; 0 if there is none. A topic gets a new generation each
    /// time it is created.
    package var ended: UInt32 {
        switch storage {
        case .unchanged(let live), .changed(let live, _, _, _): live.generation - 1
        case .general(_, let ended, _, _): ended
        }
    }

    /// The known generations after `ended`, ascending.
    package var generations: [Generation] {
        switch storage {
        case .unchanged(let live), .changed(let live, _, _, _): [Generation(of: live, lastChange: lastChange)]
        case .general(_, _, let generations, _): generations
        }
    }

    /// The definition of the current generation; nil if the topic does not exist.
    package var live: TopicDefinition? {
        switch storage {
        case .unchanged(let live), .changed(let live, _, _, _): live
        case .general(_, _, _, let live): live
        }
    }

    /// Whether all known generations are deleted.
    var isDeleted: Bool { live == nil && generations.isEmpty }

    /// Returns the changes from which another node can rebuild this entry. They are sent in a snapshot.
    ///
    /// Each change keeps its original stamp (time and origin). A deletion gets a placeholder stamp instead.
    package var snapshotChanges: [(change: TopicChange, stamp: Stamp)] {
        var changes: [(change: TopicChange, stamp: Stamp)] = []
        if ended > 0 {
            changes.append((.destroyed(name, generation: ended), .snapshotDeletion))
        }
        for generation in generations {
            if let creation = generation.creation {
                // Use the topic's current settings, because this node may no longer have the original ones. Do not use
                // the default settings: the receiving node would treat a private topic as public until the real
                // settings arrive.
                let settings = generation.settings
                changes.append(
                    (
                        .created(
                            name, generation: generation.number, kind: creation.kind, durability: creation.durability,
                            owner: creation.owner, groups: creation.groups, settings: settings ?? TopicSettings()),
                        creation.stamp
                    ))
            }
            // Send the newest change of the settings first. The receiving node then ignores the older changes, so it
            // never uses outdated settings, not even briefly.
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

    /// The generation number to use when the topic is next created. The highest number is `UInt32.max`. Once that
    /// generation is deleted, the topic cannot be created again.
    package var nextGeneration: UInt32 { ended.addingWithSaturation(1) }

    /// The revision of the current settings; 0 if there are none.
    package var revision: UInt64 { lastChange?.revision ?? 0 }

    /// The change that set the current settings; nil if the topic does not exist or still has its initial settings.
    package var lastChange: Settings? {
        switch storage {
        case .unchanged: nil
        case .changed(let live, let revision, let stamp, let namesOwner):
            Settings(revision: revision, stamp: stamp, value: live.settings, owner: namesOwner ? live.owner : nil)
        case .general(_, _, let generations, _): generations.first { $0.creation != nil }?.change
        }
    }

    /// Whether this entry contains a change of settings whose `owner` is not nil. Older builds cannot read such an
    /// entry.
    package var hasOwnersInChanges: Bool {
        switch storage {
        case .unchanged: false
        case .changed(_, _, _, let namesOwner): namesOwner
        case .general(_, _, let generations, _): generations.contains { $0.hasOwnersInChanges }
        }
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

    /// Stores `definition` in place of the entry's current definition, if the two are equal. The caller and the entry
    /// then share one object, which saves memory.
    mutating func share(_ definition: TopicDefinition) {
        guard definition == live else { return }
        switch storage {
        case .unchanged, .changed: self = TopicEntry(definition, lastChange: lastChange)
        case .general: storage = .general(name, ended: ended, generations, live: definition)
        }
    }

    /// Marks the topic's generation `number`, and all earlier generations, as deleted. A topic gets a new generation
    /// each time it is created.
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
    /// Creates the `Generation` value from a topic's definition and the change that its settings come from, if any.
    fileprivate init(of topic: TopicDefinition, lastChange: TopicEntry.Settings?) {
        let stamp = Stamp(time: topic.created, origin: topic.creator)
        number = topic.generation
        creation = TopicEntry.Creation(
            stamp: stamp, kind: topic.kind, durability: topic.durability, owner: topic.owner, groups: topic.groups)
        if let lastChange { changes = [lastChange] } else { initialSettings = topic.settings }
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

    /// The update that the topic's current settings come from. Nil if the topic still has its initial settings, or if
    /// this node does not have the record that created the topic.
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

    /// Merges `others` into `changes`, the stored changes to the topic's settings. If several changes have the same
    /// `owner` (which may be nil), keeps only the one with the highest revision.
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

    /// A snapshot does not store when or where a topic was deleted. So every deletion in a snapshot gets this
    /// placeholder stamp.
    package static let snapshotDeletion = Stamp(
        time: .zero, origin: Origin(node: NodeID(rawValue: 0), epoch: Epoch(rawValue: 0)))

    package static func < (left: Stamp, right: Stamp) -> Bool { (left.time, left.origin) < (right.time, right.origin) }
}
