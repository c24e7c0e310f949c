import Broker
import Dialects
import JSON
import Model

/// A prepared query: its tables, its statement and its result columns.
final class QueryPlan {
    let tables: [TopicTable]
    let cursor: QueryCursor
    private let columns: [QueryColumn]
    private let reservedNames: ReservedNames
    /// Whether each result row comes from exactly one message. If so, the statement also selects `originColumns`.
    let hasSourceMessage: Bool
    /// Whether a live query can process new messages without reading the earlier ones again.
    private let isIncremental: Bool
    private let database: QueryDatabase
    private let rowBytes: Int
    /// For each result column, its source table and column; nil for a computed column.
    private let origins: [(table: Int, column: Int)?]
    private let asksForMessages: Bool
    private let isCompound: Bool

    /// The columns that identify the message behind a row. They are added to the statement if `hasSourceMessage` is
    /// true.
    private static let originColumns = ["_offset", "_partition", "_timestamp", "__keysize", "__valuesize"]

    init(
        _ assignment: WorkerAssignment, node: NodeConnection, progress: QueryProgress, memory: WorkerMemory
    ) throws(QueryStop) {
        let (query, settings) = (assignment.query, assignment.settings)
        let statement: SQLStatement
        do { statement = try SQLStatement(query.sql) } catch { throw .refusal(error) }
        try Self.refuseSimilarNames(assignment.topics.map(\.name))
        let tables = assignment.topics.indices.map {
            TopicTable(topic: $0, of: assignment, node: node, progress: progress, memory: memory)
        }
        self.tables = tables
        var finder = try ColumnFinder(tables, statement, query)
        let plain = statement.text()
        database = try Self.database(tables, &finder, plain, progress: progress, settings: settings)
        let isAggregate: Bool
        if statement.isSimple, query.columns == .messages || query.isLive {
            let instructions = try database.instructions(of: plain)
            isAggregate = instructions.contains { $0.hasPrefix("Agg") }
            let keeps = ["SorterOpen", "OpenEphemeral", "DecrJumpZero", "IfNotZero", "IfPos"]
            isIncremental = !isAggregate && instructions.isDisjoint(with: keeps)
        } else {
            isAggregate = true
            isIncremental = false
        }
        hasSourceMessage = query.columns == .messages && !isAggregate
        let alias = statement.tables.first.map { SQLStatement.quote($0.alias ?? $0.name) } ?? ""
        let addition = Self.originColumns.map { ", \(alias).\(SQLStatement.quote($0))" }.joined()
        cursor = try database.prepare(hasSourceMessage ? statement.text(adding: addition + " ") : plain)
        try cursor.bind(query.parameters)
        var names = Array(cursor.names.dropLast(hasSourceMessage ? Self.originColumns.count : 0))
        let indexes = Dictionary(uniqueKeysWithValues: tables.enumerated().map { ($1.name, $0) })
        origins = names.indices.map { [cursor] column in
            guard let origin = cursor.origin(column), let table = indexes[origin.table],
                let index = tables[table].columns.firstIndex(where: { $0.name == origin.column })
            else { return nil }
            return (table, index)
        }
        for (index, origin) in origins.enumerated() {
            guard let origin else { continue }
            let column = tables[origin.table].columns[origin.column]
            if names[index] == column.name { names[index] = column.title }
        }
        let columns =
            query.columns == .fields
            ? names.map { QueryColumn(name: $0) } : Self.shortened(names, origins, tables, statement)
        self.columns = columns
        reservedNames = try Self.reserveNames(for: columns, origins, tables)
        asksForMessages = query.columns == .messages
        isCompound = statement.isCompound
        rowBytes = settings.rowBytes
    }

    var shape: ResultShape { ResultShape(columns: columns, reservedNames: reservedNames, isIncremental: isIncremental) }

    /// Refuses topics whose names differ only in case. Topic names are case-sensitive, but SQL table names are not.
    private static func refuseSimilarNames(_ topics: [String]) throws(QueryStop) {
        var seen: [String: String] = [:]
        for topic in topics {
            if let other = seen.updateValue(topic, forKey: topic.uppercased()) {
                throw .refusal(
                    .queryWrong(
                        "topics \"\(other)\" and \"\(topic)\" differ only in case, which SQL ignores"))
            }
        }
    }

    /// The maximum number of attempts to prepare a statement. Each time SQLite reports a missing column, the column is
    /// added and the statement is prepared again.
    private static let attempts = 64

    /// Creates a database for the statement. If SQLite reports an unknown column, this method searches the topics'
    /// messages for a field with that name, and then tries again.
    private static func database(
        _ tables: [TopicTable], _ finder: inout ColumnFinder, _ text: String, progress: QueryProgress,
        settings: QuerySettings
    ) throws(QueryStop) -> QueryDatabase {
        for attempt in 1... {
            try finder.define()
            let database = try QueryDatabase(tables, progress: progress, settings: settings)
            do throws(QueryStop) {
                _ = try database.prepare(text)
                return database
            } catch {
                guard let name = database.missingColumn, attempt < attempts else { throw error }
                try finder.resolve(name)
            }
        }
        preconditionFailure("the last attempt returns or throws")
    }

    /// Gives the result columns short names: the last part of a field's path, or the name of a function. If a name
    /// occurs twice, a number is added to it.
    private static func shortened(
        _ names: [String], _ origins: [(table: Int, column: Int)?], _ tables: [TopicTable], _ statement: SQLStatement
    ) -> [QueryColumn] {
        var columns: [QueryColumn] = []
        var taken: Set<String> = []
        var counts: [String: Int] = [:]
        for (name, origin) in zip(names, origins) {
            let column = origin.map { tables[$0.table].columns[$0.column] }
            if statement.hasStar, let column, column.isVisible {
                columns.append(QueryColumn(name: name, role: column.column == .key ? .key : .message))
                continue
            }
            var short = name
            if column?.title == name, let point = name.utf8.lastIndex(of: UInt8(ascii: ".")) {
                short = String(decoding: name.utf8[point...].dropFirst(), as: UTF8.self)
            } else if let parenthesis = name.firstIndex(of: "("), !name[..<parenthesis].isEmpty {
                short = name[..<parenthesis].trimmingSuffix(while: { $0 == " " }).lowercased()
            }
            var unique = short
            while !taken.insert(unique).inserted {
                let count = counts[short, default: 0] + 1
                counts[short] = count
                unique = "\(short)_\(count)"
            }
            columns.append(QueryColumn(name: unique))
        }
        return columns
    }

    /// Resolves clashes between top-level field names when a result row merges several whole messages, as in `SELECT *`
    /// over a join. If two messages both have a field `id`, the message in the earlier column gets the name. The stored
    /// names count towards the query's memory limit.
    private static func reserveNames(
        for columns: [QueryColumn], _ origins: [(table: Int, column: Int)?], _ tables: [TopicTable]
    ) throws(QueryStop) -> ReservedNames {
        var names = ReservedNames()
        var visited: Set<Int> = []
        // Skip the last column. A column reserves its names only to keep later columns from using them.
        for index in columns.indices.dropLast() where columns[index].role == .message {
            guard let origin = origins[index], visited.insert(origin.table).inserted else { continue }
            let (table, oldSize) = (tables[origin.table], names.memorySize)
            for key in try table.fields(ofNewest: TopicTable.sample).messages.keys {
                names.reserve(Array(key.utf8), for: index)
            }
            try table.reserveMemory(names.memorySize - oldSize)
        }
        return names
    }

    /// The current row's value in `column`. Restores the value's original type if SQLite lost the type while sorting.
    private func value(_ column: Int) -> QueryValue {
        let value = cursor.value(column)
        // In a compound query such as `UNION`, restore the type only for the message and key columns, which `*`
        // selects. Any other column can mix values from several topics, so a value's original type is unknown.
        guard let origin = origins[column], !isCompound || columns[column].role != .plain else { return value }
        let table = tables[origin.table]
        let restored = table.kinds[origin.column].restored(value)
        // In the Lenses SQL protocol, a message's key is a JSON value. Roost stores the key as text, so parse that
        // text.
        guard asksForMessages, table.columns[origin.column].column == .key, case .text(let text) = restored,
            let key = try? JSONView(parsing: Array(text.utf8))
        else { return restored }
        return QueryValue(key)
    }

    private var rowTooLarge: QueryStop {
        .refusal(.queryWrong("a row of the result is larger than the limit of \(rowBytes) bytes"))
    }

    /// The current row.
    func row() throws(QueryStop) -> QueryRow {
        guard cursor.rowSize <= rowBytes else { throw rowTooLarge }
        let values = columns.indices.map(value)
        // Check again, because replacing invalid UTF-8 can triple the size.
        let size: Int = values.reduce(0) { $0 + $1.size }
        guard size <= rowBytes else { throw rowTooLarge }
        guard hasSourceMessage else { return QueryRow(values: values) }
        let rest = Self.originColumns.indices.map { cursor.value(columns.count + $0) }
        guard case .integer(let offset) = rest[0], offset >= 0, case .integer(let partition) = rest[1],
            case .text(let time) = rest[2],
            case .integer(let keySize) = rest[3], case .integer(let valueSize) = rest[4]
        else { return QueryRow(values: values) }
        return QueryRow(
            values: values,
            origin: QueryRow.Origin(
                partition: partition, offset: UInt64(offset), time: QueryPlan.time(time), keySize: Int(keySize),
                valueSize: Int(valueSize)))
    }
}

extension QueryPlan {
    /// Parses a `_timestamp`.
    private static func time(_ text: String) -> WallTime { Timestamp.time(text) ?? WallTime(milliseconds: 0) }

    /// Ends one execution of the statement, so that a live query can execute it again.
    func reset() {
        cursor.reset()
        for table in tables { table.dropLookups() }
    }
}

extension Substring {
    /// Removes characters from the end for as long as `isDropped` returns true.
    fileprivate func trimmingSuffix(while isDropped: (Character) -> Bool) -> Substring {
        var rest = self
        while let last = rest.last, isDropped(last) { rest.removeLast() }
        return rest
    }
}
