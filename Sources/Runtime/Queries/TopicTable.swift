import Broker
import Journal
import Model

/// The SQL table through which one query reads a topic. Used only by the thread that runs the query.
final class TopicTable {
    /// How many recent messages are examined to find out which fields the topic's messages have.
    static let sample = 1_000
    /// The search for a field starts with this many recent messages, which is usually enough to find it.
    private static let smallSample = 16

    let definition: TopicDefinition
    /// The index of the topic in the query's statistics.
    let number: Int
    let source: QuerySource
    let guardian: QueryGuard
    let numbersPartitions: Bool
    private let memory: QueryMemory
    private let settings: QuerySettings
    /// The user whose read permission is checked for each row; nil if the user may read all rows.
    let viewer: Principal?
    private(set) var columns: [Column] = []
    /// The kinds of values that SQLite received for each column.
    private(set) var kinds: [ColumnKinds] = []
    private var known: [Int: TopicFields] = [:]
    /// Whether reading a message currently counts towards the query's limits.
    private(set) var countsMessages = true
    /// The range of messages that the query sees. It starts after the cursor `base`, and ends at the local sequence
    /// number `through`. Neither value changes while the statement is being executed.
    var base = Cursor()
    var through: UInt64
    /// The cursor up to which a live query has read.
    var reached = Cursor()
    private(set) var total = 0
    private(set) var wantsEverything = true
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
        _ definition: TopicDefinition, number: Int, source: QuerySource, guardian: QueryGuard, memory: QueryMemory,
        through: UInt64, columns: Query.Columns, settings: QuerySettings, viewer: Principal?
    ) throws(QueryStop) {
        self.definition = definition
        self.number = number
        self.source = source
        self.guardian = guardian
        self.through = through
        self.memory = memory
        self.settings = settings
        self.viewer = viewer
        numbersPartitions = columns == .messages
        total = try survey(Cursor(), limit: 0).total
    }

    func survey(
        _ cursor: Cursor, from: WallTime? = nil, until: WallTime? = nil, limit: Int
    ) throws(QueryStop) -> SurveyPage {
        let page = try source.survey(
            SurveyRead(
                topic: definition.name, generation: definition.generation, cursor: cursor, through: through, from: from,
                until: until, limit: limit), guardian)
        // The total appears in the statistics that the client receives. If the table has hidden rows, the total would
        // reveal their number, so report 0.
        guardian.figures.sources[number].total = page.isRestricted && viewer != nil ? 0 : UInt64(page.total)
        return page
    }

    /// Restricts the query to the newest `count` messages.
    func keepNewest(_ count: Int) throws(QueryStop) {
        base = try source.start(ofLast: count, definition.name, generation: definition.generation, guardian)
    }

    /// Starts a new execution of the statement, over the messages from `base` to `through`. Drops the lookup indexes.
    func startPass(base: Cursor, through: UInt64) {
        self.base = base
        self.through = through
        dropLookups()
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
            try guardian.check()
            throw .refusal(
                .queryWrong(
                    "the join needs an index of the rows of \"\(definition.name)\", but " + settings.memorySentence
                        + ". Join fewer rows, for example with WHERE in a subquery"))
        }
        lookupBytes += bytes
    }

    /// Reserves memory for a cursor on this table. The cursor must return it with ``releaseCursorMemory(_:)``.
    func reserveCursorMemory(_ bytes: Int) throws(QueryStop) {
        guard memory.reserve(bytes) else {
            try guardian.check()
            throw .refusal(.queryWrong(settings.memorySentence))
        }
    }

    func releaseCursorMemory(_ bytes: Int) { memory.release(bytes) }

    /// Whether there are messages up to `sequence` that the query has not read.
    func hasNewMessages(through sequence: UInt64) throws(QueryStop) -> Bool {
        let kept = through
        through = sequence
        defer { through = kept }
        return try !survey(reached, limit: 1).locations.isEmpty
    }

    /// Returns the cursor after the last message that the query may see (see `through`).
    func end() throws(QueryStop) -> Cursor {
        var cursor = reached
        while true {
            let page = try survey(cursor, limit: 65_536)
            cursor = page.cursor
            if page.isAtEnd { return cursor }
        }
    }

    // MARK: Columns

    /// Defines the table's columns.
    ///
    /// - Parameters:
    ///   - named: the columns that the SQL statement mentions by name.
    ///   - fields: the message fields that `SELECT *` returns; nil if it returns the key and the whole message.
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
        let kept = base
        base = try source.start(ofLast: count, definition.name, generation: definition.generation, guardian)
        countsMessages = false
        defer { (base, countsMessages) = (kept, true) }
        var scan = try TopicScan(self)
        while let row = try scan.next() { fields.read(row) }
        known[count] = fields
        return fields
    }

    /// Looks for a field with this name in recent messages. Tries a small sample first, which is enough for most names.
    func find(_ name: String) throws(QueryStop) -> TopicFields.Finding {
        if case .column(let column, let found) = try fields(ofNewest: Self.smallSample).find(name), found == name {
            return .column(column, name: name)
        }
        return try fields(ofNewest: Self.sample).find(name)
    }

    /// Searches all messages, oldest first, for fields with these names. Also records any other fields found along the
    /// way.
    ///
    /// - Parameter mustStop: called regularly; returning true ends the search.
    func searchAllMessages(for names: [String], mustStop: () -> Bool) throws(QueryStop) {
        var fields = try fields(ofNewest: Self.sample)
        var wanted = names.filter { !fields.has($0) }
        let kept = base
        (base, countsMessages) = (Cursor(), false)
        defer { (base, countsMessages) = (kept, true) }
        var scan = try TopicScan(self)
        var (count, bytes) = (0, 0)
        while !wanted.isEmpty, let row = try scan.next() {
            count += 1
            bytes += row.payload.count
            if count.isMultiple(of: 256), mustStop() { throw guardian.stop ?? .cancelled }
            guard bytes <= settings.bytes else {
                fields.isIncomplete = true
                break
            }
            let size = fields.size
            fields.read(row)
            if fields.size > size { wanted.removeAll { fields.has($0) } }
        }
        known[Self.sample] = fields
    }

    // MARK: Lookups

    /// Returns an index for finding rows by the value of a column. The first call for a column returns nil, and the
    /// caller must scan the topic instead. The index is built at the second call, because it pays off only for repeated
    /// lookups.
    func index(over column: Int) throws(QueryStop) -> LookupIndex? {
        if let index = indexes[column] { return index }
        lookups[column, default: 0] += 1
        guard lookups[column]! > 1 else { return nil }
        let index = try LookupIndex(self, column: columns[column].column)
        indexes[column] = index
        return index
    }
}
