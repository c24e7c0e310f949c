import Broker
import Model
import Testing

/// The work for one input must not grow with the amount of data that clients have created on a loop.
///
/// Each input is given to a shard with little data and to one that is filled to its default limits. The test compares
/// the numbers of instructions, which shows if an input causes a scan of all items. A new command does not compile here
/// until it has an ``Input``.
@Suite("The work of one input")
struct WorkPerInputTests {
    /// The inputs of a loop. To test a new handler, add a case, and call the handler in ``Crowd/take(_:_:)``.
    enum Input: CaseIterable {
        case subscribe, subscribeToWildcard, unsubscribe, unsubscribeFromWildcard, publish, publishFiltered
        case createTopic, changeTopic, destroyTopic, listTopics, describeTopic, topicPermission
        case history, row, query, cancelQuery, authenticate, listPresence, setPresence, typing
        case request, reply, acknowledge, report, followFigures, trace, ping
        case instruct, subscribeFiltered, joinTopic, respond, joinGroup, createGroup
        case connect, disconnect, member, responder, groupMember, congested, replicated, time, consumer
    }

    /// Makes the compiler require an input for each command.
    static func input(of command: Command) -> Input {
        switch command {
        case .subscribe: .subscribe
        case .unsubscribe: .unsubscribe
        case .publish: .publish
        case .createTopic: .createTopic
        case .destroyTopic: .destroyTopic
        case .listTopics: .listTopics
        case .describeTopic: .describeTopic
        case .changeTopic: .changeTopic
        case .topicPermission: .topicPermission
        case .history, .numberedHistory: .history
        case .instruct: .instruct
        case .row, .retained: .row
        case .query: .query
        case .cancelQuery: .cancelQuery
        case .authenticate, .assume: .authenticate
        case .presence, .watchOccupancy: .listPresence
        case .setPresence: .setPresence
        case .typing: .typing
        case .request: .request
        case .reply: .reply
        case .acknowledge: .acknowledge
        case .consumer: .consumer
        case .cluster, .figures, .census: .report
        case .followFigures: .followFigures
        case .trace: .trace
        case .ping, .close, .refuse: .ping
        }
    }

    /// Unoptimized code would take minutes in single steps.
    @Test(
        "is the same at the default limits as on a loop where hardly anybody is",
        .enabled(if: InstructionCount.isOptimized, "instructions are counted in release builds"))
    func constant() {
        var suspects = Input.allCases
        var growths: [Input: Int] = [:]
        // A key can be unlucky, and collide with many others in a dictionary. A new crowd has other collisions, because
        // Swift seeds each dictionary with its address. The old crowds stay alive, so that no address is used twice.
        var crowds: [Crowd] = []
        while !suspects.isEmpty, crowds.count < 3 {
            let many = Crowd(isFull: true)
            crowds.append(many)
            guard let measured = measure(suspects, in: many) else {
                return print("instructions are not counted: the system lets no process trace another")
            }
            growths = measured.filter { $0.value > Self.allowedGrowth }
            suspects = Array(growths.keys)
        }
        #expect(growths.isEmpty, "these inputs take more instructions at the limits: \(growths)")
    }

    /// Inserting into an array moves the elements behind it, which takes two instructions for each. A scan of all
    /// elements takes more.
    private static let allowedGrowth = 3 * ShardSettings().connections.subscriptions

    /// At most how many more instructions each input takes in `many` than in a small crowd; nil if counting fails.
    private func measure(_ inputs: [Input], in many: Crowd) -> [Input: Int]? {
        let (few, rehearsal) = (Crowd(isFull: false), Crowd(isFull: false))
        var growths: [Input: Int] = [:]
        for input in Input.allCases {
            // Swift sets up types and globals at their first use. That work must not be counted.
            rehearsal.takeUncounted(input)
            guard inputs.contains(input) else {
                // Some inputs act on the results of earlier ones.
                for crowd in [few, many] { crowd.takeUncounted(input) }
                continue
            }
            // Sometimes an array or a dictionary grows during the measurement. So the lowest of several results is
            // compared.
            var growth = Int.max
            for attempt in 0..<6 where growth > Self.allowedGrowth {
                guard let crowded = many.take(input, attempt) else { return nil }
                // If the whole work is within the limit, so is its growth. That saves the second count.
                if crowded <= Self.allowedGrowth {
                    few.takeUncounted(input, attempt)
                    growth = crowded
                    break
                }
                guard let alone = few.take(input, attempt) else { return nil }
                growth = min(growth, crowded - alone)
            }
            growths[input] = growth
        }
        // A refusal is cheap, so it would hide the work of an input.
        let usualCodes: [String] = few.refusals.map { $0.code }
        let refusedAtLimits: [Refusal] = many.refusals.filter { !usualCodes.contains($0.code) }
        #expect(refusedAtLimits.isEmpty)
        return growths
    }
}

/// A shard with the default settings, and with items of each kind that clients can create.
///
/// A full crowd reaches each limit, and checks that one more item is refused. Then it removes a few items, so that the
/// measured inputs are accepted.
private final class Crowd {
    private static let limits = ShardSettings()
    /// The number of items of each kind in a crowd that is not full.
    private static let few = 40
    /// How many items are removed again. This is enough for all attempts at all inputs.
    private static let headroom = 32

    /// The kinds of subscription that use a presence entry.
    private enum Role: CaseIterable {
        case member, responder, groupMember

        func subscription(to name: String) -> Command {
            switch self {
            case .member: Command.follow(name, presence: .member)
            case .responder: Command.follow(name, responds: true)
            case .groupMember: Command.follow(name, group: Command.GroupOptions(name: "g"))
            }
        }
    }

    private let bench: Bench
    private let isFull: Bool
    /// The number of rooms, and of the connections in the hall.
    private let size: Int
    /// A client with almost as many subscriptions as are allowed.
    private let client: ConnectionID
    /// A client whose filters are almost as large as allowed.
    private let filtering: ConnectionID
    /// For each role, a client that has it in almost as many topics as are allowed.
    private var regulars: [Role: ConnectionID] = [:]
    /// The refusals since the last check of a limit.
    private(set) var refusals: [Refusal] = []
    /// The number by which the last responder answers its request.
    private var lastRequest: UInt64 = 0
    /// The last message that a group member must acknowledge.
    private var lastWork: (worker: ConnectionID, number: UInt64)?
    /// The local sequence number up to which records are replicated.
    private var replicatedThrough: UInt64 = 0
    private var nextIndex: UInt32 = 100_000

    init(isFull: Bool) {
        self.isFull = isFull
        size = isFull ? Self.limits.connections.subscriptions : Self.few
        // Every member of the crowd follows the metrics.
        var roles = AccessPolicy.standard.roles
        roles["user", default: []].append(Grant([.monitor], on: [.everything]))
        bench = Bench(settings: Self.limits, access: AccessPolicy(roles: roles))
        bench.keepsNotices = false
        client = bench.open(0)
        filtering = bench.open(1)
        bench.onReply = { [unowned self] _, _, reply in
            if case .refused(let refusal) = reply { refusals.append(refusal) }
        }
        bench.run { [bench] shard, effects in shard.startQueueGroups(at: bench.now, into: &effects) }
        for name in ["hall", "work", "queue", "quiet"] { bench.create(name) }
        bench.create("rows", kind: .table)
        for number in numbers(below: Self.limits.presence.perConnection) { bench.create("desks/\(number)") }
        for number in 0..<size { bench.create("rooms/\(number)") }
        for number in 0..<size { enter(UInt32(number)) }
        fillSubscriptions()
        fillFilters()
        fillGroups()
        fillPresence()
        fillTopics()
        fillPendingRequests()
        bench.onNotice = { [unowned self] connection, notice in
            if case .request(let request) = notice { lastRequest = request.replyTo }
            if case .work(let work) = notice, let number = work.acknowledgementID { lastWork = (connection, number) }
        }
    }

    /// Opens a connection with subscriptions of its own and some that all connections share. Also adds a responder and
    /// group members on another node.
    private func enter(_ number: UInt32) {
        let member = bench.open(10 + number)
        bench.send(.follow("hall", presence: .observer), from: member)
        bench.send(.follow("rooms/\(number)", conditions: [.event("e\(number)")], presence: .typing), from: member)
        bench.send(.follow("lobbies/\(number)/+", presence: .typing), from: member)
        bench.runUntilIdle()
        bench.send(.followFigures, from: member)
        tell(.responder, "work", "far\(number)")
        tell(.groupMember, "queue", "far\(number)")
        tell(.groupMember, "rooms/\(number)", "far\(number)")
    }

    private func fillSubscriptions() {
        for number in 0..<size {
            let wanted = Command.Condition.field("n", equals: Array("\(number)".utf8))
            complete(.follow("rooms/\(number)", conditions: [wanted]), from: client)
        }
        expectRefusal(Refusal.subscriptionLimit(size).sentence) { complete(.follow("quiet"), from: client) }
        for number in (size - Self.headroom)..<size {
            complete(.unsubscribe([filter("rooms/\(number)")]), from: client)
        }
    }

    private func fillFilters() {
        let total = Self.limits.connections.selectorBytes
        let largest = Self.limits.connections.selectorBytesPerSubscription
        func subscribe(_ number: Int) {
            let event = String(number) + String(repeating: "e", count: largest - String(number).count)
            complete(.follow("desks/\(number)", conditions: [.event(event)]), from: filtering)
        }
        // Each filter takes a few bytes more than its text, so the last one does not fit.
        let fitting = total / largest - 1
        for number in 0..<(isFull ? fitting : 1) { subscribe(number) }
        expectRefusal("at most \(total)") { subscribe(fitting) }
    }

    /// Creates groups with one member each. None are removed, because a user with few groups may exceed the limits.
    private func fillGroups() {
        let limits = Self.limits.groups
        func join(_ number: Int, in name: String, as user: String, acknowledges: Bool) {
            let group = Command.GroupOptions(name: "g\(number)", acknowledges: acknowledges)
            complete(.follow(name, group: group), from: newcomer(user))
        }
        // One user cannot reach the limits for groups with acknowledgements, so four users take turns.
        func create(_ number: Int, in name: String) {
            join(number, in: name, as: "worker\(number % 4)", acknowledges: true)
        }
        for number in numbers(below: limits.limit) { create(number, in: "desks/\(number / limits.perTopic)") }
        let fullTopic = Refusal.groupLimit(topic("desks/0"), own: limits.perTopic / 4, all: limits.perTopic)
        expectRefusal(fullTopic.sentence) { create(limits.limit, in: "desks/0") }
        let fullCluster = Refusal.groupLimit(nil, own: limits.limit / 4, all: limits.limit)
        expectRefusal(fullCluster.sentence) { create(limits.limit, in: "quiet") }

        for number in numbers(below: limits.joinedPerTopic) {
            join(number, in: "desks/0", as: "joiner", acknowledges: false)
        }
        expectRefusal(Refusal.consumerGroupLimit(limits.joinedPerTopic, isPerTopic: true).sentence) {
            join(limits.joinedPerTopic, in: "desks/0", as: "joiner", acknowledges: false)
        }
    }

    /// Adds topic members, responders and group members. They share the loop's limit with those of ``fillGroups()``.
    private func fillPresence() {
        let limits = Self.limits.presence
        let desks: [String] = numbers(below: limits.perConnection).map { "desks/\($0)" }
        var remaining = limits.perLoop - Self.limits.groups.limit - Self.limits.groups.joinedPerTopic
        for role in Role.allCases {
            let regular = newcomer("regular")
            regulars[role] = regular
            for desk in desks { complete(role.subscription(to: desk), from: regular) }
            remaining -= desks.count
            expectRefusal(Refusal.presenceLimit(limits.perConnection).sentence) {
                complete(role.subscription(to: "quiet"), from: regular)
            }
        }
        while isFull, remaining > 0 {
            for role in Role.allCases {
                // Each guest is another user, because the rate of a user's presence changes is limited.
                let guest = newcomer("guest\(remaining)")
                for desk in desks.prefix(remaining) { complete(role.subscription(to: desk), from: guest) }
                remaining = max(0, remaining - desks.count)
            }
        }
        for role in Role.allCases {
            expectRefusal(Refusal.presenceLimit(limits.perLoop).sentence) {
                complete(role.subscription(to: "quiet"), from: newcomer("regular"))
            }
        }
        for regular in regulars.values {
            for desk in desks.suffix(Self.headroom) { complete(.unsubscribe([filter(desk)]), from: regular) }
        }
    }

    private func fillTopics() {
        for number in numbers(below: Self.limits.topics.limit - bench.ledger.topicCount) {
            bench.create("spare/\(number)")
        }
        expectRefusal("has \(Self.limits.topics.limit) topics") {
            bench.send(.createTopic(Command.CreateTopic(name: topic("extra"))), from: client)
        }
        for number in 0..<Self.headroom { _ = bench.ledger.destroyTopic(topic("spare/\(number)"), authorizedBy: nil) }
        bench.deliver()
        bench.runUntilIdle()
    }

    /// Sends requests that never get an answer. None are removed, because other users may exceed the loop's limit.
    private func fillPendingRequests() {
        let limits = Self.limits.requests
        var requester = client
        for number in numbers(below: limits.perLoop) {
            if number % limits.perConnection == 0 { requester = newcomer("requester") }
            bench.send(ask, from: requester)
        }
        expectRefusal(Refusal.requestFailed(.tooMany(limits.perConnection)).sentence) {
            bench.send(ask, from: requester)
        }
        expectRefusal(Refusal.requestFailed(.nodeBusy).sentence) { bench.send(ask, from: newcomer("requester")) }

        replicatedThrough = bench.ledger.sequence
        let (publisher, subscriber) = (newcomer(), newcomer())
        for number in numbers(below: Self.limits.connections.pendingRequests) {
            bench.send(.say("quiet", "1", .replicated), from: publisher)
            bench.deliver()
            bench.send(.follow("late/\(number)/+"), from: subscriber)
        }
        for waiting in [publisher, subscriber] {
            expectRefusal(Refusal.rateLimited.sentence) { bench.send(.follow("quiet"), from: waiting) }
        }
    }

    /// A number for each item that this crowd creates of a kind with this limit.
    private func numbers(below limit: Int) -> Range<Int> { 0..<(isFull ? limit : Self.few) }

    /// Sends a command, and gives the shard everything that it needs for the reply.
    private func complete(_ command: Command, from connection: ConnectionID) {
        bench.send(command, from: connection)
        bench.replicate()
        _ = bench.announced()
        bench.runUntilIdle()
    }

    /// Checks that nothing has been refused so far, and that a full crowd refuses one more item with these words.
    private func expectRefusal(_ words: String, of addOneMore: () -> Void) {
        let early: Refusal? = refusals.first
        #expect(early == nil, "refused before this limit was reached: \(words)")
        refusals = []
        guard isFull else { return }
        addOneMore()
        let sentence: String = refusals.first?.sentence ?? "not refused"
        #expect(sentence.contains(words))
        refusals = []
    }

    private var ask: Command { .request(Command.Ask(topic: topic("work"), payload: [49])) }

    /// Tells the loop about a responder or group member on another node.
    private func tell(
        _ kind: PresenceScope.Kind, _ name: String, _ session: String, _ what: PresenceEvent.What = .joined
    ) {
        var state = ByteWriter()
        for number: UInt64 in [0, 7, 1] { state.varint(number) }
        if kind == .groupMember {
            state.u8(0)
            state.varint(30_000)
            state.string("g")
        }
        let event = PresenceEvent(
            what, PresenceKey(kind, in: topic(name), connection: session),
            PresenceEntry(user: "", since: WallTime(milliseconds: 1), state: state.bytes), node: "far",
            id: NodeID(rawValue: 2), count: 1_000)
        bench.run { [bench] shard, effects in shard.presenceChanged([event], at: bench.now, into: &effects) }
    }

    /// Confirms the latest announcement.
    private func confirm() {
        guard let id = bench.interests.popLast()?.id else { return }
        bench.run { [bench] shard, effects in
            shard.interestConfirmed(id, at: bench.now, into: &effects)
        }
    }

    /// Creates another topic.
    private func newTopic() -> TopicName {
        nextIndex += 1
        bench.create("rooms/new\(nextIndex)")
        return topic("rooms/new\(nextIndex)")
    }

    /// Opens another connection.
    private func newcomer(_ user: String = "alice", role: String = "user") -> ConnectionID {
        nextIndex += 1
        return bench.open(nextIndex, Principal(user: user, roles: [role]))
    }

    private func count(_ command: Command, from connection: ConnectionID? = nil) -> Int? {
        bench.instructions { bench.send(command, from: connection ?? client, id: "q") }
    }

    /// Gives the shard one more input at full speed.
    func takeUncounted(_ input: WorkPerInputTests.Input, _ attempt: Int = 0) {
        bench.countsInstructions = false
        _ = take(input, attempt)
        bench.countsInstructions = true
    }

    /// Gives the shard one more input, and returns the number of instructions that it takes.
    func take(_ input: WorkPerInputTests.Input, _ attempt: Int) -> Int? {
        let room = "rooms/\(size - 1 - attempt)"
        switch input {
        case .subscribe: return count(.follow(room))
        case .unsubscribe:
            bench.send(.follow(room), from: client)
            return count(.unsubscribe([filter(room)]))
        case .subscribeToWildcard:
            return bench.instructions {
                bench.send(.follow(room + "/#"), from: client)
                confirm()
            }
        case .unsubscribeFromWildcard:
            bench.send(.follow(room + "/#"), from: client)
            confirm()
            return count(.unsubscribe([filter(room + "/#")]))
        case .subscribeFiltered: return count(.follow(room, conditions: [.event("e\(attempt)")]), from: filtering)
        case .joinTopic: return count(Role.member.subscription(to: room), from: regulars[.member])
        case .respond, .joinGroup:
            let role: Role = input == .respond ? .responder : .groupMember
            return bench.instructions {
                bench.send(role.subscription(to: room), from: regulars[role]!)
                confirm()
            }
        case .createGroup:
            return count(.follow(room, group: Command.GroupOptions(name: "new", acknowledges: true)), from: newcomer())
        case .consumer:
            bench.send(.consumer(.open(.init(name: "c", resumes: false, expiry: .zero, window: 1))), from: client)
            return count(.consumer(.subscribe([.init(.init(filter(room)), guarantee: .atLeastOnce)])))
        case .publish: return count(.say("hall"))
        case .publishFiltered: return count(.say("rooms/\(attempt)", "{\"n\":\(attempt)}"))
        case .createTopic: return count(.createTopic(Command.CreateTopic(name: topic("rooms/created\(attempt)"))))
        case .changeTopic:
            return count(.changeTopic(newTopic(), retention: nil, permission: PermissionMask(rawValue: 0)))
        case .destroyTopic: return count(.destroyTopic(newTopic()))
        case .listTopics: return count(.listTopics(Command.ListTopics(limit: 3, after: topic(room))))
        case .describeTopic: return count(.describeTopic(topic(room)))
        case .topicPermission: return count(.topicPermission(topic(room)))
        case .history: return count(.history(Command.History(topic: topic(room))))
        case .row: return count(.row(topic("rows"), key: "a"))
        case .query: return count(.query(Query(sql: "SELECT 1 FROM \"\(room)\"")))
        case .cancelQuery: return count(.cancelQuery(Array("q".utf8)))
        case .authenticate: return renewToken()
        case .listPresence: return count(.presence(topic(room)))
        case .setPresence:
            bench.send(.follow(room, presence: .member), from: client)
            return count(.setPresence(topic(room), state: [49]))
        case .typing:
            return bench.instructions {
                bench.send(.typing(topic(room), isTyping: true, state: []), from: client)
                tell(.typing, room, "far")
            }
        case .request: return count(ask)
        case .reply: return reply()
        case .acknowledge: return acknowledge()
        case .instruct:
            let instruction = UserInstruction(user: "nobody", dialect: "Live", payload: [])
            return count(.instruct(instruction), from: newcomer("root", role: AccessPolicy.admin))
        case .report: return count(.cluster)
        case .followFigures: return count(.followFigures)
        case .trace:
            return count(.trace(Command.Trace(TraceSubject(topic: filter("hall"), user: "alice"), follows: false)))
        case .ping: return count(.ping)
        case .connect: return bench.instructions { _ = newcomer() }
        case .disconnect:
            let newcomer = newcomer()
            bench.send(.follow("hall", room, presence: .observer), from: newcomer)
            bench.send(.followFigures, from: newcomer)
            return bench.instructions { bench.close(newcomer) }
        case .member: return bench.instructions { tell(.member, "hall", "x\(attempt)") }
        case .responder:
            return bench.instructions {
                tell(.responder, "work", "x\(attempt)")
                tell(.responder, "work", "x\(attempt)", .left)
            }
        case .groupMember:
            return bench.instructions {
                tell(.groupMember, "queue", "x\(attempt)")
                bench.publish("queue", "1")
                bench.deliver()
                tell(.groupMember, "queue", "x\(attempt)", .left)
            }
        case .congested:
            let newcomer = newcomer()
            bench.send(.follow("hall", conditions: [.event("x")]), from: newcomer)
            return bench.instructions {
                bench.congest(newcomer)
                bench.drain(newcomer)
            }
        case .replicated:
            replicatedThrough += 1
            return bench.instructions {
                bench.run { shard, effects in shard.replicated(through: replicatedThrough, into: &effects) }
            }
        case .time: return bench.instructions { bench.wait(.milliseconds(100)) }
        }
    }

    private func renewToken() -> Int? {
        bench.send(.authenticate(token: "t"), from: client)
        let reference = bench.verifications.removeLast().reference
        let expiry = WallTime(milliseconds: bench.now.wall.milliseconds + 3_600_000)
        let same = Principal(user: "alice", roles: ["user"], expiry: expiry)
        return bench.instructions {
            bench.run { [bench, client] shard, effects in
                shard.verified(client, reference, .success(same), at: bench.now, into: &effects)
            }
        }
    }

    /// Acknowledges a message in one of the groups of ``fillGroups()``.
    private func acknowledge() -> Int? {
        lastWork = nil
        bench.publish("desks/0", "1")
        bench.deliver()
        while bench.hasWorkLeft { bench.turn() }
        #expect(lastWork != nil)
        return count(.acknowledge(lastWork?.number ?? 0), from: lastWork?.worker)
    }

    private func reply() -> Int? {
        let responder = newcomer()
        bench.send(.follow("work", responds: true), from: responder)
        confirm()
        while bench.hasWorkLeft { bench.turn() }
        _ = bench.announced()
        bench.send(ask, from: client)
        return count(.reply(Command.RequestReply(replyTo: lastRequest, payload: [49], isLast: true)), from: responder)
    }
}
