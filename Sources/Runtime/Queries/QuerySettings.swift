/// The limits for queries on a node.
package struct QuerySettings: Sendable {
    /// The maximum duration of a query, including the time that the client takes to read the result. A live query runs
    /// again when new messages arrive, and the limit applies to each run separately. Default 60 s.
    package var time: Duration = .seconds(60)
    /// The maximum number of rows in a result. A live query runs again when new messages arrive, and the limit applies
    /// to each run separately. Default 1,000,000.
    package var rows = 1_000_000
    /// The maximum total size of the messages that a query reads. A live query runs again when new messages arrive, and
    /// the limit applies to each run separately. Default 1 GiB.
    package var bytes = 1 << 30
    /// The maximum number of active queries on the node, including those that wait for their client or for messages.
    /// Default 64.
    package var queries = 64
    /// The maximum number of active queries per user: a quarter of `queries`, but at least 4. Anonymous clients with
    /// the same address count as one user.
    var queriesPerUser: Int { max(4, queries / 4) }
    /// The number of queries that run at the same time. The others wait for their turn. Default 2.
    package var turns = 2
    /// The maximum memory of all queries together. It covers SQLite's allocations, and the messages and rows that
    /// queries hold outside SQLite. Default 256 MiB.
    package var memory = 256 << 20
    /// The maximum memory of the queries of one user. Default 128 MiB.
    package var memoryPerUser = 128 << 20
    /// The maximum memory of one query. Default 64 MiB.
    package var memoryPerQuery = 64 << 20
    /// The maximum size of a single value, and of a row inside SQLite (for example, during a sort). Default 2 MiB,
    /// which is enough for the largest possible message and its other columns.
    ///
    /// A query cannot be paused while it processes one value. So this size also limits how long one query can delay
    /// others.
    package var valueBytes = 2 << 20
    /// The maximum size of a row in the result. Default 8 MiB.
    package var rowBytes = 8 << 20
    /// How often a live query checks for new messages, and the minimum time between two responses. Default 100 ms.
    package var liveInterval: Duration = .milliseconds(100)
    /// How long a node waits for its queries to stop during shutdown. Default 2 s.
    package var stopTimeout: Duration = .seconds(2)

    package init() {}

    /// The error message for a query that needs too much memory.
    var memorySentence: String {
        "the query needs more memory than allowed: \(memoryPerQuery >> 20) MiB for one query, "
            + "\(memoryPerUser >> 20) MiB for all queries of a user, \(memory >> 20) MiB for all queries of the node"
    }
}
