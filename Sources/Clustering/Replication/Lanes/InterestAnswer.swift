import Model

/// The high watermarks of the topics that a running scan has found so far (see ``InterestUpdates``).
///
/// Looking up all topics at the end of a scan would pause replication. So each step looks up the topics that it has
/// found, and ``update(for:ledger:)`` keeps their offsets current. No offset may fall behind the ``RecordTail``: until
/// the scan ends, the lane skips the messages of these topics, and only the offsets tell the peer that they exist.
struct InterestAnswer {
    private struct Place {
        let part: Int
        let index: Int
    }

    /// The found topics, and where their high watermarks are in `parts`. The place is nil if a topic has none.
    private var topics: [(name: TopicName, place: Place?)] = []
    /// Finds a topic in `topics` by its name.
    private var positions = HashIndex()
    /// The high watermarks. Each part fits into one item.
    private var parts: [[HighWatermark]] = []
    private var bytesInLastPart = 0

    var isEmpty: Bool { topics.isEmpty }

    /// The items that carry the high watermarks. They confirm no version, so the confirmation must follow them.
    var items: [LaneItem] {
        parts.filter { !$0.isEmpty }.map { LaneItem.interestConfirmed(version: 0, highWatermarks: $0) }
    }

    /// Whether a topic has been added.
    func contains(_ name: TopicName) -> Bool { !isEmpty && position(of: name) != nil }

    /// Adds topics, and looks up their high watermarks.
    mutating func add(_ names: [TopicName], ledger: any ReplicaLedger) {
        guard !names.isEmpty else { return }
        for name in names where position(of: name) == nil {
            positions.insert(topics.count, hash: name.shortHash)
            topics.append((name: name, place: nil))
        }
        for mark in ledger.highWatermarks(of: names) {
            if let position = position(of: mark.topic) { store(mark, at: position) }
        }
    }

    /// Applies this node's new messages, and all changes of topics. Looks up at most one topic for each record.
    mutating func update(for batch: [Sequenced], ledger: any ReplicaLedger) {
        let own = ledger.origin
        for index in batch.indices {
            if batch[index].changesTopic, let transition = batch[index].transition {
                if let position = position(of: transition.name) { lookUp(at: position, ledger: ledger) }
            } else if batch[index].record.position == 0, batch[index].record.origin == own {
                published(batch[index].record, ledger: ledger)
            }
        }
    }

    private mutating func published(_ record: Record, ledger: any ReplicaLedger) {
        guard let message = record.message, let position = position(of: message.topic) else { return }
        guard let mark = topics[position].place.map({ parts[$0.part][$0.index] }),
            mark.partition == record.partition(of: message)
        else { return lookUp(at: position, ledger: ledger) }
        // The ledger can be ahead of the records that replication has seen.
        store(HighWatermark(mark.memoryPartition, max(mark.offset, message.offset)), at: position)
    }

    private func position(of name: TopicName) -> Int? {
        positions.position(hash: name.shortHash) { topics[$0].name == name }
    }

    private mutating func lookUp(at position: Int, ledger: any ReplicaLedger) {
        guard let mark = ledger.highWatermarks(of: [topics[position].name]).first else {
            return removeHighWatermark(at: position)
        }
        store(mark, at: position)
    }

    private mutating func store(_ mark: HighWatermark, at position: Int) {
        if let place = topics[position].place { return parts[place.part][place.index] = mark }
        let size = LaneItem.size(of: mark)
        if parts.isEmpty || bytesInLastPart + size > LaneItem.partBytes {
            parts.append([])
            bytesInLastPart = 0
        }
        let last = parts.count - 1
        topics[position].place = Place(part: last, index: parts[last].count)
        parts[last].append(mark)
        bytesInLastPart += size
    }

    /// Removes a topic's high watermark. The last one of the same part takes its place.
    private mutating func removeHighWatermark(at position: Int) {
        guard let place = topics[position].place else { return }
        topics[position].place = nil
        let last = parts[place.part].removeLast()
        guard place.index < parts[place.part].count else { return }
        parts[place.part][place.index] = last
        if let moved = self.position(of: last.topic) { topics[moved].place = place }
    }
}
