/// Everything known about one topic name. Merging is commutative, associative and idempotent, so all nodes reach the
/// same state.
///
/// Deleting a generation also deletes all earlier ones. Within a generation, the creation with the earliest (time,
/// origin) determines owner, kind and durability. The settings with the highest (revision, time, origin) win.
package struct TopicEntry: Equatable, Sendable {
    package let name: TopicName
    /// The highest deleted generation; 0 for none.
    package private(set) var ended: UInt32
    /// The known generations after `ended`, ascending.
    package private(set) var generations: [Generation]

    /// What is known about one generation.
    package struct Generation: Equatable, Sendable {
        package let number: UInt32
        package var creation: Creation?
        package var settings: Settings?
    }

    /// The properties that are fixed when the topic is created.
    package struct Creation: Equatable, Sendable {
        package let stamp: Stamp
        package let kind: TopicDefinition.Kind
        package let durability: TopicDefinition.Durability
        package let owner: String
        package let groups: [String]
    }

    /// Settings, with the revision and stamp that decide which ones win.
    package struct Settings: Equatable, Sendable {
        package let revision: UInt64
        package let stamp: Stamp
        package let value: TopicSettings
    }

    package init(name: TopicName, ended: UInt32 = 0) {
        self.name = name
        self.ended = ended
        generations = []
    }

    /// The definition of the current generation; nil if the topic does not exist.
    package var live: TopicDefinition? {
        for generation in generations {
            guard let creation = generation.creation, let settings = generation.settings else { continue }
            return TopicDefinition(
                name: name, generation: generation.number, kind: creation.kind, durability: creation.durability,
                owner: creation.owner, groups: creation.groups, created: creation.stamp.time,
                creator: creation.stamp.origin, settings: settings.value)
        }
        return nil
    }

    /// Whether any generation limits its retention.
    package var hasRetention: Bool { generations.contains { $0.settings?.value.retention ?? .unlimited != .unlimited } }

    /// The changes that recreate this entry, each with its original stamp. A snapshot sends them.
    package var retold: [(change: TopicChange, stamp: Stamp)] {
        var changes: [(change: TopicChange, stamp: Stamp)] = []
        if ended > 0 {
            changes.append((.destroyed(name, generation: ended), .retold))
        }
        for generation in generations {
            if let creation = generation.creation {
                let settings = generation.settings.flatMap { $0.stamp == creation.stamp ? $0.value : nil }
                changes.append(
                    (
                        .created(
                            name, generation: generation.number, kind: creation.kind, durability: creation.durability,
                            owner: creation.owner, groups: creation.groups, settings: settings ?? TopicSettings()),
                        creation.stamp
                    ))
            }
            if let settings = generation.settings, settings.stamp != generation.creation?.stamp {
                changes.append(
                    (
                        .changed(
                            name, generation: generation.number, revision: settings.revision, settings: settings.value),
                        settings.stamp
                    ))
            }
        }
        return changes
    }

    /// The generation to use when the topic is next created. It saturates at `UInt32.max`: once that generation is
    /// deleted, the topic cannot be created again.
    package var nextGeneration: UInt32 { ended.addingWithSaturation(1) }

    /// The revision of the current settings; 0 if there are none.
    package var revision: UInt64 { generations.first { $0.creation != nil }?.settings?.revision ?? 0 }

    package mutating func merge(_ change: TopicChange, stamp: Stamp) {
        switch change {
        case .created(_, let number, let kind, let durability, let owner, let groups, let settings):
            merge(
                Generation(
                    number: number,
                    creation: Creation(stamp: stamp, kind: kind, durability: durability, owner: owner, groups: groups),
                    settings: Settings(revision: 0, stamp: stamp, value: settings)))
        case .changed(_, let number, let revision, let settings):
            merge(
                Generation(
                    number: number, creation: nil, settings: Settings(revision: revision, stamp: stamp, value: settings)
                ))
        case .destroyed(_, let number): end(number)
        }
    }

    package mutating func merge(_ other: TopicEntry) {
        end(other.ended)
        for generation in other.generations { merge(generation) }
    }

    /// Sets the state that was read from a checkpoint.
    mutating func restore(ended: UInt32, generations: [Generation]) {
        self.ended = ended
        self.generations = generations
    }

    /// Deletes a generation and all earlier ones.
    mutating func end(_ number: UInt32) {
        ended = max(ended, number)
        generations.removeAll { $0.number <= ended }
    }

    private mutating func merge(_ other: Generation) {
        guard other.number > ended else { return }
        guard let index = generations.firstIndex(where: { $0.number >= other.number }) else {
            generations.append(other)
            return
        }
        guard generations[index].number == other.number else {
            generations.insert(other, at: index)
            return
        }
        if let creation = other.creation, generations[index].creation.map({ creation.stamp < $0.stamp }) ?? true {
            generations[index].creation = creation
        }
        if let settings = other.settings,
            generations[index].settings.map({ ($0.revision, $0.stamp) < (settings.revision, settings.stamp) }) ?? true
        {
            generations[index].settings = settings
        }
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

    /// The stamp of deletions in a snapshot. Their original stamps are not kept.
    package static let retold = Stamp(
        time: .zero, origin: Origin(node: NodeID(rawValue: 0), epoch: Epoch(rawValue: 0)))

    package static func < (left: Stamp, right: Stamp) -> Bool { (left.time, left.origin) < (right.time, right.origin) }
}
