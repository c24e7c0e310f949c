import Model

/// The memory topics that the clients of a peer subscribe to.
///
/// A change of any size takes effect at once, but its work can be spread over time:
///
/// 1. ``stage(_:)`` stores each new filter, which does not count yet.
/// 2. ``commit(version:removing:)`` makes the new filters count, and hides the removed ones.
/// 3. ``purgeNext()`` deletes each removed filter. This must be finished before the next change begins.
package struct PeerInterest {
    /// The version of the peer's list of subscribed filters, as last applied on this node; 0 if this node has no list
    /// from the peer.
    package private(set) var version: UInt64 = 0
    private var stored = FilterTree<Void>()
    /// The stored filters that do not count: the new ones before a commit, and the removed ones after it.
    private var hidden: Set<TopicFilter> = []
    /// The position in `hidden` of the next filter to purge; nil if there is none.
    private var purgePosition: Set<TopicFilter>.Index?
    private var verdicts: [TopicName: Bool] = [:]

    package init() {}

    package init(_ filters: FilterTree<Void>, version: UInt64) {
        stored = filters
        self.version = version
    }

    /// Whether the peer has announced exactly this filter.
    package func contains(_ filter: TopicFilter) -> Bool { stored[filter] != nil && !hidden.contains(filter) }

    /// Whether the peer needs a topic's messages.
    package mutating func wants(_ topic: TopicName) -> Bool {
        if let verdict = verdicts[topic] { return verdict }
        let verdict = stored.hasMatch(for: topic) { filter, _ in !hidden.contains(filter) }
        if verdicts.count >= 65_536 { verdicts.removeAll(keepingCapacity: true) }
        verdicts[topic] = verdict
        return verdict
    }

    // MARK: Changes

    package var needsPurge: Bool { purgePosition != nil }

    /// Adds a filter that counts from the next commit on.
    package mutating func stage(_ filter: TopicFilter) {
        precondition(!needsPurge, "the previous change is not finished")
        guard stored[filter] == nil else { return }
        stored[filter] = ()
        hidden.insert(filter)
    }

    /// Makes the staged filters and the removals take effect.
    package mutating func commit(version: UInt64, removing removed: Set<TopicFilter>) {
        precondition(!needsPurge, "the previous change is not finished")
        self.version = version
        hidden = removed.isEmpty ? [] : removed
        purgePosition = hidden.indices.first
        verdicts.removeAll(keepingCapacity: true)
    }

    /// Deletes one of the filters that the last commit removed.
    package mutating func purgeNext() {
        guard let position = purgePosition else { return }
        stored[hidden[position]] = nil
        let next = hidden.index(after: position)
        purgePosition = next == hidden.endIndex ? nil : next
        if !needsPurge { hidden = [] }
    }
}
