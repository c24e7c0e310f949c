import Broker
import Model

/// The SQL table through which one query reads a topic.
final class TopicTable {
    /// How many recent messages are examined to find out which fields the topic's messages have.
    static let sample = 1_000
    /// How many recent messages are examined first when a query looks for a field. This many are usually enough.
    private static let smallSample = 16

    let name: String
    /// The index of the topic in `WorkerAssignment.topics`.
    let number: Int
    /// The approximate number of messages in the topic.
    let total: Int
    let node: NodeConnection
    let progress: QueryProgress
    let numbersPartitions: Bool
    private let memory: WorkerMemory
    private let settings: QuerySettings
    private(set) var columns: [Column] = []
    /// For each column, the types of the values that this table has passed to SQLite.
    private(set) var kinds: [ColumnKinds] = []
    private var known: [Int: TopicFields] = [:]
    /// Whether the messages that are being read count towards the query's limits. False while the table reads messages
    /// only to find out which fields they have.
    private(set) var countsMessages = true
    private var indexes: [Int: LookupIndex] = [:]
    private var lookups: [Int: Int] = [:]
    private var lookupBytes = 0

    /// A column as it is declared to SQLite.
    struct Column {
        let name: String
        /// The column's name in results.
        let title: String
        let column: TopicColumn
        let isVisible: Bool
    }

    init(
        topic number: Int, of assignment: WorkerAssignment, node: NodeConnection, progress: QueryProgress,
        memory: WorkerMemory
    ) {
        (name, total) = assignment.topics[number]
        self.number = number
        self.node = node
        self.progress = progress
        self.memory = memory
        settings = assignment.settings
        numbersPartitions = assignment.query.columns == .messages
    }

    /// Drops the lookup indexes and releases their memory.
    func dropLookups() {
        memory.release(lookupBytes)
        lookupBytes = 0
        indexes = [:]
        lookups = [:]
    }

    /// Reserves memory for a lookup index.
    func reserveLookup(_ bytes: Int) throws(QueryStop) {
        guard memory.reserve(bytes) else {
            throw .refusal(
                .queryWrong(
                    "the join needs an index of the rows of \"\(name)\", but " + settings.memorySentence
                        + ". Join fewer rows, for example with WHERE in a subquery"))
        }
        lookupBytes += bytes
    }

    /// Counts bytes towards the query's memory limit, until ``releaseMemory(_:)`` is called or the query ends.
    func reserveMemory(_ bytes: Int) throws(QueryStop) {
        guard memory.reserve(bytes) else {
            throw .refusal(.queryWrong(settings.memorySentence))
        }
    }

    func releaseMemory(_ bytes: Int) { memory.release(bytes) }

    // MARK: Columns

    /// Defines the table's columns.
    ///
    /// - Parameters:
    ///   - named: the columns that the SQL statement mentions by name.
    ///   - fields: the message fields that `SELECT *` returns. If nil, `SELECT *` returns the key and the whole
    ///     message.
    func define(named: [(name: String, column: TopicColumn)], fields: [FieldPath]?) {
        columns = []
        var taken = Set(TopicColumn.common.map { $0.name.foldedSQLName })
        for (name, _) in named { taken.insert(name.foldedSQLName) }
        var rest = named
        for field in fields ?? [] {
            let title = field.name
            if let index = rest.firstIndex(where: { $0.name == title && $0.column.isField(field) }) {
                columns.append(
                    Column(name: title, title: title, column: rest.remove(at: index).column, isVisible: true))
                continue
            }
            // If another column already has this name, append a number. Compare names case-insensitively, as SQLite
            // does.
            var name = title
            var number = 1
            while !taken.insert(name.foldedSQLName).inserted {
                number += 1
                name = "\(title) (\(number))"
            }
            columns.append(Column(name: name, title: title, column: .field([field]), isVisible: true))
        }
        for (name, column) in rest { columns.append(Column(name: name, title: name, column: column, isVisible: false)) }
        let hasFields = columns.contains { $0.isVisible }
        for (name, column) in TopicColumn.common {
            let isVisible = fields == nil ? column == .key || column == .value : column == .value && !hasFields
            columns.append(Column(name: name, title: name, column: column, isVisible: isVisible))
        }
        for (name, column) in TopicColumn.common where SQLStatement.facets.contains(name) {
            columns.append(Column(name: SQLStatement.named(name), title: name, column: column, isVisible: false))
        }
        kinds = Array(repeating: [], count: columns.count)
    }

    /// The `CREATE TABLE` statement that declares the columns to SQLite.
    ///
    /// Each column is declared with a type, for two reasons (sqlite.org/datatype3.html, 3.1):
    ///
    /// - SQLite converts a value to the column's type before comparing, so `id = '7'` finds the number 7.
    /// - Without a type, SQLite would treat a `HIDDEN` column as numeric. The texts "007" and "7" would then be equal.
    var declaration: String {
        "CREATE TABLE topic("
            + columns.map { column in
                let type =
                    switch type(of: column.column) {
                    case .number: "NUMERIC"
                    case .text: "TEXT"
                    case .mixed: "BLOB"
                    }
                return "\(SQLStatement.quote(column.name)) \(type)" + (column.isVisible ? "" : " HIDDEN")
            }.joined(separator: ", ") + ")"
    }

    private func type(of column: TopicColumn) -> FieldCatalog.ValueType {
        let fields = known[Self.sample] ?? known[Self.smallSample]
        switch column {
        case .key, .timestamp, .user, .event: return .text
        case .offset, .keySize, .valueSize: return .number
        case .partition: return numbersPartitions ? .number : .text
        case .value: return .mixed
        case .field(let paths): return paths.last.flatMap { fields?.messages.type(of: $0) } ?? .mixed
        case .keyField(let paths): return paths.last.flatMap { fields?.keys.type(of: $0) } ?? .mixed
        }
    }

    /// Remembers the kind of a value that SQLite receives.
    func recordKind(of value: ColumnValue, in column: Int) { kinds[column].formUnion(ColumnKinds(value)) }

    /// The fields of the newest `count` messages.
    func fields(ofNewest count: Int) throws(QueryStop) -> TopicFields {
        if let known = known[count] { return known }
        var fields = TopicFields()
        countsMessages = false
        defer { countsMessages = true }
        var scan = TopicScan(self, start: .newest(count))
        while let row = try scan.next() { fields.read(row) }
        try remember(fields, ofNewest: count)
        return fields
    }

    /// Caches the fields found in the newest `count` messages. The cache lasts until the query ends, and counts towards
    /// the query's memory limit.
    private func remember(_ fields: TopicFields, ofNewest count: Int) throws(QueryStop) {
        try reserveMemory(fields.memorySize - (known[count]?.memorySize ?? 0))
        known[count] = fields
    }

    /// Looks for a field with this name in recent messages. Tries a small sample first, which is enough for most names.
    func find(_ name: String) throws(QueryStop) -> TopicFields.Finding {
        if case .column(let column, let found) = try fields(ofNewest: Self.smallSample).find(name), found == name {
            return .column(column, name: name)
        }
        return try fields(ofNewest: Self.sample).find(name)
    }

    /// Searches all messages, oldest first, for fields with these names. Any other fields that the search finds are
    /// remembered too.
    func searchAllMessages(for names: [String]) throws(QueryStop) {
        var fields = try fields(ofNewest: Self.sample)
        var wanted = names.filter { !fields.has($0) }
        countsMessages = false
        defer { countsMessages = true }
        var scan = TopicScan(self, start: .oldest)
        var bytes = 0
        while !wanted.isEmpty, let row = try scan.next() {
            bytes += row.payload.count
            guard bytes <= settings.bytes else {
                fields.isIncomplete = true
                break
            }
            let size = fields.size
            fields.read(row)
            if fields.size > size { wanted.removeAll { fields.has($0) } }
        }
        try remember(fields, ofNewest: Self.sample)
    }

    // MARK: Lookups

    /// Returns an index of the rows by the value of a column. Building an index pays off only for repeated lookups, so
    /// the first call for a column returns nil. The caller must then scan the topic.
    func index(over column: Int) throws(QueryStop) -> LookupIndex? {
        if let index = indexes[column] { return index }
        lookups[column, default: 0] += 1
        guard lookups[column, default: 0] > 1 else { return nil }
        let index = try LookupIndex(self, column: columns[column].column)
        indexes[column] = index
        return index
    }
}
