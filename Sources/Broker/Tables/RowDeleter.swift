import Model

/// Deletes table rows. A delete event includes the row's last value, so that value must first be read from the log.
/// Meanwhile, other writes to the table wait.
final class RowDeleter {
    private let context: ShardContext
    private var rowDeletions: RowDeletions

    init(context: ShardContext) {
        self.context = context
        rowDeletions = RowDeletions(
            readBytes: context.settings.reads.historyBytes, byteLimit: context.settings.waitingWriteBytes)
    }

    // MARK: Calls that are passed on to `RowDeletions`

    /// Whether publishes to a table must wait for a row deletion to finish.
    func isBlocking(_ table: TopicName) -> Bool { rowDeletions.isBlocking(table) }

    /// Whether a write to a table can be accepted. False if the write would have to wait for a row deletion, and too
    /// many writes are already waiting.
    func hasRoom(for draft: Draft, heldBytes: Int) -> Bool { rowDeletions.hasRoom(for: draft, heldBytes: heldBytes) }

    /// Whether a write to a table would have to wait for a row deletion, and too many writes are already waiting.
    func isFull(for table: TopicName) -> Bool { rowDeletions.isFull(for: table) }

    /// Whether any of a connection's writes to a table are waiting, including deletions.
    func hasWrites(to table: TopicName, from connection: ConnectionID) -> Bool {
        rowDeletions.hasWrites(to: table, from: connection)
    }

    func append(_ draft: Draft, _ entry: PublishBatch.Entry) { rowDeletions.append(draft, entry) }

    /// Starts to read the rows that are waiting to be deleted, as of the local sequence number `last`.
    func readRows(of table: TopicName, through last: UInt64, _ turn: inout Turn) {
        rowDeletions.readRows(of: table, through: last, context.topics, &turn)
    }

    /// Handles the result of reading a row. Returns the waiting messages that can now be published.
    func rowRead(_ id: ReadID, _ result: Result<TopicPage, Refusal>, of table: TopicName) -> PublishBatch {
        rowDeletions.rowRead(id, result, of: table, &context.sessions)
    }

    /// Refuses the publishes that are queued for a table. Called when the table is deleted, or replaced by another
    /// node's topic. A table can be replaced if two nodes create a topic with the same name at the same time.
    func tableEnded(_ table: TopicName, _ turn: inout Turn) { rowDeletions.tableEnded(table, &context.sessions, &turn) }
}
