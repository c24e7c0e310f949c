import Model

/// A message from one event loop to another, on the same node or on a peer.
///
/// Peer messages are not stored. Each one is delivered at most once. They arrive in order unless the sending or
/// receiving node restarts. The exceptions are described at ``skipsQueue``, ``isHandover`` and ``ClientTraffic``.
package enum PeerMessage: Sendable {
    /// Sends a request to the connection that should answer it.
    case request(RoutedRequest)
    /// Sends one part of the answer. The last part may be empty.
    case reply(RequestID, payload: [UInt8], isLast: Bool, from: String)
    /// Reports that the responder has ended the request with an error. The text is the responder's error message.
    case failed(RequestID, String, from: String)
    /// Reports that a request will get no reply, or no further replies. ``Reason`` says why.
    case unanswered(RequestID, Reason, from: String)
    /// Cancels a request, because nobody is waiting for the answer any more.
    case withdrawn(RequestID, from: ConnectionID, session: String)
    /// Sends a message to one member of a queue group.
    case work(GroupDelivery)
    /// Reports that a queue group member has acknowledged a message. In a group without acknowledgements, this is sent
    /// as soon as the message is delivered.
    case deliveryAcknowledged(DeliveryID, from: String)
    /// Reports that a message could not be delivered to the chosen queue group member.
    case deliveryDeclined(DeliveryID, from: String)
    /// Takes a message back from a member that did not acknowledge it in time. The message goes to another member.
    case ackTimedOut(DeliveryID, from: ConnectionID, session: String)
    indirect case consumer(ConsumerMessage)
    /// A message between a consumer and its node's ``ConsumerDirectory``. It is never sent to another node.
    indirect case directory(DirectoryMessage)
    case numbering(NumberingMessage)
    case instruction(UserInstruction)
    /// Asks every event loop of a node to count its clients.
    case census(RequestID)
    case counted(CensusReport)
    /// Asks whether the receiving node has replicated the sender's changes to the registry (topics, members and
    /// schedules).
    indirect case registryProbe(RegistryProbe)
    indirect case registryProgress(RegistryProgress)
    /// Asks which records the receiving node has. See ``Barrier``.
    indirect case positionProbe(PositionProbe)
    indirect case positionReport(PositionReport)
    /// Lists the webhook events that were delivered or dropped, so that no other node sends them again. Each event is
    /// identified by its fingerprint.
    case webhooksDone([UInt64])
    /// Asks an event loop to report events for a trace.
    case trace(TraceOrder)
    /// Reports events of a trace.
    case traced(TraceReport)
    /// Reports who is connected to an event loop.
    case users(UserList)

    /// Determines whether this message is returned to its sender if it cannot be delivered.
    package var returnPolicy: ReturnPolicy {
        switch self {
        // An undeliverable request goes back to its sender only if it never left this node. Once it has left, a
        // responder may be processing it, so it must not be given to a second responder.
        case .request: .unsent
        case .consumer(.inquiry), .consumer(.assigned): .unconfirmed
        case .consumer, .directory: .never
        case .numbering, .instruction, .census, .counted: .never
        case .webhooksDone, .registryProbe, .registryProgress, .positionProbe, .positionReport: .never
        case .work(let work): work.key.acknowledges ? .unconfirmed : .unsent
        case .reply, .failed, .unanswered, .withdrawn, .deliveryAcknowledged, .deliveryDeclined, .ackTimedOut, .trace,
            .traced,
            .users:
            .never
        }
    }

    /// What the sending shard must get back if this message cannot be delivered; nil if it ignores the loss.
    ///
    /// Returned messages wait for their event loop without a limit of their own. So only the kinds that were counted
    /// when they were sent may keep their payloads: requests and group messages.
    package var lossReport: PeerMessage? {
        switch self {
        case .request, .work, .consumer(.assigned): self
        case .consumer(.inquiry), .deliveryAcknowledged, .instruction, .registryProbe: self
        case .reply(let id, _, let isLast, let session): .reply(id, payload: [], isLast: isLast, from: session)
        case .consumer(.answer), .consumer(.denied), .consumer(.admitted), .consumer(.returned), .directory: nil
        case .numbering, .census, .counted, .webhooksDone, .registryProgress, .positionProbe, .positionReport: nil
        case .failed, .unanswered, .withdrawn, .deliveryDeclined, .ackTimedOut, .trace, .traced, .users: nil
        }
    }

    /// Whether this message may use the whole reserve if client traffic has filled a peer's queue. True only for the
    /// kinds of message that can revoke rights or confirm a revocation.
    ///
    /// Ordinary clients cannot use these messages to flood the queue. Only admins can send an `instruction`. Each event
    /// loop sends only one round of `registryProbe` messages at a time for topics, and the others follow instructions.
    package var mayUseReserve: Bool {
        switch self {
        case .instruction, .registryProbe, .registryProgress: true
        default: false
        }
    }

    /// Whether a client that opens a consumer waits for this message. It gets extra room in the queue for a peer, and
    /// overtakes messages of other kinds.
    package var isHandover: Bool {
        switch self {
        case .consumer(.inquiry), .consumer(.answer), .consumer(.denied): true
        default: false
        }
    }

    /// Whether this message is sent at once and may get lost. A ``Barrier`` repeats its probes, and needs answers even
    /// from a peer that accepts no more records. A barrier repeats an unanswered probe only twice a second.
    package var skipsQueue: Bool {
        switch self {
        case .positionProbe, .positionReport: true
        default: false
        }
    }

    /// Whether this message waits for a peer that is declared dead. That peer may return with its clients connected.
    package var outlastsOutage: Bool {
        guard case .instruction(let instruction) = self else { return false }
        return instruction.mayRevoke
    }

    /// Identifies the answer that this message belongs to; nil if the message is not a responder's reply. All parts of
    /// one answer have the same value. The value is a randomly seeded hash, so a client cannot choose it.
    package var series: Int? {
        guard case .reply(let request, _, _, let responder) = self else { return nil }
        var hasher = Hasher()
        hasher.combine(request)
        hasher.combine(responder)
        return hasher.finalize()
    }

    /// The minimum wire format version that a node needs to decode the peer message.
    package var needs: UInt8 {
        switch self {
        case .request(let request) where request.permissions != nil: WireVersions.topicVersions
        case .unanswered(_, .otherPermissions, _): WireVersions.topicVersions
        case .consumer(let message): message.needs
        case .users: WireVersions.users
        case .numbering, .instruction, .census, .counted: WireVersions.contentTypes
        case .webhooksDone: WireVersions.occupancy
        case .registryProbe(let probe) where probe.asksForWriters: WireVersions.topicWriters
        case .registryProgress(let progress) where !progress.writers.isEmpty: WireVersions.topicWriters
        case .registryProbe(let probe) where !probe.creators.isEmpty: WireVersions.confirmedCreators
        case .registryProbe, .registryProgress: WireVersions.topicConfirmations
        case .positionProbe, .positionReport: WireVersions.barriers
        default: WireVersions.peerMessages
        }
    }

    /// Why a request is not answered.
    package enum Reason: UInt8, Sendable {
        /// The connection is closed or is no longer a responder. It did not receive the request.
        case absent = 0
        /// The request was not passed to the responder. The responder has too many requests, its connection is
        /// congested, or a queue on the way to it is full.
        case busy = 1
        /// The responder received the request. Before it answered, it disconnected or gave up its role as a responder.
        case gone = 2
        /// The requester's and the responder's event loops disagree about the topic's permissions, because one of them
        /// is out of date. The responder did not receive the request.
        case otherPermissions = 3
    }
}

/// Identifies a pending request. The requester's event loop assigns the number.
package struct RequestID: Hashable, Sendable {
    /// The id and epoch of the requester's node.
    package let origin: Origin
    package let loop: Int
    package let number: UInt64

    package init(origin: Origin, loop: Int, number: UInt64) {
        self.origin = origin
        self.loop = loop
        self.number = number
    }
}

/// A request that is sent to the connection that should answer it.
package struct RoutedRequest: Sendable, Equatable {
    package let id: RequestID
    package let connection: ConnectionID
    package let session: String
    package let topic: TopicName
    /// The user who sent the request; empty for an anonymous user.
    package let user: String
    /// How long the requester waits.
    package let timeout: Duration
    /// The request's data: one JSON value, exactly as the requester sent it.
    package let payload: [UInt8]
    /// The topic's permissions at the time when the requester was authorized. Nil if either node runs an older version
    /// that does not compare permissions.
    package let permissions: TopicPermissions?

    package init(
        id: RequestID, connection: ConnectionID, session: String, topic: TopicName, user: String, timeout: Duration,
        payload: [UInt8], permissions: TopicPermissions? = nil
    ) {
        self.id = id
        self.connection = connection
        self.session = session
        self.topic = topic
        self.user = user
        self.timeout = timeout
        self.payload = payload
        self.permissions = permissions
    }
}

// MARK: Encoding

extension PeerMessage {
    /// The wire encoding: the kind as one byte, then the fields.
    package var encoded: [UInt8] {
        var writer = ByteWriter(reservingCapacity: 256)
        switch self {
        case .request(let request):
            writer.u8(request.permissions == nil ? 1 : 13)
            writer.request(request.id)
            writer.connection(request.connection)
            writer.string(request.session)
            writer.string(request.topic.text)
            writer.string(request.user)
            writer.varint(UInt64(clamping: request.timeout.milliseconds))
            writer.lengthPrefixed(request.payload)
            request.permissions?.encode(into: &writer)
        case .reply(let id, let payload, let isLast, let session):
            writer.u8(2)
            writer.request(id)
            writer.u8(isLast ? 1 : 0)
            writer.string(session)
            writer.lengthPrefixed(payload)
        case .unanswered(let id, let reason, let session):
            writer.u8(3)
            writer.request(id)
            writer.u8(reason.rawValue)
            writer.string(session)
        case .withdrawn(let id, let connection, let session):
            writer.u8(4)
            writer.request(id)
            writer.connection(connection)
            writer.string(session)
        case .work(let work):
            writer.u8(5)
            writer.request(RequestID(work.id))
            writer.connection(work.connection)
            writer.string(work.session)
            writer.string(work.key.topic.text)
            writer.u8(work.key.acknowledges ? 1 : 0)
            writer.string(work.key.name)
            writer.varint(UInt64(work.attempt))
            work.item.record.encode(into: &writer)
        case .deliveryAcknowledged(let id, let session):
            writer.u8(6)
            writer.request(RequestID(id))
            writer.string(session)
        case .deliveryDeclined(let id, let session):
            writer.u8(7)
            writer.request(RequestID(id))
            writer.string(session)
        case .ackTimedOut(let id, let connection, let session):
            writer.u8(8)
            writer.request(RequestID(id))
            writer.connection(connection)
            writer.string(session)
        case .consumer(let message):
            writer.u8(40)
            message.encode(into: &writer)
        case .directory: preconditionFailure("a consumer talks only to the directory of its own node")
        case .numbering(let message):
            writer.u8(50)
            message.encode(into: &writer)
        case .instruction(let instruction):
            writer.u8(51)
            instruction.encode(into: &writer)
        case .census(let id):
            writer.u8(52)
            writer.request(id)
        case .counted(let report):
            writer.u8(53)
            report.encode(into: &writer)
        case .registryProbe(let probe):
            writer.u8(probe.asksForWriters ? 73 : probe.creators.isEmpty ? 70 : 72)
            probe.encode(into: &writer)
            writer.registryPositions(probe.creators)
        case .registryProgress(let progress):
            writer.u8(progress.writers.isEmpty ? 71 : 74)
            progress.encode(into: &writer)
            writer.registryPositions(progress.writers)
        case .positionProbe(let probe):
            writer.u8(75)
            probe.encode(into: &writer)
        case .positionReport(let report):
            writer.u8(76)
            report.encode(into: &writer)
        case .webhooksDone(let fingerprints):
            writer.u8(60)
            for fingerprint in fingerprints { writer.u64(fingerprint) }
        case .trace(let order):
            writer.u8(9)
            writer.order(order)
        case .traced(let report):
            writer.u8(10)
            writer.report(report)
        case .failed(let id, let reason, let session):
            writer.u8(11)
            writer.request(id)
            writer.string(session)
            writer.string(reason)
        case .users(let list):
            writer.u8(12)
            writer.users(list)
        }
        return writer.bytes
    }

    /// Decodes a message that was received from another node.
    package init(_ bytes: [UInt8]) throws(FormatError) {
        var reader = ByteReader(bytes)
        let kind = try reader.u8()
        switch kind {
        case 1, 13:
            let (id, connection, session) = (try reader.request(), try reader.connection(), try reader.string())
            let (topic, user) = (try reader.topicName(), try reader.string())
            let timeout = try reader.count(upTo: Self.longestTimeout)
            let payload = Array(try reader.lengthPrefixed())
            var permissions: TopicPermissions?
            if kind == 13 { permissions = try TopicPermissions(from: &reader) }
            self = .request(
                RoutedRequest(
                    id: id, connection: connection, session: session, topic: topic, user: user,
                    timeout: .milliseconds(timeout), payload: payload, permissions: permissions))
        case 2:
            let (id, flag) = (try reader.request(), try reader.u8())
            guard flag <= 1 else { throw .invalid("peer message flag") }
            let session = try reader.string()
            self = .reply(id, payload: Array(try reader.lengthPrefixed()), isLast: flag == 1, from: session)
        case 3:
            let id = try reader.request()
            guard let reason = Reason(rawValue: try reader.u8()) else { throw .invalid("peer message reason") }
            self = .unanswered(id, reason, from: try reader.string())
        case 4:
            let (id, connection) = (try reader.request(), try reader.connection())
            self = .withdrawn(id, from: connection, session: try reader.string())
        case 5: self = .work(try reader.work())
        case 6: self = .deliveryAcknowledged(DeliveryID(try reader.request()), from: try reader.string())
        case 7: self = .deliveryDeclined(DeliveryID(try reader.request()), from: try reader.string())
        case 8:
            let (id, connection) = (DeliveryID(try reader.request()), try reader.connection())
            self = .ackTimedOut(id, from: connection, session: try reader.string())
        case 9: self = .trace(try reader.order())
        case 10: self = .traced(try reader.report())
        case 11:
            let (id, session, reason) = (try reader.request(), try reader.string(), try reader.string())
            guard reason.utf8.count <= Command.RequestReply.failureLimit else { throw .invalid("peer message text") }
            self = .failed(id, reason, from: session)
        case 12: self = .users(try reader.users())
        case 40: self = .consumer(try ConsumerMessage(from: &reader))
        case 50: self = .numbering(try NumberingMessage(from: &reader))
        case 51: self = .instruction(try UserInstruction(from: &reader))
        case 52: self = .census(try reader.request())
        case 53: self = .counted(try CensusReport(from: &reader))
        case 60:
            var fingerprints: [UInt64] = []
            while !reader.isAtEnd { fingerprints.append(try reader.u64()) }
            self = .webhooksDone(fingerprints)
        case 70: self = .registryProbe(try RegistryProbe(from: &reader))
        case 71: self = .registryProgress(try RegistryProgress(from: &reader))
        case 72, 73:
            var probe = try RegistryProbe(from: &reader)
            probe.creators = try reader.registryPositions()
            probe.asksForWriters = kind == 73
            self = .registryProbe(probe)
        case 74:
            var progress = try RegistryProgress(from: &reader)
            progress.writers = try reader.registryPositions()
            self = .registryProgress(progress)
        case 75: self = .positionProbe(try PositionProbe(from: &reader))
        case 76: self = .positionReport(try PositionReport(from: &reader))
        default: throw .invalid("peer message kind \(kind)")
        }
        try reader.requireEnd()
    }

    /// The longest timeout of a request: one hour, in milliseconds.
    private static let longestTimeout = 3_600_000
}

extension ByteWriter {
    mutating func request(_ id: RequestID) {
        u64(id.origin.node.rawValue)
        u64(id.origin.epoch.rawValue)
        varint(UInt64(id.loop))
        varint(id.number)
    }
}

extension RequestID {
    /// A `DeliveryID` has the same fields as a `RequestID`, so the two share one encoding.
    fileprivate init(_ id: DeliveryID) { self.init(origin: id.origin, loop: id.loop, number: id.number) }
}

extension DeliveryID {
    fileprivate init(_ id: RequestID) { self.init(origin: id.origin, loop: id.loop, number: id.number) }
}

extension ByteReader {
    fileprivate mutating func work() throws(FormatError) -> GroupDelivery {
        let (id, connection, session) = (try request(), try connection(), try string())
        let (topic, flag) = (try topicName(), try u8())
        guard flag <= 1 else { throw .invalid("peer message flag") }
        let key = GroupKey(topic: topic, name: try string(), acknowledges: flag == 1)
        let attempt = try count(upTo: 1_000)
        let record = try Record.decode(from: &self)
        guard let message = record.message, message.topic == topic, message.offset > 0 else {
            throw .invalid("peer message record")
        }
        // Use 0 as the local sequence number. This node passes the message on to a client without storing this copy in
        // its log.
        return GroupDelivery(
            id: DeliveryID(id), connection: connection, session: session, key: key, attempt: attempt,
            item: Sequenced(sequence: 0, record: record))
    }

    mutating func request() throws(FormatError) -> RequestID {
        let origin = Origin(node: NodeID(rawValue: try u64()), epoch: Epoch(rawValue: try u64()))
        return RequestID(origin: origin, loop: try count(upTo: ConnectionAddress.loopLimit), number: try varint())
    }
}
