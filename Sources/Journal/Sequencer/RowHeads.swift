import Model

/// The newest version of every row of every table, without the values. New versions are checked against this index.
///
/// Deleted rows are remembered too. Otherwise an older version that arrives late would bring the row back.
struct RowHeads: Sendable {
    private var tables: [TopicGeneration: [ComposedKey: RowHead]]
    /// The readers who may have lost a private row to another user. The entries count toward `limit`. They last until
    /// the table is deleted or the node restarts.
    private var displaced: [TopicGeneration: [ComposedKey: DisplacedReaders]] = [:]
    /// How much less each row weighs than its largest version. This still counts toward `limit`, because a peer may
    /// hold that version and lag behind the node that has replaced it. A restart clears the entries.
    private var shrinkage: [TopicGeneration: [ComposedKey: Int]] = [:]
    private var refusedReaders = RefusedReaders()
    /// The tables in which a peer is about to write private rows, or has done so. A restart clears the set.
    var expectingPrivateRows: Set<TopicGeneration> = []
    /// The number of rows, including deleted ones. A large row counts as several: see ``RowSize``. The rows of
    /// `$consumers` do not count.
    private(set) var count: Int
    /// The soft limit on the number of rows. Once it is reached, each user may add only a limited number of extra rows.
    /// See ``SequencerSettings/rows``.
    private let limit: Int
    private var reserveUse: RowReserveUse
    /// Whether this node is short of memory. See ``MemoryPressure``.
    var isShortOfMemory = false

    init(_ tables: [TopicGeneration: [ComposedKey: RowHead]], limit: Int) {
        self.limit = limit
        reserveUse = RowReserveUse(limit: limit)
        self.tables = tables
        count = tables.reduce(0) { $0 + (Self.isLimited($1.key) ? Self.weight(of: $1.value) : 0) }
    }

    /// The result of publishing to a row: the row's new version.
    struct Change {
        let version: RowVersion
        let event: RowEvent
        /// For a deletion, the row's last value. The caller read this value before it asked for the deletion. Nil if
        /// the row has changed since that read, or if this is not a deletion.
        var formerPayload: [UInt8]?
        /// The ``RowSize`` weight of the row's new list, if the write adds readers during a shortage; otherwise 0.
        var rewrittenWeight = 0
        /// Whether the write makes a public row private.
        var addsFirstReaders = false
        /// Whether the write adds a row or changes its readers. Only set during a shortage. See ``Suspensions``.
        var isStructural = false
    }

    /// What a write may add while a node is short of memory.
    struct Shortage {
        /// The refusal for a write that adds rows; nil if only the limit on rows applies.
        let refusalOfNewRows: SequencerRefusal?
        /// Whether a write may add readers to an existing row.
        let allowsNewReaders: Bool
        /// Whether a write may make a public row private.
        let allowsFirstReaders: Bool
        /// Whether the writer may neither add a row nor change its readers.
        let isSuspended: Bool
    }

    /// Checks the publisher's rights and creates the next version of a row.
    ///
    /// - Parameters:
    ///   - original: the receipt of the first attempt, if this publish is a retry of one that another server process
    ///     accepted; otherwise nil. Such a retry does not overwrite the version from the first attempt.
    ///   - shortage: nil if no node is short of memory.
    mutating func version(
        of draft: Draft, in table: TopicGeneration, repeating original: Receipt?, shortage: Shortage?
    ) -> Result<Change, SequencerRefusal> {
        guard let key = draft.key.map(ComposedKey.init), let wish = draft.row else { return .failure(.notAStream) }
        let known = tables[table]?[key]
        let isEnd = draft.endsRow
        let event = RowEvent(after: known, isEnd: isEnd)
        let noRoom = shortage?.refusalOfNewRows ?? .rowLimit(limit)
        let mayGrow = shortage?.refusalOfNewRows == nil
        func fits(_ version: RowVersion) -> Bool {
            isEnd || hasRoom(for: version, key: key, after: known, in: table, draft, mayGrow: mayGrow)
        }
        if let original {
            // A known message id does not imply a known row: the broker's own ids match whatever the key is. There are
            // then no readers to keep, and the copy would be public.
            if known == nil {
                if isEnd { return .failure(.rowUnknown) }
                if case .kept = wish.readers { return .failure(.rowNeedsReaders) }
            }
            // This write is a retry, so it keeps the original write's readers (the users who may read the row).
            // Otherwise, a node that receives the retry first could show the old value to users who got access later.
            //
            // If the row has since been overwritten, the original readers are unknown, so the retry gets no readers.
            let stamp = Stamp(time: original.time, origin: original.partition.origin)
            var readers = known.flatMap { $0.rank.stamp == stamp ? $0.readers : RowReaders(users: [], groups: []) }
            if case .changed(let given?) = wish.readers, !isEnd { readers = given }
            let copy = RowVersion(revision: 0, readers: readers)
            guard known?.rank.stamp == stamp || fits(copy) else { return .failure(noRoom) }
            return .success(Change(version: copy, event: event))
        }
        let version: RowVersion
        switch wish.version(after: known, isEnd: isEnd) {
        case .success(let next): version = next
        case .failure(.forbidden(let event)): return .failure(.rowForbidden(event))
        case .failure(.unknown): return .failure(.rowUnknown)
        case .failure(.hidesFromOwner): return .failure(.rowHiddenFromOwner)
        }
        guard fits(version) else { return .failure(noRoom) }
        var change = Change(version: version, event: event)
        change.isStructural = shortage != nil && (known == nil || version.readers != known?.readers)
        if change.isStructural, shortage?.isSuspended == true { return .failure(.userSuspended) }
        change.addsFirstReaders = version.readers != nil && known?.isDeleted == false && known?.readers == nil
        if change.addsFirstReaders, shortage?.allowsFirstReaders == false { return .failure(.allowanceUsedUp) }
        // Removing readers needs no more memory, so it needs no allowance.
        if let shortage, let known, version.addsReaders(to: known) {
            guard shortage.allowsNewReaders else { return .failure(.allowanceUsedUp) }
            change.rewrittenWeight = RowSize.weight(key: key.text, readers: version.readers, former: .nobody)
        }
        if !isEnd, let known {
            switch wish.readers {
            case .changed: displaced[table]?[key]?.confirm(by: RowHead.writerHash(of: draft.publisher))
            case .kept:
                if Self.needsReaders(draft, after: known, displaced[table]?[key]) { return .failure(.rowNeedsReaders) }
            }
        }
        if !isEnd {
            switch wish.readers {
            case .changed: refusedReaders.remove(draft, key: key)
            case .kept: if refusedReaders.contains(draft, key: key) { return .failure(.readersWereRefused) }
            }
        }
        if isEnd, wish.former?.rank == known?.rank { change.formerPayload = wish.former?.payload }
        return .success(change)
    }

    /// Notes that a write was refused. If it would have restricted its row, the publisher must send readers again.
    mutating func writeRefused(_ draft: Draft, in table: TopicGeneration) {
        // A schedule sends the same readers in every run.
        guard let wish = draft.row, case .changed(let wanted?) = wish.readers, wish.scheduleOwner == nil,
            !draft.endsRow, let key = draft.key.map(ComposedKey.init)
        else { return }
        if let known = tables[table]?[key], !known.isDeleted, let readers = known.readers {
            let isReader: Bool = wish.writer.map { readers.include($0) } ?? true
            if isReader, wanted.covers(readers) { return }
        }
        refusedReaders.insert(draft, key: key)
    }

    /// Whether a write without readers could show its value to users whom the publisher does not expect.
    private static func needsReaders(_ draft: Draft, after known: RowHead, _ displaced: DisplacedReaders?) -> Bool {
        let writer = draft.row?.writer
        if known.isDeleted, let readers = known.readers, known.writerHash != RowHead.writerHash(of: draft.publisher) {
            // Somebody else has deleted the private row. This write would create it again as a public row.
            guard let writer else { return true }
            return readers.include(writer) || displaced?.include(writer) == true
        }
        guard let displaced else { return false }
        // If a schedule has no readers, its owner confirms those of the row.
        let user = draft.row?.scheduleOwner ?? draft.publisher
        return displaced.include(writer) && displaced.needConfirmation(by: RowHead.writerHash(of: user))
    }

    /// Whether a write looks like a retry of `original`, but asks for other readers. Returns false if the row has been
    /// overwritten since then, because the original's readers are no longer known.
    func changesReaders(_ draft: Draft, repeating original: Receipt) -> Bool {
        guard case .changed(let wanted)? = draft.row?.readers, let key = draft.key, !draft.endsRow else { return false }
        let table = TopicGeneration(name: draft.topic, generation: original.partition.generation)
        // Revision 0 marks the stored copy of a retry, which may have fewer readers than the client asked for.
        guard let head = tables[table]?[ComposedKey(key)], head.rank.revision > 0 else { return false }
        let stamp = Stamp(time: original.time, origin: original.partition.origin)
        return head.rank.stamp == stamp && head.readers != wanted
    }

    private func hasRoom(
        for version: RowVersion, key: ComposedKey, after known: RowHead?, in table: TopicGeneration, _ draft: Draft,
        mayGrow: Bool
    ) -> Bool {
        guard Self.isLimited(table) else { return true }
        let weight = RowSize.weight(key: key.text, readers: version.readers, former: version.former)
        let unused = shrinkage[table]?[key] ?? 0
        let growth = weight - Self.weight(of: known, key: key) - unused
        let excess = count + growth - limit
        if growth <= 0 || (excess <= 0 && mayGrow) { return true }
        // Making a public row private adds a list of readers, so the row may now count as more rows (see ``RowSize``).
        // Allow this even at the row limit, if the count grows by only 1.
        if let known, known.readers == nil, growth == 1, unused == 0 { return true }
        guard mayGrow else { return false }
        return reserveUse.allows(growth, by: draft.publisher, excess: excess)
    }

    /// Whether a table's rows count toward the limit. `$consumers`, the table of durable consumers, has its own limit.
    /// If it shared this one, a user's tables could block all consumers, and a user's consumers could use up the
    /// reserve for other users' rows.
    private static func isLimited(_ table: TopicGeneration) -> Bool { table.name != .consumers }

    private static func weight(of head: RowHead?, key: ComposedKey) -> Int {
        guard let head else { return 0 }
        return RowSize.weight(key: key.text, readers: head.readers, former: head.former)
    }

    private static func weight(of rows: [ComposedKey: RowHead]) -> Int {
        rows.reduce(0) { $0 + weight(of: $1.value, key: $1.key) }
    }

    private mutating func changeCount(by growth: Int, in table: TopicGeneration, for publisher: String) {
        guard growth != 0, Self.isLimited(table) else { return }
        count += growth
        guard count > limit else { return reserveUse.removeAll() }
        reserveUse.add(min(growth, count - limit), by: publisher)
    }

    /// Stores `head` as the row's newest version, unless this version or a newer one is already known.
    ///
    /// - Parameter isChecked: true if the version cannot displace any readers (see ``DisplacedReaders``).
    /// - Returns: `isNewest` is true if `head` was stored. `replaced` says who was allowed to read the previous
    ///   version.
    mutating func merge(
        _ head: RowHead, key: String, from message: Message, isChecked: Bool, in table: TopicGeneration
    ) -> (isNewest: Bool, replaced: FormerReaders) {
        let (key, publisher) = (ComposedKey(key), message.publisher)
        var head = head
        head.writerHash = RowHead.writerHash(of: publisher)
        let known = tables[table]?[key]
        if let known, !isChecked { noteDisplacedReaders(between: known, and: head, key: key, from: message, in: table) }
        let isNewest = known.map { $0.rank < head.rank } ?? true
        let (oldWeight, newWeight) = (Self.weight(of: known, key: key), Self.weight(of: head, key: key))
        let oldShrinkage = shrinkage[table]?[key] ?? 0
        let largest = max(oldWeight + oldShrinkage, newWeight)
        let newShrinkage = largest - (isNewest ? newWeight : oldWeight)
        if newShrinkage != oldShrinkage { shrinkage[table, default: [:]][key] = newShrinkage > 0 ? newShrinkage : nil }
        changeCount(by: largest - oldWeight - oldShrinkage, in: table, for: publisher)
        guard isNewest else { return (false, .nobody) }
        tables[table, default: [:]][key] = known.map(head.sharingLists) ?? head
        guard let known else { return (true, .nobody) }
        return (true, known.isDeleted ? .nobody : FormerReaders.nobody.adding(known.readers))
    }

    /// Remembers the readers of the version that loses, if the other version takes the row away from them.
    private mutating func noteDisplacedReaders(
        between known: RowHead, and head: RowHead, key: ComposedKey, from message: Message, in table: TopicGeneration
    ) {
        guard known.rank != head.rank else { return }
        let isNewest = known.rank < head.rank
        let (winner, loser) = isNewest ? (head, known) : (known, head)
        let before = displaced[table]?[key]
        guard winner.displaces(loser, message: isNewest ? message : nil, wasDisplaced: before != nil) else { return }
        var after = before ?? DisplacedReaders()
        after.add(loser, replacedBy: winner, hasRoom: count < limit && !isShortOfMemory)
        displaced[table, default: [:]][key] = after
        let growth = after.weight(key: key.text) - (before?.weight(key: key.text) ?? 0)
        changeCount(by: growth, in: table, for: message.publisher)
    }

    /// Returns a key and a version that equal the arguments, but use the memory of the stored row where they can.
    func sharingMemory(key: String, version: RowVersion, in table: TopicGeneration) -> (
        key: String, version: RowVersion
    ) {
        guard let rows = tables[table], let index = rows.index(forKey: ComposedKey(key)) else { return (key, version) }
        let (storedKey, head) = (rows[index].key.text, rows[index].value)
        var lists: [RowReaders] = head.readers.map { [$0] } ?? []
        if case .some(let list) = head.former { lists.append(list) }
        func stored(_ list: RowReaders) -> RowReaders { lists.first { $0 == list } ?? list }
        var former = version.former
        if case .some(let list) = former { former = .some(stored(list)) }
        let shared = RowVersion(revision: version.revision, readers: version.readers.map(stored), former: former)
        return (storedKey.hasSameBytes(as: key) ? storedKey : key, shared)
    }

    mutating func forget(_ table: TopicGeneration) {
        var weight = Self.weight(of: tables.removeValue(forKey: table) ?? [:])
        for (key, readers) in displaced.removeValue(forKey: table) ?? [:] { weight += readers.weight(key: key.text) }
        for (_, unused) in shrinkage.removeValue(forKey: table) ?? [:] { weight += unused }
        expectingPrivateRows.remove(table)
        if Self.isLimited(table) { count -= weight }
        if count <= limit { reserveUse.removeAll() }
    }
}
