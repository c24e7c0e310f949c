import Model

extension Shard {
    /// Opens the session of a connection.
    ///
    /// - Parameters:
    ///   - principal: nil if the client must still authenticate with its first message.
    ///   - rate: the limit in requests per second; nil for no limit. A limit in the shard's settings overrides it.
    ///   - dialect: the client's protocol, as shown to operators.
    package func open(
        _ connection: ConnectionID, session name: String, principal: Principal?, rate: Int? = nil,
        speaking dialect: String = "", from address: AddressKey = 0, at now: Now, into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        let known = principal ?? Principal(user: "", roles: [])
        var session = Session(connection: connection, name: name, principal: known, dialect: dialect)
        session.isUnauthenticated = principal == nil
        session.address = address
        let sessionIndex = sessions.insert(session, rate: rate, at: turn.now.monotonic)
        scheduleExpiry(sessionIndex, &turn)
        let limit = principal == nil ? settings.firstMessageLimit : nil
        if let limit { turn.schedule(.firstMessage(connection), at: turn.now.monotonic + limit) }
        turn.emit(.notify(connection, .opened(session: name, known, authenticateWithin: limit)))
    }

    /// Opens an additional session on a connection, called a branch. It has the connection's principal, but its own
    /// cursors in the topics.
    ///
    /// A branch has no rate limit or token expiry of its own. Both are enforced on the connection's main session.
    package func open(_ branch: ConnectionID, branching connection: ConnectionID) {
        guard let parent = sessions.index(of: connection).map({ sessions[$0] }) else {
            preconditionFailure("a branch is opened while its connection is")
        }
        var session = Session(
            connection: branch, name: parent.name, principal: parent.principal, dialect: parent.dialect,
            root: connection)
        session.isUnauthenticated = parent.isUnauthenticated
        session.principal.grants = [:]
        sessions.insert(session)
    }

    /// Copies the connection's principal to an additional session (a branch), and rechecks the branch's permissions.
    /// Call this after the connection's user has changed.
    package func adopt(
        _ branch: ConnectionID, from connection: ConnectionID, into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        guard let parent = sessions.index(of: connection), let sessionIndex = sessions.index(of: branch) else { return }
        sessions.setPrincipal(sessions[parent].principal, of: sessionIndex)
        sessions[sessionIndex].isUnauthenticated = sessions[parent].isUnauthenticated
        checkAccess(sessionIndex, &turn)
    }

    /// Closes the session of a connection. Pending requests get no reply.
    ///
    /// - Parameter end: why the session ended. Operators see this when they look up the user. If nil, nothing is
    ///   recorded.
    package func closed(
        _ connection: ConnectionID, because end: SessionEnd? = nil, into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        guard let sessionIndex = sessions.index(of: connection) else { return }
        let session = sessions[sessionIndex]
        if let end {
            if monitoring.isTracing { monitoring.watches.traceEnd(end, sessionIndex, view, &turn) }
            sessions.noteEnd(end, of: sessionIndex)
        }
        monitoring.closed(connection, &turn)
        turn.cancel(.token(connection))
        turn.cancel(.firstMessage(connection))
        turn.cancel(.listing(connection))
        turn.cancel(.queuedQueries(connection))
        for id in session.tasks.values.joined().sorted() { subscriptions.cancelTask(id, &sessions, &turn) }
        topicWork.forget(connection)
        requests.closed(sessionIndex, &sessions, &turn)
        declineHeldDeliveries(to: connection, in: nil, &turn)
        memberships.closed(session.participant, &turn)
        if let consumer = consumers[connection] { close(consumer, because: nil, &turn) }
        queries.closed(connection, &turn)
        for topic in session.feeds.keys.sorted() { unfollow(sessionIndex, topic, &turn) }
        presence.closed(connection, &turn)
        for filter in session.subscriptions.keys.sorted() { removeSubscription(sessionIndex, filter, &turn) }
        sessions.remove(sessionIndex, &turn)
    }

    /// Handles the result of a `.verify` effect, which checks a client's token.
    package func verified(
        _ connection: ConnectionID, _ reference: RequestReference, _ result: Result<Principal, Refusal>, at now: Now,
        into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        guard let sessionIndex = sessions.index(of: connection) else { return }
        sessions[sessionIndex].completeDeferredReply()
        switch result {
        case .failure(let refusal):
            turn.refuse(refusal, connection, reference)
            // An unauthenticated client has only one attempt.
            if sessions[sessionIndex].isUnauthenticated { endUnauthenticated(sessionIndex, refusal, &turn) }
        case .success(let principal):
            let before = sessions[sessionIndex].participant
            guard principal.user == before.user || presence.chargeUserChange(of: before, at: now.monotonic) else {
                return turn.refuse(.rateLimited, connection, reference)
            }
            authenticate(sessionIndex, as: principal, reference, &turn)
        }
    }

    /// Sets the session's principal after it has been verified, and replies to the authentication request.
    func authenticate(
        _ sessionIndex: SessionIndex, as principal: Principal, _ reference: RequestReference, _ turn: inout Turn
    ) {
        let connection = sessions[sessionIndex].connection
        let mayDoTheSame =
            !sessions[sessionIndex].isUnauthenticated && sessions[sessionIndex].principal.hasRights(of: principal)
        let before = sessions[sessionIndex].principal.user
        sessions[sessionIndex].isUnauthenticated = false
        sessions.setPrincipal(principal, of: sessionIndex)
        turn.cancel(.firstMessage(connection))
        if principal.user != before { presence.userChanged(sessions[sessionIndex].participant, from: before, &turn) }
        scheduleExpiry(sessionIndex, &turn)
        turn.answer(.authenticated(principal), connection, reference)
        // Most clients only renew their token. Their permissions do not change, so no topic needs to be rechecked.
        if !mayDoTheSame { checkAccess(sessionIndex, &turn) }
    }

    /// Disconnects a client that has not authenticated in time.
    func firstMessageIsDue(_ connection: ConnectionID, _ turn: inout Turn) {
        guard let sessionIndex = sessions.index(of: connection), sessions[sessionIndex].isUnauthenticated else {
            return
        }
        turn.emit(.notify(connection, .refused(.authenticationRequired)))
        endUnauthenticated(sessionIndex, .authenticationRequired, &turn)
    }

    private func endUnauthenticated(_ sessionIndex: SessionIndex, _ refusal: Refusal, _ turn: inout Turn) {
        counters[.unauthenticated] += 1
        turn.emit(
            .close(sessions[sessionIndex].connection, code: 1008, reason: "\(refusal.code): \(refusal.sentence)"))
    }

    /// Rechecks a session's permissions for its metrics, traces, queries and subscriptions, including all topics that
    /// match its wildcards.
    func checkAccess(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        monitoring.checkAccess(of: sessions[sessionIndex], access, &turn)
        checkQueries(queries.running(of: sessions[sessionIndex].connection), &turn)
        checkConsumer(sessionIndex, &turn)
        enqueueAccessCheck(sessionIndex, &turn)
    }

    /// Returns the reason why the session may not read a topic; nil if it may.
    func readRefusal(_ sessionIndex: SessionIndex, _ topic: TopicIndex) -> Refusal? {
        guard let session = sessions[ifOpen: sessionIndex], let state = topics[ifKnown: topic] else { return nil }
        return access.refusal(of: .read, on: state.name, topics.readDefinition(of: state), for: session.principal)
    }

    /// Checks again that the session may read a topic. Returns nil if it may, and the refusal otherwise.
    ///
    /// - Parameter generation: the topic's generation at the time of the first check; nil accepts any generation.
    func readRefusal(_ sessionIndex: SessionIndex, _ name: TopicName, generation: UInt32?) -> Refusal? {
        guard let topic = topics.index(of: name), generation == nil || topics[topic].definition.generation == generation
        else { return .topicUnknown(name) }
        return readRefusal(sessionIndex, topic)
    }

    /// Returns the result of a read if the session may still read the topic, and a refusal otherwise.
    ///
    /// Another thread carries out the read, some time after the request was authorized. So the result can contain data
    /// that was written after the session lost its permission.
    func permitted<Value>(
        _ result: Result<Value, Refusal>, of name: TopicName, generation: UInt32?, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) -> Result<Value, Refusal> {
        applyTopicChanges(&turn)
        guard let refusal = readRefusal(sessionIndex, name, generation: generation) else { return result }
        return .failure(refusal)
    }

    /// Returns the reason why the session may not consume from a topic; nil if it may. Consuming means joining a queue
    /// group or answering requests.
    func consumeRefusal(_ sessionIndex: SessionIndex, _ topic: TopicIndex) -> Refusal? {
        guard let session = sessions[ifOpen: sessionIndex], let state = topics[ifKnown: topic] else { return nil }
        // Only admins may consume schedule reports. A queue group gives any message to any member, without checking who
        // may read it. A member who is not an admin could therefore receive reports that it is not allowed to see.
        if state.name.text == ScheduleReport.topic, !access.isAdmin(session.principal) {
            return .permissionDenied(action: AccessAction.consume.rawValue, topic: state.name.text)
        }
        return access.refusal(of: .consume, on: state.name, topics.readDefinition(of: state), for: session.principal)
    }

    /// Returns the reason why the session may not answer a topic's requests; nil if it may. For a system topic (`$…`),
    /// the session needs the `manage` permission, because only operator tools should answer those requests.
    func answerRefusal(_ sessionIndex: SessionIndex, _ topic: TopicIndex) -> Refusal? {
        guard let session = sessions[ifOpen: sessionIndex], let state = topics[ifKnown: topic], state.name.isSystem
        else {
            return consumeRefusal(sessionIndex, topic)
        }
        return access.refusal(of: .manage, on: state.name, state.definition, for: session.principal)
    }

    /// Returns the reason why the session may no longer receive a topic's messages; nil if it still may.
    private func followRefusal(_ sessionIndex: SessionIndex, _ topic: TopicIndex) -> Refusal? {
        if let refusal = readRefusal(sessionIndex, topic) { return refusal }
        guard let name = topics[ifKnown: topic]?.name,
            let subscription = sessions[ifOpen: sessionIndex]?.subscriptions[TopicFilter(name)]
        else {
            return nil
        }
        if subscription.isMember, let refusal = memberRefusal(sessionIndex, topic, acknowledges: false) {
            return refusal
        }
        return subscription.responds ? answerRefusal(sessionIndex, topic) : nil
    }

    /// Checks that the session may still receive a topic's messages, and stops delivering them if it may not.
    func checkFeedAccess(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        // A caller may check many topics over several iterations of the event loop. In the meantime, this topic may
        // have been deleted and its index reused, so make sure that the session still follows it.
        guard sessions[ifOpen: sessionIndex]?.feeds[topic] != nil, let refusal = followRefusal(sessionIndex, topic)
        else { return }
        endFeed(sessionIndex, topic, because: refusal, &turn)
    }

    /// Schedules a warning that the session's token is about to expire. Replaces any warning that was scheduled for an
    /// earlier token.
    private func scheduleExpiry(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let connection = sessions[sessionIndex].connection
        let wasWarned = sessions[sessionIndex].wasWarnedOfExpiry
        sessions[sessionIndex].wasWarnedOfExpiry = false
        guard let expiry = sessions[sessionIndex].principal.expiry else { return turn.cancel(.token(connection)) }
        let warning = expiry - settings.expiryWarning
        // If the new token is short-lived, its warning may already be due. A client that answers each warning with
        // another such token would then cause a tight loop. To prevent this, delay the warning.
        let pause: Duration = wasWarned ? min(settings.expiryWarning, expiry - turn.now.wall) / 2 : .zero
        turn.schedule(.token(connection), at: turn.now.monotonic + max(.zero, pause, warning - turn.now.wall))
    }

    /// Warns the client that its token is about to expire, or closes the connection if the token has expired. The timer
    /// alone does not prove expiry, because the wall clock may have been set back since the timer was scheduled.
    func tokenIsDue(_ connection: ConnectionID, _ turn: inout Turn) {
        guard let sessionIndex = sessions.index(of: connection), let expiry = sessions[sessionIndex].principal.expiry
        else { return }
        guard expiry > turn.now.wall else {
            return turn.emit(.close(connection, code: 1008, reason: "AUTH_EXPIRED: the token has expired"))
        }
        if !sessions[sessionIndex].wasWarnedOfExpiry { turn.emit(.notify(connection, .tokenExpiring(expiry))) }
        sessions[sessionIndex].wasWarnedOfExpiry = true
        turn.schedule(.token(connection), at: turn.now.monotonic + (expiry - turn.now.wall))
    }
}
