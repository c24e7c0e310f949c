import JSON

/// An index of a topic's rows by the value of one column. Without this index, a join would read the whole topic for
/// each row of the other table.
struct LookupIndex {
    private var rows: [MessageRow] = []
    /// Maps a hash to the first row with that hash. `nexts` links each row to the next one with the same hash, or to
    /// −1.
    private var firsts: [Int: Int32] = [:]
    private var nexts: [Int32] = []

    /// The approximate number of bytes that a row occupies in memory, not counting its payload and key.
    private static let overhead = 320

    /// Reads the whole topic.
    init(_ table: TopicTable, column: TopicColumn) throws(QueryStop) {
        var scan = TopicScan(table)
        var hashes: [Int?] = []
        while let row = try scan.next() {
            // `reserveLookup` enforces a memory limit. That limit also keeps row indexes small enough to be stored as
            // `Int32` below.
            try table.reserveLookup(Self.overhead + row.payload.count + (row.key?.count ?? 0))
            var parsed: JSONView??
            hashes.append(
                row.value(of: column, parsed: &parsed, numbersPartitions: table.numbersPartitions).hash)
            rows.append(row)
        }
        nexts = Array(repeating: -1, count: rows.count)
        // Go through the rows in reverse, because each row is inserted at the front of its hash chain. The chains then
        // have the original order.
        for rowIndex in rows.indices.reversed() {
            guard let hash = hashes[rowIndex] else { continue }
            nexts[rowIndex] = firsts[hash] ?? -1
            firsts[hash] = Int32(rowIndex)
        }
    }

    /// The index of the first row whose column value has this hash; −1 if there is none.
    func first(_ hash: Int?) -> Int32 { hash.flatMap { firsts[$0] } ?? -1 }

    func next(_ rowIndex: Int32) -> Int32 { nexts[Int(rowIndex)] }

    func row(_ rowIndex: Int32) -> MessageRow { rows[Int(rowIndex)] }
}
