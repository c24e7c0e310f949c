import Model

/// Holds back the writes to a table while the last value of a deleted row is read from the log.
final class RowDeleter {
    private let context: ShardContext
    private var rowDeletions: RowDeletions

    init(context: ShardContext) {
        self.context = context
        rowDeletions = RowDeletions(readBytes: context.settings.reads.historyBytes)
    }

    // MARK: Calls that are passed on to `RowDeletions`

    /// Whether publishes to a table are waiting.
    func isBlocking(_ table: TopicName) -> Bool { rowDeletions.isBlocking(table) }

    /// Whether a table accepts no more publishes for now.
    func isFull(_ table: TopicName) -> Bool { rowDeletions.isFull(table) }

    func append(_ draft: Draft, _ entry: PublishBatch.Entry) { rowDeletions.append(draft, entry) }

    /// Starts to read the last values of the rows that are waiting to be deleted. The reads see the table as of the
    /// local sequence number `last`.
    func readRows(of table: TopicName, through last: UInt64, _ turn: inout Turn) {
        rowDeletions.readRows(of: table, through: last, context.topics, &turn)
    }

    /// Handles the result of reading a row, and returns the publishes that no longer have to wait.
    func rowRead(_ id: ReadID, _ result: Result<TopicPage, Refusal>, of table: TopicName) -> PublishBatch {
        rowDeletions.rowRead(id, result, of: table, &context.sessions)
    }

    /// Refuses the publishes that are queued for a table. Called when the table is deleted, or replaced by a topic that
    /// another node created at the same time.
    func tableEnded(_ table: TopicName, _ turn: inout Turn) { rowDeletions.tableEnded(table, &context.sessions, &turn) }
}
