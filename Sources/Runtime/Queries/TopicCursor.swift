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

    init(_ table: TopicTable) {
        self.table = table
    }

    /// Starts a scan of the whole topic, or of a time range.
    func scan(from: WallTime?, until: WallTime?) throws(QueryStop) {
        (index, number) = (nil, 0)
        topicScan = try TopicScan(table, from: from, until: until)
        try advance()
    }

    /// Starts to iterate over the rows in which `column` equals `value`. The result may include other rows too, so the
    /// caller must still compare the values.
    func lookUp(_ value: ColumnValue, in column: Int) throws(QueryStop) {
        guard let index = try table.index(over: column) else { return try scan(from: nil, until: nil) }
        topicScan = nil
        self.index = index
        number = 0
        rowIndex = index.first(value.hash)
        readIndexedRow()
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
    }

    private func readIndexedRow() {
        parsed = nil
        row = rowIndex < 0 ? nil : index?.row(rowIndex)
    }

    func value(of column: Int) -> ColumnValue {
        guard let row else { return .null }
        let value = row.value(
            of: table.columns[column].column, parsed: &parsed, numbersPartitions: table.numbersPartitions)
        table.recordKind(of: value, in: column)
        return value
    }
}
