import Model

/// Starts and cancels SQL queries, and forwards their results to the client. A query ends if the client loses read
/// access.
final class QueryHandler {
    private let context: ShardContext
    private let authorizer: Authorizer
    private var queries: RunningQueries
    private var parsing: [ParsingQueue.Length: ParsingQueue] = [
        .short: ParsingQueue(.short), .long: ParsingQueue(.long),
    ]

    init(context: ShardContext, authorizer: Authorizer) {
        self.context = context
        self.authorizer = authorizer
        queries = RunningQueries(settings: context.settings)
    }

    func startQuery(_ query: Query, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let connection = context.sessions[sessionIndex].connection
        do throws(Refusal) { try queries.enqueue(query, reference, connection) } catch {
            return turn.refuse(error, connection, reference)
        }
        context.sessions[sessionIndex].deferReply()
        runQueries(sessionIndex, &turn)
    }

    /// Starts as many of a session's queued queries as are allowed to run now.
    private func runQueries(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let connection = context.sessions[sessionIndex].connection
        while let query = queries.peek(for: connection) {
            if let length = query.lengthToParse, !parsing[existing: length].isFree(at: turn.now.monotonic) {
                let sender = ParsingQueue.Sender(
                    user: context.sessions[sessionIndex].principal.user, address: context.sessions[sessionIndex].address
                )
                return parsing[existing: length].enqueue(connection, of: sender, &turn)
            }
            runNextQuery(sessionIndex, &turn)
        }
    }

    /// Starts a session's next query. The query's size counts towards two limits on SQL parsing: the connection's and
    /// the event loop's.
    private func runNextQuery(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let connection = context.sessions[sessionIndex].connection
        guard let next = queries.next(for: connection) else { return }
        if let length = next.query.lengthToParse {
            parsing[existing: length].charge(bytes: next.query.sql.utf8.count, at: turn.now.monotonic)
        }
        runQuery(next.query, next.reference, sessionIndex, &turn)
        queries.pause(connection, afterParsing: next.query.sql, &turn)
    }

    /// Starts the queries that were postponed when the event loop reached its limit on SQL parsing.
    func parsingIsDue(_ length: ParsingQueue.Length, _ turn: inout Turn) {
        while let connection = parsing[existing: length].next(&turn) {
            guard let sessionIndex = context.sessions.index(of: connection) else { continue }
            // Short and long statements wait in separate queues. Check that the next query belongs in this queue,
            // because the client may have cancelled the query that was waiting here.
            if queries.peek(for: connection)?.lengthToParse == length { runNextQuery(sessionIndex, &turn) }
            runQueries(sessionIndex, &turn)
        }
    }

    /// Starts a connection's queued queries. A timer calls this method in two cases:
    /// - The connection had to pause after sending a lot of SQL, and the pause is over.
    /// - ``checkQueries(_:_:)`` has ended a running query.
    func queuedQueriesAreDue(_ connection: ConnectionID, _ turn: inout Turn) {
        queries.endPause(of: connection)
        if let sessionIndex = context.sessions.index(of: connection) { runQueries(sessionIndex, &turn) }
    }

    private func runQuery(
        _ query: Query, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = context.sessions[sessionIndex].connection
        do throws(Refusal) {
            let statement: SQLStatement
            if let parsed = query.statement { statement = parsed } else { statement = try SQLStatement(query.sql) }
            let tables = try readableTopics(of: statement, sessionIndex, &turn)
            let id = QueryID(rawValue: turn.nextNumber())
            let principal = context.sessions[sessionIndex].principal
            let viewer = context.access.isAdmin(principal) ? nil : principal
            queries.register(
                RunningQuery(connection: connection, reference: reference, topics: tables, viewer: viewer), as: id)
            turn.emit(
                .query(
                    id,
                    QueryTask(
                        query: query, statement: statement, topics: tables, viewer: viewer, user: principal.user,
                        connection: connection)))
        } catch {
            context.sessions.completeDeferredReply(of: connection)
            turn.refuse(error, connection, reference)
        }
    }

    /// Returns the topics that a statement names. A topic that the session may not read is reported as unknown.
    private func readableTopics(of statement: SQLStatement, _ sessionIndex: SessionIndex, _ turn: inout Turn)
        throws(Refusal) -> [TopicDefinition]
    {
        var tables: [TopicDefinition] = []
        var names: Set<String> = []
        for table in statement.tables {
            // Validate the name first, because a very long name is slow to hash.
            guard let name = try? TopicName(table.name) else { throw .tableUnknown(table.name) }
            guard names.insert(table.name).inserted else { continue }
            var found: TopicDefinition?
            if let topic = context.find(name, &turn), authorizer.readRefusal(sessionIndex, topic) == nil {
                found = context.topics[ifKnown: topic]?.definition
            }
            guard let found else { throw .tableUnknown(table.name) }
            if found.name.text == ScheduleReport.topic,
                !context.access.isAdmin(context.sessions[sessionIndex].principal)
            {
                throw .notSupported(
                    "topic \"\(found.name)\" is filtered by each user's permissions, so only admins can query it "
                        + "with SQL: read its history instead")
            }
            tables.append(found)
        }
        return tables
    }

    /// Looks up a query and its session. Returns nil if the query has ended, or if the session may no longer see the
    /// results.
    private func permittedQuery(_ id: QueryID, _ turn: inout Turn) -> (RunningQuery, SessionIndex)? {
        // Apply any pending permission changes first. A query reads the log directly, so it can be ahead of this loop.
        // Its result may contain messages that were written after a permission changed.
        context.applyTopicChanges(&turn)
        checkQueries([id], &turn)
        guard let running = queries[id], let sessionIndex = context.sessions.index(of: running.connection) else {
            return nil
        }
        return (running, sessionIndex)
    }

    /// Checks the permissions of these queries again, and ends the queries that are no longer allowed.
    ///
    /// Withholding their rows would not be enough, because the text and timing of an error can also leak data.
    private func checkQueries(_ ids: [QueryID], _ turn: inout Turn) {
        for id in ids {
            guard let running = queries[id], let sessionIndex = context.sessions.index(of: running.connection),
                let refusal = refusal(ofContinuing: running, sessionIndex)
            else { continue }
            _ = queries.remove(id)
            turn.emit(.cancelQuery(id))
            context.sessions.completeDeferredReply(of: running.connection)
            turn.refuse(refusal, running.connection, running.reference)
            // Use a timer to start the next query later. This method can run in the middle of a delivery of records. If
            // the query started right now, it could begin a second delivery before the first has finished.
            turn.schedule(.queuedQueries(running.connection), at: turn.now.monotonic)
        }
    }

    /// Checks that the session may still receive the query's results. Returns nil if it may, and the refusal otherwise.
    /// Since the query started, a topic may have been deleted, or the session may have lost rights.
    private func refusal(ofContinuing query: RunningQuery, _ sessionIndex: SessionIndex) -> Refusal? {
        if let gone = query.topics.first(where: { !isReadable($0, sessionIndex) }) {
            return .tableUnknown(gone.name.text)
        }
        let principal = context.sessions[sessionIndex].principal
        let hidesMessages = query.topics.contains { $0.kind == .table || context.topics[$0.name]?.isRestricted == true }
        guard hidesMessages, !context.access.isAdmin(principal) else { return nil }
        // The session may have replaced its token since the query started, but the query still reads with the old
        // token's rights. So continue only if the new token can read every row that the old one could.
        if let viewer = query.viewer, principal.readsAllRows(of: viewer) { return nil }
        return .queryWrong("your new token may not read everything that the query reads: run the query again")
    }

    /// Whether the topic still exists with the same generation and kind, and the session may read it.
    private func isReadable(_ definition: TopicDefinition, _ sessionIndex: SessionIndex) -> Bool {
        authorizer.readRefusal(sessionIndex, definition.name, generation: definition.generation) == nil
            && context.topics[definition.name]?.definition.kind == definition.kind
    }

    /// Ends a query by sending its final reply, and starts the next queued query.
    private func sendLastReply(_ id: QueryID, _ sessionIndex: SessionIndex, _ turn: inout Turn, reply: () -> Reply) {
        guard let running = queries.remove(id) else { return }
        context.sessions.completeDeferredReply(of: running.connection)
        switch reply() {
        case .refused(let refusal): turn.refuse(refusal, running.connection, running.reference)
        case let reply: turn.answer(reply, running.connection, running.reference)
        }
        runQueries(sessionIndex, &turn)
    }

    func cancelQueries(_ id: [UInt8], _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let connection = context.sessions[sessionIndex].connection
        var count = 0
        // Queued queries are cancelled first. Otherwise, one of them would start when a running query ends.
        for query in queries.removeWaiting(id, of: connection) {
            context.sessions.completeDeferredReply(of: connection)
            turn.answer(.rows(.cancelled(number: 0)), connection, query.reference)
            count += 1
        }
        for query in queries.running(id, of: connection) {
            // This query may have ended already, as a side effect of cancelling an earlier one. Each cancellation
            // starts the next queued query. That start applies pending permission changes, which can end other queries.
            guard let number = queries[query]?.chunks else { continue }
            turn.emit(.cancelQuery(query))
            sendLastReply(query, sessionIndex, &turn) { .rows(.cancelled(number: number)) }
            count += 1
        }
        turn.answer(.queriesCancelled(count), connection, reference)
        // A short query may have been waiting behind a long one that is now cancelled.
        if count > 0 { runQueries(sessionIndex, &turn) }
    }

    /// Handles one chunk of a running query's result.
    func queried(_ id: QueryID, _ chunk: QueryChunk, _ turn: inout Turn) {
        guard let (running, sessionIndex) = permittedQuery(id, &turn) else { return }
        if chunk.end != nil { return sendLastReply(id, sessionIndex, &turn) { .rows(chunk) } }
        turn.answer(.rows(chunk), running.connection, running.reference)
        queries.answered(id, chunk: chunk.number, isCongested: context.sessions[sessionIndex].isCongested, &turn)
    }

    /// Called when a query could not start, or failed.
    func queryRefused(_ id: QueryID, _ refusal: Refusal, _ turn: inout Turn) {
        guard let (_, sessionIndex) = permittedQuery(id, &turn) else { return }
        sendLastReply(id, sessionIndex, &turn) { .refused(refusal) }
    }

    /// Ends the queries that a connection may no longer run.
    func checkAccess(of connection: ConnectionID, _ turn: inout Turn) {
        checkQueries(queries.running(of: connection), &turn)
    }

    /// Ends each query on this topic if its session has lost read access to the topic.
    func checkAccess(to name: TopicName, _ turn: inout Turn) { checkQueries(queries.running(on: name), &turn) }

    // MARK: Calls that are passed on to `RunningQueries`

    /// The approximate memory of a connection's queries in bytes.
    func byteCount(of connection: ConnectionID) -> Int { queries.byteCount(of: connection) }

    /// Resumes a connection's paused queries when the connection has room for more output.
    func drained(_ connection: ConnectionID, _ turn: inout Turn) { queries.drained(connection, &turn) }

    /// Cancels the queries of a closed connection.
    func closed(_ connection: ConnectionID, _ turn: inout Turn) {
        parsing[existing: .short].remove(connection)
        parsing[existing: .long].remove(connection)
        queries.closed(connection, &turn)
    }
}

extension Query {
    /// Whether the statement is short or long. Nil if it is already parsed, or is too long to be parsed.
    fileprivate var lengthToParse: ParsingQueue.Length? {
        guard statement == nil, sql.utf8.count <= SQLStatement.limit else { return nil }
        return ParsingQueue.Length(bytes: sql.utf8.count)
    }
}

extension Principal {
    /// Whether this principal can read every table row that `other` can read. A row grants access by user name or by
    /// group, so only user names and groups are compared.
    fileprivate func readsAllRows(of other: Principal) -> Bool {
        let hasName = other.isAnonymous || (user == other.user && isForeign == other.isForeign)
        return hasName && (groups == other.groups || Set(groups).isSuperset(of: other.groups))
    }
}

extension QueryChunk {
    /// The last chunk of a query that the client cancelled.
    fileprivate static func cancelled(number: Int) -> QueryChunk {
        QueryChunk(number: number, columns: [], rows: [], figures: QueryFigures(), end: .cancelled)
    }
}
