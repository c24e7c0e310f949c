import Broker
import Model

/// A shard with a ledger and clients for tests. It does the work of an event loop's driver, but only when the test asks
/// for it. Everything that clients receive is recorded.
final class Bench {
    var shard: Shard
    let ledger: TestLedger
    let fence = DeliveryFence()
    var now = Now(monotonic: .zero, wall: WallTime(milliseconds: 1_700_000_000_000))
    /// The messages that each client has received, as text.
    private(set) var heard: [ConnectionID: [String]] = [:]
    /// Called for each notice to a client. For a shared message, it is called once for each receiver.
    var onNotice: (ConnectionID, Notice) -> Void = { _, _ in }
    var onReply: (ConnectionID, RequestReference, Reply) -> Void = { _, _, _ in }
    private(set) var lists: [ListID: [ConnectionID]] = [:]
    /// The largest number of changes to receiver lists that one call has caused.
    private(set) var mostChangesOfLists = 0
    var reads: [(id: ReadID, read: TopicRead)] = []
    var reports: [ReadID] = []
    var describes: [(id: ReadID, definition: TopicDefinition)] = []
    var verifications: [(connection: ConnectionID, reference: RequestReference, token: String)] = []
    var interests: [(id: InterestID, added: [TopicFilter], removed: [TopicFilter])] = []
    /// The filters for which this loop currently wants messages from other nodes.
    private(set) var announced: [TopicFilter] = []
    var queries: [(id: QueryID, task: QueryTask)] = []
    /// The queries that were resumed or cancelled, as text.
    var queryCalls: [String] = []
    private(set) var closes: [String] = []
    /// The closed connections whose indexes the shard has first kept, and then freed.
    private(set) var freed: [ConnectionID] = []
    /// The audit records, as text.
    var records: [String] = []
    /// The peer messages to event loops of other nodes.
    var peerMessages: [(peerMessage: PeerMessage, node: NodeID, loop: Int)] = []
    /// The connections whose postponed requests the shard has asked for again.
    var retried: [ConnectionID] = []
    /// If false, the test must call the shard's method `sendingConfirmed` itself.
    var confirmsSending = true
    /// While this is set, the lookups of presence lists are collected here instead of being answered.
    var heldPresenceLists: [ReadID]?
    /// What is measured for clients that do not answer pings.
    var silent: [ConnectionID: OutputState] = [:]
    /// Pings without an answer.
    private(set) var pings: [(connection: ConnectionID, number: UInt64)] = []
    /// The peer messages from this loop to itself.
    private var localPeerMessages: [PeerMessage] = []
    /// Which of these peer messages are lost on their way.
    var losesPeerMessage: (PeerMessage) -> Bool = { _ in false }
    /// The presence changes that were announced since the last call of ``announced(echoing:node:)``.
    private var changes: [PresenceChange] = []
    private var presences: [PresenceKey: PresenceEntry] = [:]
    private var presenceCounts: [PresenceScope: Int] = [:]
    private var generations: [UInt32: UInt32] = [:]

    init(
        settings: ShardSettings = ShardSettings(), access: AccessPolicy = .standard, ledger: TestLedger = TestLedger(),
        restrictedTopics: [TopicName] = [],
        receiversPerStep: Int = .max, hasMemory: @escaping (Int) -> Bool = { _ in true },
        groupInboxPositions: @escaping () -> Range<Int> = { 0..<0 }, growthMeter: (any GrowthMeter)? = nil,
        hasBacklog: @escaping () -> Bool = { false }
    ) {
        self.ledger = ledger
        var heads: [TopicName: Cursor] = [:]
        let topics = ledger.registry.sortedEntries.compactMap(\.live)
        for topic in topics { heads[topic.name] = ledger.head(topic.name) }
        _ = ledger.drainMailbox()
        shard = Shard(
            settings: settings, access: access, ledger: ledger,
            location: ShardLocation(origin: ledger.home, loop: 0, loops: 1),
            topics: topics, heads: heads, restrictedTopics: restrictedTopics, deliveredThrough: ledger.sequence,
            receiversPerStep: receiversPerStep,
            fence: fence, hasMemory: hasMemory, hasPresenceBacklog: hasBacklog,
            hasControlBacklog: { _ in hasBacklog() },
            groupInboxPositions: groupInboxPositions, growthMeter: growthMeter)
    }

    /// The number of instructions that the shard has executed since counting began; nil if they are not counted.
    private var counted: Int?
    /// If false, ``lines(_:)`` leaves out notices. That saves time if there are millions.
    var keepsNotices = true
    /// If false, ``instructions(_:)`` only runs its body, and returns nil.
    var countsInstructions = true

    /// The number of instructions that the shard executes during `body`; nil if they cannot be counted.
    func instructions(_ body: () -> Void) -> Int? {
        counted = countsInstructions ? 0 : nil
        defer { counted = nil }
        body()
        return counted
    }

    /// Calls the shard and performs its effects.
    func run(_ body: (inout Shard, inout [ShardEffect]) -> Void) {
        call(body)
        while !localPeerMessages.isEmpty {
            let peerMessage = localPeerMessages.removeFirst()
            call { $0.route(peerMessage, at: now, into: &$1) }
        }
    }

    private func call(_ body: (inout Shard, inout [ShardEffect]) -> Void) {
        var effects: [ShardEffect] = []
        if let counted {
            self.counted = InstructionCount.of { body(&shard, &effects) }.map { counted + $0 }
        } else {
            body(&shard, &effects)
        }
        var changes = 0
        for effect in effects {
            switch effect {
            case .join, .leave: changes += 1
            default: break
            }
            perform(effect)
        }
        mostChangesOfLists = max(mostChangesOfLists, changes)
    }

    /// Opens a connection for a user with the role `user`.
    func open(_ index: UInt32, _ principal: Principal? = Principal(user: "alice", roles: ["user"])) -> ConnectionID {
        let generation = generations[index, default: 0] + 1
        generations[index] = generation
        let connection = ConnectionID(index: index, generation: generation)
        run { $0.open(connection, session: "s\(index)", principal: principal, at: now, into: &$1) }
        return connection
    }

    /// Opens another session on a connection.
    func branch(_ index: UInt32, of connection: ConnectionID) -> ConnectionID {
        let generation = generations[index, default: 0] + 1
        generations[index] = generation
        let branch = ConnectionID(index: index, generation: generation)
        run { shard, _ in shard.open(branch, branching: connection) }
        return branch
    }

    /// Answers the oldest request for the node's metrics.
    func report(_ node: String = "a") {
        let figures = NodeFigures(
            node: node, cpu: 1, memory: 2, connections: 3, subscriptions: 4, messagesIn: 5, messagesOut: 6, topics: 7)
        let view = ClusterSummary(node: node, cluster: "roost", digest: "0", members: [])
        let id = reports.removeFirst()
        run { $0.reported(id, .success(StatusReport(figures: figures, cluster: view)), at: now, into: &$1) }
    }

    func send(
        _ command: Command, from connection: ConnectionID, id: String? = nil, wantsReply: Bool = true
    ) {
        let reference = RequestReference(id: id.map { Array($0.utf8) }, method: "test", wantsReply: wantsReply)
        run {
            $0.execute(
                Request(reference: reference, command: command), from: connection, at: now, into: &$1)
        }
    }

    /// Delivers the waiting records, in as many steps as they need. Stops at a record that is held back.
    func deliver() {
        run { shard, effects in
            repeat {
                shard.deliverStep(takingAtMost: .max, at: now, into: &effects)
            } while shard.isBehind && !shard.isDeliveryHeld
        }
    }

    /// Answers the oldest read, or the one at the given index.
    func answerRead(_ index: Int = 0) {
        let (id, read) = reads.remove(at: index)
        answer(id, .success(ledger.read(read)))
    }

    func answer(_ id: ReadID, _ result: Result<TopicPage, Refusal>) {
        run { $0.page(id, result, at: now, into: &$1) }
    }

    /// Answers reads, confirms interests and runs turns until the shard has no more work.
    func runUntilIdle() {
        var rounds = 0
        while workOnce() {
            rounds += 1
            precondition(rounds < 100_000, "the shard never stops asking")
        }
    }

    /// Confirms one interest, answers one read or runs one turn. Returns false if the shard has no more work.
    func workOnce() -> Bool {
        guard !reads.isEmpty || !interests.isEmpty || hasWorkLeft else { return false }
        if !interests.isEmpty { confirm() } else if !reads.isEmpty { answerRead() } else { turn() }
        return true
    }

    /// The time between two turns of a loop that still has work.
    private static let pause: Duration = .microseconds(50)

    /// Whether the shard continues its work in the next turn.
    var hasWorkLeft: Bool { shard.nextDeadline <= now.monotonic + Self.pause }

    /// Lets the shard continue work that it has split into several turns.
    func turn() { wait(Self.pause) }

    /// Confirms the oldest interest.
    func confirm() {
        let id = interests.removeFirst().id
        run { $0.interestConfirmed(id, at: now, into: &$1) }
    }

    func congest(_ connection: ConnectionID) { run { $0.congested(connection, into: &$1) } }

    func drain(_ connection: ConnectionID) { run { $0.drained(connection, at: now, into: &$1) } }

    func close(_ connection: ConnectionID) { run { $0.closed(connection, into: &$1) } }

    func durable() { run { $0.durable(through: ledger.sequence, into: &$1) } }

    func wait(_ duration: Duration) {
        now = Now(
            monotonic: now.monotonic + duration,
            wall: WallTime(milliseconds: now.wall.milliseconds + duration.milliseconds))
        ledger.advance(to: now.wall)
        // A call can schedule work for the current moment. The next call does this work, as with a timer that fires
        // immediately.
        for _ in 0..<100 {
            run { $0.advance(to: now, into: &$1) }
            if shard.nextDeadline > now.monotonic { return }
        }
        preconditionFailure("the shard goes on scheduling things for the present moment")
    }

    /// Creates a topic owned by `alice`, and waits until it is stored.
    func create(
        _ name: String, durability: TopicDefinition.Durability = .disk, mask: PermissionMask = .standard,
        kind: TopicDefinition.Kind = .stream
    ) {
        let creation = TopicCreation(
            name: topic(name), kind: kind, durability: durability, owner: "alice", groups: ["staff"],
            settings: TopicSettings(permission: mask))
        guard case .success = ledger.createTopic(creation) else { preconditionFailure("\(name) exists") }
        deliver()
    }

    /// Publishes a message on this node, through another loop.
    func publish(_ name: String, _ payload: String) {
        let draft = Draft(
            topic: topic(name), event: "new-message", key: nil, publisher: "bob", source: "s9", messageID: nil,
            timeToLive: nil, payload: Array(payload.utf8))
        guard case .success = ledger.publish([draft])[0] else { preconditionFailure("\(name) is unknown") }
    }

    /// The messages that a client has received since the last call.
    func lines(_ connection: ConnectionID) -> [String] { heard.removeValue(forKey: connection) ?? [] }

    private func perform(_ effect: ShardEffect) {
        switch effect {
        case .reply(let connection, let reference, let reply):
            heard[connection, default: []].append(Words.of(reply))
            onReply(connection, reference, reply)
        case .notify(let connection, let notice): tell([connection], notice)
        case .join(let list, let connection):
            precondition(lists[list]?.contains(connection) != true, "joined twice")
            lists[list, default: []].append(connection)
        case .leave(let list, let connection):
            guard let location = lists[list]?.firstIndex(of: connection) else {
                preconditionFailure("left without joining")
            }
            lists[list]!.remove(at: location)
        case .dropList(let list):
            precondition(lists[list] == [], "a list with receivers was dropped")
            lists[list] = nil
        case .fanOut(let list, let item): tell(lists[list]!, .event(item))
        case .fanOutGap(let list, let name, let gap): tell(lists[list]!, .gap(name, gap))
        case .fanOutCursor(let list, let name, let cursor): tell(lists[list]!, .cursor(name, cursor))
        case .verify(let connection, let reference, let token): verifications.append((connection, reference, token))
        case .read(let id, let read): reads.append((id, read))
        case .describe(let id, let definition): describes.append((id, definition))
        case .query(let id, let task): queries.append((id, task))
        case .resumeQuery(let id): queryCalls.append("resume \(name(of: id))")
        case .cancelQuery(let id): queryCalls.append("cancel \(name(of: id))")
        case .report(let id): reports.append(id)
        case .interest(let id, let added, let removed):
            interests.append((id, added, removed))
            if !removed.isEmpty { announced.removeAll(where: Set(removed).contains) }
            announced += added
        case .announce(let more): changes += more
        case .confirmAnnouncements(let id): interests.append((id, [], []))
        case .peerMessage(let peerMessage, ledger.home.node, let loop, _):
            precondition(loop == 0, "there is one loop")
            if !losesPeerMessage(peerMessage) { localPeerMessages.append(peerMessage) }
        case .peerMessage(let peerMessage, let node, let loop, _): peerMessages.append((peerMessage, node, loop))
        case .retryRequests(let connection): retried.append(connection)
        case .confirmSending: if confirmsSending { run { $0.sendingConfirmed(into: &$1) } }
        case .presence(let id, let name, let limit): listPresence(id, name, limit)
        case .hold(let connection): heard[connection, default: []].append("held")
        case .release(let connection): heard[connection, default: []].append("released")
        case .record(let action, let user, _):
            let words = [action.kind.rawValue, action.object, action.detail, action.refusal?.code ?? "done"]
            records.append("\(user): " + words.filter { !$0.isEmpty }.joined(separator: " "))
        case .ping(let connection, let number):
            if silent[connection] == nil { answerPing(connection, number) } else { pings.append((connection, number)) }
        case .measureOutput(let connection):
            guard let state = silent[connection] else { return }
            run { $0.outputMeasured(connection, state, at: now, into: &$1) }
        case .close(_, let code, let reason): closes.append("\(code) \(reason)")
        case .evict: closes.append("evicted")
        case .freeIndex(let connection): freed.append(connection)
        }
    }

    private func answerPing(_ connection: ConnectionID, _ number: UInt64) {
        run { $0.pingAnswered(connection, number, at: now, into: &$1) }
    }

    /// Lets a client that did not read answer everything.
    func thaw(_ connection: ConnectionID) {
        silent[connection] = nil
        let waiting = pings.filter { $0.connection == connection }
        pings.removeAll { $0.connection == connection }
        for ping in waiting { answerPing(ping.connection, ping.number) }
    }

    /// The index of a query among all queries that were started.
    private func name(of id: QueryID) -> String {
        queries.firstIndex { $0.id == id }.map { "\($0)" } ?? "unknown"
    }

    /// The presence changes that were announced since the last call, as text. If `echoing` is true, the shard is told
    /// about them, as a node does with its loops.
    func announced(echoing: Bool = true, node: String = "home") -> [String] {
        defer { changes = [] }
        let words = changes.map { change in
            switch change {
            case .set(let key, let entry):
                "set \(key.scope.kind) \(key.scope.topic) \(key.connection)"
                    + (entry.state.isEmpty || key.scope.kind == .responder || key.scope.kind == .groupMember
                        ? "" : " \(String(decoding: entry.state, as: UTF8.self))")
            case .remove(let key): "remove \(key.scope.kind) \(key.scope.topic) \(key.connection)"
            }
        }
        if echoing { tellPresence(changes, node: node, id: ledger.home.node) }
        return words
    }

    /// Tells the shard about presence changes, as its node would.
    func tellPresence(_ changes: [PresenceChange], node: String = "other", id: NodeID = NodeID(rawValue: 2)) {
        let events = changes.map { change in
            let before = presences[change.key]
            let what: PresenceEvent.What
            let entry: PresenceEntry
            switch change {
            case .set(let key, let new):
                presences[key] = new
                (what, entry) = (before == nil ? .joined : .updated, new)
            case .remove(let key):
                presences[key] = nil
                (what, entry) = (.left, before!)
            }
            var count = presenceCounts[change.key.scope, default: 0]
            if what == .joined { count += 1 }
            if what == .left { count -= 1 }
            presenceCounts[change.key.scope] = count
            return PresenceEvent(what, change.key, entry, node: node, id: id, count: count)
        }
        run { $0.presenceChanged(events, at: now, into: &$1) }
    }

    private func listPresence(_ id: ReadID, _ name: TopicName, _ limit: Int) {
        guard heldPresenceLists == nil else {
            heldPresenceLists?.append(id)
            return
        }
        let found = presences.filter { $0.key.scope == PresenceScope(kind: .member, topic: name) }
        let members = found.sorted { $0.key < $1.key }.map {
            PresenceList.Member(node: "home", connection: $0.key.connection, entry: $0.value)
        }
        let list = PresenceList(members: found.count <= limit ? members : [], count: found.count)
        run { $0.presenceListed(id, .success(list), into: &$1) }
    }

    private func tell(_ connections: [ConnectionID], _ notice: Notice) {
        let line = keepsNotices && !connections.isEmpty ? Words.of(notice) : nil
        for connection in connections {
            if let line { heard[connection, default: []].append(line) }
            onNotice(connection, notice)
        }
    }
}

/// Converts everything that a client can receive to text for tests.
enum Words {
    static func of(_ reply: Reply) -> String {
        switch reply {
        case .subscribed(let filter, let cursors, let recovered, let missed):
            let locations = cursors.map { filter.exact == nil ? "\($0.topic)\(of($0.cursor))" : of($0.cursor) }
            return "subscribed \(filter) \(locations.joined(separator: " "))" + (recovered ? "" : " missed \(missed)")
        case .unsubscribed(let filter): return "unsubscribed \(filter)"
        case .published(let topic, let receipt, let level):
            return "published \(topic) \(of(receipt.partition)):\(receipt.offset) \(level)"
        case .topicCreated(let definition): return "created \(definition.name)"
        case .topicChanged(let definition): return "changed \(definition.name)"
        case .topicDestroyed(let name): return "destroyed \(name)"
        case .topics(let topics, let more):
            return "topics \(topics.map(\.name.text).joined(separator: " "))" + (more ? " …" : "")
        case .topic(let description): return "topic \(description.definition.name) of \(description.subscribers)"
        case .permission(let topic): return "permission \(topic.name) \(topic.settings.permission.rawValue)"
        case .row(let name, let item):
            return "row \(name) \(String(decoding: item.record.message!.payload, as: UTF8.self))"
        case .history(let name, let page): return "history \(name) \(page.messages.count) \(of(page.cursor))"
        case .presence(let name, let list):
            return "presence \(name) \(list.count): \(list.members.map(\.connection).joined(separator: " "))"
        case .presenceSet(let name): return "set \(name)"
        case .typingNoted(let name): return "noted \(name)"
        case .requested(.part(let name, let payload, let source, _)):
            return "reply \(name) \(String(decoding: payload, as: UTF8.self)) of \(source)"
        case .requested(.finished(let name, let count)): return "finished \(name) \(count)"
        case .requested(.replyTaken): return "taken"
        case .acknowledged: return "acknowledged"
        case .retained(let page): return "retained \(page.messages.map(\.message.topic))"
        case .consumer(.opened(let consumer)): return consumer.isResumed ? "resumed" : "created"
        case .consumer(let reply): return "consumer \(reply)"
        case .authenticated(let principal): return "authenticated \(principal.user)"
        case .rows(let chunk):
            return "rows \(chunk.number) of \(chunk.rows.count)" + (chunk.end.map { " \($0)" } ?? " …")
        case .queriesCancelled(let count): return "cancelled \(count)"
        case .cluster(let view): return "cluster \(view.cluster) seen by \(view.node)"
        case .figures(let report): return "figures of \(report.figures.node)"
        case .numbered(let page): return "numbered through \(page.newest.number)"
        case .instructed: return "instructed"
        case .census(let nodes): return "census \(nodes.map(\.clients))"
        case .followingFigures: return "following figures"
        case .traced(let events, let isLast): return "traced \(events.count)" + (isLast ? "" : " …")
        case .pong: return "pong"
        case .refused(let refusal): return "refused \(refusal.code): \(refusal.sentence)"
        }
    }

    static func of(_ notice: Notice) -> String {
        switch notice {
        case .opened(_, let principal, _): return "opened \(principal.user)"
        case .event(let item):
            let message = item.record.message!
            let location = "\(of(item.record.partition(of: message))):\(message.offset)"
            let payload = String(decoding: message.payload, as: UTF8.self)
            guard message.row != nil else { return "event \(message.topic) \(location) \(payload)" }
            return (item.isSnapshot ? "has" : message.event) + " \(message.topic) \(message.key!) \(payload)"
        case .gap(let name, let gap): return "gap \(name) \(of(gap.partition)):\(gap.from)-\(gap.to) \(gap.reason)"
        case .cursor(let name, let cursor): return "cursor \(name) \(of(cursor))"
        case .subscriptionEnded(let name, let refusal): return "ended \(name) \(refusal.code)"
        case .presence(let event): return "\(event.what) \(event.key.scope.topic) \(event.key.connection)"
        case .presenceCount(let name, let count): return "count \(name) \(count)"
        case .typing(let event):
            return "\(event.what == .left ? "stops" : "types") \(event.key.scope.topic) \(event.key.connection)"
        case .request(let request):
            return "request \(request.topic) \(String(decoding: request.payload, as: UTF8.self)) by \(request.user)"
        case .consumer(.delivery(let delivery)):
            let payload = String(decoding: delivery.item.record.message!.payload, as: UTF8.self)
            return "#\(delivery.number) \(payload)" + (delivery.isRedelivery ? " again" : "")
        case .consumer(.released(let number)): return "#\(number) released"
        case .consumer(.withdrawn): return "withdrawn"
        case .consumer(.takenOver): return "taken over"
        case .work(let work):
            return "work \(of(.event(work.item)).dropFirst(6)) of \(work.group)"
                + (work.acknowledgementID == nil ? "" : " attempt \(work.attempt)")
        case .refused(let refusal): return "told \(refusal.code): \(refusal.sentence)"
        case .figures(let report): return "figures of \(report.figures.node) now"
        case .instruction(let payload): return "instruction \(payload)"
        case .figuresEnded(let refusal): return "figures ended \(refusal.code)"
        case .tokenExpiring: return "expiring"
        case .draining: return "draining"
        }
    }

    static func of(_ cursor: Cursor) -> String {
        "{" + cursor.sorted.map { "\(of($0.partition)):\($0.offset)" }.joined(separator: " ") + "}"
    }

    /// The number of the origin's node as a letter, followed by the generation if it is not 1.
    static func of(_ partition: Partition) -> String {
        let letter = String(Character(Unicode.Scalar(UInt8(64 + partition.origin.node.rawValue))))
        return partition.generation == 1 ? letter : letter + "\(partition.generation)"
    }
}

func topic(_ text: String) -> TopicName {
    guard let name = try? TopicName(text) else { preconditionFailure("\(text) is no topic name") }
    return name
}

func filter(_ text: String) -> TopicFilter {
    guard let filter = try? TopicFilter(text) else { preconditionFailure("\(text) is no filter") }
    return filter
}

extension Command {
    /// Subscribes to filters.
    static func follow(
        _ texts: String..., conditions: [Condition] = [], since: Since? = nil, presence: PresenceOptions = .none,
        responds: Bool = false, group: GroupOptions? = nil
    ) -> Command {
        .subscribe(
            Subscribe(
                filters: texts.map(filter), conditions: conditions, since: since, presence: presence,
                responds: responds,
                group: group))
    }

    static func say(
        _ name: String, _ payload: String = "1", _ level: Acknowledgement = .accepted, messageID: String? = nil
    ) -> Command {
        .publish(
            Publish(
                topic: topic(name), payload: Array(payload.utf8), messageID: messageID, acknowledgement: level))
    }
}
