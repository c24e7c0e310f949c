import Model

/// Tracks which clients are present or typing in each topic. Each node announces its own clients. This node keeps a
/// peer's announcements as long as it considers the peer alive.
///
/// Announcements travel separately from topic changes, and can overtake them. Suppose that a topic is made private, and
/// then a client joins it. A peer that hears about the client first would still treat the topic as public, and could
/// reveal who is in it. To prevent this, the sender includes the ``TopicVersion`` that it knows when it announces a
/// client. The receiver holds the announcement back until it knows that version too.
///
/// Deleting a topic removes its announcements.
package struct PresenceAnnouncements {
    /// Returns the registry's entry for a topic name; nil if no topic has had this name.
    package typealias TopicLookup = (TopicName) -> TopicEntry?

    private let node: NodeID
    private var local = LocalPresence()
    private var peers: [NodeID: PeerPresence] = [:]
    /// The peers whose copies may still have stale entries.
    private var stalePeers: Set<NodeID> = []
    private var users = UserCounts()
    /// The presence changes that some reachable node has not received yet, and the event loop that waits for each.
    private var unconfirmed = PendingConfirmations()
    /// How many held entries were checked since the last call of ``advance(topics:)``.
    private var checkedCount = 0
    /// The changed topics whose held entries ``advance(topics:)`` must check.
    private var postponed: Set<TopicName> = []

    /// After this many checks of held entries, further checks wait for ``advance(topics:)``. Otherwise a burst of
    /// changes to a topic would check every entry once for each change.
    private static let checkLimit = 1_024
    /// How many stale entries of a peer are removed in one step.
    package static let removalsPerRound = 2_048
    /// How many stale responders and group members are removed in one step. They go first and faster than other
    /// entries, because the event loops keep sending them messages until then.
    package static let receiversPerRound = 8_192

    /// - Parameter node: this node.
    package init(node: NodeID) { self.node = node }

    // MARK: This node's clients

    /// A counter that increases whenever the presence of this node's clients changes.
    package var version: UInt64 { local.version }

    /// Updates the presence set when this node's clients join, leave or change their state.
    package mutating func announce(_ changes: [PresenceChange], topics: TopicLookup) -> [PresenceShift] {
        changes.compactMap { announced in
            let change = announced.withTopicVersion(topics)
            let previous = local.set[change.key]
            guard let (what, entry) = local.apply(change) else { return nil }
            return shift(what, change.key, entry, replacing: previous, of: node)
        }
    }

    /// Returns the changes that bring a peer's copy of this node's presence set up to date. Returns nil if the peer
    /// needs the whole set, because it has no copy or because this node no longer has all of those changes.
    ///
    /// - Parameters:
    ///   - told: the version of the peer's copy.
    ///   - wireVersion: the version of the wire format that the peer supports.
    package func changes(after told: UInt64, in wireVersion: UInt8) -> [LaneItem]? {
        guard told > 0, let changes = local.changes(after: told) else { return nil }
        var base = told
        let readable: [PresenceChange] = changes.map { $0.readable(in: wireVersion) }
        return ListParts(readable, limit: LaneItem.partBytes, size: { $0.wireSize }).map { part -> LaneItem in
            defer { base += UInt64(part.elements.count) }
            return .presence(base: base, part.elements)
        }
    }

    /// Returns the items that carry this node's whole presence set, as it is now. They are created on demand.
    ///
    /// - Parameter wireVersion: the version of the wire format that the peer supports.
    package func wholeSet(in wireVersion: UInt8) -> some Sequence<LaneItem> {
        let (set, version) = (local.set, local.version)
        // Subscriber counts come first, so that a topic is reported as occupied before its members join.
        let passes = [true, false].map { (wantsCounts: Bool) in
            set.entries(ofKinds: { ($0 == .subscribers) == wantsCounts && $0.needs <= wireVersion })
        }
        let parts = ListParts(passes.joined(), limit: LaneItem.partBytes) { $0.key.wireSize + $0.entry.wireSize }
        return parts.lazy.map {
            LaneItem.presenceSet(version: version, isFirst: $0.isFirst, isLast: $0.isLast, $0.elements)
        }
    }

    /// Registers an event loop that wants to be notified when every reachable member has received all presence changes
    /// so far.
    package mutating func awaitConfirmation(loop: Int, id: UInt64) {
        unconfirmed.append(loop: loop, id: id, version: local.version)
    }

    /// Whether an event loop is waiting to hear that all reachable members have received its presence changes.
    package var hasUnconfirmed: Bool { !unconfirmed.isEmpty }

    /// Removes and returns the event loops that were waiting for presence changes to reach the other nodes.
    ///
    /// - Parameter version: the version of this node's presence set that every reachable member has received. Loops
    ///   that need a later version keep waiting.
    package mutating func removeConfirmed(through version: UInt64) -> [(loop: Int, id: UInt64)] {
        unconfirmed.remove(through: version)
    }

    // MARK: Peers' clients

    /// The version of a peer's announcements that this node has; 0 for none.
    package func version(of peer: NodeID) -> UInt64 { peers[peer]?.version ?? 0 }

    /// Applies the presence changes that a peer made after version `base` of its presence set. If this node's copy of
    /// the set is at any other version, ignores the changes.
    package mutating func merge(
        _ changes: [PresenceChange], base: UInt64, from peer: NodeID, topics: TopicLookup
    ) -> [PresenceShift] {
        guard let following = peers[peer]?.apply(changes, base: base) else { return [] }
        return applyOrHold(following, of: peer, topics: topics)
    }

    /// Handles one part of a peer's presence set, when the peer sends the whole set in several parts. After the last
    /// part, the entries that the peer has not repeated are removed, in the same way as by ``drop(_:)``.
    package mutating func merge(
        _ entries: [(key: PresenceKey, entry: PresenceEntry)], version: UInt64, isFirst: Bool, isLast: Bool,
        from peer: NodeID, topics: TopicLookup
    ) -> [PresenceShift] {
        let changes = peers[peer, default: PeerPresence()]
            .merge(entries, version: version, isFirst: isFirst, isLast: isLast)
        let shifts = applyOrHold(changes, of: peer, topics: topics)
        return isLast ? shifts + removeStale(of: peer) : shifts
    }

    /// Starts to remove all clients of a peer, because the peer is dead or has restarted. If there are many,
    /// ``removeStale()`` removes the rest.
    package mutating func drop(_ peer: NodeID) -> [PresenceShift] {
        peers[peer]?.drop()
        return removeStale(of: peer)
    }

    /// Whether ``removeStale()`` has work to do.
    package var hasStale: Bool { !stalePeers.isEmpty }

    /// Removes the next entries that peers no longer have.
    package mutating func removeStale() -> [PresenceShift] {
        var shifts: [PresenceShift] = []
        for peer in stalePeers.sorted() { shifts += removeStale(of: peer) }
        return shifts
    }

    private mutating func removeStale(of peer: NodeID) -> [PresenceShift] {
        guard var keys = peers[peer]?.unmarkStaleReceivers(count: Self.receiversPerRound) else { return [] }
        if keys.count < Self.receiversPerRound { keys += peers[peer]?.unmarkStale(count: Self.removalsPerRound) ?? [] }
        // Remove the clients one by one, so that each reported change has the correct remaining count.
        let shifts = apply(keys.map { PresenceChange.remove($0) }, of: peer)
        if peers[peer]?.hasStale == true { stalePeers.insert(peer) } else { stalePeers.remove(peer) }
        if peers[peer]?.isGone == true { peers[peer] = nil }
        return shifts
    }

    private mutating func applyOrHold(
        _ changes: [PresenceChange], of peer: NodeID, topics: TopicLookup
    ) -> [PresenceShift] {
        var shifts: [PresenceShift] = []
        for change in changes {
            // Discard any older entry for this key that is still waiting to be applied.
            peers[peer]?.discardHeld(change.key)
            // The client of a stale entry has left, even if a new one has the same key.
            if peers[peer]?.unmarkIfStale(change.key) == true { shifts += apply([.remove(change.key)], of: peer) }
            switch change.standing(topics) {
            case .current: shifts += apply([change], of: peer)
            case .obsolete: shifts += apply([.remove(change.key)], of: peer)
            case .early(let entry): peers[peer]?.hold(entry, for: change.key)
            }
        }
        return shifts
    }

    private mutating func apply(_ changes: [PresenceChange], of peer: NodeID) -> [PresenceShift] {
        changes.compactMap { change in
            let previous = peers[peer]?.set[change.key]
            guard let (what, entry) = peers[peer]?.applyWithinLimit(change) else { return nil }
            return shift(what, change.key, entry, replacing: previous, of: peer)
        }
    }

    private mutating func shift(
        _ what: PresenceEvent.What, _ key: PresenceKey, _ entry: PresenceEntry, replacing previous: PresenceEntry?,
        of node: NodeID
    ) -> PresenceShift? {
        if what == .updated, key.scope.kind.isShownToReaders, previous?.looksLike(entry) == true { return nil }
        var shift = PresenceShift(what: what, key: key, entry: entry, node: node, count: count(of: key.scope))
        guard key.scope.kind == .member else { return shift }
        // Add the new entry before removing the old one. Otherwise, the user could briefly have no entries, and would
        // be reported as having left.
        if what != .left { shift.isNewUser = users.add(entry.user, to: key.scope.topic) }
        if let user = previous?.user, users.remove(user, from: key.scope.topic) { shift.departedUser = user }
        return shift
    }

    // MARK: Changes to topics

    /// Updates presence after a record has created, changed or deleted a topic.
    ///
    /// If the topic was deleted, removes its presence entries. Also applies any entries that were held back because
    /// they arrived before this record.
    package mutating func registryChanged(by item: Sequenced, topics: TopicLookup) -> [PresenceShift] {
        var shifts: [PresenceShift] = []
        var name = item.transition?.name
        if let before = item.transition?.before, before.generation != item.transition?.after?.generation {
            shifts = removeEntries(of: before.name, through: topics(before.name)?.ended ?? 0, topics: topics)
        }
        // Take the topic's name from the record's body, because `transition` is nil if the record changes no settings.
        // Even then, some presence entries may have been held back until this record arrived.
        if case .topic(let change) = item.record.body { name = change.name }
        // After a purge, the record of a topic's deletion may contain only a hash of the topic's name. To recover the
        // name, search the presence entries that are being held back.
        if name == nil, case .purge(.forgotten(let fingerprint, _)) = item.record.body {
            name = peers.values.compactMap { $0.heldName(fingerprint) }.first
        }
        guard let name, peers.values.contains(where: { $0.isHolding }) else { return shifts }
        for changed in name.deadLetterSource == nil ? [name] : [name, name.governingTopic] {
            let heldCount: Int = peers.values.reduce(0) { $0 + $1.heldEntries(governedBy: changed).count }
            guard heldCount > 0 else { continue }
            if checkedCount < Self.checkLimit {
                checkedCount += heldCount
                shifts += releaseHeld(governedBy: changed, topics: topics)
            } else {
                postponed.insert(changed)
            }
        }
        return shifts
    }

    /// Makes the checks that ``registryChanged(by:topics:)`` has postponed. Call it periodically.
    package mutating func advance(topics: TopicLookup) -> [PresenceShift] {
        let names = postponed.sorted()
        (postponed, checkedCount) = ([], 0)
        var shifts: [PresenceShift] = []
        for name in names { shifts += releaseHeld(governedBy: name, topics: topics) }
        return shifts
    }

    /// Applies the held entries that no longer have to wait for a topic. The other entries are only read.
    private mutating func releaseHeld(governedBy name: TopicName, topics: TopicLookup) -> [PresenceShift] {
        let topic = topics(name)
        var shifts: [PresenceShift] = []
        for peer in peers.keys.sorted() {
            var ready: [PresenceChange] = []
            for (key, entry) in peers[peer]?.heldEntries(governedBy: name) ?? [:] {
                let change = PresenceChange.set(key, entry)
                let isDeadLetters = key.scope.topic.deadLetterSource != nil
                let standing = isDeadLetters ? change.standing(topics) : change.standing({ _ in topic })
                if case .early = standing { continue }
                ready.append(change)
            }
            let sorted = ready.sorted { $0.key < $1.key }
            shifts += applyOrHold(sorted, of: peer, topics: topics)
        }
        return shifts
    }

    /// Removes the members and typing users of a topic, for all generations up to `generation`. If the topic has been
    /// created again with a higher generation, the new topic keeps its entries.
    private mutating func removeEntries(
        of name: TopicName, through generation: UInt32, topics: TopicLookup
    ) -> [PresenceShift] {
        var shifts = announce(local.set.removals(in: name, through: generation), topics: topics)
        for peer in peers.keys.sorted() {
            shifts += apply(peers[peer]?.set.removals(in: name, through: generation) ?? [], of: peer)
        }
        return shifts
    }

    // MARK: All clients

    /// The entries in a presence scope (a topic and a kind of presence), across all nodes, unsorted.
    package func entries(of scope: PresenceScope) -> [(node: NodeID, connection: String, entry: PresenceEntry)] {
        peers.reduce(local.set.entries(of: scope).map { (node, $0.key, $0.value) }) { found, peer in
            found + peer.value.set.entries(of: scope).map { (peer.key, $0.key, $0.value) }
        }
    }

    /// The number of entries in a presence scope (a topic and a kind of presence), across all nodes.
    package func count(of scope: PresenceScope) -> Int {
        peers.values.reduce(local.set.count(of: scope)) { $0 + $1.set.count(of: scope) }
    }

    /// The number of different users among a topic's members, across all nodes.
    package func userCount(in topic: TopicName) -> Int { users.count(in: topic) }

    /// The subscriber counts of all peers, each as a `joined` change.
    package var peerSubscribers: [PresenceShift] {
        var shifts: [PresenceShift] = []
        for (node, peer) in peers.sorted(by: { $0.key < $1.key }) {
            for (key, entry) in peer.set.entries(ofKinds: { $0 == .subscribers }) {
                shifts.append(
                    PresenceShift(what: .joined, key: key, entry: entry, node: node, count: count(of: key.scope)))
            }
        }
        return shifts
    }

    /// How many entries this node holds: those of its own clients, and those of peers' clients.
    package var counts: (own: Int, peers: Int) { (local.set.count, peers.values.reduce(0) { $0 + $1.set.count }) }
}

/// The result of a presence change, whether the client is on this node or on a peer.
package struct PresenceShift: Sendable {
    package let what: PresenceEvent.What
    package let key: PresenceKey
    package let entry: PresenceEntry
    package let node: NodeID
    /// How many presence entries of this kind the topic has after the change, counting all nodes.
    package let count: Int
    /// Whether this is the user's first connection in the topic, counting all nodes.
    package var isNewUser = false
    /// The name of the user, if this change removed the user's last connection from the topic; otherwise nil.
    package var departedUser: String?
}

extension TopicName {
    /// The topic whose permissions decide who may read `self`. This is normally `self`, but a dead-letter topic uses
    /// the permissions of its source topic.
    var governingTopic: TopicName { deadLetterSource ?? self }
}

extension PresenceChange {
    /// Whether a presence change can be applied, given what this node knows about its topic.
    fileprivate enum Standing {
        case current
        /// The entry belongs to a deleted topic.
        case obsolete
        /// The entry must wait. It depends on a change to its topic that this node has not received yet.
        case early(PresenceEntry)
    }

    fileprivate func standing(_ topics: PresenceAnnouncements.TopicLookup) -> Standing {
        guard case .set(let key, let entry) = self, key.scope.kind.isShownToReaders else { return .current }
        let (name, governing) = (key.scope.topic, key.scope.topic.governingTopic)
        let topic = topics(name)
        if let generation = entry.generation, generation <= topic?.ended ?? 0 { return .obsolete }
        if entry.isOfOtherGeneration(than: topic?.live?.generation) { return .early(entry) }
        let isReached = entry.topicVersion?.isReached(by: governing == name ? topic : topics(governing)) ?? true
        return isReached ? .current : .early(entry)
    }

    /// Adds the topic's current version to a presence change from one of this node's clients. If the topic has been
    /// deleted, returns a change that removes the client's entry instead.
    fileprivate func withTopicVersion(_ topics: PresenceAnnouncements.TopicLookup) -> PresenceChange {
        guard case .set(let key, var entry) = self, key.scope.kind.isShownToReaders else { return self }
        if case .obsolete = standing(topics) { return .remove(key) }
        entry.topicVersion = topics(key.scope.topic.governingTopic).map(TopicVersion.init(of:))
        return .set(key, entry)
    }

    /// Converts the change to a form that a peer with wire format `version` can read.
    ///
    /// A change that the peer does not support is replaced with a no-op: removing an entry that does not exist. It
    /// cannot simply be left out, because both nodes count the changes, and their counts must agree.
    fileprivate func readable(in version: UInt8) -> PresenceChange {
        guard key.scope.kind.needs > version else { return self }
        return .remove(PresenceKey(.typing, in: key.scope.topic, connection: ""))
    }

    /// The approximate size in a frame, in bytes.
    fileprivate var wireSize: Int {
        switch self {
        case .set(let key, let entry): key.wireSize + entry.wireSize
        case .remove(let key): key.wireSize
        }
    }
}

extension PresenceKey {
    fileprivate var wireSize: Int { scope.topic.text.utf8.count + connection.utf8.count + 6 }
}

extension PresenceEntry {
    fileprivate var wireSize: Int {
        user.utf8.count + state.count + 18 + (topicVersion == nil ? 0 : TopicVersion.maximumSize)
    }
}
