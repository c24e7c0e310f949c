import Broker
import CSQLite
import Dialects
import Model

/// The SQLite module for virtual tables (sqlite.org/vtab.html). Each table is a topic.
///
/// The plan for reading a table is encoded as an integer (`idxNum`). Bits 0, 1 and 2 are the flags `looksUp`, `hasFrom`
/// and `hasUntil`. Bits 8 and above hold the column to look up. The `filter` callback gets one argument for each flag
/// that is on, starting with the lowest bit.
enum TopicModule {
    static let name = "topic"
    private static let looksUp: CInt = 1
    private static let hasFrom: CInt = 2
    private static let hasUntil: CInt = 4

    /// The tables of one query. SQLite refers to them by their index.
    final class Tables {
        var all: [TopicTable] = []
    }

    static func make() -> sqlite3_module {
        var module = sqlite3_module()
        module.iVersion = 1
        module.xCreate = { database, tables, _, arguments, table, error in
            TopicModule.connect(database, tables, arguments, table, error)
        }
        module.xConnect = module.xCreate
        module.xBestIndex = { TopicModule.plan($0!, $1!) }
        module.xDisconnect = { table in
            UnsafeMutableRawPointer(table!).assumingMemoryBound(to: roost_sqlite_table.self).deallocate()
            return SQLITE_OK
        }
        module.xDestroy = module.xDisconnect
        module.xOpen = { table, cursor in
            let pointer = UnsafeMutablePointer<roost_sqlite_cursor>.allocate(capacity: 1)
            pointer.initialize(to: roost_sqlite_cursor())
            pointer.pointee.object = Unmanaged.passRetained(TopicCursor(TopicModule.table(table!))).toOpaque()
            cursor!.pointee = UnsafeMutableRawPointer(pointer).assumingMemoryBound(to: sqlite3_vtab_cursor.self)
            return SQLITE_OK
        }
        module.xClose = { cursor in
            let pointer = UnsafeMutableRawPointer(cursor!).assumingMemoryBound(to: roost_sqlite_cursor.self)
            Unmanaged<TopicCursor>.fromOpaque(pointer.pointee.object).release()
            pointer.deallocate()
            return SQLITE_OK
        }
        module.xFilter = { TopicModule.filter($0!, $1, $3, $4) }
        module.xNext = { cursor in
            let cursor = TopicModule.cursor(cursor!)
            return TopicModule.run(cursor.table) { () throws(QueryStop) in try cursor.advance() }
        }
        module.xEof = { TopicModule.cursor($0!).row == nil ? 1 : 0 }
        module.xColumn = { TopicModule.readColumn($0!, $1!, $2) }
        module.xRowid = { cursor, number in
            number!.pointee = TopicModule.cursor(cursor!).number
            return SQLITE_OK
        }
        return module
    }

    private static func table(_ table: UnsafeMutablePointer<sqlite3_vtab>) -> TopicTable {
        let pointer = UnsafeMutableRawPointer(table).assumingMemoryBound(to: roost_sqlite_table.self)
        return Unmanaged<TopicTable>.fromOpaque(pointer.pointee.object).takeUnretainedValue()
    }

    private static func cursor(_ cursor: UnsafeMutablePointer<sqlite3_vtab_cursor>) -> TopicCursor {
        let pointer = UnsafeMutableRawPointer(cursor).assumingMemoryBound(to: roost_sqlite_cursor.self)
        return Unmanaged<TopicCursor>.fromOpaque(pointer.pointee.object).takeUnretainedValue()
    }

    /// Runs `body`. If it throws, stores the error in the ``QueryProgress`` and interrupts SQLite.
    private static func run(_ table: TopicTable, _ body: () throws(QueryStop) -> Void) -> CInt {
        do throws(QueryStop) {
            try body()
            return SQLITE_OK
        } catch {
            table.progress.stop = error
            return SQLITE_INTERRUPT
        }
    }

    private static func connect(
        _ database: OpaquePointer?, _ tables: UnsafeMutableRawPointer?,
        _ arguments: UnsafePointer<UnsafePointer<CChar>?>?,
        _ table: UnsafeMutablePointer<UnsafeMutablePointer<sqlite3_vtab>?>?,
        _ error: UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>?
    ) -> CInt {
        let all = Unmanaged<Tables>.fromOpaque(tables!).takeUnretainedValue().all
        guard let text = arguments?[3], let number = Int(String(cString: text)), all.indices.contains(number) else {
            return SQLITE_ERROR
        }
        let code = sqlite3_declare_vtab(database, all[number].declaration)
        guard code == SQLITE_OK else {
            error?.pointee = roost_sqlite_copy(sqlite3_errmsg(database))
            return code
        }
        let pointer = UnsafeMutablePointer<roost_sqlite_table>.allocate(capacity: 1)
        pointer.initialize(to: roost_sqlite_table())
        pointer.pointee.object = Unmanaged.passUnretained(all[number]).toOpaque()
        table?.pointee = UnsafeMutableRawPointer(pointer).assumingMemoryBound(to: sqlite3_vtab.self)
        return SQLITE_OK
    }

    // MARK: Plans

    /// Chooses how to read the topic: by index lookup on a join column, or by scanning a time range. Rows come in time
    /// order.
    private static func plan(
        _ table: UnsafeMutablePointer<sqlite3_vtab>, _ info: UnsafeMutablePointer<sqlite3_index_info>
    ) -> CInt {
        let topic = Self.table(table)
        let rows = Double(max(1, topic.total))
        var (plan, arguments): (CInt, CInt) = (0, 0)
        if let (constraintIndex, column) = lookup(info, topic) {
            info.pointee.aConstraintUsage[constraintIndex].argvIndex = 1
            info.pointee.idxNum = looksUp | column << 8
            // Tell SQLite's planner that a lookup is cheap, because the index is built only once. The cost still grows
            // with the topic's size, to reflect the memory that the index needs.
            info.pointee.estimatedCost = 10 + rows * rows.squareRoot() / 1_000
            info.pointee.estimatedRows = sqlite3_int64(max(1, rows / 1_000))
            return SQLITE_OK
        }
        for (flag, operators) in [
            (hasFrom, [SQLITE_INDEX_CONSTRAINT_GE, SQLITE_INDEX_CONSTRAINT_GT]),
            (hasUntil, [SQLITE_INDEX_CONSTRAINT_LE, SQLITE_INDEX_CONSTRAINT_LT]),
        ] {
            for constraintIndex in 0..<Int(info.pointee.nConstraint) {
                let constraint = info.pointee.aConstraint[constraintIndex]
                guard constraint.usable != 0, constraint.iColumn >= 0,
                    topic.columns[Int(constraint.iColumn)].column == .timestamp, isBinary(info, constraintIndex),
                    operators.contains(CInt(constraint.op))
                else { continue }
                arguments += 1
                info.pointee.aConstraintUsage[constraintIndex].argvIndex = arguments
                plan |= flag
                break
            }
        }
        info.pointee.idxNum = plan
        let share = arguments == 0 ? 1 : 0.25
        info.pointee.estimatedCost = rows * share
        info.pointee.estimatedRows = sqlite3_int64(max(1, rows * share))
        if info.pointee.nOrderBy == 1, info.pointee.aOrderBy[0].desc == 0, info.pointee.aOrderBy[0].iColumn >= 0,
            topic.columns[Int(info.pointee.aOrderBy[0].iColumn)].column == .timestamp
        {
            info.pointee.orderByConsumed = 1
        }
        return SQLITE_OK
    }

    /// Finds a constraint of the form `column = value` in which the value is not a constant, as in a join condition.
    private static func lookup(
        _ info: UnsafeMutablePointer<sqlite3_index_info>, _ topic: TopicTable
    ) -> (constraintIndex: Int, column: CInt)? {
        for constraintIndex in 0..<Int(info.pointee.nConstraint) {
            let constraint = info.pointee.aConstraint[constraintIndex]
            var value: OpaquePointer?
            guard constraint.usable != 0, constraint.iColumn >= 0,
                CInt(constraint.op) == SQLITE_INDEX_CONSTRAINT_EQ, isBinary(info, constraintIndex),
                sqlite3_vtab_rhs_value(info, CInt(constraintIndex), &value) != SQLITE_OK
            else { continue }
            return (constraintIndex, constraint.iColumn)
        }
        return nil
    }

    private static func isBinary(_ info: UnsafeMutablePointer<sqlite3_index_info>, _ constraintIndex: Int) -> Bool {
        sqlite3_vtab_collation(info, CInt(constraintIndex)).map { String(cString: $0) == "BINARY" } ?? false
    }

    private static func filter(
        _ cursor: UnsafeMutablePointer<sqlite3_vtab_cursor>, _ plan: CInt, _ count: CInt,
        _ arguments: UnsafeMutablePointer<OpaquePointer?>?
    ) -> CInt {
        let cursor = Self.cursor(cursor)
        return run(cursor.table) { () throws(QueryStop) in
            if plan & looksUp != 0 {
                return try cursor.lookUp(Self.value(arguments?[0]), in: Int(plan >> 8))
            }
            var constraintIndex = 0
            var times: [CInt: WallTime] = [:]
            for flag in [hasFrom, hasUntil] where plan & flag != 0 && constraintIndex < count {
                if let time = Self.time(arguments?[constraintIndex]) { times[flag] = time }
                constraintIndex += 1
            }
            try cursor.scan(from: times[hasFrom], until: times[hasUntil])
        }
    }

    /// Parses a time; nil unless it has exactly the format of the `_timestamp` column. SQL compares times as text, and
    /// text order matches time order only if both sides have the same format.
    private static func time(_ value: OpaquePointer?) -> WallTime? {
        guard case .text(let bytes) = Self.value(value) else { return nil }
        let text = String(decoding: bytes, as: UTF8.self)
        guard let time = Timestamp.time(text), Timestamp.text(time) == text else { return nil }
        return time
    }

    // MARK: Values

    private static func readColumn(
        _ pointer: UnsafeMutablePointer<sqlite3_vtab_cursor>, _ context: OpaquePointer, _ column: CInt
    ) -> CInt {
        Self.setResult(Self.cursor(pointer).value(of: Int(column)), to: context)
        return SQLITE_OK
    }

    private static func value(_ value: OpaquePointer?) -> ColumnValue {
        switch sqlite3_value_type(value) {
        case SQLITE_INTEGER: return .integer(sqlite3_value_int64(value))
        case SQLITE_FLOAT: return .real(sqlite3_value_double(value))
        case SQLITE_TEXT:
            guard let text = sqlite3_value_text(value) else { return .null }
            return .text(Array(UnsafeBufferPointer(start: text, count: Int(sqlite3_value_bytes(value))))[...])
        default: return .null
        }
    }

    private static func setResult(_ value: ColumnValue, to context: OpaquePointer) {
        switch value {
        case .null: sqlite3_result_null(context)
        case .bool(let bool):
            sqlite3_result_int(context, bool ? 1 : 0)
            sqlite3_result_subtype(context, boolSubtype)
        case .integer(let integer): sqlite3_result_int64(context, integer)
        case .real(let real): sqlite3_result_double(context, real)
        case .text(let bytes): setResult(bytes, to: context)
        case .json(let bytes):
            setResult(bytes, to: context)
            sqlite3_result_subtype(context, jsonSubtype)
        }
    }

    /// The subtype that SQLite's JSON functions use for their results.
    static let jsonSubtype: CUnsignedInt = 74
    /// The SQLite subtype that marks an integer as a boolean: 1 is true and 0 is false.
    static let boolSubtype: CUnsignedInt = 66

    private static func setResult(_ bytes: ArraySlice<UInt8>, to context: OpaquePointer) {
        bytes.withUnsafeBytes { buffer in
            buffer.withMemoryRebound(to: CChar.self) { text in
                roost_sqlite_result_text(context, text.baseAddress ?? emptyText, CInt(text.count))
            }
        }
    }

    nonisolated(unsafe) private static let emptyText: UnsafePointer<CChar> = {
        let text = UnsafeMutablePointer<CChar>.allocate(capacity: 1)
        text.initialize(to: 0)
        return UnsafePointer(text)
    }()
}
