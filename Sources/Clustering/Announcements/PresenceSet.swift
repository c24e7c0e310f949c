import DequeModule
import Model

/// The clients of one node that are present or typing.
struct PresenceSet {
    typealias Element = (key: PresenceKey, entry: PresenceEntry)

    /// The order of the scopes depends only on the order of the changes, which keeps simulations repeatable.
    private var scopes = CompactDictionary<PresenceScope, [String: PresenceEntry]>()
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

    /// The entries of the kinds that `isWanted` accepts. The sequence reads one scope at a time.
    func entries(ofKinds isWanted: @escaping (PresenceScope.Kind) -> Bool) -> some Sequence<Element> {
        let wanted = scopes.lazy.filter { isWanted($0.key.kind) }
        return wanted.flatMap { Self.sorted($0.value, of: $0.key) }
    }

    private static func sorted(_ entries: [String: PresenceEntry], of scope: PresenceScope) -> [Element] {
        let sorted = entries.sorted { $0.key < $1.key }
        return sorted.map { (key: PresenceKey(scope.kind, in: scope.topic, connection: $0.key), entry: $0.value) }
    }

    var scopeCount: Int { scopes.count }

    /// The sorted keys of a scope if it holds responders or group members; otherwise empty. A removal can lower the
    /// index of a scope, but never raises it.
    func receivers(inScopeAt index: Int) -> [PresenceKey] {
        let scope: PresenceScope = scopes.key(at: index)
        guard scope.kind.isReceiver else { return [] }
        return scopes[valueAt: index].keys.sorted().map { PresenceKey(scope.kind, in: scope.topic, connection: $0) }
    }

    /// The sorted keys of one of the set's topics; empty if the set is empty.
    var keysOfLastTopic: [PresenceKey] {
        guard !scopes.isEmpty else { return [] }
        let topic: TopicName = scopes.key(at: scopes.count - 1).topic
        var keys: [PresenceKey] = []
        for kind in PresenceScope.Kind.allCases {
            let connections: [String] = entries(of: PresenceScope(kind: kind, topic: topic)).keys.sorted()
            for connection in connections { keys.append(PresenceKey(kind, in: topic, connection: connection)) }
        }
        return keys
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
}

/// The presence set of this node's clients. Each change increments the set's version. The newest changes are kept, so
/// that a peer that is only slightly behind does not need the whole set.
struct LocalPresence {
    /// How many changes are kept. A peer that is further behind gets the whole set.
    static let keptChanges = 16_384
    /// How many bytes of states the kept changes may hold, beyond the size of the set itself. Without this limit, they
    /// could hold tens of MiB long after their clients have left.
    private static let keptStateBytes = 1 << 20
    /// The approximate size of an entry without its state, in bytes.
    private static let entryBytes = 128

    private(set) var set = PresenceSet()
    private(set) var version: UInt64 = 0
    private var changes: [PresenceChange] = []
    /// The size of the states in `set` and in `changes`, in bytes.
    private var stateBytes = (ofSet: 0, ofChanges: 0)

    /// Applies a presence change of one of this node's clients. Returns nil if the change has no effect.
    mutating func apply(_ change: PresenceChange) -> (what: PresenceEvent.What, entry: PresenceEntry)? {
        let replacedBytes = set[change.key]?.state.count ?? 0
        guard let result = set.apply(change) else { return nil }
        version += 1
        changes.append(change)
        stateBytes.ofSet += Self.stateSize(of: change) - replacedBytes
        stateBytes.ofChanges += Self.stateSize(of: change)
        dropOldChanges()
        return result
    }

    /// Drops the oldest changes, once there are twice as many as a limit allows.
    private mutating func dropOldChanges() {
        // A peer needs the changes that were made while it received the whole set. A larger set takes longer to send.
        let byteLimit = Self.keptStateBytes + stateBytes.ofSet + set.count * Self.entryBytes
        guard changes.count >= 2 * Self.keptChanges || stateBytes.ofChanges >= 2 * byteLimit else { return }
        var count = 0
        while changes.count - count > Self.keptChanges || stateBytes.ofChanges > byteLimit {
            stateBytes.ofChanges -= Self.stateSize(of: changes[count])
            count += 1
        }
        changes.removeFirst(count)
    }

    private static func stateSize(of change: PresenceChange) -> Int {
        if case .set(_, let entry) = change { entry.state.count } else { 0 }
    }

    /// The changes after a version; nil if some of them are no longer kept.
    func changes(after version: UInt64) -> ArraySlice<PresenceChange>? {
        let missing = Int(clamping: self.version - version)
        return missing <= changes.count ? changes.suffix(missing) : nil
    }
}

/// This node's copy of a peer's presence set.
///
/// The set can have hundreds of thousands of entries, so it is not replaced or dropped in one step. New entries are
/// applied as they arrive. Entries that the peer no longer has are marked as *stale*, and removed in rounds. Responders
/// and group members go first, as far as the search for them has come.
struct PeerPresence {
    /// The version of the peer's set that this node has. It is 0 until the first whole set has arrived.
    private(set) var version: UInt64 = 0
    private(set) var set = PresenceSet()
    /// The entries of `set` that wait for their removal.
    private var stale = PresenceSet()
    /// The rest of the topic whose stale entries are being removed.
    private var nextStale = Deque<PresenceKey>()
    /// How many scopes at the start of `stale` have not been searched for responders and group members yet.
    private var unsearchedScopes = 0
    /// The rest of the scope whose responders or group members are being removed.
    private var nextReceivers = Deque<PresenceKey>()
    /// While the peer sends its whole set, the entries of `set` that it has not repeated yet; otherwise nil.
    private var unrepeated: PresenceSet?
    /// Presence entries that arrived too early, keyed by topic name. Each one depends on a change to its topic that
    /// this node has not received yet. When the change arrives, the entry moves to `set`.
    private var held: [TopicName: [PresenceKey: PresenceEntry]] = [:]
    private var heldCount = 0
    /// The topic names in `held`, keyed by their fingerprints.
    private var heldNames: [TopicFingerprint: TopicName] = [:]

    /// The maximum number of presence entries in `set`. The same limit applies to `held`, which stores the entries that
    /// arrived too early. If the peer sends more entries, this node ignores them.
    ///
    /// Stale and unrepeated entries must not keep out the new ones, so up to this many of them do not count.
    static let entryLimit = 524_288
    private static let searchedScopesPerRound = 65_536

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
        let oldCount: Int = min(unrepeated?.count ?? stale.count, Self.entryLimit)
        if case .set(let key, _) = change, set.count - oldCount >= Self.entryLimit, set[key] == nil { return nil }
        return set.apply(change)
    }

    /// Handles one part of the peer's whole set, and returns the changes that the caller must apply.
    mutating func merge(
        _ entries: [PresenceSet.Element], version: UInt64, isFirst: Bool, isLast: Bool
    ) -> [PresenceChange] {
        if isFirst {
            unrepeated = set
            discardAllHeld()
        }
        guard unrepeated != nil else { return [] }
        var (counts, others): ([PresenceChange], [PresenceChange]) = ([], [])
        for (key, entry) in entries {
            // A stale entry stays marked until the caller replaces it.
            if stale[key] == nil { _ = unrepeated?.apply(.remove(key)) }
            guard set[key] != entry || stale[key] != nil else { continue }
            let change = PresenceChange.set(key, entry)
            if key.scope.kind == .subscribers { counts.append(change) } else { others.append(change) }
        }
        if isLast, let rest = unrepeated {
            markStale(rest)
            self.version = version
        }
        // Subscriber counts come first, so that a topic is reported as occupied before its members join.
        return counts + others
    }

    // MARK: Stale entries

    var hasStale: Bool { stale.count > 0 }

    /// Whether nothing is left of the peer's announcements.
    var isGone: Bool { version == 0 && set.count == 0 && !hasStale && unrepeated == nil }

    /// Marks all entries as stale, and ignores changes until the peer sends its whole set again.
    mutating func drop() {
        version = 0
        markStale(set)
        discardAllHeld()
    }

    private mutating func markStale(_ entries: PresenceSet) {
        (stale, nextStale, unrepeated) = (entries, [], nil)
        (unsearchedScopes, nextReceivers) = (entries.scopeCount, [])
    }

    /// Unmarks up to `count` stale entries, and returns their sorted keys. The caller must remove the entries.
    mutating func unmarkStale(count: Int) -> [PresenceKey] {
        var keys: [PresenceKey] = []
        while keys.count < count, hasStale {
            if nextStale.isEmpty { nextStale = Deque(stale.keysOfLastTopic) }
            if let key = nextStale.popFirst(), unmarkIfStale(key) { keys.append(key) }
        }
        if !hasStale { nextStale = [] }
        return keys.sorted()
    }

    /// Like ``unmarkStale(count:)``, for the stale entries that the nodes route messages to.
    mutating func unmarkStaleReceivers(count: Int) -> [PresenceKey] {
        var keys: [PresenceKey] = []
        var budget = Self.searchedScopesPerRound
        while keys.count < count {
            if let key = nextReceivers.popFirst() {
                if unmarkIfStale(key) { keys.append(key) }
                continue
            }
            unsearchedScopes = min(unsearchedScopes, stale.scopeCount)
            guard unsearchedScopes > 0, budget > 0 else { break }
            unsearchedScopes -= 1
            budget -= 1
            nextReceivers = Deque(stale.receivers(inScopeAt: unsearchedScopes))
        }
        if nextReceivers.isEmpty { nextReceivers = [] }
        return keys.sorted()
    }

    /// Returns whether an entry was stale. If so, the caller must remove it.
    mutating func unmarkIfStale(_ key: PresenceKey) -> Bool {
        guard hasStale, stale.apply(.remove(key)) != nil else { return false }
        _ = unrepeated?.apply(.remove(key))
        return true
    }

    // MARK: Entries that wait for a change to a topic

    var isHolding: Bool { heldCount > 0 }

    mutating func hold(_ entry: PresenceEntry, for key: PresenceKey) {
        guard heldCount < Self.entryLimit else { return }
        let name = key.scope.topic.governingTopic
        if held[name] == nil { heldNames[TopicFingerprint(name)] = name }
        if held[name, default: [:]].updateValue(entry, forKey: key) == nil { heldCount += 1 }
    }

    private mutating func discardAllHeld() { (held, heldCount, heldNames) = ([:], 0, [:]) }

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

extension PresenceScope.Kind {
    /// Whether the nodes send requests or the messages of a group to the entries of this kind.
    fileprivate var isReceiver: Bool {
        switch self {
        case .responder, .groupMember, .sharingConsumer: true
        case .member, .typing, .subscribers: false
        }
    }
}
