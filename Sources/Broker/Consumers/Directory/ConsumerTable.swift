import Model

/// The records of all stored consumers. They are read from the table `$consumers`.
///
/// Each node has its own rows in that table, named `node/number`, so two nodes never write to the same row. A row holds
/// the record of one consumer. When another node writes a newer record for that consumer, the old row is no longer
/// needed. Its owner then clears it, and reuses it for another consumer. This keeps the table from growing with every
/// consumer name that was ever used.
struct ConsumerTable {
    /// An existing consumer can save a record of at most this many bytes even if the storage limit is reached, unless
    /// its user is far above the limit.
    private static let smallRecord = 4_096
    /// The least number of bytes by which small records may take a user above the limit. It is more than the largest
    /// record, so that one large consumer cannot block the small ones.
    private static let smallestOverdraft = 2 << 20
    /// The approximate memory that a node needs for a consumer besides its key and its record, in bytes.
    private static let overhead = 1_024
    private static let creation = TopicCreation(
        name: .consumers, kind: .table, durability: .disk, owner: "$node", groups: [],
        settings: TopicSettings(permission: .ownerOnly))

    private let ledger: any Ledger
    private let limit: Usage
    private let ownPrefix: String
    /// The records of each consumer, keyed by the name of the row that holds them.
    private var records: [ConsumerKey: [String: ConsumerRecord]] = [:]
    private var keysOfRows: [String: ConsumerKey] = [:]
    /// The names of the rows that this node owns and has cleared. The node reuses them for new records.
    private var freeRows = ArrivalList<String>()
    private var nextRow = 0
    /// The rows whose record exists only in memory so far. See ``writeLater(_:)``.
    private var unwrittenRows: [ConsumerKey: String] = [:]
    /// How many records refer to each group.
    private var references: [ConsumerKey: Int] = [:]
    private var usageOfAccounts: [String: Usage] = [:]
    private var usage = Usage()
    /// The consumers that have changed since the last call of ``drainChangedKeys()``. Their groups from before and
    /// after the change are listed too, because those groups may have gained or lost a subscriber.
    private var changed: [ConsumerKey] = []

    private struct Usage {
        var count = 0
        var bytes = 0

        mutating func add(_ record: ConsumerRecord, times factor: Int) {
            count += factor
            bytes += factor * (record.key.memorySize + record.memorySize)
        }
    }

    init(settings: ShardSettings, ledger: any Ledger) {
        self.ledger = ledger
        limit = Usage(count: settings.consumers.limit, bytes: settings.consumers.bytes)
        ownPrefix = "\(ledger.origin.node)/"
    }

    var keys: some Collection<ConsumerKey> { records.keys }

    /// The current record of a consumer.
    subscript(key: ConsumerKey) -> ConsumerRecord? { records[key]?.values.max { $0.version < $1.version } }

    /// Whether any stored consumer has a subscription to this group.
    func isReferenced(_ group: ConsumerKey) -> Bool { references[group] != nil }

    mutating func drainChangedKeys() -> [ConsumerKey] {
        defer { changed = [] }
        return changed
    }

    /// Returns an error if there is no room for the record, and nil otherwise. The cluster limits both the number of
    /// consumers and their total size. A user who is not an admin may use at most half of each limit.
    ///
    /// - Parameter mustSave: whether the consumer would lose a message without this record. If so, the allowances of a
    ///   shortage do not apply, and neither does a suspension.
    func refusal(of record: ConsumerRecord, isAdmin: Bool, mustSave: Bool) -> Refusal? {
        let before = self[record.key]
        if let refusal = limitRefusal(of: record, replacing: before, isAdmin: isAdmin) { return refusal }
        let (oldSize, newSize) = (Self.footprint(of: before), Self.footprint(of: record))
        guard !mustSave, newSize > 0 else { return nil }
        guard newSize <= oldSize || ledger.allowsGrowth(by: record.account, isEssential: oldSize > 0) else {
            return .allowanceUsedUp
        }
        let isChange = oldSize == 0 || before.map(record.needsOtherBlocks) == true
        return !isChange || ledger.admitChanges(1, by: record.account) ? nil : .userSuspended
    }

    /// The memory that a record counts for in a shortage. An ended record counts for nothing, because it is soon
    /// cleared.
    private static func footprint(of record: ConsumerRecord?) -> Int {
        guard let record, record.status != .ended else { return 0 }
        return record.key.memorySize + record.memorySize + overhead
    }

    private func limitRefusal(of record: ConsumerRecord, replacing before: ConsumerRecord?, isAdmin: Bool) -> Refusal? {
        let own = isAdmin ? Usage() : usageOfAccounts[record.account] ?? Usage()
        let advice = "and a user can have half of that: close consumers with an expiry of 0, or let them expire"
        if before == nil, usage.count >= limit.count || own.count >= limit.count / 2 {
            return .unavailable("the cluster stores at most \(limit.count) consumers, \(advice)")
        }
        if let before {
            let mayGrow = hasRoomForSmallRecord(ownBytes: own.bytes)
            if record.memorySize <= max(mayGrow ? Self.smallRecord : 0, before.memorySize) { return nil }
        }
        // The sequencer never refuses the rows of this table, and closing connections does not free them.
        if ledger.isOutOfMemory { return .unavailable("this node has no memory for consumers (limits.memory-bytes)") }
        guard usage.bytes >= limit.bytes || own.bytes >= limit.bytes / 2 else { return nil }
        return .unavailable("the cluster stores at most \(limit.bytes) bytes for consumers, \(advice)")
    }

    /// Whether there is room to put back a state that was deleted for a resume that then failed.
    ///
    /// Other consumers may have taken the room meanwhile, on any node. So the state may exceed the limits on bytes, but
    /// only by a quarter. Otherwise a user could gain more room with every failed resume.
    func canRestore(_ record: ConsumerRecord, isAdmin: Bool) -> Bool {
        let own: Int = isAdmin ? 0 : (usageOfAccounts[record.account]?.bytes ?? 0)
        if record.memorySize <= Self.smallRecord { return hasRoomForSmallRecord(ownBytes: own) }
        return Self.isWithinMargin(own, of: limit.bytes / 2) && Self.isWithinMargin(usage.bytes, of: limit.bytes)
    }

    /// Small records may exceed a user's share, but not without limit: 100,000 of them would take several shares.
    private func hasRoomForSmallRecord(ownBytes: Int) -> Bool {
        let share: Int = limit.bytes / 2
        return Self.isWithinMargin(ownBytes, of: share) || ownBytes - share < Self.smallestOverdraft
    }

    /// Whether `bytes` exceeds `limit` by less than a quarter.
    private static func isWithinMargin(_ bytes: Int, of limit: Int) -> Bool { bytes - limit < limit / 4 }

    // MARK: Writing

    /// Writes a record. Returns its local sequence number.
    mutating func write(_ record: ConsumerRecord) -> Result<UInt64, Refusal> {
        let growth = Self.footprint(of: record) - Self.footprint(of: self[record.key])
        let result = write(record, to: ownRow(of: record.key) ?? unusedRow())
        if case .success = result, growth != 0 { ledger.chargeGrowth(growth, to: record.account) }
        return result
    }

    /// Makes a record current although the node cannot write it now. Call ``retryWrite(of:at:)`` until that succeeds.
    mutating func writeLater(_ record: ConsumerRecord) {
        let growth = Self.footprint(of: record) - Self.footprint(of: self[record.key])
        if growth != 0 { ledger.chargeGrowth(growth, to: record.account) }
        let row: String = unwrittenRows[record.key] ?? ownRow(of: record.key) ?? unusedRow()
        set(row, to: record)
        unwrittenRows[record.key] = row
    }

    /// Writes the record that ``writeLater(_:)`` has kept, if there is one. Returns false if it is still unwritten.
    mutating func retryWrite(of key: ConsumerKey, at now: WallTime) -> Bool {
        guard let row = unwrittenRows[key], var record = records[key]?[row] else { return true }
        // Do not encode a large record while the ledger refuses all writes.
        guard ledger.unavailableReason == nil else { return false }
        // The grace period of a tombstone begins when the peers can receive it.
        if record.status == .ended { record.since = now }
        if case .success = write(record, to: row) { return true }
        return false
    }

    /// The earliest time at which this node may delete its copy of a consumer's record; nil if it has no copy or still
    /// needs it.
    ///
    /// When a consumer ends, a final record marks it as ended. The node keeps this final record until all older records
    /// of the consumer are gone. Because a peer might still send an older record, the node also keeps the final record
    /// for at least `grace`.
    func clearingTime(of key: ConsumerKey, grace: Duration) -> WallTime? {
        guard let row = ownRow(of: key), let rows = records[key], let own = rows[row] else { return nil }
        if rows.values.contains(where: { $0.version > own.version }) { return WallTime(milliseconds: 0) }
        return own.status == .ended && rows.count == 1 ? own.since + grace : nil
    }

    /// Clears the table row in which this node stores a consumer's record. Returns false if the node cannot write at
    /// the moment.
    mutating func clear(_ key: ConsumerKey) -> Bool {
        guard let row = ownRow(of: key), case .failure = write(nil, to: row) else { return true }
        return false
    }

    /// Returns the name of the row in which this node stores a consumer's record. After a crash, the node may have two
    /// rows for one consumer. The method then returns the older row, so that the outdated record is overwritten or
    /// cleared first.
    private func ownRow(of key: ConsumerKey) -> String? {
        records[key]?.filter { $0.key.hasPrefix(ownPrefix) }.min { $0.value.version < $1.value.version }?.key
    }

    private mutating func unusedRow() -> String {
        if let row = freeRows.first(where: { _ in true }) { return row }
        while keysOfRows[ownPrefix + String(nextRow)] != nil { nextRow += 1 }
        return ownPrefix + String(nextRow)
    }

    private mutating func write(_ record: ConsumerRecord?, to row: String) -> Result<UInt64, Refusal> {
        let draft = Draft(
            topic: .consumers, event: "", key: row, publisher: "", source: "", messageID: nil, timeToLive: nil,
            payload: record?.row ?? Array("{}".utf8), isAwaited: record != nil,
            row: RowDraft(readers: .kept, rights: [.create, .update], writer: nil))
        let result = ledger.write(draft, creating: Self.creation)
        if case .success = result { set(row, to: record) }
        return result.map(\.sequence)
    }

    // MARK: Merging

    /// Applies the newest value of a row in `$consumers`. The value comes from another node, or from this node before
    /// its last restart.
    mutating func merge(row: String, value: [UInt8]) {
        // If this node has written the row since its restart, keep that value and write it again. The incoming value
        // may be an old one that this node lost in a crash and that a peer is now sending back.
        if let own = keysOfRows[row].flatMap({ records[$0]?[row] }), own.version.writer == ledger.origin {
            _ = write(own, to: row)
        } else {
            let record = ConsumerRecord(row: value) { self[$0] }
            set(row, to: record)
        }
    }

    private mutating func set(_ row: String, to record: ConsumerRecord?) {
        if let key = keysOfRows.removeValue(forKey: row), let old = records[key]?.removeValue(forKey: row) {
            if records[existing: key].isEmpty { records[key] = nil }
            if unwrittenRows[key] == row { unwrittenRows[key] = nil }
            count(old, times: -1)
        }
        guard let record else {
            if row.hasPrefix(ownPrefix) { freeRows.append(row) }
            return
        }
        freeRows.remove(row)
        keysOfRows[row] = record.key
        records[record.key, default: [:]][row] = record
        count(record, times: 1)
    }

    private mutating func count(_ record: ConsumerRecord, times factor: Int) {
        usage.add(record, times: factor)
        usageOfAccounts[record.account, default: Usage()].add(record, times: factor)
        if usageOfAccounts[record.account]?.count == 0 { usageOfAccounts[record.account] = nil }
        for group in record.snapshot.groups {
            references[group, default: 0] += factor
            if references[group] == 0 { references[group] = nil }
        }
        changed += [record.key] + record.snapshot.groups
    }
}
