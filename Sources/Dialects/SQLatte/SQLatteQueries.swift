import Broker
import JSON
import Model

/// The running queries of one conversation. Turns their results into messages for the client.
struct SQLatteQueries {
    /// The maximum number of running queries per conversation.
    static let limit = 100
    /// The maximum number of rows in one message. A larger result is sent in chunks.
    static let chunkRows = 1_000
    /// The approximate size limit of the values in one message: 1 MiB. A larger result is sent in chunks.
    static let chunkBytes = 1 << 20

    private var queries: [UInt32: Pending] = [:]
    private var lastNumber: UInt32 = 0

    /// A running query.
    private struct Pending {
        var sql: String
        let parameters: QueryParameters
        let started: WallTime
        /// The first part of the translator's reply. Later parts are ignored.
        var translation: [UInt8]?
        /// The rows that have not been sent to the client yet. `bytes` is their approximate size. After each reply from
        /// the broker has been handled, at most one chunk of rows remains here.
        var buffered: [QueryRow] = []
        var bytes = 0
        /// The approximate memory of `buffered`, in bytes.
        var memorySize = 0
        var chunks: UInt64 = 0
        var rows: UInt64 = 0

        var heldBytes: Int {
            let translationBytes: Int = translation?.count ?? 0
            return sql.utf8.count + parameters.size + translationBytes + memorySize
        }
    }

    /// The approximate memory of the running queries in bytes.
    var heldBytes: Int { queries.values.reduce(0) { $0 + $1.heldBytes } }

    /// How a query ended, for `query_completed`.
    struct Completion {
        let id: String
        let succeeded: Bool
        let rows: UInt64
        let elapsed: Duration

        var text: [UInt8] {
            SQLatteReplies.message("query_completed") { writer in
                SQLatteReplies.strings([("query_id", id)], to: &writer)
                writer.key("success")
                writer.bool(succeeded)
                SQLatteQueries.numbers([("total_rows", rows)], elapsed, to: &writer)
            }
        }
    }

    /// The query's id in messages.
    static func id(_ number: UInt32) -> String { "q_\(number)" }

    /// Registers a query and returns its number.
    mutating func register(
        _ sql: String, _ parameters: QueryParameters, at time: WallTime
    ) throws(Refusal) -> UInt32 {
        guard queries.count < Self.limit else { throw .queryLimit(Self.limit) }
        lastNumber &+= 1
        queries[lastNumber] = Pending(sql: sql, parameters: parameters, started: time)
        return lastNumber
    }

    /// Stores a reply from the translator, the program that turns a question into SQL. If the reply has several parts,
    /// only the first is kept.
    mutating func addTranslation(_ payload: [UInt8], to number: UInt32) {
        if queries[number]?.translation == nil { queries[number]?.translation = payload }
    }

    /// Stores the SQL that was translated from a client's natural-language question. Returns that SQL and its
    /// parameters, or `nil` if the query `number` has already ended.
    mutating func applyTranslation(to number: UInt32) throws(Refusal) -> (sql: String, parameters: QueryParameters)? {
        guard let query = queries[number] else { return nil }
        let sql = try SQLatteTranslation.sql(query.translation ?? [])
        queries[number]?.sql = sql
        return (sql, query.parameters)
    }

    /// Adds a chunk to a query's result.
    ///
    /// - Returns: `texts` holds the messages to send. `completion` says how the query ended, and is nil until the last
    ///   chunk.
    mutating func add(_ chunk: QueryChunk, to number: UInt32) -> (texts: [[UInt8]], completion: Completion?) {
        guard var query = queries.removeValue(forKey: number) else { return ([], nil) }
        let id = Self.id(number)
        query.rows += UInt64(chunk.rows.count)
        query.buffered += chunk.rows
        for row in chunk.rows { query.memorySize += row.memorySize }
        query.bytes += chunk.rows.reduce(0) { $0 + $1.values.reduce(0) { $0 + $1.size } }
        var texts: [[UInt8]] = []
        while query.buffered.count > Self.chunkRows { texts.append(Self.part(id, &query, chunk.columns)) }
        guard let end = chunk.end else {
            if query.bytes > Self.chunkBytes { texts.append(Self.part(id, &query, chunk.columns)) }
            queries[number] = query
            return (texts + [Self.progress(id, Self.percent(chunk.figures), chunk.figures)], nil)
        }
        let isWhole = end == .complete && query.chunks == 0
        if !isWhole, !query.buffered.isEmpty { texts.append(Self.part(id, &query, chunk.columns)) }
        switch end {
        case .complete:
            texts.append(Self.progress(id, 100, chunk.figures))
            texts.append(
                isWhole
                    ? Self.whole(id, query, chunk.columns, chunk.figures) : Self.complete(id, query, chunk.figures))
        case .limit(let limit):
            texts.append(SQLatteReplies.refusal(.queryWrong(limit.sentence), to: "query", query: id))
        case .cancelled:
            texts.append(SQLatteReplies.refusal(.queryWrong("the query was cancelled"), to: "query", query: id))
        }
        let completion = Completion(
            id: id, succeeded: end == .complete, rows: query.rows, elapsed: chunk.figures.elapsed)
        return (texts, completion)
    }

    /// Ends a query that was refused.
    mutating func fail(
        _ number: UInt32, _ refusal: Refusal, at time: WallTime
    ) -> (texts: [[UInt8]], completion: Completion?) {
        guard let query = queries.removeValue(forKey: number) else { return ([], nil) }
        let id = Self.id(number)
        let elapsed = max(.zero, time - query.started)
        return (
            [SQLatteReplies.refusal(refusal, to: "query", query: id)],
            Completion(id: id, succeeded: false, rows: query.rows, elapsed: elapsed)
        )
    }
}

// Messages about a query.
extension SQLatteQueries {
    static func start(_ number: UInt32) -> [UInt8] {
        SQLatteReplies.message("query_start") { SQLatteReplies.strings([("query_id", id(number))], to: &$0) }
    }

    /// The running time, in milliseconds, at which a query's estimated progress is about 50 %. The estimate is used
    /// only for queries that read no messages.
    private static let halfTime: Int64 = 10_000

    /// Returns a query's progress: the percentage of messages that it has read. The value is capped at 99, because a
    /// join may read the same messages several times.
    ///
    /// If the query reads no messages, the progress is estimated from the elapsed time.
    private static func percent(_ figures: QueryFigures) -> UInt64 {
        let total = figures.sources.reduce(0) { $0 + $1.total }
        guard total == 0 else { return min(99, figures.messages * 100 / total) }
        let elapsed = min(max(0, figures.elapsed.milliseconds), 1 << 40)
        return UInt64(99 * elapsed / (elapsed + halfTime))
    }

    private static func progress(_ id: String, _ percent: UInt64, _ figures: QueryFigures) -> [UInt8] {
        SQLatteReplies.message("query_progress") { writer in
            SQLatteReplies.strings([("query_id", id)], to: &writer)
            writer.key("progress")
            writer.unsigned(percent)
            let text = "Processed \(figures.messages) messages, \(figures.rows) rows"
            SQLatteReplies.strings([("message", text)], to: &writer)
        }
    }

    private static func whole(
        _ id: String, _ query: Pending, _ columns: [QueryColumn], _ figures: QueryFigures
    ) -> [UInt8] {
        SQLatteReplies.message("query_result") { writer in
            SQLatteReplies.strings([("query_id", id), ("sql", query.sql)], to: &writer)
            table(columns, query.buffered[...], to: &writer)
            numbers([("total_rows", query.rows)], figures.elapsed, to: &writer)
        }
    }

    /// Removes the next chunk from the buffered rows, and returns its message.
    private static func part(_ id: String, _ query: inout Pending, _ columns: [QueryColumn]) -> [UInt8] {
        query.chunks += 1
        let rows = query.buffered.prefix(chunkRows)
        let text = SQLatteReplies.message("result_chunk") { writer in
            SQLatteReplies.strings([("query_id", id)], to: &writer)
            writer.key("chunk")
            writer.unsigned(query.chunks)
            table(columns, rows, to: &writer)
        }
        query.bytes -= rows.reduce(0) { $0 + $1.values.reduce(0) { $0 + $1.size } }
        for row in rows { query.memorySize -= row.memorySize }
        query.buffered.removeFirst(rows.count)
        return text
    }

    private static func complete(_ id: String, _ query: Pending, _ figures: QueryFigures) -> [UInt8] {
        SQLatteReplies.message("result_complete") { writer in
            SQLatteReplies.strings([("query_id", id), ("sql", query.sql)], to: &writer)
            numbers([("total_rows", query.rows), ("total_chunks", query.chunks)], figures.elapsed, to: &writer)
        }
    }

    private static func table(_ columns: [QueryColumn], _ rows: ArraySlice<QueryRow>, to writer: inout JSONWriter) {
        SQLatteReplies.names("columns", columns.map(\.name), to: &writer)
        writer.key("rows")
        writer.beginArray()
        for row in rows {
            writer.beginArray()
            for value in row.values { writer.value(value) }
            writer.endArray()
        }
        writer.endArray()
    }

    fileprivate static func numbers(
        _ members: [(StaticString, UInt64)], _ elapsed: Duration, to writer: inout JSONWriter
    ) {
        for (key, value) in members {
            writer.key(key)
            writer.unsigned(value)
        }
        writer.key("execution_time_ms")
        writer.integer(elapsed.milliseconds)
    }
}
