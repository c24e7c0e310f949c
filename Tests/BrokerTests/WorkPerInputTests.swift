import Broker
import Model
import Testing

/// The work for one input must not grow with the amount of data that clients have created on a loop.
///
/// Each input is given to a shard with little data and to one with thousands of items of each kind. The test compares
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
        case instruct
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
    private static let isOptimized: Bool = {
        #if DEBUG
            false
        #else
            true
        #endif
    }()

    /// Counting takes minutes, so the inputs are split into this many test cases, which run in parallel.
    static let shares = 3

    @Test(
        "is the same in a crowd as on a loop where hardly anybody is",
        .enabled(if: isOptimized, "instructions are counted in release builds"), arguments: 0..<shares)
    func constant(share: Int) {
        var suspects = Input.allCases.enumerated().filter { $0.offset % Self.shares == share }.map(\.element)
        var growths: [Input: Int] = [:]
        // A key can be unlucky, and collide with many others in a dictionary. A new crowd has other collisions, because
        // Swift seeds each dictionary with its address. The old crowds stay alive, so that no address is used twice.
        var crowds: [Crowd] = []
        while !suspects.isEmpty, crowds.count < 3 {
            let many = Crowd(size: Crowd.full)
            crowds.append(many)
            guard let measured = measure(suspects, in: many) else {
                return print("instructions are not counted: the system lets no process trace another")
            }
            growths = measured.filter { $0.value > Self.allowedGrowth }
            suspects = Array(growths.keys)
        }
        #expect(growths.isEmpty, "these inputs take more instructions among \(Crowd.full): \(growths)")
    }

    /// Inserting into an array moves the elements behind it, which takes two instructions for each. A scan of all
    /// elements takes more.
    private static let allowedGrowth = 8 * Crowd.full

    /// At most how many more instructions each input takes in `many` than in a small crowd; nil if counting fails.
    private func measure(_ inputs: [Input], in many: Crowd) -> [Input: Int]? {
        let (few, rehearsal) = (Crowd(size: 20), Crowd(size: 20))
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
        return growths
    }
}

/// A shard with many items of each kind that clients can create.
private final class Crowd {
    /// Enough items to make a scan visible, and few enough to create them within seconds.
    static let full = 2_000

    let bench: Bench
    let size: Int
    /// A client with almost as many subscriptions as are allowed.
    let client: ConnectionID
    /// A client that waits for as many replies.
    let waiting: ConnectionID
    /// The number by which the last responder answers its request.
    private var lastRequest: UInt64 = 0
    private var nextIndex: UInt32 = 100_000

    init(size: Int) {
        self.size = size
        var settings = ShardSettings()
        settings.presence.perLoop = .max
        settings.presence.perConnection = .max
        settings.requests.perConnection = .max
        settings.connections.pendingRequests = .max
        bench = Bench(settings: settings)
        bench.keepsNotices = false
        client = bench.open(0)
        waiting = bench.open(1)
        bench.run { [bench] shard, effects in shard.startQueueGroups(at: bench.now, into: &effects) }
        for name in ["hall", "work", "queue"] { bench.create(name) }
        bench.create("rows", kind: .table)
        for number in 0..<size { bench.create("rooms/\(number)") }
        for number in 0..<size { enter(UInt32(number)) }
        for number in 0..<size * 9 / 10 { fill(number) }
        _ = bench.announced(echoing: false)
        bench.onNotice = { [unowned self] _, notice in
            if case .request(let request) = notice { lastRequest = request.replyTo }
        }
    }

    /// Opens a connection with subscriptions of its own and some that all connections share. Also adds a responder and
    /// group members on another node.
    private func enter(_ number: UInt32) {
        let member = bench.open(10 + number)
        bench.send(.follow("hall", presence: .observer), from: member)
        bench.send(.follow("rooms/\(number)", conditions: [.event("e\(number)")], presence: .typing), from: member)
        bench.send(.follow("lobbies/\(number)/+", presence: .typing), from: member)
        confirm()
        bench.send(.followFigures, from: member)
        tell(.responder, "work", "far\(number)")
        tell(.groupMember, "queue", "far\(number)")
        tell(.groupMember, "rooms/\(number)", "far\(number)")
    }

    private func fill(_ number: Int) {
        let wanted = Command.Condition.field("n", equals: Array("\(number)".utf8))
        bench.send(.follow("rooms/\(number)", conditions: [wanted]), from: client)
        bench.send(ask, from: waiting)
        bench.send(.say("hall", "1", .replicated), from: waiting)
        bench.send(.follow("late/\(number)/+"), from: waiting)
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
    private func newcomer() -> ConnectionID {
        nextIndex += 1
        return bench.open(nextIndex)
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
        case .acknowledge: return count(.acknowledge(UInt64(attempt)))
        case .instruct: return count(.instruct(UserInstruction(user: "nobody", dialect: "Live", payload: [])))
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
            return bench.instructions { bench.run { shard, effects in shard.replicated(through: 1, into: &effects) } }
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

    private func reply() -> Int? {
        let responder = newcomer()
        bench.send(.follow("work", responds: true), from: responder)
        confirm()
        _ = bench.announced()
        bench.send(ask, from: client)
        return count(.reply(Command.RequestReply(replyTo: lastRequest, payload: [49], isLast: true)), from: responder)
    }
}
