import Broker
import Model
import Testing

@Suite("A shard whose peer is short of memory")
struct PeerShortageTests {
    private let bench: Bench
    private let eve: ConnectionID

    init() {
        var settings = ShardSettings()
        settings.announcementAllowance = 5
        bench = Bench(settings: settings)
        bench.run { [bench] in $0.startQueueGroups(at: bench.now, into: &$1) }
        for number in 0..<30 { bench.create("disk/\(number)") }
        eve = bench.open(0, Principal(user: "eve", roles: ["user"]))
        for number in 0..<30 { bench.send(.follow("old/\(number)/#"), from: eve) }
        bench.runUntilIdle()
        bench.ledger.peerShortage = 1
    }

    /// Sends 30 commands, and returns how many of them were not refused because of the shortage.
    private func acceptedCount(from client: ConnectionID, _ command: (Int) -> Command) -> Int {
        _ = bench.lines(client)
        for number in 0..<30 {
            bench.send(command(number), from: client)
            bench.runUntilIdle()
            bench.run { $0.replicated(through: bench.ledger.sequence, into: &$1) }
            bench.runUntilIdle()
        }
        return 30 - bench.lines(client).count { $0.contains("another node is short of memory") }
    }

    @Test("limits the subscriptions that the peer must remember", arguments: ["wildcard", "member", "responder"])
    func limitsAnnouncements(kind: String) {
        let count = acceptedCount(from: eve) { number in
            kind == "wildcard"
                ? .follow("new/\(number)/#")
                : .follow("disk/\(number)", presence: kind == "member" ? .member : .none, responds: kind == "responder")
        }
        #expect(count == 5)
        #expect(acceptedCount(from: eve) { .follow("disk/\($0)") } == 30)
    }

    @Test("refuses what a suspended user would make the peer keep, but not plain subscriptions")
    func suspension() {
        bench.send(.follow("disk/0", presence: .member), from: eve)
        bench.runUntilIdle()
        bench.ledger.isSuspending = true
        let room = topic("disk/0")
        let commands: [Command] = [
            .setPresence(room, state: [49]), .typing(room, isTyping: true, state: []),
            .request(Command.Ask(topic: room, payload: [UInt8](repeating: 49, count: 20_000))), .follow("new/#"),
            .follow("disk/1"), .typing(room, isTyping: false, state: []),
            .request(Command.Ask(topic: room, payload: [49])),
        ]
        let refusals = commands.map { (command: Command) -> Bool in
            _ = bench.lines(eve)
            bench.send(command, from: eve)
            bench.runUntilIdle()
            return bench.lines(eve).contains { $0.contains("node is short of memory") }
        }
        #expect(refusals == [true, true, true, true, false, false, false])
    }

    @Test(
        "limits the states that change their size, unless they become short",
        arguments: [(0, 64, 30), (0, 1_000, 5), (1_000, 900, 5), (200, 100, 5), (1_000, 999, 30), (1_000, 10, 30)])
    func limitsStates(oldSize: Int, size: Int, expected: Int) {
        func setStates(of size: Int) -> Int {
            let state = [UInt8](repeating: UInt8(ascii: "1"), count: size)
            return acceptedCount(from: eve) { .setPresence(topic("disk/\($0)"), state: state) }
        }
        bench.ledger.peerShortage = nil
        _ = acceptedCount(from: eve) { .follow("disk/\($0)", presence: .member) }
        if oldSize > 0 { _ = setStates(of: oldSize) }
        bench.wait(.seconds(10))
        bench.ledger.peerShortage = 2
        #expect(setStates(of: size) == expected)
    }

    @Test("limits new typing indicators, but leaves the room for subscriptions")
    func limitsTyping() {
        let started = acceptedCount(from: eve) { .typing(topic("disk/\($0)"), isTyping: true, state: []) }
        let renewed = acceptedCount(from: eve) { .typing(topic("disk/\($0 % 5)"), isTyping: true, state: []) }
        #expect([started, renewed, acceptedCount(from: eve) { .follow("new/\($0)/#") }] == [5, 30, 5])
    }

    @Test("limits the wildcards of a consumer")
    func limitsConsumers() {
        let options = ConsumerOptions(name: "c", resumes: true, expiry: .seconds(60), window: 1)
        bench.send(.consumer(.open(options)), from: eve)
        _ = acceptedCount(from: eve) { _ in .ping }
        let count = acceptedCount(from: eve) { number in
            .consumer(.subscribe([ConsumerSubscription(.init(filter("new/\(number)/#")), guarantee: .atLeastOnce)]))
        }
        #expect(count == 5)
    }

    @Test("leaves room for other users, but not without limit")
    func otherUsers() {
        let counts = (1...5).map { user in
            let client = bench.open(UInt32(user), Principal(user: "user\(user)", roles: ["user"]))
            return acceptedCount(from: client) { .follow("new/\(user)/\($0)/#") }
        }
        #expect(counts == [5, 5, 5, 5, 0])
    }

    @Test("does not show a user whether somebody else has the same filter", arguments: [false, true])
    func hidesOtherSubscribers(isShared: Bool) {
        let other = bench.open(1, Principal(user: "ada", roles: ["user"]))
        if isShared { bench.send(.follow("old/0/#"), from: other) }
        #expect(acceptedCount(from: eve) { .follow("a/\($0)/#") } == 5)
        bench.send(.unsubscribe([filter("old/0/#")]), from: eve)
        #expect(acceptedCount(from: eve) { .follow("b/\($0)/#") } == 0)
    }

    @Test("admits further users when subscriptions end")
    func countsNetGrowth() {
        for user in 1...10 {
            let client = bench.open(UInt32(user), Principal(user: "user\(user)", roles: ["user"]))
            #expect(acceptedCount(from: client) { .follow("new/\(user)/\($0)/#") } == 5)
            bench.close(client)
            bench.runUntilIdle()
        }
    }

    @Test("renews the allowances in the next shortage")
    func renewal() {
        var counts = [acceptedCount(from: eve) { .follow("a/\($0)/#") }]
        bench.ledger.peerShortage = nil
        counts.append(acceptedCount(from: eve) { .follow("b/\($0)/#") })
        bench.ledger.peerShortage = 2
        counts.append(acceptedCount(from: eve) { .follow("c/\($0)/#") })
        #expect(counts == [5, 30, 5])
    }
}
