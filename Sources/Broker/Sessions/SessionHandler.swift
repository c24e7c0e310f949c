import Model

/// Opens and authenticates sessions, and handles the expiry of their tokens. Also passes each ``UserInstruction``, such
/// as an order to disconnect, to the sessions of that user.
final class SessionHandler {
    private let context: ShardContext
    private let monitoring: MonitoringHandler
    private let queries: QueryHandler
    private let presence: PresenceHandler
    private let consumerLifecycle: ConsumerLifecycle
    private let topicWorker: TopicWorker
    private var instructions = PendingInstructions()

    init(
        context: ShardContext, monitoring: MonitoringHandler, queries: QueryHandler, presence: PresenceHandler,
        consumerLifecycle: ConsumerLifecycle, topicWorker: TopicWorker
    ) {
        self.context = context
        self.monitoring = monitoring
        self.queries = queries
        self.presence = presence
        self.consumerLifecycle = consumerLifecycle
        self.topicWorker = topicWorker
    }

    /// Opens the session of a connection.
    func open(
        _ connection: ConnectionID, session name: String, principal: Principal?, rate: Int?, speaking dialect: String,
        from address: AddressKey, _ turn: inout Turn
    ) {
        let known = principal ?? Principal(user: "", roles: [])
        var session = Session(connection: connection, name: name, principal: known, dialect: dialect)
        session.isUnauthenticated = principal == nil
        session.address = address
        let sessionIndex = context.sessions.insert(consume session, rate: rate, at: turn.now.monotonic)
        if known.expiry != nil { scheduleExpiry(sessionIndex, &turn) }
        let limit = principal == nil ? context.settings.firstMessageLimit : nil
        if let limit { turn.schedule(.firstMessage(connection), at: turn.now.monotonic + limit) }
        turn.emit(.notify(connection, .opened(session: name, known, authenticateWithin: limit)))
    }

    /// Opens a *branch*: an additional session that shares `connection`.
    func open(_ branch: ConnectionID, branching connection: ConnectionID) {
        guard let parent = context.sessions.index(of: connection).map({ context.sessions[$0] }) else {
            preconditionFailure("a branch is opened while its connection is")
        }
        var session = Session(
            connection: branch, name: parent.name, principal: parent.principal, dialect: parent.dialect,
            root: connection)
        session.isUnauthenticated = parent.isUnauthenticated
        if !session.principal.grants.isEmpty { session.principal.grants = [:] }
        context.sessions.insert(session)
    }

    /// Gives the session a principal that has already been verified, and replies to the authentication request.
    func authenticate(
        _ sessionIndex: SessionIndex, as principal: Principal, _ reference: RequestReference, _ turn: inout Turn
    ) {
        let connection = context.sessions[sessionIndex].connection
        let mayDoTheSame =
            !context.sessions[sessionIndex].isUnauthenticated
            && context.sessions[sessionIndex].principal.hasRights(of: principal)
        let before = context.sessions[sessionIndex].principal.user
        context.sessions[sessionIndex].isUnauthenticated = false
        context.sessions.setPrincipal(principal, of: sessionIndex)
        turn.cancel(.firstMessage(connection))
        if principal.user != before {
            presence.userChanged(context.sessions[sessionIndex].participant, from: before, &turn)
        }
        scheduleExpiry(sessionIndex, &turn)
        turn.answer(.authenticated(principal), connection, reference)
        // Most clients only renew their token. Their permissions do not change, so no topic needs to be rechecked.
        if !mayDoTheSame { checkAccess(sessionIndex, &turn) }
    }

    /// Disconnects a client that has not authenticated in time.
    func firstMessageIsDue(_ connection: ConnectionID, _ turn: inout Turn) {
        guard let sessionIndex = context.sessions.index(of: connection),
            context.sessions[sessionIndex].isUnauthenticated
        else { return }
        turn.emit(.notify(connection, .refused(.authenticationRequired)))
        endUnauthenticated(sessionIndex, .authenticationRequired, &turn)
    }

    private func endUnauthenticated(_ sessionIndex: SessionIndex, _ refusal: Refusal, _ turn: inout Turn) {
        context.counters[.unauthenticated] += 1
        turn.emit(
            .close(
                context.sessions[sessionIndex].connection, code: 1008, reason: "\(refusal.code): \(refusal.sentence)"))
    }

    /// Checks that a session still has permission for its metrics, traces, queries and subscriptions. For a wildcard
    /// subscription, checks every matching topic.
    func checkAccess(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        context.sessions[sessionIndex].rightsChangedAfter = context.topics.deliveredThrough
        monitoring.checkAccess(sessionIndex, &turn)
        queries.checkAccess(of: context.sessions[sessionIndex].connection, &turn)
        consumerLifecycle.checkConsumer(sessionIndex, &turn)
        topicWorker.enqueueAccessCheck(sessionIndex, &turn)
    }

    /// Schedules a warning that the session's token is about to expire. Replaces any warning that was scheduled for an
    /// earlier token.
    private func scheduleExpiry(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let connection = context.sessions[sessionIndex].connection
        let wasWarned = context.sessions[sessionIndex].wasWarnedOfExpiry
        context.sessions[sessionIndex].wasWarnedOfExpiry = false
        guard let expiry = context.sessions[sessionIndex].principal.expiry else {
            return turn.cancel(.token(connection))
        }
        let warning = expiry - context.settings.expiryWarning
        // Leave a pause between two expiry warnings. If tokens are short-lived, the next warning can be due as soon as
        // the client has renewed its token. Without the pause, the client would renew its token over and over.
        let pause: Duration = wasWarned ? min(context.settings.expiryWarning, expiry - turn.now.wall) / 2 : .zero
        turn.schedule(.token(connection), at: turn.now.monotonic + max(.zero, pause, warning - turn.now.wall))
    }

    /// Warns the client that its token is about to expire, or closes the connection if the token has expired. Checks
    /// the wall clock again, because it may have been set back since the timer was scheduled.
    func tokenIsDue(_ connection: ConnectionID, _ turn: inout Turn) {
        guard let sessionIndex = context.sessions.index(of: connection),
            let expiry = context.sessions[sessionIndex].principal.expiry
        else { return }
        guard expiry > turn.now.wall else {
            return turn.emit(.close(connection, code: 1008, reason: "AUTH_EXPIRED: the token has expired"))
        }
        if !context.sessions[sessionIndex].wasWarnedOfExpiry { turn.emit(.notify(connection, .tokenExpiring(expiry))) }
        context.sessions[sessionIndex].wasWarnedOfExpiry = true
        turn.schedule(.token(connection), at: turn.now.monotonic + (expiry - turn.now.wall))
    }

    func instruct(
        _ instruction: UserInstruction, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let (connection, principal) = (
            context.sessions[sessionIndex].connection, context.sessions[sessionIndex].principal
        )
        // With a `UserInstruction`, the sender can subscribe a user to any topic. So the sender must be an admin with
        // access to all topics. An admin whose token has a `topics` claim is refused.
        guard context.access.isAdmin(principal), principal.narrowing == nil else {
            return turn.refuse(.permissionDenied(action: "manage", topic: "#"), connection, reference)
        }
        let size = instruction.user.utf8.count + instruction.payload.count
        guard size <= UserInstruction.byteLimit else {
            let reason = "the request has \(size) bytes; it may have at most \(UserInstruction.byteLimit)"
            return turn.refuse(.invalidMessage(reason), connection, reference)
        }
        let nodes: [NodeID] = instruction.mayRevoke ? context.peers.known : context.peers.reachable
        for node in nodes { turn.emit(.peerMessage(.instruction(instruction), to: node, loop: 0)) }
        // Send the instruction directly to every event loop of this node, instead of letting loop 0 forward it. If loop
        // 0 were busy, the client could get its reply before the instruction was forwarded.
        var local = instruction
        local.isSentToEachLoop = true
        for loop in 0..<context.location.loops {
            turn.emit(.peerMessage(.instruction(local), to: context.location.origin.node, loop: loop))
        }
        context.sessions[sessionIndex].deferReply()
        instructions.append(connection, reference, mayRevoke: instruction.mayRevoke, &turn)
    }

    func distribute(_ instruction: UserInstruction, _ turn: inout Turn) {
        if !instruction.isSentToEachLoop { context.forwardToOtherLoops(.instruction(instruction), &turn) }
        for index in context.sessions.sessions(of: instruction.user, upTo: context.sessions.count(of: instruction.user))
        where context.sessions[index].dialect == instruction.dialect && context.sessions[index].root == nil {
            turn.emit(.notify(context.sessions[index].connection, .instruction(instruction.payload)))
        }
    }

    /// Handles the result of a `.verify` effect, which checks a client's token.
    func verified(
        _ connection: ConnectionID, _ reference: RequestReference, _ result: Result<Principal, Refusal>,
        _ turn: inout Turn
    ) {
        guard let sessionIndex = context.sessions.index(of: connection) else { return }
        context.sessions[sessionIndex].completeDeferredReply()
        switch result {
        case .failure(let refusal):
            turn.refuse(refusal, connection, reference)
            // An unauthenticated client has only one attempt.
            if context.sessions[sessionIndex].isUnauthenticated { endUnauthenticated(sessionIndex, refusal, &turn) }
        case .success(let principal):
            let before = context.sessions[sessionIndex].participant
            if principal.user != before.user,
                let refusal = presence.chargeUserChange(of: before, at: turn.now.monotonic)
            {
                return turn.refuse(refusal, connection, reference)
            }
            authenticate(sessionIndex, as: principal, reference, &turn)
        }
    }

    /// Handles the result of a `.confirmSending` effect.
    func sendingConfirmed(_ turn: inout Turn) { instructions.sendingConfirmed(context, &turn) }

    /// Notes that a peer has received all instructions that were sent before a probe.
    func probeAnswered(_ progress: RegistryProgress, _ turn: inout Turn) {
        instructions.recordAnswer(progress, context, &turn)
    }

    /// Continues the wait for the peers to confirm instructions.
    func instructionsAreDue(_ turn: inout Turn) { instructions.advance(context, &turn) }

    /// Copies the connection's principal to an additional session (a branch). If the rights have changed, rechecks
    /// the branch's permissions.
    func adopt(_ branch: ConnectionID, from connection: ConnectionID, _ turn: inout Turn) {
        guard let parent = context.sessions.index(of: connection), let sessionIndex = context.sessions.index(of: branch)
        else { return }
        let principal = context.sessions[parent].principal
        let mayDoTheSame =
            context.sessions[sessionIndex].isUnauthenticated == context.sessions[parent].isUnauthenticated
            && context.sessions[sessionIndex].principal.hasRights(of: principal)
        context.sessions.setPrincipal(principal, of: sessionIndex)
        context.sessions[sessionIndex].isUnauthenticated = context.sessions[parent].isUnauthenticated
        if !mayDoTheSame { checkAccess(sessionIndex, &turn) }
    }

    /// Emits a `.verify` effect, which asks the runtime to check a client's token.
    func verify(_ token: String, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn) {
        context.sessions[sessionIndex].deferReply()
        turn.emit(.verify(context.sessions[sessionIndex].connection, reference, token: token))
    }

    /// Called when an instruction could not be sent to a node.
    func instructionLost() { instructions.noteLoss() }
}
