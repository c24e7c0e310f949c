import Model

/// A part of a query's result.
package struct QueryChunk: Sendable {
    /// The number of this chunk, starting at 0. Chunks that only report progress are not counted.
    package let number: Int
    package let columns: [QueryColumn]
    /// The field names that each column has reserved, so that no other column uses them. They are the same in all
    /// chunks of a result.
    package let reservedNames: ReservedNames
    /// The rows of this chunk. The list can be empty in the last chunk, and in chunks that only report progress.
    package let rows: [QueryRow]
    /// The progress of the query.
    package let figures: QueryFigures
    /// Why the query ended; nil if more chunks follow.
    package let end: QueryEnd?

    package init(
        number: Int, columns: [QueryColumn], reservedNames: ReservedNames = ReservedNames(), rows: [QueryRow],
        figures: QueryFigures, end: QueryEnd?
    ) {
        self.number = number
        self.columns = columns
        self.reservedNames = reservedNames
        self.rows = rows
        self.figures = figures
        self.end = end
    }
}

/// One column of a result.
package struct QueryColumn: Sendable, Equatable {
    package let name: String
    /// Whether the column holds a message's key, a whole message, or an ordinary value. Some protocols show these
    /// differently.
    package let role: Role

    package enum Role: Sendable {
        case plain
        /// The column that `*` produces for a message's key.
        case key
        /// A column of `SELECT *` that holds a whole message.
        case message
    }

    package init(name: String, role: Role = .plain) {
        self.name = name
        self.role = role
    }
}

/// One row of a result.
package struct QueryRow: Sendable, Hashable {
    /// One value for each column.
    package let values: [QueryValue]
    /// The message that the row comes from. Set only with ``Query/Columns/messages``, and only for rows that come from
    /// a single message.
    package let origin: Origin?

    /// The metadata of a message.
    package struct Origin: Sendable, Hashable {
        /// The first 31 bits of a hash of the partition's name.
        package let partition: Int64
        package let offset: UInt64
        package let time: WallTime
        /// The sizes of the key and of the message, in bytes.
        package let keySize: Int
        package let valueSize: Int

        package init(partition: Int64, offset: UInt64, time: WallTime, keySize: Int, valueSize: Int) {
            self.partition = partition
            self.offset = offset
            self.time = time
            self.keySize = keySize
            self.valueSize = valueSize
        }
    }

    package init(values: [QueryValue], origin: Origin? = nil) {
        self.values = values
        self.origin = origin
    }

    /// The approximate memory of the values, in bytes.
    package var memorySize: Int { values.reduce(0) { $0 + $1.memorySize } }

    /// How many bytes the row counts toward ``Query/chunkBytes``: its size as JSON, but at least a third of its memory.
    package var sizeInChunk: Int {
        let jsonSize: Int = values.reduce(0) { $0 + $1.jsonSize }
        return max(jsonSize, memorySize / 3)
    }
}

/// The progress of a query.
package struct QueryFigures: Sendable, Equatable {
    /// The number of result rows so far.
    package var rows: UInt64 = 0
    package var elapsed: Duration = .zero
    /// The query's id, a random UUID (RFC 9562).
    package var id = ""
    package var started = WallTime(milliseconds: 0)
    /// The limits that apply to the query. Each one was set by the client or by the node.
    package var limits = QueryLimits()
    /// What the query read from each topic. The topics are in the same order as in the query.
    package var sources: [Source] = []

    /// What was read from one topic.
    package struct Source: Sendable, Equatable {
        package let topic: TopicName
        package var messages: UInt64 = 0
        /// The total size of the messages.
        package var bytes: UInt64 = 0
        /// The number of messages that are not valid JSON.
        package var unreadable: UInt64 = 0
        /// The number of messages in the topic. For a table in which some rows may be hidden from the user, the value
        /// is 0. The real number would tell the user how many rows are hidden.
        package var total: UInt64 = 0

        package init(topic: TopicName) {
            self.topic = topic
        }
    }

    package init() {}

    package var messages: UInt64 { sources.reduce(0) { $0 + $1.messages } }
    package var bytes: UInt64 { sources.reduce(0) { $0 + $1.bytes } }
}

/// Why a query ended.
package enum QueryEnd: Sendable, Equatable {
    /// All rows were sent.
    case complete
    /// The query reached a limit. The rows sent so far are correct, but the result may be incomplete. Each protocol has
    /// its own way to tell the client about this.
    case limit(QueryLimit)
    /// The client cancelled the query.
    case cancelled
}

/// The limit that ended a query, with its value.
package enum QueryLimit: Sendable, Equatable {
    case time(Duration)
    case rows(Int)
    case bytes(Int)
    case idle(Duration)

    /// One sentence for the user.
    package var sentence: String {
        switch self {
        case .time(let time): "the query exceeded its time limit of \(time.milliseconds) ms"
        case .rows(let count): "the query exceeded its limit of \(count) rows"
        case .bytes(let count): "the query exceeded its read limit of \(count) bytes"
        case .idle(let time): "the query received no new messages within \(time.milliseconds) ms"
        }
    }
}
