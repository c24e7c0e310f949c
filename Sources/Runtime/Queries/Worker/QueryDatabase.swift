import Broker
import CSQLite
import Glibc
import Model

/// An in-memory SQLite database for one query. Its tables are topics. The query can read them and do nothing else.
final class QueryDatabase {
    private var handle: OpaquePointer?
    private let module: UnsafeMutablePointer<sqlite3_module>
    private let tables = TopicModule.Tables()
    let progress: QueryProgress
    private let settings: QuerySettings
    /// The function or table that the authorizer rejected, for the error message.
    private var forbidden: String?
    /// The column that SQLite has reported as missing in the last statement.
    private(set) var missingColumn: String?

    /// The number of SQLite instructions between two calls of the progress handler.
    private static let progressInterval: CInt = 2_000

    /// - Parameter topics: the topic tables. Their columns must already be defined.
    init(_ topics: [TopicTable], progress: QueryProgress, settings: QuerySettings) throws(QueryStop) {
        self.progress = progress
        self.settings = settings
        tables.all = topics
        module = .allocate(capacity: 1)
        module.initialize(to: TopicModule.make())
        let flags = SQLITE_OPEN_READWRITE | SQLITE_OPEN_MEMORY | SQLITE_OPEN_NOMUTEX | SQLITE_OPEN_PRIVATECACHE
        guard sqlite3_open_v2(":memory:", &handle, flags, Self.fileSystem) == SQLITE_OK else {
            throw failure(sqlite3_errcode(handle))
        }
        setLimits(settings)
        watchProgress()
        sqlite3_create_module_v2(handle, TopicModule.name, module, Unmanaged.passUnretained(tables).toOpaque(), nil)
        QueryFunctions.add(to: handle, of: self)
        try run("PRAGMA temp_store = FILE")
        for (number, topic) in topics.enumerated() {
            let name = SQLStatement.quote(topic.name)
            try run("CREATE VIRTUAL TABLE temp.\(name) USING \(TopicModule.name)(\(number))")
        }
        // Use `json_each` and `json_tree` once before installing the authorizer. SQLite declares these tables on first
        // use, and the authorizer would reject the declaration.
        try run("SELECT 1 FROM json_each(0), json_tree(0) LIMIT 0")
        sqlite3_set_authorizer(
            handle,
            { database, action, first, second, schema, _ in
                Unmanaged<QueryDatabase>.fromOpaque(database!)._withUnsafeGuaranteedRef {
                    $0.allows(action, first, second, schema) ? SQLITE_OK : SQLITE_DENY
                }
            }, Unmanaged.passUnretained(self).toOpaque())
    }

    /// The name of SQLite's in-memory file system, which holds temporary tables and sort data.
    ///
    /// With a file system, SQLite sorts in blocks of 1 MiB (vdbesort.c), and the query can pause between blocks.
    /// Without one, the whole sort is a single step that cannot be interrupted.
    private static let fileSystem = "memdb"

    /// Decides what a statement may do (SQLite's authorizer callback). A statement may read the query's topics and the
    /// JSON tables (`json_each`, `json_tree`), and may call known functions.
    private func allows(
        _ action: CInt, _ first: UnsafePointer<CChar>?, _ second: UnsafePointer<CChar>?, _ schema: UnsafePointer<CChar>?
    ) -> Bool {
        switch action {
        case SQLITE_SELECT, SQLITE_RECURSIVE: return true
        case SQLITE_READ:
            let table = first.map { String(cString: $0) } ?? ""
            // An empty column name (`second`) means that SQLite only wants to count rows. Always allow that. The table
            // name cannot be checked in this case, because SQLite may pass an alias instead of the real name.
            if second.map({ $0.pointee == 0 }) ?? true { return true }
            let isTopic = schema.map { String(cString: $0) } == "temp" && !table.hasPrefix("sqlite_")
            if isTopic || table == "json_each" || table == "json_tree" { return true }
            forbidden = "the table \"\(table)\""
            return false
        case SQLITE_FUNCTION:
            let function = second.map { String(cString: $0).lowercased() } ?? ""
            if QueryFunctions.known.contains(function) { return true }
            forbidden = "the function \(function)()"
            return false
        default: return false
        }
    }

    deinit {
        sqlite3_close_v2(handle)
        module.deallocate()
    }

    private func setLimits(_ settings: QuerySettings) {
        for (option, value) in [
            (SQLITE_DBCONFIG_ENABLE_LOAD_EXTENSION, 0), (SQLITE_DBCONFIG_DEFENSIVE, 1),
            (SQLITE_DBCONFIG_TRUSTED_SCHEMA, 0), (SQLITE_DBCONFIG_DQS_DML, 0), (SQLITE_DBCONFIG_DQS_DDL, 0),
        ] as [(CInt, CInt)] { _ = roost_sqlite_switch(handle, option, value) }
        for (limit, value) in [
            (SQLITE_LIMIT_LENGTH, CInt(settings.valueBytes)), (SQLITE_LIMIT_ATTACHED, 0),
            (SQLITE_LIMIT_COMPOUND_SELECT, 100), (SQLITE_LIMIT_EXPR_DEPTH, 200),
            (SQLITE_LIMIT_VARIABLE_NUMBER, CInt(QueryParameters.limit)),
            (SQLITE_LIMIT_LIKE_PATTERN_LENGTH, 1_000), (SQLITE_LIMIT_WORKER_THREADS, 0),
            (SQLITE_LIMIT_FUNCTION_ARG, 64),
        ] as [(CInt, CInt)] { sqlite3_limit(handle, limit, value) }
    }

    /// Makes SQLite call ``QueryProgress/tick()`` every few thousand instructions. That call sends the node a report if
    /// one is due.
    private func watchProgress() {
        sqlite3_progress_handler(
            handle, Self.progressInterval,
            { progress in
                Unmanaged<QueryProgress>.fromOpaque(progress!).takeUnretainedValue().tick()
                return 0
            }, Unmanaged.passUnretained(progress).toOpaque())
    }

    private func run(_ sql: String) throws(QueryStop) {
        guard sqlite3_exec(handle, sql, nil, nil, nil) == SQLITE_OK else { throw failure(sqlite3_errcode(handle)) }
    }

    func prepare(_ sql: String) throws(QueryStop) -> QueryCursor {
        var statement: OpaquePointer?
        var code = SQLITE_OK
        var rest: CInt = 0
        sql.withCString { text in
            var tail: UnsafePointer<CChar>?
            code = sqlite3_prepare_v3(handle, text, -1, 0, &statement, &tail)
            rest = tail.map { CInt(strlen($0)) } ?? 0
        }
        guard code == SQLITE_OK, let statement else {
            missingColumn = Self.missingColumn(in: String(cString: sqlite3_errmsg(handle)))
            throw failure(code)
        }
        let cursor = QueryCursor(statement, database: self)
        guard rest == 0, sqlite3_stmt_readonly(statement) != 0 else {
            throw .refusal(.queryWrong("a query must be one SELECT: SQL cannot change data"))
        }
        return cursor
    }

    /// Extracts the name of the missing column from SQLite's error message (resolve.c, select.c).
    private static func missingColumn(in words: String) -> String? {
        if words.hasPrefix("no such column: ") { return String(words.dropFirst(16)) }
        guard words.hasPrefix("cannot join using column "), let end = words.firstRange(of: " - column not present")
        else {
            return nil
        }
        return String(words[..<end.lowerBound].dropFirst(25))
    }

    /// The names of the bytecode instructions that SQLite compiles `sql` to, as listed by `EXPLAIN`.
    func instructions(of sql: String) throws(QueryStop) -> Set<String> {
        let cursor = try prepare("EXPLAIN " + sql)
        var instructions: Set<String> = []
        while try cursor.step() {
            if case .text(let name) = cursor.value(1) { instructions.insert(name) }
        }
        return instructions
    }

    /// Converts SQLite's error code to the reason why the query stops.
    func failure(_ code: CInt) -> QueryStop {
        if let stop = progress.stop { return stop }
        let words = String(cString: sqlite3_errmsg(handle)).streamSafe
        // For a forbidden function, SQLite returns a general error instead of SQLITE_AUTH.
        if let forbidden { return .refusal(.queryWrong("a query cannot use \(forbidden)")) }
        switch code & 0xFF {
        case SQLITE_NOMEM, SQLITE_FULL: return .refusal(.queryWrong(settings.memorySentence))
        case SQLITE_TOOBIG:
            let limit = settings.valueBytes
            return .refusal(
                .queryWrong(
                    "a value of the query, or a row that it sorts, is larger than the limit of \(limit) bytes"))
        case SQLITE_AUTH: return .refusal(.queryWrong("a query may only read topics: \(words)"))
        default: return .refusal(.queryWrong(words))
        }
    }
}

/// A running statement.
final class QueryCursor {
    private let statement: OpaquePointer
    private let database: QueryDatabase

    init(_ statement: OpaquePointer, database: QueryDatabase) {
        self.statement = statement
        self.database = database
    }

    deinit { sqlite3_finalize(statement) }

    /// Moves to the next row. Returns false at the end.
    func step() throws(QueryStop) -> Bool {
        switch sqlite3_step(statement) {
        case SQLITE_ROW: return true
        case SQLITE_DONE: return false
        case let code: throw database.failure(code)
        }
    }

    /// The approximate size of the current row in bytes.
    var rowSize: Int {
        (0..<sqlite3_data_count(statement)).reduce(0) { size, column in
            let type = sqlite3_column_type(statement, column)
            guard type == SQLITE_TEXT || type == SQLITE_BLOB else { return size + 8 }
            return size + Int(sqlite3_column_bytes(statement, column))
        }
    }

    /// Restarts the statement with the same parameters.
    func reset() { sqlite3_reset(statement) }

    var names: [String] {
        (0..<sqlite3_column_count(statement)).map { column in
            sqlite3_column_name(statement, column).map { String(cString: $0) } ?? ""
        }
    }

    /// The table and column that a result column is read from, directly or through subqueries. Nil if the result column
    /// is computed.
    func origin(_ column: Int) -> (table: String, column: String)? {
        guard let table = sqlite3_column_table_name(statement, CInt(column)),
            let name = sqlite3_column_origin_name(statement, CInt(column))
        else { return nil }
        return (String(cString: table), String(cString: name))
    }

    func value(_ column: Int) -> QueryValue {
        let column = CInt(column)
        switch sqlite3_column_type(statement, column) {
        case SQLITE_INTEGER:
            let integer = sqlite3_column_int64(statement, column)
            let isBool = sqlite3_value_subtype(sqlite3_column_value(statement, column)) == TopicModule.boolSubtype
            return isBool ? .bool(integer != 0) : .integer(integer)
        case SQLITE_FLOAT: return .real(sqlite3_column_double(statement, column))
        case SQLITE_TEXT:
            let isJSON = sqlite3_value_subtype(sqlite3_column_value(statement, column)) == TopicModule.jsonSubtype
            guard let text = sqlite3_column_text(statement, column) else { return .null }
            let bytes = UnsafeBufferPointer(start: text, count: Int(sqlite3_column_bytes(statement, column)))
            // SQL functions can create texts that are not valid UTF-8, so repair them.
            let repaired = String(decoding: bytes, as: UTF8.self)
            guard isJSON else { return .text(repaired) }
            // Validate the JSON, because it is later copied into responses and messages without escaping. Some SQLite
            // functions can mark a text as JSON even though it is not valid JSON.
            let json = Array(repaired.utf8)
            return QueryValue.isValidJSON(json) ? .json(json) : .text(repaired)
        case SQLITE_BLOB:
            guard let bytes = sqlite3_column_blob(statement, column) else { return .blob([]) }
            let count = Int(sqlite3_column_bytes(statement, column))
            return .blob(Array(UnsafeRawBufferPointer(start: bytes, count: count)))
        default: return .null
        }
    }

    /// Binds values to the statement's parameters. Each parameter must have exactly one value.
    func bind(_ parameters: QueryParameters) throws(QueryStop) {
        let count = Int(sqlite3_bind_parameter_count(statement))
        switch parameters {
        case .none:
            guard count == 0 else { throw wrong("the query has \(count) parameters, but no values are given") }
        case .positional(let values):
            guard values.count == count else {
                throw wrong("the query has \(count) parameters, but \(values.count) values are given")
            }
            for (parameterIndex, value) in values.enumerated() { bind(value, CInt(parameterIndex + 1)) }
        case .named(let pairs):
            var values: [String: QueryValue] = [:]
            for (name, value) in pairs { values[name] = value }
            for parameterIndex in 1..<CInt(count + 1) {
                guard let pointer = sqlite3_bind_parameter_name(statement, parameterIndex) else {
                    throw wrong("the query has a \"?\" without a name, but the values have names")
                }
                let name = String(String(cString: pointer).dropFirst())
                guard let value = values[name] else {
                    throw wrong("the query's parameter \"\(name)\" has no value")
                }
                bind(value, parameterIndex)
            }
        }
    }

    private func bind(_ value: QueryValue, _ parameterIndex: CInt) {
        switch value {
        case .null: sqlite3_bind_null(statement, parameterIndex)
        case .bool(let bool): sqlite3_bind_int64(statement, parameterIndex, bool ? 1 : 0)
        case .integer(let integer): sqlite3_bind_int64(statement, parameterIndex, integer)
        case .real(let real): sqlite3_bind_double(statement, parameterIndex, real)
        case .text(let text): bind(Array(text.utf8), parameterIndex)
        case .json(let bytes): bind(bytes, parameterIndex)
        case .blob(let bytes):
            _ = bytes.withUnsafeBytes {
                roost_sqlite_bind_blob(statement, parameterIndex, $0.baseAddress, CInt($0.count))
            }
        }
    }

    private func bind(_ text: [UInt8], _ parameterIndex: CInt) {
        // Add one byte, so that even an empty string has a non-nil base address.
        _ = (text + [0]).withUnsafeBytes { buffer in
            buffer.withMemoryRebound(to: CChar.self) {
                roost_sqlite_bind_text(statement, parameterIndex, $0.baseAddress, CInt(text.count))
            }
        }
    }

    private func wrong(_ sentence: String) -> QueryStop { .refusal(.queryWrong(sentence)) }
}
