import Broker
import JSON
import Model

/// Encodes the results of one query.
struct LensesAnswer {
    private let settings: LensesSettings
    private let sendsStats: Bool
    /// The query's id, for `rowId` and `STATS`.
    private var id = ""
    private var rowNumber: Int64 = 0
    private var hasMetadata = false
    private var names = LensesFieldNames()

    static let end = Array(#"{"type":"END"}"#.utf8)

    init(settings: LensesSettings, sendsStats: Bool) {
        self.settings = settings
        self.sendsStats = sendsStats
    }

    /// The approximate memory that stays in use between chunks, in bytes.
    var heldBytes: Int { names.heldBytes }

    mutating func texts(_ chunk: QueryChunk) -> [[UInt8]] {
        id = chunk.figures.id
        var texts: [[UInt8]] = []
        if !hasMetadata, !chunk.columns.isEmpty {
            hasMetadata = true
            texts.append(metadata(chunk))
        }
        for row in chunk.rows { texts.append(record(row, of: chunk)) }
        guard let end = chunk.end else {
            if chunk.rows.isEmpty {
                texts.append(sendsStats ? stats(chunk.figures) : Array(#"{"type":"HEARTBEAT"}"#.utf8))
            }
            return texts
        }
        if sendsStats { texts.append(stats(chunk.figures)) }
        if case .limit(let limit) = end { texts.append(sentinel(limit, chunk.figures)) }
        texts.append(Self.end)
        return texts
    }

    static func error(_ refusal: Refusal) -> [UInt8] {
        write("ERROR") { $0.string("\(refusal.code): \(refusal.sentence)") }
    }

    private static func write(_ type: String, _ data: (inout JSONWriter) -> Void) -> [UInt8] {
        var writer = JSONWriter()
        writer.beginObject()
        writer.key("type")
        writer.string(type)
        writer.key("data")
        data(&writer)
        writer.endObject()
        return writer.bytes
    }

    private static let metadataFields = [
        "offset", "partition", "timestamp", "__keysize", "__valuesize", "keySchemaId", "valueSchemaId",
    ]

    private func metadata(_ chunk: QueryChunk) -> [UInt8] {
        Self.write("METADATA") { writer in
            writer.beginObject()
            writer.key("fields")
            writer.beginArray()
            if chunk.rows.first.map({ $0.origin != nil }) ?? chunk.columns.contains(where: { $0.role != .plain }) {
                for field in Self.metadataFields { writer.string(field) }
            }
            writer.endArray()
            writer.endObject()
        }
    }

    private mutating func record(_ row: QueryRow, of chunk: QueryChunk) -> [UInt8] {
        var writer = JSONWriter(reservingCapacity: 256)
        writer.beginObject()
        writer.key("type")
        writer.string("RECORD")
        writer.key("data")
        writer.beginObject()
        values(row, of: chunk, to: &writer)
        if let origin = row.origin {
            writer.key("metadata")
            writer.beginObject()
            writer.key("offset")
            writer.unsigned(origin.offset)
            writer.key("partition")
            writer.integer(origin.partition)
            writer.key("timestamp")
            if settings.formatsTimestamps {
                writer.string(Timestamp.text(origin.time))
            } else {
                writer.integer(origin.time.milliseconds)
            }
            writer.key("__keysize")
            writer.integer(Int64(origin.keySize))
            writer.key("__valuesize")
            writer.integer(Int64(origin.valueSize))
            // Messages have no schemas.
            writer.key("keySchemaId")
            writer.null()
            writer.key("valueSchemaId")
            writer.null()
            writer.endObject()
        }
        writer.key("rownum")
        writer.integer(rowNumber)
        rowNumber += 1
        writer.endObject()
        writer.key("rowId")
        writer.string(id)
        writer.key("statementIndex")
        writer.null()
        writer.endObject()
        return writer.bytes
    }

    /// Writes a row's `key` and `value`.
    ///
    /// If the row has exactly one column with the role `.key`, that column becomes `key`, which is omitted if null. If
    /// it has several, as in a join, none of them is written. The other columns make up `value`:
    /// - A single column that holds a whole message, as in `SELECT *`, is written as it is.
    /// - Otherwise `value` is an object with one field per column. Columns that hold whole messages are flattened into
    ///   it.
    private mutating func values(_ row: QueryRow, of chunk: QueryChunk, to writer: inout JSONWriter) {
        let columns = chunk.columns
        let keys = columns.indices.filter { columns[$0].role == .key }
        if keys.count == 1, row.values[keys[0]] != .null {
            writer.key("key")
            writer.value(row.values[keys[0]])
        }
        writer.key("value")
        let shown = columns.indices.filter { columns[$0].role != .key }
        if shown.count == 1, columns[shown[0]].role == .message { return writer.value(row.values[shown[0]]) }
        defer { names.endRow() }
        var budget = FlatteningBudget()
        writer.beginObject()
        for index in shown {
            let (column, value) = (columns[index], row.values[index])
            if column.role == .message {
                // The column is null if a join found no matching message for this row.
                if value == .null { continue }
                if case .json(let bytes) = value, let view = budget.admit(bytes) {
                    for (key, value) in view.members() {
                        writer.key(names.unique(key, in: index, avoiding: chunk.reservedNames))
                        writer.raw(value.bytes)
                    }
                    continue
                }
            }
            writer.key(names.unique(column.name, in: index, avoiding: chunk.reservedNames))
            writer.value(value)
        }
        writer.endObject()
    }

    /// Limits the messages that are flattened into one result row to 2 MiB and 20,000 fields. Flattening more would
    /// block the event loop for too long. A message that does not fit is written as a nested object.
    private struct FlatteningBudget {
        private var bytes = 2 << 20
        private var fields = 20_000

        /// Parses a message, and subtracts its bytes and fields from the budget. Returns nil if the message is not a
        /// JSON object or exceeds the remaining budget.
        mutating func admit(_ message: [UInt8]) -> JSONView? {
            guard message.count <= bytes else { return nil }
            // Subtract the message's size from the budget before parsing it. Parsing takes time even if the checks
            // below reject the message.
            bytes -= message.count
            guard let view = try? JSONView(parsing: message), view.kind == .object else { return nil }
            let count = view.memberCount
            guard count <= fields else { return nil }
            fields -= count
            return view
        }
    }

    static let noMetadata = Array(#"{"type":"METADATA","data":{"fields":[]}}"#.utf8)

    /// Encodes a topic for `SHOW TABLES`. The numbers of partitions and replicas are `null`, because these terms do not
    /// mean the same in Roost as in Kafka.
    static func table(_ name: String, number: Int64) -> [UInt8] {
        var writer = JSONWriter()
        writer.beginObject()
        writer.key("type")
        writer.string("RECORD")
        writer.key("data")
        writer.beginObject()
        writer.key("value")
        writer.beginObject()
        writer.key("name")
        writer.string(name)
        writer.key("type")
        writer.string(name.hasPrefix("$") ? "SYSTEM" : "USER")
        writer.key("partitions")
        writer.null()
        writer.key("replicas")
        writer.null()
        writer.endObject()
        writer.key("rownum")
        writer.integer(number)
        writer.endObject()
        writer.key("rowId")
        writer.null()
        writer.key("statementIndex")
        writer.null()
        writer.endObject()
        return writer.bytes
    }

    private func sentinel(_ limit: QueryLimit, _ figures: QueryFigures) -> [UInt8] {
        Self.write("SENTINEL") { writer in
            writer.beginObject()
            writer.key("event")
            writer.string("THRESHOLD_REACHED")
            writer.key("reason")
            writer.beginObject()
            writer.key("type")
            switch limit {
            case .time(let time):
                writer.string("max.query.time")
                writer.key("timeout")
                writer.integer(time.milliseconds)
            case .idle(let time):
                writer.string("max.idle.time")
                writer.key("timeout")
                writer.integer(time.milliseconds)
            case .bytes(let count):
                writer.string("max.size")
                writer.key("amount")
                writer.integer(Int64(count))
            case .rows(let count):
                writer.string("max.rows")
                writer.key("amount")
                writer.integer(Int64(count))
            }
            writer.key("source")
            writer.string(figures.sources.map(\.topic.text).joined(separator: ","))
            writer.key("sourceId")
            writer.string(sourceID(0))
            writer.endObject()
            writer.endObject()
        }
    }
}

extension LensesAnswer {
    private func stats(_ figures: QueryFigures) -> [UInt8] {
        Self.write("STATS") { writer in
            writer.beginObject()
            writer.key("id")
            writer.string(id)
            number("bytesRead", figures.bytes, to: &writer)
            bySource("sources", figures, to: &writer) { $1.string($0.topic.text) }
            bySource("sourceConfigs", figures, to: &writer) { _, writer in
                configuration(figures.limits, to: &writer)
            }
            bySource("sourcesStats", figures, to: &writer) { source, writer in
                writer.beginObject()
                writer.key("0")
                writer.beginObject()
                number("begin", 0, to: &writer)
                number("end", source.total, to: &writer)
                number("offsetBound", source.total, to: &writer)
                number("bytesRead", source.bytes, to: &writer)
                number("recordsScanned", source.messages, to: &writer)
                writer.endObject()
                writer.endObject()
            }
            number("badRecordsTotal", figures.sources.reduce(0) { $0 + $1.unreadable }, to: &writer)
            number("recordsSkipped", 0, to: &writer)
            number("results", figures.rows, to: &writer)
            number("recordsScanned", figures.messages, to: &writer)
            number("duration", UInt64(max(0, figures.elapsed.milliseconds)), to: &writer)
            number("startedAt", UInt64(max(0, figures.started.milliseconds)), to: &writer)
            writer.endObject()
        }
    }

    private func configuration(_ limits: QueryLimits, to writer: inout JSONWriter) {
        writer.beginObject()
        writer.key("live.aggs")
        writer.bool(settings.repeatsAggregates)
        time("max.idle.time", limits.idle, to: &writer)
        writer.key("format.timestamp")
        writer.bool(settings.formatsTimestamps)
        writer.key("show.bad.records")
        writer.bool(settings.showsBadRecords)
        time("kafka.offset.timeout", settings.offsetTimeout, to: &writer)
        time("max.query.time", limits.time, to: &writer)
        writer.key("max.size")
        if let bytes = limits.bytes { writer.integer(Int64(bytes)) } else { writer.null() }
        writer.endObject()
    }

    private func time(_ key: StaticString, _ time: Duration?, to writer: inout JSONWriter) {
        writer.key(key)
        if let time { writer.integer(time.milliseconds) } else { writer.null() }
    }

    private func bySource(
        _ key: StaticString, _ figures: QueryFigures, to writer: inout JSONWriter,
        _ value: (QueryFigures.Source, inout JSONWriter) -> Void
    ) {
        writer.key(key)
        writer.beginObject()
        for (index, source) in figures.sources.enumerated() {
            writer.key(sourceID(index))
            value(source, &writer)
        }
        writer.endObject()
    }

    private func number(_ key: StaticString, _ value: UInt64, to writer: inout JSONWriter) {
        writer.key(key)
        writer.unsigned(value)
    }

    /// Returns an id for a table that the query reads: the query's id, with its last four digits replaced by `index`.
    private func sourceID(_ index: Int) -> String {
        let digits = String(index, radix: 16)
        return id.dropLast(4) + String(repeating: "0", count: max(0, 4 - digits.count)) + digits
    }
}
