import Broker
import Model
import Testing

@Suite("A user who keeps joining groups")
struct JoinRateTests {
    @Test("is slowed down on all connections, also as a responder or consumer, unlike other users")
    func churn() {
        let bench = Bench.withConsumers()
        bench.create("work")
        let ann = Principal(user: "ann", roles: ["user"])
        let (first, second, other) = (bench.open(0, ann), bench.open(1, ann), bench.open(2))
        func isAnnounced(_ command: Command, from connection: ConnectionID) -> Bool {
            bench.send(command, from: connection)
            bench.runUntilIdle()
            _ = bench.lines(connection)
            return !bench.announced(echoing: false).isEmpty
        }
        let consumer = bench.openConsumer(3, as: ann)
        var count = 0
        while count < 30_000 {
            let group = Command.GroupOptions(name: count.isMultiple(of: 2) ? "a" : "b")
            guard isAnnounced(.follow("work", group: group), from: first) else { break }
            count += 1
        }
        #expect((25_000..<25_100).contains(count), "the burst, and a few more while the clock advances")
        let respond = Command.follow("work", responds: true)
        let atOnce: [Bool] = [isAnnounced(respond, from: second), isAnnounced(respond, from: other)]
        #expect(atOnce == [false, true])
        let sharing = ConsumerSubscription(.init(filter("work"), group: "g"), guarantee: .atLeastOnce)
        let consume = Command.consumer(.subscribe([sharing]))
        #expect(!isAnnounced(consume, from: consumer))
        bench.replicateAll()
        bench.wait(.milliseconds(10))
        let later: [Bool] = [isAnnounced(respond, from: second), isAnnounced(consume, from: consumer)]
        #expect(later == [true, true])
    }

    @Test("is also slowed down if it joins the presence of topics, and leaves by disconnecting")
    func presenceChurn() {
        let bench = Bench()
        let names: [String] = (0..<1_000).map { "room\($0)" }
        for name in names { bench.create(name) }
        let join = Command.subscribe(Command.Subscribe(filters: names.map(filter), presence: .member))
        func countJoins(as user: String) -> Int {
            let client = bench.open(0, Principal(user: user, roles: ["user"]))
            bench.send(join, from: client)
            bench.runUntilIdle()
            bench.run { $0.closed(client, into: &$1) }
            bench.runUntilIdle()
            _ = bench.announced(echoing: false)
            return bench.lines(client).count { $0.hasPrefix("subscribed") }
        }
        let count = (0..<30).reduce(0) { sum, _ in sum + countJoins(as: "ann") }
        #expect((25_000..<27_000).contains(count), "the burst, and a few more while the clock advances")
        #expect(countJoins(as: "bob") == 1_000)
    }

    @Test("slows down only the same address if it is anonymous")
    func anonymous() {
        let bench = Bench()
        bench.create("work")
        let clients: [ConnectionID] = (0..<3).map { ConnectionID(index: $0, generation: 1) }
        let principal = Principal(user: "", roles: ["user"])
        for (client, address): (ConnectionID, AddressKey) in zip(clients, [1, 1, 2]) {
            let session = "s\(client.index)"
            bench.run {
                $0.open(client, session: session, principal: principal, from: address, at: bench.now, into: &$1)
            }
        }
        func isRefused(_ client: ConnectionID) -> Bool {
            bench.send(.follow("work", responds: true), from: client)
            bench.runUntilIdle()
            return bench.lines(client).contains { $0.contains("RATE_LIMIT_EXCEEDED") }
        }
        for _ in 0..<26_000 { _ = isRefused(clients[0]) }
        let refusals: [Bool] = clients.map(isRefused)
        #expect(refusals == [true, true, false])
    }

    @Test("loses its consumer if it keeps changing its rights, which announces all its groups again")
    func changingRights() {
        let bench = Bench.withConsumers()
        for number in 0..<50 { bench.create("work/\(number)") }
        let tokens: [Principal] = [[], ["staff"]].map { Principal(user: "ann", groups: $0, roles: ["user"]) }
        let client = bench.openConsumer(0, as: tokens[0])
        let groups: [ConsumerSubscription] = (0..<50).map {
            ConsumerSubscription(.init(filter("work/\($0)"), group: "g"), guarantee: .atLeastOnce)
        }
        bench.send(.consumer(.subscribe(groups)), from: client)
        #expect(bench.announced(echoing: false).count == 50)
        var count = 0
        while count < 1_000, !bench.lines(client).contains("taken over") {
            count += 1
            bench.send(.authenticate(token: "next"), from: client)
            let (connection, reference, _) = bench.verifications.removeFirst()
            bench.run { $0.verified(connection, reference, .success(tokens[count % 2]), at: bench.now, into: &$1) }
        }
        #expect((500...505).contains(count), "a burst of 25,000 joins, and three changes above it")
    }
}
