import Broker
import Model
import Testing

@Suite("A census of many subscribed topics")
struct CensusTests {
    private let bench = Bench(
        access: AccessPolicy(roles: ["user": [Grant([.read, .monitor], on: [.everything])]]))
    private let client: ConnectionID

    init() { client = bench.open(0) }

    /// Creates `count` topics below `prefix`, and subscribes to them.
    @discardableResult
    private func subscribe(to count: Int, below prefix: String) -> [TopicName] {
        let names = (0..<count).map { "\(prefix)/\($0)" }
        for name in names { bench.create(name) }
        bench.send(.follow("\(prefix)/+"), from: client)
        bench.runUntilIdle()
        _ = bench.lines(client)
        return names.map(topic)
    }

    @Test("sends one report per turn, and counts each lasting subscription once")
    func portions() throws {
        subscribe(to: 300, below: "leaving")
        let staying = subscribe(to: 2_200, below: "staying")
        var reports = 0
        var nodes: [NodeCensus] = []
        bench.losesPeerMessage = { message in
            if case .counted = message { reports += 1 }
            return false
        }
        bench.onReply = { _, _, reply in
            if case .census(let result) = reply { nodes = result }
        }

        bench.send(.census, from: client)
        #expect(reports <= 1)
        bench.turn()
        bench.send(.unsubscribe([filter("leaving/+")]), from: client)
        for number in 0..<50 { bench.create("staying/new\(number)") }
        repeat {
            reports = 0
            _ = bench.workOnce()
            #expect(reports <= 1)
        } while bench.hasWorkLeft

        let node = try #require(nodes.first)
        #expect(staying.count { node.subscribers[$0] != 1 } == 0)
        #expect(node.clients == 1 && node.users == 1)
    }

    @Test("counts the clients without visiting them")
    func clients() {
        // A single count can include work of the allocator, so take the least of three.
        func cost() -> Int? {
            (0..<3).compactMap { _ in bench.instructions { bench.send(.census, from: client) } }.min()
        }
        let few = cost()
        let others = (1...200).map { bench.open($0) }
        _ = bench.branch(201, of: client)
        for other in others.prefix(50) { bench.close(other) }
        var count: UInt64?
        bench.onReply = { _, _, reply in
            if case .census(let nodes) = reply { count = nodes.first?.clients }
        }
        let many = cost()
        #expect(count == 151 && bench.shard.sessionCount == 152)
        if let few, let many { #expect(many - few < 2_000) }
    }

    @Test("answers at once if few of the topics have subscribers")
    func fewSubscribed() {
        for number in 0..<1_100 { bench.create("unused/\(number)") }
        subscribe(to: 3, below: "a")
        bench.send(.census, from: client)
        #expect(bench.lines(client) == ["census [1]"])
    }

    @Test("waits for a busy loop that keeps reporting")
    func busyLoop() {
        subscribe(to: 2_100, below: "a")
        bench.send(.census, from: client)
        for _ in 0..<3 { bench.wait(.seconds(2)) }
        #expect(bench.lines(client) == ["census [1]"])
    }

    @Test("runs at most 256 walks, and drops those that nobody waits for", arguments: [false, true])
    func limit(isLate: Bool) throws {
        subscribe(to: 1_001, below: "a")
        var request: PeerMessage?
        var reports = 0
        bench.losesPeerMessage = { message in
            if case .census = message { request = message }
            if case .counted = message { reports += 1 }
            return true
        }
        bench.send(.census, from: client)
        let message = try #require(request)
        for _ in 0..<260 { bench.run { $0.route(message, at: bench.now, into: &$1) } }
        if isLate { bench.wait(.seconds(31)) }
        bench.runUntilIdle()
        #expect(reports == (isLate ? 0 : 2 * 256))
    }
}
