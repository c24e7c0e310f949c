import DequeModule
import Model

/// The queries of one event loop's clients. Each connection can run a few queries at once. Further queries are queued.
package struct RunningQueries {
    private let settings: ShardSettings
    private var running: [QueryID: RunningQuery] = [:]
    /// Per-connection state. Only connections with queries have an entry, because most have none.
    private var clients: [ConnectionID: Client] = [:]
    /// The running queries that read each topic.
    private var readers: [TopicName: Set<QueryID>] = [:]

    /// The connections that may not start a query yet. See ``pause(_:afterParsing:_:)``.
    private var pausedConnections: Set<ConnectionID> = []
    /// One timestamp per connection, used to limit the rate at which its SQL is parsed. Each byte of SQL adds
    /// ``ParsingQueue/timePerByte`` to the timestamp. If the timestamp gets too far ahead of the clock, the
    /// connection's next query waits until the clock catches up.
    private var parsingEnds: [ConnectionID: MonotonicTime] = [:]

    /// How many bytes of SQL a connection can send before it must pause.
    private static let burstBytes = 2_048

    /// A waiting query.
    package typealias Waiting = (reference: RequestReference, query: Query)

    private struct Client {
        /// The connection's running queries, oldest first.
        var running: [QueryID] = []
        var waiting: Deque<Waiting> = []
    }

    package init(settings: ShardSettings) { self.settings = settings }

    package subscript(id: QueryID) -> RunningQuery? { running[id] }

    /// The approximate memory of a connection's queries in bytes. Each running query counts as 256 KiB.
    func byteCount(of connection: ConnectionID) -> Int {
        guard let client = clients[connection] else { return 0 }
        let runningBytes: Int = client.running.count * 262_144
        return client.waiting.reduce(runningBytes) { $0 + $1.query.size }
    }

    /// Queues a query for its connection. Call ``next(for:)`` afterwards, because the query may be able to run
    /// immediately.
    package mutating func enqueue(
        _ query: Query, _ reference: RequestReference, _ connection: ConnectionID
    ) throws(Refusal) {
        let waiting = clients[connection]?.waiting ?? []
        let bytes = waiting.reduce(query.size) { $0 + $1.query.size }
        guard waiting.count < settings.queries.waitingPerConnection,
            waiting.isEmpty || bytes <= settings.queries.waitingBytesPerConnection
        else {
            throw .queryQueueLimit(
                settings.queries.waitingPerConnection, bytes: settings.queries.waitingBytesPerConnection)
        }
        clients[connection, default: Client()].waiting.append((reference, query))
    }

    /// Returns the next query of a connection if it can run now. The query stays in the queue.
    func peek(for connection: ConnectionID) -> Query? {
        guard let client = clients[connection], client.running.count < settings.queries.perConnection,
            !pausedConnections.contains(connection)
        else { return nil }
        return client.waiting.first?.query
    }

    /// Removes and returns the next query of a connection if it can run now.
    package mutating func next(for connection: ConnectionID) -> Waiting? {
        guard peek(for: connection) != nil else { return nil }
        defer { forgetIdle(connection) }
        return clients[existing: connection].waiting.removeFirst()
    }

    /// Charges a connection for parsing `sql`. If it has sent a lot of SQL in a short time, delays its next query, so
    /// that the event loop can serve other clients. Many short statements count as much as one long statement.
    mutating func pause(_ connection: ConnectionID, afterParsing sql: String, _ turn: inout Turn) {
        // Do not count a statement that exceeds the size limit, because the node refuses it without parsing it.
        let size = sql.utf8.count
        guard size <= SQLStatement.limit else { return }
        let now = turn.now.monotonic
        let end = max(parsingEnds[connection] ?? now, now) + ParsingQueue.timePerByte * size
        parsingEnds[connection] = end
        guard end > now + ParsingQueue.timePerByte * Self.burstBytes else { return }
        pausedConnections.insert(connection)
        turn.schedule(.queuedQueries(connection), at: end)
    }

    mutating func endPause(of connection: ConnectionID) { pausedConnections.discard(connection) }

    package mutating func register(_ query: RunningQuery, as id: QueryID) {
        running[id] = query
        clients[query.connection, default: Client()].running.append(id)
        for topic in query.topics { readers[topic.name, default: []].insert(id) }
    }

    /// Records that a chunk was sent. The next chunk is produced immediately, unless the connection is congested. In
    /// that case, the query pauses until the connection has room.
    package mutating func answered(_ id: QueryID, chunk number: Int, isCongested: Bool, _ turn: inout Turn) {
        running[existing: id].chunks = number + 1
        running[existing: id].isPaused = isCongested
        if !isCongested { turn.emit(.resumeQuery(id)) }
    }

    package mutating func remove(_ id: QueryID) -> RunningQuery? {
        guard let query = running.removeValue(forKey: id) else { return nil }
        for topic in query.topics {
            readers[topic.name]?.remove(id)
            readers[topic.name]?.shrinkIfSparse()
            if readers[topic.name]?.isEmpty == true { readers[topic.name] = nil }
        }
        clients[query.connection]?.running.removeAll { $0 == id }
        forgetIdle(query.connection)
        return query
    }

    /// Removes and returns the waiting queries with this request id.
    package mutating func removeWaiting(_ name: [UInt8], of connection: ConnectionID) -> [Waiting] {
        let removed: [Waiting] = clients[connection]?.waiting.filter { $0.reference.id == name } ?? []
        clients[connection]?.waiting.removeAll { $0.reference.id == name }
        forgetIdle(connection)
        return removed
    }

    /// The running queries with this request id, oldest first.
    package func running(_ name: [UInt8], of connection: ConnectionID) -> [QueryID] {
        clients[connection]?.running.filter { running[$0]?.reference.id == name } ?? []
    }

    /// The running queries of a connection, oldest first.
    package func running(of connection: ConnectionID) -> [QueryID] { clients[connection]?.running ?? [] }

    /// The running queries that read a topic, oldest first.
    package func running(on topic: TopicName) -> [QueryID] {
        readers[topic]?.sorted { $0.rawValue < $1.rawValue } ?? []
    }

    /// Resumes a connection's paused queries when the connection has room for more output.
    package mutating func drained(_ connection: ConnectionID, _ turn: inout Turn) {
        guard !running.isEmpty else { return }
        for id in clients[connection]?.running ?? [] where running[existing: id].isPaused {
            running[existing: id].isPaused = false
            turn.emit(.resumeQuery(id))
        }
    }

    /// Cancels the queries of a closed connection.
    package mutating func closed(_ connection: ConnectionID, _ turn: inout Turn) {
        endPause(of: connection)
        parsingEnds.discard(connection)
        guard !clients.isEmpty, let client = clients.removeValue(forKey: connection) else { return }
        for id in client.running {
            _ = remove(id)
            turn.emit(.cancelQuery(id))
        }
    }

    private mutating func forgetIdle(_ connection: ConnectionID) {
        if let client = clients[connection], client.running.isEmpty, client.waiting.isEmpty {
            clients[connection] = nil
        }
    }
}

/// A query that is running for a session.
package struct RunningQuery {
    package let connection: ConnectionID
    package let reference: RequestReference
    package let topics: [TopicDefinition]
    /// The principal whose permissions determine which rows the query sees. Nil for an admin, who sees all rows.
    let viewer: Principal?
    /// Whether the query is paused until the connection has room.
    package fileprivate(set) var isPaused = false
    /// The number of the next chunk to send, counted from 0.
    package fileprivate(set) var chunks = 0

    package init(
        connection: ConnectionID, reference: RequestReference, topics: [TopicDefinition], viewer: Principal? = nil
    ) {
        (self.connection, self.reference, self.topics, self.viewer) = (connection, reference, topics, viewer)
    }
}
