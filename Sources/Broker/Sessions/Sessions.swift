import Model

/// The index of a session in a shard. It equals the index of its connection, and is reused after a session is closed.
package struct SessionIndex: Hashable, Comparable {
    fileprivate let rawValue: UInt32

    package static func < (left: SessionIndex, right: SessionIndex) -> Bool { left.rawValue < right.rawValue }
}

/// The sessions of one event loop. They can be found by connection or by user. Each has its own request rate limit.
package struct Sessions {
    /// The sessions, indexed by connection index.
    private var storage = PagedArray<Session?>()
    /// The sessions of each user who is logged in.
    private var ofUsers: [String: SmallDictionary<ConnectionID, Void>] = [:]
    /// A counter that increases whenever the set of connected users changes.
    private(set) var usersVersion: UInt64 = 0
    /// Sessions that ended recently.
    private(set) var ended = EndedSessions()
    private var pacing: Pacing

    package init(settings: ShardSettings = ShardSettings()) { pacing = Pacing(settings: settings) }

    /// The number of open sessions.
    package private(set) var count = 0

    /// The number of client connections. Additional sessions on a connection (branches) and HTTP requests are not
    /// counted.
    private(set) var clientCount = 0

    /// All open sessions, in order.
    package var indexes: [SessionIndex] {
        storage.indices.filter { storage[$0]?.isClosed == false }.map { SessionIndex(rawValue: UInt32($0)) }
    }

    /// The session of a connection; nil if the connection is not open.
    @inline(__always)
    package func index(of connection: ConnectionID) -> SessionIndex? {
        let sessionIndex = Int(connection.index)
        guard sessionIndex < storage.count, storage[sessionIndex]?.connection == connection,
            storage[sessionIndex]?.isClosed == false
        else { return nil }
        return SessionIndex(rawValue: connection.index)
    }

    /// The session at this index, which must exist. A closed session still exists until its last feed is removed.
    package subscript(session: SessionIndex) -> Session {
        @inline(__always) _read { yield storage[Int(session.rawValue)]! }
        _modify { yield &storage[Int(session.rawValue)]! }
    }

    /// The principal of the session at this index; nil if the session was removed. The session itself is not copied.
    func principal(ifOpen session: SessionIndex) -> Principal? { storage[Int(session.rawValue)]?.principal }

    /// The session at this index; nil if it was removed.
    subscript(ifOpen session: SessionIndex) -> Session? {
        _read { yield storage[Int(session.rawValue)] }
    }

    /// Adds the main session of a connection, and starts to count its requests.
    ///
    /// - Parameter rate: the limit in requests per second; nil for no limit. A limit in the shard's settings overrides
    ///   it.
    package mutating func insert(_ session: consuming Session, rate: Int?, at now: MonotonicTime) -> SessionIndex {
        pacing.opened(session.connection, rate: rate, at: now)
        return insert(session)
    }

    /// Adds a session without setting up a rate limit. Use this method for branches, which are additional sessions on
    /// an existing connection.
    @discardableResult
    package mutating func insert(_ session: consuming Session) -> SessionIndex {
        let index = SessionIndex(rawValue: session.connection.index)
        let sessionIndex = Int(index.rawValue)
        while storage.count <= sessionIndex { storage.append(nil) }
        precondition(
            storage[sessionIndex]?.connection == nil,
            "a connection's index is used again only after its predecessor was closed")
        storage[sessionIndex] = consume session
        changeCounts(by: 1, for: index)
        noteUser(of: index)
        return index
    }

    package mutating func remove(_ session: SessionIndex, _ turn: inout Turn) {
        let connection = self[session].connection
        pacing.closed(connection, &turn)
        forgetUser(of: session)
        changeCounts(by: -1, for: session)
        storage[Int(session.rawValue)] = nil
    }

    private mutating func changeCounts(by change: Int, for session: SessionIndex) {
        count += change
        if self[session].root == nil, self[session].dialect != Session.requestDialect { clientCount += change }
    }

    /// Removes a session like ``remove(_:_:)``, but leaves a closed placeholder at `index` to hold the session's feeds.
    /// ``index(of:)`` does not find the placeholder.
    mutating func closeKeepingFeeds(_ index: SessionIndex, _ turn: inout Turn) {
        let old = self[index]
        remove(index, &turn)
        var rest = Session(
            connection: old.connection, name: old.name, principal: old.principal, dialect: old.dialect, root: old.root)
        rest.feeds = old.feeds
        rest.feedOrder = old.feedOrder
        rest.isClosed = true
        storage[Int(index.rawValue)] = rest
    }

    /// Whether a connection has closed, but still has feeds.
    func keepsFeeds(ofClosed connection: ConnectionID) -> Bool {
        let index = Int(connection.index)
        return index < storage.count && storage[index]?.connection == connection && storage[index]?.isClosed == true
    }

    /// Removes a closed session after its last feed.
    mutating func removeClosed(_ index: SessionIndex) { storage[Int(index.rawValue)] = nil }

    /// Records that one of the connection's pending requests has been answered.
    package mutating func completeDeferredReply(of connection: ConnectionID) {
        if let session = index(of: connection) { self[session].completeDeferredReply() }
    }

    /// Like ``completeDeferredReply(of:)``, for a consumer request.
    mutating func completeConsumerReply(of connection: ConnectionID) {
        if let session = index(of: connection) { self[session].completeConsumerReply() }
    }

    /// Records that one of the connection's requests has released `bytes` of data.
    mutating func release(bytes: Int, of connection: ConnectionID) {
        if let session = index(of: connection) { self[session].release(bytes: bytes) }
    }

    /// Returns the main (first) session of the connection that `session` belongs to. The result may be `session`
    /// itself.
    package func root(of session: SessionIndex) -> SessionIndex {
        self[session].root.flatMap { index(of: $0) } ?? session
    }

    // MARK: Request rates

    /// Counts a request towards the connection's rate limit. Returns true if this request made the node pause the
    /// connection's input.
    package mutating func chargeRequest(of connection: ConnectionID, _ turn: inout Turn) -> Bool {
        pacing.charge(connection, &turn)
    }

    /// Resumes reading from a paused connection, unless it is still over its limit.
    package mutating func holdEnds(_ connection: ConnectionID, _ turn: inout Turn) {
        pacing.holdEnds(connection, &turn)
    }

    /// Closes a connection that has exceeded its rate limit for too long. Returns whether the connection was closed.
    package func limitExcess(_ connection: ConnectionID, _ turn: inout Turn) -> Bool {
        pacing.limitExcess(connection, &turn)
    }

    // MARK: Users

    /// Grows whenever the principal of a session may have gained a right.
    private(set) var rightsVersion: UInt64 = 0

    /// Changes the principal of a session, but keeps the old ``Principal/grants``. A grant is an extra right that comes
    /// with a subscription, so it does not depend on the user.
    package mutating func setPrincipal(_ principal: Principal, of session: SessionIndex) {
        forgetUser(of: session)
        let grants = self[session].principal.grants
        self[session].principal = principal
        // Skip the assignment if there are no grants. Sessions can share a principal's storage, and setting `grants`
        // would trigger a copy-on-write.
        if !grants.isEmpty || !principal.grants.isEmpty { self[session].principal.grants = grants }
        noteUser(of: session)
        noteNewRights()
    }

    /// Call this when a session may have gained a right.
    mutating func noteNewRights() { rightsVersion += 1 }

    /// The names of the connected users, and how many users are connected. If the names do not all fit in a
    /// ``UserList``, some are left out.
    var users: (names: [String], count: Int) {
        var (names, size): ([String], Int) = ([], 0)
        for name in ofUsers.keys.prefix(UserList.limit) {
            size += name.utf8.count
            guard size <= UserList.byteLimit else { break }
            names.append(name)
        }
        return (names, ofUsers.count)
    }

    /// The number of sessions of a user.
    package func count(of user: String) -> Int { ofUsers[user]?.count ?? 0 }

    /// At most `limit` of a user's sessions, sorted.
    package func sessions(of user: String, upTo limit: Int) -> [SessionIndex] {
        (ofUsers[user]?.keys(upTo: limit) ?? []).sorted().compactMap { index(of: $0) }
    }

    /// Adds a session to the index of users.
    private mutating func noteUser(of session: SessionIndex) {
        let (principal, connection) = (self[session].principal, self[session].connection)
        guard !principal.isAnonymous, self[session].dialect != Session.requestDialect else { return }
        if ofUsers[principal.user] == nil { usersVersion += 1 }
        ofUsers[principal.user, default: SmallDictionary()][connection] = ()
    }

    private mutating func forgetUser(of session: SessionIndex) {
        let (principal, connection) = (self[session].principal, self[session].connection)
        guard !principal.isAnonymous else { return }
        ofUsers[principal.user]?[connection] = nil
        if ofUsers[principal.user]?.count == 0 {
            ofUsers[principal.user] = nil
            usersVersion += 1
        }
    }

    /// Remembers why a user's session ended.
    package mutating func noteEnd(_ end: SessionEnd, of session: SessionIndex) {
        let (principal, dialect) = (self[session].principal, self[session].dialect)
        guard !principal.isAnonymous else { return }
        let filters = self[session].subscriptions.keys(upTo: SessionSummary.filterLimit).sorted()
        ended.append(EndedSessions.Entry(user: principal.user, dialect: dialect, filters: filters, end: end))
    }
}
