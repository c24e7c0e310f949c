import Model

/// Routes requests and replies for the clients of one event loop, both requesters and responders.
///
/// Each request goes to one of the topic's responders. Every node announces its responders to all other nodes.
///
/// The requester's event loop chooses the responder, enforces the timeout and ends the request. So the client always
/// gets a final reply, whatever happens to the responder.
///
/// A responder identifies the request by its `replyTo` number, which is valid only on that connection.
///
/// The requester's loop and the responder's loop must see the same permissions for the topic. If they do not, one of
/// them has missed a change, and could show the request or the reply to a user who has lost access. So the request is
/// not delivered. The requester's loop waits, checks the requester's permission again, and retries.
package struct RequestRouter {
    /// How many replies may wait for a congested connection. Limiting only their payload bytes is not enough: even a
    /// reply with a one-byte payload takes up hundreds of bytes.
    private static let unreadReplyLimit = 10_000
    /// The first and the longest delay before a request is retried. The delay doubles with each retry. A request is
    /// retried when two event loops, the requester's and the responder's, see different permissions for the topic.
    private static let pauses: (first: Duration, longest: Duration) = (.milliseconds(10), .seconds(1))

    private let settings: ShardSettings
    private let location: ShardLocation
    /// The pending requests of this loop's clients.
    private var requests: [UInt64: PendingRequest] = [:]
    private var quota: RequestQuota
    /// The responders on all nodes, by topic.
    private var responders: [TopicName: LoadBalancer<Responder>] = [:]
    /// Per-connection state. Only requesters and responders have an entry, because most connections are neither.
    private var clients: [ConnectionID: Client] = [:]
    /// This loop's responders, by session name. The branches of a connection share one name.
    private var ownResponders: [String: ConnectionList] = [:]
    /// How many responders this event loop has announced to the cluster, in total and per user.
    private(set) var counts = AnnouncementCounts<ConnectionID>()

    private struct Client {
        /// The topics whose requests this client answers. The value becomes true when the subscription is active and
        /// the client can receive requests.
        var registrations: [TopicName: Bool] = [:]
        /// The client's own pending requests, as keys of `requests`.
        var asked: Set<UInt64> = []
        /// The requests that the client must still answer, keyed by the number that the client sees.
        var open = OpenItems<RequestID>()
        /// The replies queued for the client since its connection became congested.
        var unread = (count: 0, bytes: 0)

        var isEmpty: Bool { registrations.isEmpty && asked.isEmpty && open.isEmpty }
    }

    package init(settings: ShardSettings, location: ShardLocation) {
        self.settings = settings
        self.location = location
        quota = RequestQuota(
            count: settings.requests.perLoop, bytes: settings.requests.bytesPerLoop,
            largestRequest: settings.messageBytes)
    }

    package var announcedCount: Int { counts.total }

    /// The approximate memory of a connection's pending requests, in bytes.
    func byteCount(of connection: ConnectionID) -> Int {
        guard let client = clients[connection] else { return 0 }
        var bytes = 0
        for number in client.asked { bytes += requests[number]?.byteCount ?? 0 }
        return bytes
    }

    // MARK: Asking

    /// Checks a new request against the limits. Returns the error for the client, or nil if the request is allowed.
    package func refusal(of command: Command.Ask, from connection: ConnectionID, user: String) -> Refusal? {
        guard command.timeout > .zero, command.timeout <= settings.requests.longestTimeout else {
            return .invalidMessage(
                "\"timeout\" is \(command.timeout.milliseconds); it must be 1 to "
                    + "\(settings.requests.longestTimeout.milliseconds) milliseconds")
        }
        guard clients[connection]?.asked.count ?? 0 < settings.requests.perConnection else {
            return .requestFailed(.tooMany(settings.requests.perConnection))
        }
        return quota.admits(bytes: command.payload.count, from: user) ? nil : .requestFailed(.nodeBusy)
    }

    /// Starts to route a client's request to a responder.
    ///
    /// - Parameter permissions: the topic's permissions at the time when the client was authorized.
    package mutating func ask(
        _ command: Command.Ask, permissions: TopicPermissions, _ reference: RequestReference,
        _ sessionIndex: SessionIndex,
        avoiding peers: Peers, _ sessions: inout Sessions, _ turn: inout Turn
    ) {
        let (connection, principal) = (sessions[sessionIndex].connection, sessions[sessionIndex].principal)
        let user = principal.requesterName
        let number = turn.nextNumber()
        let deadline = turn.now.monotonic + command.timeout
        requests[number] = PendingRequest(
            connection: connection, reference: reference, topic: command.topic, permissions: permissions,
            deadline: deadline, payload: command.payload, user: user)
        quota.add(bytes: command.payload.count, from: user)
        clients[connection, default: Client()].asked.insert(number)
        sessions[sessionIndex].deferReply()
        turn.expire(.request(number), at: deadline)
        guard responders[command.topic] == nil else { return assign(number, avoiding: peers, &sessions, &turn) }
        // A responder may have just subscribed, and its announcement may still be waiting in this event loop's inbox.
        // So do not fail the request yet. Add a message to the end of the inbox, and look for a responder again when
        // that message arrives.
        let id = RequestID(origin: location.origin, loop: location.loop, number: number)
        turn.emit(.peerMessage(.unanswered(id, .absent, from: ""), to: location.origin.node, loop: location.loop))
    }

    /// Sends a request to the best responder that has not declined it.
    ///
    /// Responders on this node are preferred. Among the candidates, the least busy responder wins: the one with the
    /// fewest unanswered requests from this loop.
    private mutating func assign(
        _ number: UInt64, avoiding peers: Peers, _ sessions: inout Sessions, _ turn: inout Turn
    ) {
        guard let request = requests[number], request.pauseEnd == nil else { return }
        responders[request.topic]?.avoid(peers.unreachable.nodes)
        let chosen = responders[request.topic]?.choose { responder in
            responder.serves(generation: request.permissions.generation)
                && !request.tried.contains(responder.address.session)
        }
        guard let address = chosen else {
            if request.hasMetOtherPermissions { return pause(number, &turn) }
            let failure: RequestFailure =
                if request.hasMetBusy {
                    .allBusy(request.topic)
                } else if peers.unreachable.isEmpty {
                    .nobody(request.topic)
                } else {
                    .unreachable(request.topic)
                }
            return fail(number, failure, &sessions, &turn)
        }
        responders[existing: request.topic].edit(address.session) { $0.requests.insert(number) }
        requests[existing: number].responder = address
        // Send the topic's permissions only if the responder's node can compare them with its own copy. That needs wire
        // version 11. If the responder's `generation` is nil, its node runs an older version.
        let canCompare = responders[request.topic]?[address.session]?.generation != nil
        let peerMessage = RoutedRequest(
            id: RequestID(origin: location.origin, loop: location.loop, number: number), connection: address.connection,
            session: address.session, topic: request.topic.composedIfValid, user: request.user,
            timeout: max(.milliseconds(1), request.deadline - turn.now.monotonic), payload: request.payload,
            permissions: canCompare ? request.permissions : nil)
        let traffic = ClientTraffic(of: NameHash(of: request.user), until: request.deadline)
        turn.emit(.peerMessage(.request(peerMessage), to: address.node, loop: address.loop, traffic: traffic))
    }

    /// Pauses a request because the event loops of the requester and the responder know different versions of the
    /// topic's permissions. During the pause, the loop that is behind can catch up.
    private mutating func pause(_ number: UInt64, _ turn: inout Turn) {
        guard let request = requests[number] else { return }
        let duration = request.lastPause.map { min($0 * 2, Self.pauses.longest) } ?? Self.pauses.first
        let end = turn.now.monotonic + duration
        requests[number]?.lastPause = duration
        requests[number]?.pauseEnd = end
        if end + Expiries.grain <= request.deadline { turn.expire(.requestPause(number), at: end) }
    }

    /// The requester and the topic of a pending request.
    func requester(of number: UInt64) -> (connection: ConnectionID, topic: TopicName)? {
        requests[number].map { ($0.connection, $0.topic) }
    }

    /// Tries a paused request again. Refuses the request instead if the requester has lost permission, or if the topic
    /// was deleted in the meantime.
    ///
    /// - Parameter check: the result of checking the requester's permission again.
    mutating func resume(
        _ number: UInt64, after check: Result<TopicPermissions, Refusal>, avoiding peers: Peers,
        _ sessions: inout Sessions, _ turn: inout Turn
    ) {
        guard var request = requests[number] else { return }
        switch check {
        case .success(let permissions) where permissions.generation == request.permissions.generation:
            request.permissions = permissions
            request.pauseEnd = nil
            request.tried = []
            request.hasMetBusy = false
            request.hasMetOtherPermissions = false
            requests[number] = request
            assign(number, avoiding: peers, &sessions, &turn)
        case .success: refuse(number, .topicUnknown(request.topic), &sessions, &turn)
        case .failure(let refusal): refuse(number, refusal, &sessions, &turn)
        }
    }

    /// Refuses a pending request because the requester has lost its permission. Also tells the responder to stop.
    mutating func revoke(_ number: UInt64, _ refusal: Refusal, _ sessions: inout Sessions, _ turn: inout Turn) {
        guard let request = requests[number] else { return }
        withdraw(number, request, &turn)
        refuse(number, refusal, &sessions, &turn)
    }

    /// Handles one part of a responder's answer, and forwards it to the requester.
    package mutating func replied(
        _ id: RequestID, _ payload: [UInt8], isLast: Bool, from session: String, _ sessions: inout Sessions,
        _ turn: inout Turn
    ) {
        guard let request = request(id, of: session), let sessionIndex = sessions.index(of: request.connection) else {
            return
        }
        if !payload.isEmpty {
            let bytes = request.replyBytes + payload.count
            guard bytes <= settings.requests.replyBytes else {
                return abort(id.number, .answerTooLong(settings.requests.replyBytes), &sessions, &turn)
            }
            if sessions[sessionIndex].isCongested {
                clients[existing: request.connection].unread.count += 1
                clients[existing: request.connection].unread.bytes += payload.count
                let unread = clients[existing: request.connection].unread
                guard unread.count <= Self.unreadReplyLimit, unread.bytes <= settings.requests.replyBytes else {
                    return abort(id.number, .unread, &sessions, &turn)
                }
            }
            requests[existing: id.number].replies += 1
            requests[existing: id.number].replyBytes = bytes
            let part = RequestProgress.part(request.topic, payload: payload, source: session, time: turn.now.wall)
            turn.answer(.requested(part), request.connection, request.reference)
        }
        guard isLast, let ended = remove(id.number, &sessions, &turn) else { return }
        turn.answer(
            .requested(.finished(request.topic, replies: ended.replies)), request.connection, request.reference)
    }

    /// Fails a request because its responder reported an error, or because ``PayloadBudget`` dropped a reply. In the
    /// second case the responder may still be answering, so it is told to stop.
    package mutating func failed(
        _ id: RequestID, _ reason: String, from session: String, _ sessions: inout Sessions, _ turn: inout Turn
    ) {
        guard let request = request(id, of: session) else { return }
        abort(id.number, .responderFailed(request.topic, reason), &sessions, &turn)
    }

    /// Handles a report that a responder will not answer a request, or will not finish its answer. If the responder
    /// never received the request, the request goes to another responder.
    package mutating func unanswered(
        _ id: RequestID, _ reason: PeerMessage.Reason, from session: String, avoiding peers: Peers,
        _ sessions: inout Sessions, _ turn: inout Turn
    ) {
        if id.origin == location.origin, requests[id.number]?.responder == nil {
            return assign(id.number, avoiding: peers, &sessions, &turn)
        }
        guard let request = request(id, of: session) else { return }
        guard reason != .gone else { return fail(id.number, .responderGone(request.topic), &sessions, &turn) }
        unassign(session, of: id.number, request.topic)
        requests[existing: id.number].responder = nil
        requests[existing: id.number].tried.insert(session)
        if reason == .busy { requests[existing: id.number].hasMetBusy = true }
        if reason == .otherPermissions { requests[existing: id.number].hasMetOtherPermissions = true }
        assign(id.number, avoiding: peers, &sessions, &turn)
    }

    /// Handles a request that did not reach its responder, by trying another responder.
    package mutating func lost(
        _ peerMessage: RoutedRequest, avoiding peers: Peers, _ sessions: inout Sessions, _ turn: inout Turn
    ) {
        guard let node = requests[peerMessage.id.number]?.responder?.node else { return }
        // If the node is reachable, the request was dropped because the send queue for that node is full.
        let reason: PeerMessage.Reason = peers.reaches(node) ? .busy : .absent
        unanswered(peerMessage.id, reason, from: peerMessage.session, avoiding: peers, &sessions, &turn)
    }

    /// Handles a request that was not answered completely before its timeout.
    package mutating func expired(_ number: UInt64, _ sessions: inout Sessions, _ turn: inout Turn) {
        guard let request = requests[number] else { return }
        abort(number, .timedOut(request.topic), &sessions, &turn)
    }

    /// Fails the requests whose responders are on a node that has become unreachable.
    package mutating func cutOff(_ node: NodeID, _ sessions: inout Sessions, _ turn: inout Turn) {
        for (number, request) in requests.filter({ $0.value.responder?.node == node }).sorted(by: { $0.key < $1.key }) {
            abort(number, .cutOff(request.topic), &sessions, &turn)
        }
    }

    /// Updates a topic's pool of responders after a responder on any node has joined, changed or left.
    package mutating func responderChanged(_ event: PresenceEvent, _ sessions: inout Sessions, _ turn: inout Turn) {
        let (topic, session) = (event.key.scope.topic, event.key.connection)
        switch event.what {
        case .joined, .updated:
            guard let address = ConnectionAddress(event) else { return }
            let requests = responders[topic]?[session]?.requests ?? []
            responders[topic, default: LoadBalancer(home: location.origin.node)].insert(
                Responder(address: address, generation: event.entry.generation, requests: requests))
        case .left:
            let orphaned = responders[topic]?.remove(session)?.requests ?? []
            if responders[topic]?.isEmpty == true { responders[topic] = nil }
            for number in orphaned.sorted() { fail(number, .responderGone(topic), &sessions, &turn) }
        }
    }

    /// Returns a pending request, but only if it is currently assigned to the responder `session`.
    private func request(_ id: RequestID, of session: String) -> PendingRequest? {
        guard id.origin == location.origin, let request = requests[id.number], request.responder?.session == session
        else { return nil }
        return request
    }

    /// Fails a request and tells its responder to stop.
    private mutating func abort(
        _ number: UInt64, _ failure: RequestFailure, _ sessions: inout Sessions, _ turn: inout Turn
    ) {
        guard let request = requests[number] else { return }
        withdraw(number, request, &turn)
        fail(number, failure, &sessions, &turn)
    }

    private mutating func fail(
        _ number: UInt64, _ failure: RequestFailure, _ sessions: inout Sessions, _ turn: inout Turn
    ) {
        refuse(number, .requestFailed(failure), &sessions, &turn)
    }

    private mutating func refuse(_ number: UInt64, _ refusal: Refusal, _ sessions: inout Sessions, _ turn: inout Turn) {
        guard let request = remove(number, &sessions, &turn) else { return }
        turn.refuse(refusal, request.connection, request.reference)
    }

    private func withdraw(_ number: UInt64, _ request: PendingRequest, _ turn: inout Turn) {
        guard let address = request.responder else { return }
        let id = RequestID(origin: location.origin, loop: location.loop, number: number)
        turn.emit(
            .peerMessage(
                .withdrawn(id, from: address.connection, session: address.session), to: address.node,
                loop: address.loop, traffic: ClientTraffic(of: NameHash(of: request.user))))
    }

    private mutating func remove(
        _ number: UInt64, _ sessions: inout Sessions, _ turn: inout Turn
    ) -> PendingRequest? {
        guard let request = requests.removeValue(forKey: number) else { return nil }
        quota.remove(bytes: request.payload.count, from: request.user)
        if let address = request.responder { unassign(address.session, of: number, request.topic) }
        turn.cancel(.request(number), at: request.deadline)
        if let end = request.pauseEnd { turn.cancel(.requestPause(number), at: end) }
        edit(request.connection) { $0.asked.remove(number) }
        sessions.completeDeferredReply(of: request.connection)
        return request
    }

    private mutating func unassign(_ session: String, of number: UInt64, _ topic: TopicName) {
        responders[topic]?.edit(session) {
            $0.requests.remove(number)
            $0.requests.shrinkIfSparse()
        }
    }

    /// Updates a connection's state, and removes the state if it is then empty.
    private mutating func edit(_ connection: ConnectionID, _ change: (inout Client) -> Void) {
        guard clients[connection] != nil else { return }
        change(&clients[existing: connection])
        if clients[existing: connection].isEmpty { clients[connection] = nil }
    }

    // MARK: Connections

    /// Records that the connection has room for replies again.
    package mutating func drained(_ connection: ConnectionID) {
        if !clients.isEmpty { clients[connection]?.unread = (0, 0) }
    }

    /// Cancels the requests of a closing connection, and removes it as a responder.
    package mutating func closed(_ sessionIndex: SessionIndex, _ sessions: inout Sessions, _ turn: inout Turn) {
        let connection = sessions[sessionIndex].connection
        guard !clients.isEmpty, let client = clients[connection] else { return }
        for number in client.asked.sorted() {
            if let request = remove(number, &sessions, &turn) { withdraw(number, request, &turn) }
        }
        for name in client.registrations.keys.sorted() {
            unregisterResponder(name, sessions[sessionIndex].participant, &turn)
        }
    }

    // MARK: Answering

    /// Checks whether a connection may become a responder. Each responder uses a presence entry, so the presence limits
    /// apply.
    ///
    /// - Parameter announced: the number of presence entries, of any kind, that count towards this loop's limit.
    /// - Returns: the error for the client; nil if there is room or the connection is already a responder for the
    ///   topic.
    package func registrationRefusal(_ name: TopicName, _ connection: ConnectionID, announced: Int) -> Refusal? {
        if clients[connection]?.registrations[name] != nil { return nil }
        let limit = settings.presence.perConnection
        guard (clients[connection]?.registrations.count ?? 0) < limit else { return .presenceLimit(limit) }
        return announced < settings.presence.perLoop ? nil : .presenceLimit(settings.presence.perLoop)
    }

    /// Announces a connection as a responder for a topic. It gets no requests until its subscription is active.
    package mutating func registerResponder(
        _ name: TopicName, generation: UInt32, _ participant: Participant, _ turn: inout Turn
    ) {
        guard clients[participant.connection]?.registrations[name] == nil else { return }
        clients[participant.connection, default: Client()].registrations[name] = false
        if clients[participant.connection]?.registrations.count == 1 {
            ownResponders[participant.session].append(participant.connection)
        }
        counts.add(to: participant.connection, user: participant.user)
        let address = ConnectionAddress(participant, at: location)
        let entry = PresenceEntry(
            user: participant.user, since: turn.now.wall, state: address.announcement, generation: generation)
        turn.emit(.announce([.set(PresenceKey(.responder, in: name, connection: participant.session), entry)]))
    }

    /// Marks a responder's subscription as active, so that it can receive requests.
    package mutating func activateResponder(
        _ name: TopicName, generation: UInt32, _ participant: Participant, _ turn: inout Turn
    ) {
        registerResponder(name, generation: generation, participant, &turn)
        clients[existing: participant.connection].registrations[name] = true
    }

    /// Unregisters a connection as a responder for a topic. The connection's unanswered requests for that topic fail.
    package mutating func unregisterResponder(_ name: TopicName, _ participant: Participant, _ turn: inout Turn) {
        let (connection, session) = (participant.connection, participant.session)
        guard !clients.isEmpty, clients[connection]?.registrations[name] != nil else { return }
        counts.remove(from: connection)
        for number in clients[existing: connection].open.numbers(of: name) {
            let open = clients[existing: connection].open[number]!
            answer(open, with: .unanswered(open.id, .gone, from: session), &turn)
            endOpen(number, of: connection, &turn)
        }
        if clients[connection]?.registrations.count == 1 { ownResponders[session].remove(connection) }
        edit(connection) { $0.registrations[name] = nil }
        turn.emit(.announce([.remove(PresenceKey(.responder, in: name, connection: session))]))
    }

    /// Delivers a request to its responder, or reports why it cannot be delivered.
    ///
    /// - Parameter permissions: the topic's permissions on this event loop; nil if the topic does not exist.
    package mutating func deliverToResponder(
        _ request: RoutedRequest, under permissions: TopicPermissions?, _ sessions: inout Sessions, _ turn: inout Turn
    ) {
        let connection = request.connection
        guard let sessionIndex = sessions.index(of: connection), sessions[sessionIndex].name == request.session,
            clients[connection]?.registrations[request.topic] == true
        else { return decline(request, .absent, &turn) }
        guard request.permissions == nil || request.permissions == permissions else {
            return decline(request, .otherPermissions, &turn)
        }
        guard !sessions[sessionIndex].isCongested,
            clients[existing: connection].open.count < settings.requests.openPerConnection
        else {
            return decline(request, .busy, &turn)
        }
        let number = sessions[sessionIndex].nextItemNumber(at: location)
        let deadline = turn.now.monotonic + request.timeout
        let traffic = ClientTraffic(of: NameHash(of: request.user), until: deadline)
        clients[existing: connection].open.insert(
            .init(id: request.id, topic: request.topic, deadline: deadline, traffic: traffic), as: number)
        turn.expire(.openRequest(connection, number), at: deadline)
        let notice = RequestNotice(
            topic: request.topic, replyTo: number, user: request.user, payload: request.payload)
        turn.emit(.notify(connection, .request(notice)))
    }

    private func decline(_ request: RoutedRequest, _ reason: PeerMessage.Reason, _ turn: inout Turn) {
        turn.emit(
            .peerMessage(
                .unanswered(request.id, reason, from: request.session), to: request.id.origin.node,
                loop: request.id.loop))
    }

    package mutating func reply(
        _ command: Command.RequestReply, _ reference: RequestReference, _ participant: Participant, _ turn: inout Turn
    ) {
        let (connection, session) = (participant.connection, participant.session)
        guard let open = clients[connection]?.open[command.replyTo] else {
            let refusal = Refusal.invalidMessage(
                "\"replyTo\" matches no pending request of this connection: it was already answered, it timed out, "
                    + "or its requester has disconnected")
            return turn.refuse(refusal, connection, reference)
        }
        guard !command.payload.isEmpty || command.isLast else {
            let refusal = Refusal.invalidMessage(
                "\"message\" is missing; only the last reply (\"done\": true) may omit it")
            return turn.refuse(refusal, connection, reference)
        }
        if command.isLast { endOpen(command.replyTo, of: connection, &turn) }
        for peerMessage in peerMessages(for: command, to: open.id, from: session) {
            answer(open, with: peerMessage, &turn)
        }
        turn.answer(.requested(.replyTaken(command.replyTo)), connection, reference)
    }

    /// Fails a responder's open request if the requester is on another node. Returns whether it did.
    ///
    /// Refusing only one reply is not enough: the next part may be on its way, and the answer would have a hole.
    mutating func failIfRemote(_ number: UInt64, _ participant: Participant, _ turn: inout Turn) -> Bool {
        guard let open = clients[participant.connection]?.open[number], open.id.origin.node != location.origin.node
        else { return false }
        endOpen(number, of: participant.connection, &turn)
        answer(open, with: .unanswered(open.id, .gone, from: participant.session), &turn)
        return true
    }

    /// Sends a part of the answer to an open request, behind the earlier parts.
    private func answer(_ open: OpenItems<RequestID>.Item, with message: PeerMessage, _ turn: inout Turn) {
        turn.emit(.peerMessage(message, to: open.id.origin.node, loop: open.id.loop, traffic: open.traffic))
    }

    /// Converts a responder's reply into the peer messages for the requester's event loop.
    private func peerMessages(for command: Command.RequestReply, to id: RequestID, from session: String)
        -> [PeerMessage]
    {
        guard let failure = command.failure else {
            return [.reply(id, payload: command.payload, isLast: command.isLast, from: session)]
        }
        let failed = PeerMessage.failed(id, failure, from: session)
        // A requester on another node may run an older version of Roost, which does not understand `failed`. So send
        // `unanswered` as well. A newer version ends the request on `failed`, and ignores `unanswered`.
        return id.origin.node == location.origin.node ? [failed] : [failed, .unanswered(id, .gone, from: session)]
    }

    /// Handles a request that the requester's event loop has cancelled. From now on, the responder cannot answer it.
    package mutating func withdrawn(
        _ id: RequestID, from connection: ConnectionID, session: String, _ sessions: Sessions, _ turn: inout Turn
    ) {
        guard let sessionIndex = sessions.index(of: connection), sessions[sessionIndex].name == session,
            let number = clients[connection]?.open.number(of: id)
        else { return }
        endOpen(number, of: connection, &turn)
    }

    /// Called when part of a responder's answer was lost. Cancels the request on the responder's side, so that the
    /// requester never gets an answer with a hole in it. The requester gets a timeout instead.
    package mutating func replyLost(_ id: RequestID, from session: String, _ sessions: Sessions, _ turn: inout Turn) {
        for connection in ownResponders[session] ?? ConnectionList() {
            withdrawn(id, from: connection, session: session, sessions, &turn)
        }
    }

    /// Removes a request that the responder did not answer in time.
    package mutating func openExpired(_ number: UInt64, of connection: ConnectionID) {
        edit(connection) { $0.open.remove(number) }
    }

    private mutating func endOpen(_ number: UInt64, of connection: ConnectionID, _ turn: inout Turn) {
        guard let open = clients[connection]?.open[number] else { return }
        turn.cancel(.openRequest(connection, number), at: open.deadline)
        edit(connection) { $0.open.remove(number) }
    }
}

/// A connection that answers a topic's requests.
private struct Responder: Assignee {
    let address: ConnectionAddress
    /// The topic's generation at the time when the responder subscribed. Nodes that run an older version of Roost do
    /// not report it.
    let generation: UInt32?
    /// The requests from this loop's clients that the responder must still answer.
    var requests: Set<UInt64> = []

    var load: Int { requests.count }
    var isUnavailable: Bool { false }

    /// Whether the responder subscribed to the given generation of the topic. A topic that is deleted and created again
    /// may have a new owner, so responders of the old topic must not get its requests.
    func serves(generation wanted: UInt32) -> Bool { generation == nil || generation == wanted }
}

/// A pending request of one of this loop's clients.
private struct PendingRequest {
    let connection: ConnectionID
    let reference: RequestReference
    let topic: TopicName
    /// The topic's permissions at the time when the requester was authorized.
    var permissions: TopicPermissions
    let deadline: MonotonicTime
    /// Kept so that the request can be sent to another responder.
    let payload: [UInt8]
    let user: String
    /// The responder that has the request now.
    var responder: ConnectionAddress?
    /// The sessions that declined the request.
    var tried: Set<String> = []
    /// Whether any responder declined because it was busy.
    var hasMetBusy = false
    /// Whether any responder declined because its event loop and this loop have different versions of the topic's
    /// permissions.
    var hasMetOtherPermissions = false
    /// When the current pause ends; nil if the request is not pausing.
    var pauseEnd: MonotonicTime?
    var lastPause: Duration?
    var replies = 0
    var replyBytes = 0

    /// The approximate memory of an element of `tried`: the session's name, and its share of the set's table.
    private static let triedSessionBytes = 96

    /// The approximate memory of the request's variable-size data, in bytes.
    var byteCount: Int { payload.count + tried.count * Self.triedSessionBytes }
}
