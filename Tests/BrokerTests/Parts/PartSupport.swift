import Broker
import Model

// Shared code for the tests of the shard's parts: turns without a shard, and effects as text.

extension Turn {
    /// Creates a turn at this time after the start.
    init(after duration: Duration = .zero) {
        let wall = WallTime(milliseconds: 1_700_000_000_000 + duration.milliseconds)
        self.init(at: Now(monotonic: .zero + duration, wall: wall))
    }

    var words: [String] { effects.map { Words.of($0) } }
}

extension MonotonicTime {
    /// The time at this distance from the start.
    static func after(_ duration: Duration) -> MonotonicTime { MonotonicTime.zero + duration }
}

extension Participant {
    /// The session `s1` for connection 1, `s2` for connection 2, and so on.
    init(_ index: UInt32, user: String = "alice") {
        self.init(connection: .number(index), session: "s\(index)", user: user)
    }
}

extension ConnectionID {
    static func number(_ index: UInt32) -> ConnectionID { ConnectionID(index: index, generation: 1) }
}

extension RequestReference {
    static func named(_ id: String) -> RequestReference { RequestReference(id: Array(id.utf8), method: "test") }
}

extension Words {
    /// An effect as text, with the number of its connection.
    static func of(_ effect: ShardEffect) -> String {
        switch effect {
        case .reply(let connection, _, let reply): "\(connection.index) \(of(reply))"
        case .notify(let connection, let notice): "\(connection.index) \(of(notice))"
        case .announce(let changes): changes.map { of($0) }.joined(separator: ", ")
        case .peerMessage(let peerMessage, let node, _, _): "\(of(peerMessage)) to node \(node.rawValue)"
        case .interest(_, let added, let removed):
            (added.map { "add \($0)" } + removed.map { "remove \($0)" }).joined(separator: ", ")
        case .confirmAnnouncements: "confirm announcements"
        case .hold(let connection): "hold \(connection.index)"
        case .release(let connection): "release \(connection.index)"
        case .close(let connection, let code, _): "close \(connection.index) \(code)"
        case .report: "report"
        case .resumeQuery(let id): "resume \(id.rawValue)"
        case .cancelQuery(let id): "cancel \(id.rawValue)"
        case .read(_, let read): "read \(read.topic)"
        default: "something else"
        }
    }

    private static func of(_ change: PresenceChange) -> String {
        switch change {
        case .set(let key, _): "set \(key.scope.kind) \(key.scope.topic) \(key.connection)"
        case .remove(let key): "remove \(key.scope.kind) \(key.scope.topic) \(key.connection)"
        }
    }

    private static func of(_ peerMessage: PeerMessage) -> String {
        switch peerMessage {
        case .request(let request): "request for \(request.session)"
        case .withdrawn(_, _, let session): "withdrawn from \(session)"
        case .work(let work): "work \(work.item.record.message?.offset ?? 0) for \(work.session)"
        case .deliveryAcknowledged(_, let session): "settled by \(session)"
        case .deliveryDeclined(_, let session): "declined by \(session)"
        default: "another peer message"
        }
    }
}

extension Turn {
    /// The peer messages among the effects, with their destinations.
    var peerMessages: [(message: PeerMessage, node: UInt64, loop: Int)] {
        effects.compactMap {
            guard case .peerMessage(let message, let node, let loop, _) = $0 else { return nil }
            return (message, node.rawValue, loop)
        }
    }
}

extension Topics {
    /// Creates streams without messages.
    init(streams names: [String]) {
        self.init()
        let ledger = TestLedger()
        for name in names {
            let creation = TopicCreation(
                name: topic(name), kind: .stream, durability: .disk, owner: "alice", groups: [],
                settings: TopicSettings())
            guard case .success(let write) = ledger.createTopic(creation) else { preconditionFailure("\(name) is new") }
            insert(write.definition, heads: Cursor())
        }
    }
}

extension ShardContext {
    /// Opens the session of a user with the role `user`.
    func open(_ index: UInt32, user: String) -> SessionIndex {
        let principal = Principal(user: user, roles: ["user"])
        return sessions.insert(
            Session(connection: .number(index), name: "s\(index)", principal: principal, dialect: ""))
    }
}

extension GroupKey {
    /// A group of the topic `work` that uses acknowledgements.
    static func named(_ name: String) -> GroupKey {
        GroupKey(topic: BrokerTests.topic("work"), name: name, acknowledges: true)
    }
}

extension Sequenced {
    /// The first message of the topic `work`.
    static func firstJob() -> Sequenced {
        let (ledger, name) = (TestLedger(), BrokerTests.topic("work"))
        _ = ledger.createTopic(
            TopicCreation(
                name: name, kind: .stream, durability: .disk, owner: "alice", groups: [], settings: TopicSettings()))
        let draft = Draft(
            topic: name, event: "e", key: nil, publisher: "", source: "", messageID: nil, timeToLive: nil,
            payload: Array("1".utf8))
        _ = ledger.publish([draft])
        return ledger.drainMailbox().last!
    }
}
