import JSON
import Model

/// SQLite's position in one scan of a topic.
final class TopicCursor {
    let table: TopicTable
    private var topicScan: TopicScan?
    private var index: LookupIndex?
    private var rowIndex: Int32 = -1
    private(set) var row: MessageRow?
    private(set) var number: Int64 = 0
    private var parsed: JSONView??
    /// The peak memory use of this cursor, in bytes. It counts towards the query's limit.
    private var reserved = 0

    init(_ table: TopicTable) {
        self.table = table
    }

    deinit { table.releaseMemory(reserved) }

    /// Starts a scan of the whole topic, or of a time range.
    func scan(from: WallTime?, until: WallTime?) throws(QueryStop) {
        (index, number) = (nil, 0)
        topicScan = TopicScan(table, from: from, until: until)
        try advance()
    }

    /// Starts to iterate over the rows in which `column` equals `value`. The result may include other rows too, so the
    /// caller must still compare the values.
    func lookUp(_ value: ColumnValue, in column: Int) throws(QueryStop) {
        guard let index = try table.index(over: column) else { return try scan(from: nil, until: nil) }
        switch value {
        case .text(let bytes), .json(let bytes): table.progress.step(bytes.count)
        case .null, .bool, .integer, .real: break
        }
        topicScan = nil
        self.index = index
        number = 0
        rowIndex = index.first(value.hash)
        readIndexedRow()
        try reserveMemory()
    }

    func advance() throws(QueryStop) {
        number += 1
        if let index {
            rowIndex = index.next(rowIndex)
            readIndexedRow()
        } else {
            parsed = nil
            row = try topicScan?.next()
        }
        try reserveMemory()
    }

    /// Counts the cursor's buffers towards the query's memory limit. This matters because a short statement with nested
    /// subqueries can keep thousands of cursors open.
    private func reserveMemory() throws(QueryStop) {
        let size = (topicScan?.memorySize ?? 0) + (row?.payload.count ?? 0)
        guard size > reserved else { return }
        try table.reserveMemory(size - reserved)
        reserved = size
    }

    private func readIndexedRow() {
        parsed = nil
        row = rowIndex < 0 ? nil : index?.row(rowIndex)
    }

    func value(of column: Int) -> ColumnValue {
        guard let row else { return .null }
        // Add the message's size to the work that the query has done. SQLite counts this call as a single instruction,
        // but the call may have to read the whole message to find a field.
        table.progress.step(row.payload.count + (row.key?.count ?? 0))
        let value = row.value(
            of: table.columns[column].column, parsed: &parsed, numbersPartitions: table.numbersPartitions)
        table.recordKind(of: value, in: column)
        return value
    }
}
