import CSQLite
import Glibc

/// A connection to a SQLite database file. Other programs may write to the file at the same time. Only one task may use
/// this object.
final class SQLiteFile {
    let path: String
    private var handle: OpaquePointer?

    /// How long to wait for another program to release its lock, in milliseconds.
    private static let timeout: CInt = 10_000

    /// Opens an existing database.
    init(_ path: String) throws(CommandFailure) {
        self.path = path
        guard access(path, F_OK) == 0 else { throw .configuration("\(path) does not exist") }
        let flags = SQLITE_OPEN_READWRITE | SQLITE_OPEN_NOMUTEX
        guard sqlite3_open_v2(path, &handle, flags, nil) == SQLITE_OK else {
            let reason = handle.map { String(cString: sqlite3_errmsg($0)) } ?? "out of memory"
            sqlite3_close_v2(handle)
            throw .configuration("\(path) cannot be opened: \(reason)")
        }
        sqlite3_busy_timeout(handle, Self.timeout)
        do throws(CommandFailure) {
            _ = try rows("SELECT count(*) FROM sqlite_schema")
        } catch {
            throw .configuration("\(path) is not a readable SQLite database: \(error.sentence)")
        }
    }

    deinit { sqlite3_close_v2(handle) }

    /// Runs statements that return no rows.
    func run(_ sql: String) throws(CommandFailure) {
        guard sqlite3_exec(handle, sql, nil, nil, nil) == SQLITE_OK else { throw failure() }
    }

    /// Runs `body` in a transaction. If it throws, the transaction is rolled back.
    func transaction<Result>(
        _ kind: String = "DEFERRED", _ body: () throws(CommandFailure) -> Result
    ) throws(CommandFailure) -> Result {
        try run("BEGIN \(kind)")
        do throws(CommandFailure) {
            let result = try body()
            try run("COMMIT")
            return result
        } catch {
            // Ignore the result of the rollback, so that the caller sees the original error.
            sqlite3_exec(handle, "ROLLBACK", nil, nil, nil)
            throw error
        }
    }

    /// Returns all rows of a query.
    func rows(_ sql: String, _ values: [SQLiteValue] = []) throws(CommandFailure) -> [[SQLiteValue]] {
        var rows: [[SQLiteValue]] = []
        try each(sql, values) { rows.append($0) }
        return rows
    }

    /// Calls `body` with each row of a query.
    func each(
        _ sql: String, _ values: [SQLiteValue] = [], _ body: ([SQLiteValue]) -> Void
    ) throws(CommandFailure) {
        var statement: OpaquePointer?
        guard sqlite3_prepare_v2(handle, sql, -1, &statement, nil) == SQLITE_OK else { throw failure() }
        defer { sqlite3_finalize(statement) }
        for (parameterIndex, value) in values.enumerated() { value.bind(to: statement, at: CInt(parameterIndex + 1)) }
        while true {
            switch sqlite3_step(statement) {
            case SQLITE_ROW:
                body((0..<sqlite3_column_count(statement)).map { SQLiteValue(statement, $0) })
            case SQLITE_DONE: return
            default: throw failure()
            }
        }
    }

    private func failure() -> CommandFailure {
        let words = String(cString: sqlite3_errmsg(handle))
        return switch sqlite3_errcode(handle) {
        case SQLITE_BUSY, SQLITE_LOCKED: .broken("\(path) was locked by another program for too long: \(words)")
        case SQLITE_READONLY:
            .configuration("\(path) is read-only, but the feed must delete published changes from it: \(words)")
        default: .broken("\(path): \(words)")
        }
    }

    /// Quotes an SQL identifier.
    static func quote(_ name: String) -> String {
        "\"" + name.split(separator: "\"", omittingEmptySubsequences: false).joined(separator: "\"\"") + "\""
    }

    /// Quotes an SQL string.
    static func literal(_ text: String) -> String {
        "'" + text.split(separator: "'", omittingEmptySubsequences: false).joined(separator: "''") + "'"
    }
}
