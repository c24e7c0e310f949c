import Broker
import JSON
import Model

// The messages between a node and a query's worker. The format has no version, because both processes run the same
// executable.

/// A message from a worker. The node does not trust it, because a malicious query may have compromised the worker.
package enum WorkerMessage {
    /// The node answers with a ``MessageBatch``.
    case read(BatchRequest)
    /// Asks for more memory, in bytes. The node answers whether the query may use it.
    case reserve(Int)
    case release(Int)
    /// SQLite has accepted the statement.
    case prepared(ResultShape)
    /// After a report, the worker waits until the node answers with a ``RowAllowance``.
    case report(WorkerReport)
}

/// The first message to a worker: the query to run.
struct WorkerAssignment {
    var query: Query
    /// Each topic's name and approximate number of messages.
    var topics: [(name: String, size: Int)]
    /// The node's query settings. Only the limits on memory and bytes are sent to the worker.
    var settings: QuerySettings
}

/// What the node must know about a prepared statement.
package struct ResultShape {
    let columns: [QueryColumn]
    let reservedNames: ReservedNames
    /// Whether a live query can process new messages without reading the earlier ones again.
    let isIncremental: Bool
}

/// What a worker has done since its last report.
package struct WorkerReport {
    enum State {
        case running
        /// The statement has returned its last row. The worker now waits until the node tells it to execute the
        /// statement again.
        case passEnded
        /// The query has read more than this number of bytes.
        case readLimit(Int)
        /// The query has failed. The text tells the client why.
        case failed(String)
    }

    /// How much the query has read from one topic so far.
    struct Reading {
        var messages: UInt64 = 0
        var bytes: UInt64 = 0
    }

    let rows: [QueryRow]
    let readings: [Reading]
    let state: State
}

/// Permission for a worker to continue. The worker must report again as soon as it has produced this many rows or
/// bytes.
struct RowAllowance {
    static let largest = RowAllowance(rows: 1_000, bytes: 1 << 20)

    let rows: Int
    let bytes: Int
}

/// Asks for the next messages of a topic.
package struct BatchRequest {
    /// The maximum number of messages that a request can ask for, either with `limit` or with ``Start/newest(_:)``.
    static let largestCount = 8_192

    enum Start {
        /// Start at the first message that this run of the query can see. A live query has several runs.
        case pass
        case oldest
        /// Start this many messages before the end of the topic.
        case newest(Int)
        case after(Cursor)
    }

    /// The topic to read, as an index into the list of topics that the worker was given. A worker cannot send a topic
    /// name, so it cannot ask for a topic outside that list.
    let topic: Int
    var start: Start
    let from: WallTime?
    let until: WallTime?
    /// The maximum number of messages.
    var limit: Int
}

// MARK: From the node

extension WorkerAssignment {
    var encoded: [UInt8] {
        var writer = ByteWriter()
        writer.string(query.sql)
        writer.flag(query.columns == .messages)
        writer.flag(query.isLive)
        writer.optional(query.limits.bytes) { $0.integer($1) }
        switch query.parameters {
        case .none: writer.u8(0)
        case .positional(let values):
            writer.u8(1)
            writer.list(values) { $0.value($1) }
        case .named(let pairs):
            writer.u8(2)
            writer.list(pairs) { writer, pair in
                writer.string(pair.name)
                writer.value(pair.value)
            }
        }
        writer.list(topics) { writer, topic in
            writer.string(topic.name)
            writer.integer(topic.size)
        }
        for limit in Self.limits { writer.integer(settings[keyPath: limit]) }
        return writer.bytes
    }

    init(decoding bytes: [UInt8]) throws {
        var reader = ByteReader(bytes)
        query = Query(sql: try reader.string())
        query.columns = try reader.flag() ? .messages : .fields
        query.isLive = try reader.flag()
        query.limits.bytes = try reader.optional { try $0.integer() }
        switch try reader.u8() {
        case 1: query.parameters = .positional(try reader.list { try $0.value() })
        case 2: query.parameters = .named(try reader.list { (try $0.string(), try $0.value()) })
        default: break
        }
        topics = try reader.list { (try $0.string(), try $0.integer()) }
        settings = QuerySettings()
        for limit in Self.limits { settings[keyPath: limit] = try reader.integer() }
    }

    private static var limits: [WritableKeyPath<QuerySettings, Int>] {
        [\.bytes, \.memory, \.memoryPerUser, \.memoryPerQuery, \.valueBytes, \.rowBytes]
    }
}

extension RowAllowance {
    var encoded: [UInt8] {
        var writer = ByteWriter()
        writer.integer(rows)
        writer.integer(bytes)
        return writer.bytes
    }

    init(decoding bytes: [UInt8]) throws {
        var reader = ByteReader(bytes)
        self.init(rows: try reader.integer(), bytes: try reader.integer())
    }
}

// MARK: From the worker

extension WorkerMessage {
    package var encoded: [UInt8] {
        var writer = ByteWriter()
        switch self {
        case .read(let request):
            writer.u8(0)
            request.encode(into: &writer)
        case .reserve(let bytes):
            writer.u8(1)
            writer.count(bytes)
        case .release(let bytes):
            writer.u8(2)
            writer.count(bytes)
        case .prepared(let shape):
            writer.u8(3)
            shape.encode(into: &writer)
        case .report(let report):
            writer.u8(4)
            report.encode(into: &writer)
        }
        return writer.bytes
    }

    /// - Parameter columns: the number of values in each row of the result.
    package init(decoding bytes: [UInt8], columns: Int) throws {
        var reader = ByteReader(bytes)
        switch try reader.u8() {
        case 0: self = .read(try BatchRequest.decode(from: &reader))
        case 1: self = .reserve(Int(try reader.ordinal()))
        case 2: self = .release(Int(try reader.ordinal()))
        case 3: self = .prepared(try ResultShape.decode(from: &reader))
        case 4: self = .report(try WorkerReport.decode(from: &reader, columns: columns))
        default: throw FormatError.invalid("kind of message")
        }
        try reader.requireEnd()
    }
}

extension BatchRequest {
    fileprivate func encode(into writer: inout ByteWriter) {
        switch start {
        case .pass: writer.u8(0)
        case .oldest: writer.u8(1)
        case .newest(let count):
            writer.u8(2)
            writer.count(count)
        case .after(let cursor):
            writer.u8(3)
            cursor.encode(into: &writer)
        }
        writer.count(topic)
        for time in [from, until] { writer.optional(time) { $0.integer(Int($1.milliseconds)) } }
        writer.count(limit)
    }

    fileprivate static func decode(from reader: inout ByteReader) throws -> BatchRequest {
        let start: Start =
            switch try reader.u8() {
            case 0: .pass
            case 1: .oldest
            case 2: .newest(try reader.count(upTo: largestCount))
            case 3: .after(try Cursor.decode(from: &reader))
            default: throw FormatError.invalid("start")
            }
        return BatchRequest(
            topic: try reader.count(upTo: SQLStatement.tableLimit), start: start,
            from: try reader.optional { WallTime(milliseconds: Int64(try $0.integer())) },
            until: try reader.optional { WallTime(milliseconds: Int64(try $0.integer())) },
            limit: try reader.count(upTo: largestCount))
    }
}

extension ResultShape {
    /// SQLite's limit on the columns of a result.
    private static let columnLimit = 2_000
    /// The maximum number of entries in `reservedNames`. It is enough for the known field names of all tables in a
    /// statement.
    private static let reservedNameLimit = 1 << 18
    private static let roles: [QueryColumn.Role] = [.plain, .key, .message]

    fileprivate func encode(into writer: inout ByteWriter) {
        writer.list(columns) { writer, column in
            writer.string(column.name)
            writer.count(Self.roles.firstIndex(of: column.role) ?? 0)
        }
        writer.list(Array(reservedNames.columns)) { writer, entry in
            writer.blob(entry.key)
            writer.count(entry.value)
        }
        writer.flag(isIncremental)
    }

    fileprivate static func decode(from reader: inout ByteReader) throws -> ResultShape {
        let columns = try reader.list(upTo: columnLimit) { reader in
            QueryColumn(name: try reader.string(), role: roles[try reader.count(upTo: roles.count - 1)])
        }
        var reservedNames = ReservedNames()
        for _ in 0..<(try reader.count(upTo: reservedNameLimit)) {
            let name = Array(try reader.lengthPrefixed())
            reservedNames.reserve(name, for: try reader.count(upTo: columnLimit))
        }
        return ResultShape(columns: columns, reservedNames: reservedNames, isIncremental: try reader.flag())
    }
}

extension WorkerReport {
    /// An error is cut after this many code points, because SQLite can quote megabytes of a computed value.
    private static let sentenceLimit = 1_024

    fileprivate func encode(into writer: inout ByteWriter) {
        writer.list(rows) { writer, row in
            for value in row.values { writer.value(value) }
            writer.optional(row.origin) { writer, origin in
                writer.count(Int(origin.partition))
                writer.varint(origin.offset)
                writer.count(Int(origin.time.milliseconds))
                writer.count(origin.keySize)
                writer.count(origin.valueSize)
            }
        }
        writer.list(readings) { writer, reading in
            writer.varint(reading.messages)
            writer.varint(reading.bytes)
        }
        switch state {
        case .running: writer.u8(0)
        case .passEnded: writer.u8(1)
        case .readLimit(let bytes):
            writer.u8(2)
            writer.integer(bytes)
        case .failed(let sentence):
            writer.u8(3)
            writer.string(sentence.excerpt(Self.sentenceLimit))
        }
    }

    fileprivate static func decode(from reader: inout ByteReader, columns: Int) throws -> WorkerReport {
        let rows = try reader.list(upTo: columns == 0 ? 0 : RowAllowance.largest.rows) { reader in
            let values = try (0..<columns).map { _ in try reader.value() }
            for case .json(let bytes) in values where !QueryValue.isValidJSON(bytes) {
                throw FormatError.invalid("JSON value")
            }
            let origin = try reader.optional { reader in
                QueryRow.Origin(
                    partition: Int64(try reader.ordinal()), offset: try reader.ordinal(),
                    time: HybridTime(milliseconds: try reader.varint()).wall, keySize: Int(try reader.ordinal()),
                    valueSize: Int(try reader.ordinal()))
            }
            return QueryRow(values: values, origin: origin)
        }
        let readings = try reader.list(upTo: SQLStatement.tableLimit) {
            Reading(messages: try $0.ordinal(), bytes: try $0.ordinal())
        }
        let state: State =
            switch try reader.u8() {
            case 0: .running
            case 1: .passEnded
            case 2: .readLimit(try reader.integer())
            case 3: .failed(try reader.string().excerpt(sentenceLimit))
            default: throw FormatError.invalid("state")
            }
        return WorkerReport(rows: rows, readings: readings, state: state)
    }
}

// MARK: Fields

extension QueryValue {
    /// Whether the bytes are valid JSON. A `json` value must pass this check, because it is copied into responses and
    /// messages without escaping.
    static func isValidJSON(_ bytes: [UInt8]) -> Bool {
        (try? JSONView(parsing: bytes, depthLimit: JSONView.maximumDepthLimit)) != nil
    }
}

extension ByteWriter {
    fileprivate mutating func flag(_ value: Bool) { u8(value ? 1 : 0) }

    fileprivate mutating func integer(_ value: Int) { varint(UInt64(truncatingIfNeeded: value)) }

    fileprivate mutating func count(_ value: Int) { varint(UInt64(clamping: value)) }

    fileprivate mutating func blob(_ value: [UInt8]) {
        count(value.count)
        raw(value)
    }

    fileprivate mutating func optional<Value>(_ value: Value?, _ write: (inout ByteWriter, Value) -> Void) {
        flag(value != nil)
        if let value { write(&self, value) }
    }

    fileprivate mutating func list<Value>(_ values: [Value], _ write: (inout ByteWriter, Value) -> Void) {
        count(values.count)
        for value in values { write(&self, value) }
    }

    fileprivate mutating func value(_ value: QueryValue) {
        switch value {
        case .null: u8(0)
        case .bool(let bool):
            u8(1)
            flag(bool)
        case .integer(let number):
            u8(2)
            integer(Int(number))
        case .real(let real):
            u8(3)
            u64(real.bitPattern)
        case .text(let text):
            u8(4)
            string(text)
        case .json(let bytes):
            u8(5)
            blob(bytes)
        case .blob(let bytes):
            u8(6)
            blob(bytes)
        }
    }
}

extension ByteReader {
    fileprivate mutating func flag() throws -> Bool { try u8() != 0 }

    fileprivate mutating func integer() throws -> Int { Int(truncatingIfNeeded: try varint()) }

    fileprivate mutating func optional<Value>(_ read: (inout ByteReader) throws -> Value) throws -> Value? {
        try flag() ? try read(&self) : nil
    }

    fileprivate mutating func list<Value>(
        upTo limit: Int = .max, _ read: (inout ByteReader) throws -> Value
    ) throws -> [Value] {
        try (0..<count(upTo: min(limit, remaining))).map { _ in try read(&self) }
    }

    fileprivate mutating func value() throws -> QueryValue {
        switch try u8() {
        case 0: .null
        case 1: .bool(try flag())
        case 2: .integer(Int64(try integer()))
        case 3: .real(Double(bitPattern: try u64()))
        case 4: .text(try string())
        case 5: .json(Array(try lengthPrefixed()))
        case 6: .blob(Array(try lengthPrefixed()))
        default: throw FormatError.invalid("kind of value")
        }
    }
}
