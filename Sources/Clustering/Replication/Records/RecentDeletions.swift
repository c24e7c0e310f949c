import DequeModule
import Model

/// This node's latest deletions of topics, for peers whose disks are full.
///
/// Such a peer accepts no records, so it would never get the deletion that frees its disk. This node therefore sends it
/// copies of the deletions in unnumbered frames, which need no credit. A copy has no position, like a record of a
/// snapshot. The original follows in its usual place once the peer has recovered.
struct RecentDeletions {
    /// How many deletions are kept.
    private static let limit = 1_024
    /// How many deletions go with one heartbeat.
    private static let perHeartbeat = 32

    private struct Deletion {
        let sequence: UInt64
        let topic: TopicDefinition
        let stamp: Stamp

        /// The items of a frame: a creation that describes the topic's last state, and the deletion.
        var items: [LaneItem] {
            let creation = TopicChange.created(
                topic.name, generation: topic.generation, kind: topic.kind, durability: topic.durability,
                owner: topic.owner, groups: topic.groups, settings: topic.settings)
            return [
                .snapshot(.topic(creation), Stamp(time: topic.created, origin: topic.creator)),
                .snapshot(.topic(.destroyed(topic.name, generation: topic.generation)), stamp),
            ]
        }
    }

    private var deletions = Deque<Deletion>()

    /// Keeps a record of this node if it deletes a topic. Dead letters must not be deleted out of order, so system
    /// topics are left out.
    mutating func note(_ item: Sequenced) {
        guard case .topic(.destroyed) = item.record.body, let topic = item.transition?.before, !topic.name.isSystem
        else {
            return
        }
        if deletions.count == Self.limit { deletions.removeFirst() }
        let stamp = Stamp(time: item.record.time, origin: item.record.origin)
        deletions.append(Deletion(sequence: item.sequence, topic: topic, stamp: stamp))
    }

    /// Returns the next copies for a peer, each for one frame. Unnumbered frames can be lost, so the copies repeat.
    ///
    /// - Parameters:
    ///   - cursor: the local sequence number at which the previous call for this peer stopped; 0 at first.
    ///   - peerSynced: the peer has synced this node's records up to this local sequence number.
    ///   - synced: this node has synced its records up to this local sequence number.
    func nextCopies(
        after cursor: inout UInt64, peerSynced: UInt64, synced: UInt64, ledger: any ReplicaLedger
    ) -> [[LaneItem]] {
        let start = max(cursor, peerSynced)
        var part: [Deletion] = []
        for deletion in deletions where deletion.sequence > start {
            guard deletion.sequence <= synced, part.count < Self.perHeartbeat else { break }
            part.append(deletion)
        }
        cursor = part.count == Self.perHeartbeat ? part[part.count - 1].sequence : 0
        // If the topic has been created again, the peer must not find its name unused. If that topic is deleted too,
        // its own copy decides whether the name is held.
        part.removeAll { deletion in
            guard let entry = ledger.topicEntry(deletion.topic.name) else { return true }
            return entry.live != nil || entry.ended > deletion.topic.generation
        }
        return part.map { $0.items }
    }

    /// Returns the items of an unnumbered frame that the receiver should apply. Of a copy, it applies at most the
    /// deletion.
    static func applicableItems(_ items: [LaneItem], ledger: any ReplicaLedger) -> [LaneItem] {
        guard items.count == 2, case .record(let first) = items[0], case .record(let second) = items[1],
            case .topic(.created(let name, let generation, _, _, let owner, let groups, let settings)) = first.body,
            case .topic(.destroyed) = second.body
        else { return items }
        // Deleting a topic that this node does not have frees no space, and would use up the disk's reserve.
        guard let topic = ledger.topicEntry(name)?.live, topic.generation <= generation else { return [] }
        // The name of a private topic is held after its deletion. To hold it, this node must know who had access.
        let isUpToDate: Bool =
            topic.owner == owner && topic.groups == groups && topic.settings.permission == settings.permission
        return isUpToDate || !settings.permission.isPrivate ? [items[1]] : []
    }
}
