import Model

/// Holds back the publish requests for one table while a row is being deleted.
///
/// A deletion takes time: its event must include the row's last value, which first has to be read from the log. Later
/// requests wait behind the deletion, so that all requests are sequenced in the order of their arrival.
struct RowDeletionQueue {
    private struct Item {
        var draft: Draft
        let entry: PublishBatch.Entry
        var state: State
        /// The hash of the row's key. Comparing the keys themselves would normalize them each time.
        let row: NameHash
    }

    private enum State: Equatable {
        case ready
        /// The row to be deleted has not been read yet.
        case unread
        case reading(ReadID)
    }

    /// The maximum number of queued publishes, and the maximum memory of their contents in bytes.
    private static let limit = (count: 1_024, bytes: 8 << 20)
    /// Limits the number of concurrent reads. A deletion reads its row only when it is among the first `readLimit`
    /// items in the queue.
    private static let readLimit = 64

    private var items: [Item] = []
    private var byteCount = 0
    /// The number of items of each connection.
    private var counts: [ConnectionID: Int] = [:]

    var isEmpty: Bool { items.isEmpty }

    /// Whether the queue has reached its limit, in number of publishes or in bytes.
    var isFull: Bool { items.count >= Self.limit.count || byteCount >= Self.limit.bytes }

    /// The waiting publishes, in order.
    var entries: [PublishBatch.Entry] { items.map(\.entry) }

    func hasWrites(from connection: ConnectionID) -> Bool { counts[connection] != nil }

    mutating func append(_ draft: Draft, _ entry: PublishBatch.Entry) {
        let row = NameHash(of: draft.key ?? "")
        items.append(Item(draft: draft, entry: entry, state: draft.endsRow ? .unread : .ready, row: row))
        byteCount += draft.memorySize
        counts[entry.connection, default: 0] += 1
    }

    /// The queue index and row key of the next deletion that may read its row's last value from the log. Nil if there
    /// is none, or if the deletion must wait for an earlier item with the same key.
    ///
    /// Reads start strictly in queue order to avoid a deadlock. ``RowDeletions`` limits how many rows may be in memory.
    /// Later deletions could use up that limit while they wait for an earlier one, which could then never read its row.
    var nextReadable: (index: Int, key: String)? {
        guard let index = items.prefix(Self.readLimit).firstIndex(where: { $0.state == .unread }),
            let key = items[index].draft.key, !items[..<index].contains(where: { $0.row == items[index].row })
        else { return nil }
        return (index, key)
    }

    /// How many deletions have read their row's last value and are now waiting for earlier items in the queue.
    var readRowCount: Int { items.count(where: { $0.state == .ready && $0.draft.endsRow }) }

    /// Records that the deletion at this queue index has started to read its row.
    mutating func markReading(at index: Int, by id: ReadID) { items[index].state = .reading(id) }

    /// Stores the row that a read has found. Pass nil if the row does not exist.
    ///
    /// - Returns: whether a deletion was waiting for this read.
    mutating func found(_ row: FormerRow?, by id: ReadID) -> Bool {
        guard let index = items.firstIndex(where: { $0.state == .reading(id) }) else { return false }
        var deletion = items[index].draft.row
        deletion?.former = row
        items[index].draft = items[index].draft.with(row: deletion)
        items[index].state = .ready
        return true
    }

    /// Removes and returns the publishes at the front that no longer have to wait.
    mutating func removeReady() -> [(draft: Draft, entry: PublishBatch.Entry)] {
        let ready = items.prefix { $0.state == .ready }.map { (draft: $0.draft, entry: $0.entry) }
        items.removeFirst(ready.count)
        for (draft, entry) in ready {
            byteCount -= draft.memorySize
            let count: Int = counts[existing: entry.connection] - 1
            counts[entry.connection] = count > 0 ? count : nil
        }
        return ready
    }
}
