import Model

/// Passes requests to responders and replies to requesters, and checks the permissions of both.
final class RequestHandler {
    private let context: ShardContext
    private let authorizer: Authorizer
    private var requests: RequestRouter

    init(context: ShardContext, authorizer: Authorizer) {
        self.context = context
        self.authorizer = authorizer
        requests = RequestRouter(settings: context.settings, location: context.location)
    }

    /// Counts the responders (clients that answer requests) that this loop has announced to the cluster.
    var announcements: AnnouncementCounts<ConnectionID> { requests.counts }

    func request(
        _ command: Command.Ask, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let principal = context.sessions[sessionIndex].principal
        let connection = context.sessions[sessionIndex].connection
        let user = principal.requesterName
        let permissions: TopicPermissions
        do throws(Refusal) {
            permissions = try authorizeRequest(on: command.topic, sessionIndex, &turn).get()
            if let refusal = requests.refusal(of: command, from: connection, user: user) { throw refusal }
        } catch { return turn.refuse(error, connection, reference) }
        requests.ask(
            command, permissions: permissions, reference, sessionIndex, avoiding: context.peers, &context.sessions,
            &turn)
    }

    /// Checks that the session may send a request on a topic. On success, returns the topic's permissions.
    private func authorizeRequest(on name: TopicName, _ sessionIndex: SessionIndex, _ turn: inout Turn) -> Result<
        TopicPermissions, Refusal
    > {
        let principal = context.sessions[sessionIndex].principal
        guard let topic = context.find(name, &turn) else {
            // SQLatte clients use the topic `$query/translate` to turn natural language into SQL, and need to know
            // whether that service exists. So every user is told that this topic is missing, regardless of permissions.
            return .failure(
                name == .translations ? .topicUnknown(name) : authorizer.refusalOfMissing(name, .write, for: principal))
        }
        let definition = context.topics[topic].definition
        if let refusal = requestRefusal(on: name, definition, for: principal) {
            return .failure(refusal)
        }
        return .success(TopicPermissions(of: definition))
    }

    private func requestRefusal(on name: TopicName, _ own: TopicDefinition, for principal: Principal) -> Refusal? {
        let definition = name.isSystem ? context.topics.readDefinition(for: own) : own
        return context.access.requestRefusal(on: name, definition, for: principal)
    }

    /// Retries a request after its backoff delay. Checks the requester's permissions again first.
    func resumeRequest(_ number: UInt64, _ turn: inout Turn) {
        context.applyTopicChanges(&turn)
        guard let (connection, name) = requests.requester(of: number),
            let sessionIndex = context.sessions.index(of: connection)
        else { return }
        let check = authorizeRequest(on: name, sessionIndex, &turn)
        requests.resume(number, after: check, avoiding: context.peers, &context.sessions, &turn)
    }

    /// Ends a pending request if the requester has lost permission for it. Call this before forwarding an answer.
    private func checkRequester(of id: RequestID, _ turn: inout Turn) {
        guard id.origin == context.ledger.origin, let (connection, name) = requests.requester(of: id.number),
            let sessionIndex = context.sessions.index(of: connection),
            let definition = context.topics[name]?.definition,
            let refusal = requestRefusal(on: name, definition, for: context.sessions[sessionIndex].principal)
        else { return }
        requests.revoke(id.number, refusal, &context.sessions, &turn)
    }

    /// Checks whether a connection may register to answer a topic's requests. Returns a refusal if it may not, and nil
    /// otherwise.
    func respondRefusal(_ filter: TopicFilter, _ sessionIndex: SessionIndex) -> Refusal? {
        guard let name = filter.exact else {
            return .invalidMessage("\"respond\" needs a topic name: \"\(filter)\" is a wildcard")
        }
        if let topic = context.topics.index(of: name), let refusal = authorizer.answerRefusal(sessionIndex, topic) {
            return refusal
        }
        return limitRefusal(name, sessionIndex)
    }

    /// Checks whether the connection and the event loop have room for a responder of a topic.
    func limitRefusal(_ name: TopicName, _ sessionIndex: SessionIndex) -> Refusal? {
        let announced = context.announcedCount(for: context.sessions[sessionIndex].principal.user)
        return requests.registrationRefusal(name, context.sessions[sessionIndex].connection, announced: announced)
    }

    /// Fails the pending requests whose responders are on `node`, once the node has been unreachable for
    /// ``ShardSettings/RequestSettings/cutOffLimit``.
    func endCutOffRequests(at node: NodeID, _ turn: inout Turn) {
        guard
            context.peers.unreachable.contains(node, for: context.settings.requests.cutOffLimit, at: turn.now.monotonic)
        else {
            return
        }
        requests.cutOff(node, &context.sessions, &turn)
    }

    /// Passes a request to a responder on this loop.
    func deliverToResponder(_ request: RoutedRequest, _ turn: inout Turn) {
        let permissions = context.topics[request.topic].map { TopicPermissions(of: $0.definition) }
        requests.deliverToResponder(request, under: permissions, &context.sessions, &turn)
    }

    /// Passes a reply to the requester, unless the requester has lost permission for the request.
    func replied(_ id: RequestID, _ payload: [UInt8], isLast: Bool, from session: String, _ turn: inout Turn) {
        checkRequester(of: id, &turn)
        requests.replied(id, payload, isLast: isLast, from: session, &context.sessions, &turn)
    }

    /// Passes a responder's error to the requester, unless the requester has lost permission for the request.
    func failed(_ id: RequestID, _ reason: String, from session: String, _ turn: inout Turn) {
        checkRequester(of: id, &turn)
        requests.failed(id, reason, from: session, &context.sessions, &turn)
    }

    // MARK: Calls that are passed on to `RequestRouter`

    /// The approximate memory of a connection's pending requests, in bytes.
    func byteCount(of connection: ConnectionID) -> Int { requests.byteCount(of: connection) }

    /// Handles a report that a responder will not answer a request, or will not finish its answer.
    func unanswered(_ id: RequestID, _ reason: PeerMessage.Reason, from session: String, _ turn: inout Turn) {
        requests.unanswered(id, reason, from: session, avoiding: context.peers, &context.sessions, &turn)
    }

    /// Handles a request that did not reach its responder, by trying another responder.
    func lost(_ peerMessage: RoutedRequest, _ turn: inout Turn) {
        requests.lost(peerMessage, avoiding: context.peers, &context.sessions, &turn)
    }

    /// Handles a request that was not answered completely before its timeout.
    func expired(_ number: UInt64, _ turn: inout Turn) { requests.expired(number, &context.sessions, &turn) }

    /// Updates a topic's pool of responders after a responder on any node has joined, changed or left.
    func responderChanged(_ event: PresenceEvent, _ turn: inout Turn) {
        requests.responderChanged(event, &context.sessions, &turn)
    }

    /// Notes that the connection has room for replies again.
    func drained(_ connection: ConnectionID) { requests.drained(connection) }

    /// Cancels the requests of a closing connection, and removes it as a responder.
    func closed(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        requests.closed(sessionIndex, &context.sessions, &turn)
    }

    /// Announces a connection as a responder for a topic.
    func registerResponder(_ name: TopicName, generation: UInt32, _ participant: Participant, _ turn: inout Turn) {
        requests.registerResponder(name, generation: generation, participant, &turn)
    }

    /// Marks a responder's subscription as active, so that it can receive requests.
    func activateResponder(_ name: TopicName, generation: UInt32, _ participant: Participant, _ turn: inout Turn) {
        requests.activateResponder(name, generation: generation, participant, &turn)
    }

    /// Unregisters a connection as a responder for a topic.
    func unregisterResponder(_ name: TopicName, _ participant: Participant, _ turn: inout Turn) {
        requests.unregisterResponder(name, participant, &turn)
    }

    func reply(
        _ command: Command.RequestReply, _ reference: RequestReference, _ participant: Participant, _ turn: inout Turn
    ) {
        if context.hasControlBacklog(.replies), requests.failIfRemote(command.replyTo, participant, &turn) {
            let reason = "too many replies wait to be sent to other nodes: the request has failed"
            return turn.refuse(.unavailable(reason), participant.connection, reference)
        }
        requests.reply(command, reference, participant, &turn)
    }

    /// Called when the requester's event loop has cancelled a request. The responder can no longer answer it.
    func withdrawn(_ id: RequestID, from connection: ConnectionID, session: String, _ turn: inout Turn) {
        requests.withdrawn(id, from: connection, session: session, context.sessions, &turn)
    }

    /// Cancels a request because one of its replies was lost on the way to the requester.
    func replyLost(_ id: RequestID, from session: String, _ turn: inout Turn) {
        requests.replyLost(id, from: session, context.sessions, &turn)
    }

    /// Removes a request that the responder did not answer in time.
    func openExpired(_ number: UInt64, of connection: ConnectionID) { requests.openExpired(number, of: connection) }
}
