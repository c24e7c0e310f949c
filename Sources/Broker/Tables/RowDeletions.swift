import Model

/// Delays the publishes to a table while one of its rows is being deleted.
///
/// A deletion takes time: the delete event includes the row's last value, and the node must read that value from the
/// log. Later publishes wait, so that they do not overtake the deletion.
package struct RowDeletions {
    /// The memory limit for all delayed publishes, across all tables, in bytes. The per-connection limit alone cannot
    /// bound this memory, because a publish stays queued after its connection has closed.
    private let byteLimit: Int
    /// The approximate memory of a delayed publish without its payload.
    private static let overhead = 512
    /// The maximum size of a small deletion, in bytes. Even when `byteLimit` is reached, a small deletion is accepted
    /// if no other write is waiting for the same table. This way, one client cannot block everybody's deletions by
    /// using up `byteLimit`.
    private static let smallBytes = 1_024
    /// The maximum of `rowCount`. With the default message size limit, these rows take at most `byteLimit`.
    private var rowLimit: Int { max(1, byteLimit >> 20) }

    private let readBytes: Int
    /// The delayed publishes of each table. A table has an entry only while a publish is waiting.
    private var queues: [TopicName: RowDeletionQueue] = [:]
    /// The approximate memory of the publishes in `queues`.
    private var byteCount = 0
    /// The number of old row values that are being read, or that wait in `queues`.
    private var rowCount = 0
    /// The tables that may have a row to read, in round-robin order.
    private var waitingTables = ArrivalList<TopicName>()

    /// - Parameter readBytes: the maximum number of bytes to read when the last value of a row is looked up.
    package init(readBytes: Int, byteLimit: Int = 64 << 20) {
        self.readBytes = readBytes
        self.byteLimit = byteLimit
    }

    /// How many bytes the node must be able to spare before a slow receiver may keep a deleted row. Further rows are
    /// already being read or delivered when the node notices a shortage, and they need this room.
    package static func headroom(byteLimit: Int) -> Int { byteLimit + byteLimit / 2 }

    /// Whether any writes to this table are waiting for a row to be deleted. New writes must then wait too.
    package func isBlocking(_ table: TopicName) -> Bool { queues[table] != nil }

    /// Whether there is room to queue a write to a table. Only deletions, and the writes behind them, are queued. For
    /// any other write, the result is true.
    ///
    /// - Parameter heldBytes: the memory that the write uses while it is queued.
    package func hasRoom(for draft: Draft, heldBytes: Int) -> Bool {
        if isBlocking(draft.topic) { return !isFull(for: draft.topic) }
        return !draft.endsRow || heldBytes <= Self.smallBytes || byteCount < byteLimit
    }

    /// Whether writes to a table are waiting, and no further one may be queued.
    func isFull(for table: TopicName) -> Bool {
        guard !queues.isEmpty, let queue = queues[table] else { return false }
        return queue.isFull || byteCount >= byteLimit
    }

    func hasWrites(to table: TopicName, from connection: ConnectionID) -> Bool {
        queues[table]?.hasWrites(from: connection) ?? false
    }

    package mutating func append(_ draft: Draft, _ entry: PublishBatch.Entry) {
        queues[entry.topic, default: RowDeletionQueue()].append(draft, entry)
        byteCount += Self.cost(of: entry)
    }

    private static func cost(of entry: PublishBatch.Entry) -> Int { overhead + entry.heldBytes }

    /// Starts to read the last values of the rows that are waiting to be deleted. The reads see the table as of the
    /// local sequence number `last`.
    ///
    /// All tables share a limit on the number of rows in memory (`rowLimit`), and take turns to read. So this call may
    /// also start reads for other tables that are waiting.
    package mutating func readRows(of table: TopicName, through last: UInt64, _ topics: Topics, _ turn: inout Turn) {
        if isBlocking(table) { waitingTables.append(table) }
        while rowCount < rowLimit, let table = waitingTables.first(where: { _ in true }) {
            waitingTables.remove(table)
            guard let (index, key) = queues[table]?.nextReadable else { continue }
            waitingTables.append(table)
            rowCount += 1
            let generation = topics[table]?.definition.generation ?? 0
            let id = turn.newRead(for: .removal(table))
            queues[existing: table].markReading(at: index, by: id)
            let read = TopicRead(
                topic: table, generation: generation, mode: .row(key, through: last),
                messageLimit: 1, byteLimit: readBytes, waitsForRepairs: false)
            turn.emit(.read(id, read))
        }
    }

    /// Continues the deletion of a row. The node first reads the row, so that the delete event can include the old
    /// value. This method handles the result of that read. If the read failed or found no row, the deletion goes ahead
    /// without the old value.
    ///
    /// - Returns: the queued writes that can now proceed.
    package mutating func rowRead(
        _ id: ReadID, _ result: Result<TopicPage, Refusal>, of table: TopicName, _ sessions: inout Sessions
    ) -> PublishBatch {
        let found = try? result.get().messages.first
        let isAwaited = queues[table]?.found(found.flatMap { FormerRow($0.record) }, by: id) ?? false
        if !isAwaited { rowCount -= 1 }
        var batch = PublishBatch()
        for (draft, entry) in queues[table]?.removeReady() ?? [] {
            // If the client asked for a `stored` or `replicated` acknowledgement, its reply stays pending until the
            // message is on disk.
            if !entry.acknowledgement.waits { sessions.completeDeferredReply(of: entry.connection) }
            sessions.release(bytes: entry.heldBytes, of: entry.connection)
            byteCount -= Self.cost(of: entry)
            if draft.endsRow { rowCount -= 1 }
            batch.drafts.append(draft)
            batch.entries.append(entry)
        }
        if queues[table]?.isEmpty == true {
            queues[table] = nil
            waitingTables.remove(table)
        }
        batch.removals = [table]
        return batch
    }

    /// Refuses the publish requests that are queued for a table that no longer exists. Either the table was deleted, or
    /// it was replaced by a topic that another node created with the same name at the same time.
    ///
    /// The queued rows must not go to a new topic with the same name, because the wrong users could read them there.
    /// The new topic may have other permissions. It may also be a stream, which has no access control for single rows.
    package mutating func tableEnded(_ table: TopicName, _ sessions: inout Sessions, _ turn: inout Turn) {
        // Subtract only the rows that have already been read. A row that is still being read stays in `rowCount` until
        // the result arrives.
        rowCount -= queues[table]?.readRowCount ?? 0
        waitingTables.remove(table)
        for entry in queues.removeValue(forKey: table)?.entries ?? [] {
            sessions.completeDeferredReply(of: entry.connection)
            sessions.release(bytes: entry.heldBytes, of: entry.connection)
            byteCount -= Self.cost(of: entry)
            turn.refuse(.topicUnknown(table), entry.connection, entry.reference)
        }
    }
}
