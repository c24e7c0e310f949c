import JSON
import Model

/// An SQL query over topics. Each topic is a table.
///
/// The result arrives in chunks: one or more ``Reply/rows(_:)``, all with the same reference. The last chunk has an
/// `end`. If the query fails, the last reply is a refusal instead, even if some rows were already sent.
///
/// The next chunk is only produced when the connection has room for it. If a client stops reading, the result does not
/// pile up in the node's memory. ``Command/cancelQuery(_:)`` ends the query early.
package struct Query: Sendable {
    /// One `SELECT` in SQLite's dialect, as the client wrote it. It may end with a `;`.
    package var sql: String
    /// The parsed form of `sql`, if the caller has it already. Otherwise, the event loop parses `sql`.
    package var statement: SQLStatement?
    /// The values for `?`, `?NNN`, `:name`, `@name` and `$name`.
    package var parameters: QueryParameters
    /// The client's own limits. The node's limits apply too, and the lower value wins.
    package var limits: QueryLimits
    package var columns: Columns
    /// Whether the query continues as new messages arrive. New rows are sent when they appear. Aggregates are sent
    /// again when they change. The query ends when it is cancelled or reaches one of its own limits.
    package var isLive: Bool
    /// Whether to recompute the whole result when new messages arrive. This applies to live queries that cannot be
    /// updated row by row, for example because they group, sort, join or limit their rows. If false, such a query ends
    /// after its first result.
    package var repeatsAggregates = true
    /// Whether the query was started by a schedule.
    package var isOfSchedule = false
    /// How often the query reports its progress. Each report is a chunk, which is sent even if there are no new rows.
    /// The default is nil: no progress reports.
    package var pulse: Duration?
    /// If set, the query reads only this many of the newest messages of each topic. By default, it reads all messages.
    package var newest: Int?
    /// The maximum number of rows in a chunk; default 1,000.
    package var chunkRows: Int
    /// The approximate size of a chunk's values in bytes; default 64 KiB.
    package var chunkBytes: Int

    /// Selects what `*` expands to, and how columns without an alias get their names.
    package enum Columns: Sendable {
        /// `*` expands to the fields found in the topic's newest 1,000 messages. SQLite chooses the column names.
        case fields
        /// Shows each message as a key and a value: `*` expands to the two columns `_key` and `_value`.
        ///
        /// If a column selects a field, its name is the last part of the field's path (`b` for `a.b`). If a column
        /// calls a function, its name is the function's name. If a row comes from a single message, ``QueryRow/origin``
        /// identifies that message. Partitions are shown as numbers.
        case messages
    }

    package init(
        sql: String, parameters: QueryParameters = .none, limits: QueryLimits = QueryLimits(),
        columns: Columns = .fields, isLive: Bool = false, pulse: Duration? = nil, chunkRows: Int = 1_000,
        chunkBytes: Int = 65_536
    ) {
        self.sql = sql
        self.parameters = parameters
        self.limits = limits
        self.columns = columns
        self.isLive = isLive
        self.pulse = pulse
        self.chunkRows = chunkRows
        self.chunkBytes = chunkBytes
    }
}

extension Query {
    /// The approximate memory use of a waiting query, in bytes.
    var size: Int { sql.utf8.count + parameters.size }
}

/// The values of a query's parameters.
package enum QueryParameters: Sendable, Equatable {
    case none
    /// Values by position. The first value is for the parameter `?1`.
    case positional([QueryValue])
    /// Values by parameter name. The names are given without the prefix `:`, `@` or `$`.
    case named([(name: String, value: QueryValue)])

    /// The maximum number of parameters. A query with more is refused.
    package static let limit = 1_000

    /// Reads the values from a JSON array or object. Nested objects and arrays are passed to SQL as text.
    package init(_ view: JSONView) throws(Refusal) {
        let count = view.kind == .array ? view.elementCount : view.memberCount
        guard count <= Self.limit else {
            throw .queryWrong("the query has \(count) parameter values; it may have at most \(Self.limit)")
        }
        switch view.kind {
        case .null: self = .none
        case .array: self = .positional(view.elements().map(QueryValue.init))
        case .object: self = .named(view.members().map { ($0.key, QueryValue($0.value)) })
        case .string, .number, .bool:
            throw .invalidMessage(
                "the query's parameters are \(view.kind.rawValue); they must be an array or an object")
        }
    }

    /// The approximate memory use in bytes.
    package var size: Int {
        switch self {
        case .none: 0
        case .positional(let values): values.reduce(0) { $0 + $1.memorySize }
        case .named(let values): values.reduce(0) { $0 + QueryValue.text($1.name).memorySize + $1.value.memorySize }
        }
    }

    package static func == (left: QueryParameters, right: QueryParameters) -> Bool {
        switch (left, right) {
        case (.none, .none): true
        case (.positional(let left), .positional(let right)): left == right
        case (.named(let left), .named(let right)): left.elementsEqual(right) { $0 == $1 }
        default: false
        }
    }
}

/// The limits of a query. Where a value is nil, the node's limit applies.
package struct QueryLimits: Sendable, Equatable {
    /// The maximum duration of the query, including the time that the client takes to read the result.
    package var time: Duration?
    /// The maximum number of rows in the result.
    package var rows: Int?
    /// The maximum total size of the messages that the query reads.
    package var bytes: Int?
    /// How long a live query may go without new messages before it ends.
    package var idle: Duration?

    package init(time: Duration? = nil, rows: Int? = nil, bytes: Int? = nil, idle: Duration? = nil) {
        self.time = time
        self.rows = rows
        self.bytes = bytes
        self.idle = idle
    }
}

/// A query that passed all checks and can run.
package struct QueryTask: Sendable {
    package let query: Query
    /// The parsed statement.
    package let statement: SQLStatement
    /// All topics in the query. The session has permission to read each of them.
    package let topics: [TopicDefinition]
    /// The principal whose permissions determine which rows the query sees; nil if all rows are readable.
    package let viewer: Principal?
    /// The user to whom this query is charged for per-user limits. Empty for an anonymous user.
    package let user: String
    package let connection: ConnectionID

    package init(
        query: Query, statement: SQLStatement, topics: [TopicDefinition], viewer: Principal? = nil, user: String,
        connection: ConnectionID
    ) {
        self.query = query
        self.statement = statement
        self.topics = topics
        self.viewer = viewer
        self.user = user
        self.connection = connection
    }
}

/// Identifies a query that a shard has started.
package struct QueryID: Hashable, Sendable {
    package let rawValue: UInt64

    package init(rawValue: UInt64) {
        self.rawValue = rawValue
    }
}
