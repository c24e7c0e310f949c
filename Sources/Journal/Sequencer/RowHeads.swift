import Model

/// The newest version of every row of every table, without the values. New versions are checked against this index.
///
/// Deleted rows are remembered too. Otherwise an older version that arrives late would bring the row back.
struct RowHeads: Sendable {
    private var tables: [TopicGeneration: [String: RowHead]]
    /// The number of rows, including deleted ones. A large row counts as several: see ``RowSize``.
    private(set) var count: Int
    /// The maximum number of rows. Publishers can exceed it by a limited amount: see ``SequencerSettings/rows``.
    private let limit: Int
    /// How many rows each publisher has added above the limit. The counts start at zero after a restart, because the
    /// log's index does not store who published a row.
    private var reserveUse: [String: Int] = [:]
    /// See ``Sequencer/isShortOfMemory``.
    var isShortOfMemory = false

    init(_ tables: [TopicGeneration: [String: RowHead]], limit: Int) {
        self.limit = limit
        self.tables = tables
        count = tables.values.reduce(0) { $0 + Self.weight(of: $1) }
    }

    /// The new version of a row that a publish creates.
    struct Change {
        let version: RowVersion
        let event: RowEvent
        /// For a deletion, the row's last value, which the caller read beforehand and put in the draft. Nil if the row
        /// has changed since that read, and nil for changes other than a deletion.
        var formerPayload: [UInt8]?
    }

    /// Checks the publisher's rights and creates the next version of a row.
    ///
    /// - Parameter original: the receipt, if the same message was already published through another process. The new
    ///   version must not replace the version that the original message created.
    func version(
        of draft: Draft, in table: TopicGeneration, repeating original: Receipt?
    ) -> Result<Change, SequencerRefusal> {
        guard let key = draft.key, let wish = draft.row else { return .failure(.notAStream) }
        let known = tables[table]?[key]
        let isEnd = draft.endsRow
        let event = RowEvent(after: known, isEnd: isEnd)
        if let original {
            // This write is a duplicate, so it must not have more readers than the original. Users who became readers
            // later could otherwise see the old value on a node that receives the duplicate first. If a newer version
            // has replaced the original, the original's readers are unknown, so use an empty list.
            let stamp = Stamp(time: original.time, origin: original.partition.origin)
            var readers = known.flatMap { $0.rank.stamp == stamp ? $0.readers : RowReaders(users: [], groups: []) }
            if case .changed(let given?) = wish.readers, !isEnd { readers = given }
            let copy = RowVersion(revision: 0, readers: readers)
            guard known != nil || hasRoom(for: copy, key: key, after: nil, draft) else { return .failure(noRoom) }
            return .success(Change(version: copy, event: event))
        }
        let version: RowVersion
        switch wish.version(after: known, isEnd: isEnd) {
        case .success(let next): version = next
        case .failure(.forbidden(let event)): return .failure(.rowForbidden(event))
        case .failure(.unknown): return .failure(.rowUnknown)
        case .failure(.hidesFromOwner): return .failure(.rowHiddenFromOwner)
        }
        guard isEnd || hasRoom(for: version, key: key, after: known, draft) else { return .failure(noRoom) }
        let isAsRead = isEnd && wish.former?.rank == known?.rank
        return .success(Change(version: version, event: event, formerPayload: isAsRead ? wish.former?.payload : nil))
    }

    private var noRoom: SequencerRefusal { isShortOfMemory ? .shortOfMemory : .rowLimit(limit) }

    private func hasRoom(for version: RowVersion, key: String, after known: RowHead?, _ draft: Draft) -> Bool {
        // The row limit does not apply to `$consumers`, the table of durable consumers, which has a limit of its own.
        // Without this exception, one user could fill other tables up to the row limit, and then no consumer's session
        // could be stored.
        if draft.topic == .consumers { return true }
        let weight = RowSize.weight(key: key, readers: version.readers, former: version.former)
        let growth = weight - Self.weight(of: known, key: key)
        let excess = count + growth - limit
        if growth <= 0 || (excess <= 0 && !isShortOfMemory) { return true }
        // Always allow restricting a public row to a few readers, even though storing their names can make it count as
        // one more row.
        if let known, known.readers == nil, growth == 1 { return true }
        guard !isShortOfMemory else { return false }
        let used = reserveUse[draft.publisher, default: 0]
        return excess <= reserve(beyond: limit, forUserWith: used + min(growth, excess) - 1)
    }

    private static func weight(of head: RowHead?, key: String) -> Int {
        guard let head else { return 0 }
        return RowSize.weight(key: key, readers: head.readers, former: head.former)
    }

    private static func weight(of rows: [String: RowHead]) -> Int {
        rows.reduce(0) { $0 + weight(of: $1.value, key: $1.key) }
    }

    private mutating func changeCount(by growth: Int, for publisher: String) {
        guard growth != 0 else { return }
        count += growth
        guard count > limit else { return reserveUse.removeAll() }
        let used = reserveUse[publisher, default: 0] + min(growth, count - limit)
        reserveUse[publisher] = used > 0 ? used : nil
    }

    /// Adds a version of a row. Returns whether it is now the newest version, and the users who could read the previous
    /// version.
    mutating func merge(_ head: RowHead, key: String, by publisher: String, in table: TopicGeneration) -> (
        isNewest: Bool, replaced: FormerReaders
    ) {
        let known = tables[table]?[key]
        if let known, known.rank >= head.rank { return (false, .nobody) }
        tables[table, default: [:]][key] = head
        changeCount(by: Self.weight(of: head, key: key) - Self.weight(of: known, key: key), for: publisher)
        guard let known else { return (true, .nobody) }
        return (true, known.isDeleted ? .nobody : FormerReaders.nobody.adding(known.readers))
    }

    mutating func forget(_ table: TopicGeneration) {
        count -= Self.weight(of: tables.removeValue(forKey: table) ?? [:])
        if count <= limit { reserveUse = [:] }
    }
}
