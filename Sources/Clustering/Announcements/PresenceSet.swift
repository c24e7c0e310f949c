import Model

/// The clients of one node that are present or typing.
struct PresenceSet: Equatable {
    private var scopes: [PresenceScope: [String: PresenceEntry]] = [:]
    private(set) var count = 0

    /// Applies a change. Returns its effect and the affected entry; nil if nothing changed.
    mutating func apply(_ change: PresenceChange) -> (what: PresenceEvent.What, entry: PresenceEntry)? {
        let key = change.key
        switch change {
        case .set(_, let entry):
            let replaced = scopes[key.scope, default: [:]].updateValue(entry, forKey: key.connection)
            if replaced == nil { count += 1 }
            return replaced == entry ? nil : (replaced == nil ? .joined : .updated, entry)
        case .remove:
            guard let removed = scopes[key.scope]?.removeValue(forKey: key.connection) else { return nil }
            scopes[key.scope]?.shrinkIfSparse()
            if scopes[key.scope]?.isEmpty == true { scopes[key.scope] = nil }
            count -= 1
            return (.left, removed)
        }
    }

    func entries(of scope: PresenceScope) -> [String: PresenceEntry] { scopes[scope] ?? [:] }

    func count(of scope: PresenceScope) -> Int {
        guard scope.kind == .subscribers else { return scopes[scope]?.count ?? 0 }
        return entries(of: scope).values.reduce(0) { $0 + $1.subscribers }
    }

    subscript(key: PresenceKey) -> PresenceEntry? { scopes[key.scope]?[key.connection] }

    /// All entries, sorted by key.
    var sorted: [(key: PresenceKey, entry: PresenceEntry)] {
        let all: [(key: PresenceKey, entry: PresenceEntry)] = scopes.flatMap { scope, entries in
            entries.map { (PresenceKey(scope.kind, in: scope.topic, connection: $0.key), $0.value) }
        }
        return all.sorted(by: { $0.key < $1.key })
    }

    /// Returns the changes that remove the members and typing users of a topic.
    ///
    /// A topic gets a higher generation number each time it is deleted and created again. Entries from a generation
    /// above `generation` are kept, and so are entries without a generation.
    func removals(in name: TopicName, through generation: UInt32) -> [PresenceChange] {
        [PresenceScope.Kind.member, .typing].flatMap { kind -> [PresenceChange] in
            let old = entries(of: PresenceScope(kind: kind, topic: name)).filter { _, entry in
                entry.generation.map { $0 <= generation } ?? false
            }
            return old.keys.sorted().map { .remove(PresenceKey(kind, in: name, connection: $0)) }
        }
    }

    /// The changes that turn this set into another one.
    func changes(to other: PresenceSet) -> [PresenceChange] {
        let gone = sorted.filter { other[$0.key] == nil }.map { PresenceChange.remove($0.key) }
        let changed = other.sorted.filter { self[$0.key] != $0.entry }.map { PresenceChange.set($0.key, $0.entry) }
        // Subscriber counts come first, so that a topic is reported as occupied before its members join.
        let counts = changed.filter { $0.key.scope.kind == .subscribers }
        return gone + counts + changed.filter { $0.key.scope.kind != .subscribers }
    }
}

/// The presence set of this node's clients. Each change increments the set's version. The newest changes are kept, so
/// that a peer that is only slightly behind does not need the whole set.
struct LocalPresence {
    /// How many changes are kept. A peer that is further behind gets the whole set.
    static let keptChanges = 16_384

    private(set) var set = PresenceSet()
    private(set) var version: UInt64 = 0
    private var changes: [PresenceChange] = []

    /// Applies a presence change of one of this node's clients. Returns nil if the change has no effect.
    mutating func apply(_ change: PresenceChange) -> (what: PresenceEvent.What, entry: PresenceEntry)? {
        guard let result = set.apply(change) else { return nil }
        version += 1
        changes.append(change)
        if changes.count >= Self.keptChanges * 2 { changes.removeFirst(changes.count - Self.keptChanges) }
        return result
    }

    /// The changes after a version; nil if some of them are no longer kept.
    func changes(after version: UInt64) -> ArraySlice<PresenceChange>? {
        let missing = Int(clamping: self.version - version)
        return missing <= changes.count ? changes.suffix(missing) : nil
    }
}

/// This node's copy of a peer's presence set.
struct PeerPresence {
    /// The version of the peer's set that this node has. It is 0 until the first whole set has arrived.
    private(set) var version: UInt64 = 0
    private(set) var set = PresenceSet()
    /// The parts received so far during a transfer of the whole set.
    private var coming: PresenceSet?
    /// Presence entries that arrived too early, keyed by topic name. Each one depends on a change to its topic that
    /// this node has not received yet. When the change arrives, the entry moves to `set`.
    private var held: [TopicName: [PresenceKey: PresenceEntry]] = [:]
    private var heldCount = 0
    /// The topic names in `held`, keyed by their fingerprints.
    private var heldNames: [TopicFingerprint: TopicName] = [:]

    /// The maximum number of presence entries in `set`. The same limit applies to `held`, which stores the entries that
    /// arrived too early. If the peer sends more entries, this node ignores them.
    static let entryLimit = 524_288

    /// Checks that `changes` can be applied: this copy of the peer's presence set must be at version `base`. If so,
    /// advances `version` by one for each change, and returns the changes. The caller must then apply them. Otherwise
    /// returns nil.
    mutating func apply(_ changes: [PresenceChange], base: UInt64) -> [PresenceChange]? {
        guard version > 0, base == version else { return nil }
        version += UInt64(changes.count)
        return changes
    }

    /// Applies one change. Returns nil if nothing changed.
    mutating func applyWithinLimit(_ change: PresenceChange) -> (what: PresenceEvent.What, entry: PresenceEntry)? {
        if case .set(let key, _) = change, set.count >= Self.entryLimit, set[key] == nil { return nil }
        return set.apply(change)
    }

    /// Handles one part of a node's full list of entries. After the last part, returns the changes that the caller must
    /// apply.
    mutating func merge(
        _ entries: [(key: PresenceKey, entry: PresenceEntry)], version: UInt64, isFirst: Bool, isLast: Bool
    ) -> [PresenceChange] {
        if isFirst { coming = PresenceSet() }
        guard coming != nil else { return [] }
        for (key, entry) in entries where coming!.count < Self.entryLimit { _ = coming!.apply(.set(key, entry)) }
        guard isLast, let whole = coming else { return [] }
        coming = nil
        self.version = version
        (held, heldCount, heldNames) = ([:], 0, [:])
        return set.changes(to: whole)
    }

    // MARK: Entries that wait for a change to a topic

    var isHolding: Bool { heldCount > 0 }

    mutating func hold(_ entry: PresenceEntry, for key: PresenceKey) {
        guard heldCount < Self.entryLimit else { return }
        let name = key.scope.topic.governingTopic
        if held[name] == nil { heldNames[TopicFingerprint(name)] = name }
        if held[name, default: [:]].updateValue(entry, forKey: key) == nil { heldCount += 1 }
    }

    mutating func discardHeld(_ key: PresenceKey) {
        guard isHolding else { return }
        let name = key.scope.topic.governingTopic
        guard held[name]?.removeValue(forKey: key) != nil else { return }
        held[name]?.shrinkIfSparse()
        heldCount -= 1
        guard held[name]?.isEmpty == true, let index = held.index(forKey: name) else { return }
        // Compute the fingerprint from the stored key, not from `name`. Swift can treat two strings as equal although
        // their bytes differ, and such strings have different fingerprints.
        heldNames[TopicFingerprint(held.remove(at: index).key)] = nil
    }

    /// Finds a topic's name by its fingerprint (hash). Searches only the topics whose presence entries are being held
    /// back.
    func heldName(_ fingerprint: TopicFingerprint) -> TopicName? { heldNames[fingerprint] }

    /// The held entries of a topic and of its dead-letter topic.
    func heldEntries(governedBy name: TopicName) -> [PresenceKey: PresenceEntry] { held[name] ?? [:] }
}
