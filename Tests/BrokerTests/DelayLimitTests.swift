import Broker
import Model
import Testing

@Suite("A shard whose deliveries are seconds late")
struct DelayLimitTests {
    private let bench: Bench

    init() {
        var settings = ShardSettings()
        (settings.lag.delayLimit, settings.lag.steps) = (.seconds(5), 100_000)
        bench = Bench(settings: settings, receiversPerStep: 5_000)
        bench.run { [bench] in $0.startQueueGroups(at: bench.now, into: &$1) }
        for name in ["t", "other"] { bench.create(name) }
    }

    private func subscribe(_ indexes: Range<UInt32>, as user: String, to name: String = "t") {
        for index in indexes {
            bench.send(.follow(name), from: bench.open(index, Principal(user: user, roles: ["user"])))
        }
        bench.runUntilIdle()
    }

    /// Lets Bob publish large messages, each of which counts as ten.
    private func publish(_ count: Int, to name: String = "t") {
        let payload = String(repeating: "1", count: 9 << 12)
        for _ in 0..<count { bench.publish(name, payload) }
    }

    /// Delivers one step at once, and the rest of the backlog after a delay. The receivers ignore their messages.
    private func deliver(after delay: Duration) -> [String] {
        var (now, closed) = (bench.now, [String]())
        repeat {
            var effects: [ShardEffect] = []
            bench.shard.deliverStep(takingAtMost: 512, at: now, into: &effects)
            for case .evict(let connection, .delay) in effects { closed.append("\(connection.index)") }
            now = Now(monotonic: bench.now.monotonic + delay, wall: bench.now.wall)
        } while bench.shard.isBehind
        return closed
    }

    @Test("closes each connection of a user who floods them once, and none of other users")
    func ownBurst() {
        subscribe(0..<90, as: "bob")
        subscribe(90..<100, as: "ada")
        publish(500)
        #expect(deliver(after: .seconds(5)) == (0..<90).map { "\($0)" })
    }

    @Test("closes the wildcard subscribers of a changing topic only if they own it", arguments: ["alice", "bob"])
    func topicChanges(user: String) {
        subscribe(0..<100, as: user, to: "+")
        subscribe(100..<110, as: "ada", to: "+")
        for number in 0..<4_000 {
            let mask: PermissionMask = number.isMultiple(of: 2) ? .ownerOnly : .standard
            _ = bench.ledger.changeTopic(topic("t"), retention: nil, permission: mask)
        }
        let expected: [String] = user == "alice" ? (0..<100).map { "\($0)" } : []
        #expect(deliver(after: .seconds(5)) == expected)
    }

    @Test("closes the consumers of a user with many overlapping filters, whoever publishes", arguments: [3, 4])
    func overlappingFilters(count: Int) {
        for number in 0..<1_000 { bench.create("a/\(number)") }
        let filters = Array(["#", "+/+", "a/+", "a/#"].prefix(count))
        for index: UInt32 in 0..<100 {
            let client = bench.openConsumer(index, as: Principal(user: "eve", roles: ["user"]), name: "c\(index)")
            bench.consume(filters, from: client)
        }
        bench.consume(filters, from: bench.openConsumer(200, as: Principal(user: "ada", roles: ["user"])))
        bench.wait(.seconds(1))
        subscribe(100..<110, as: "ada", to: "a/0")
        for number in 0..<1_000 { bench.publish("a/\(number)", "1") }
        let expected: [String] = count == 4 ? (0..<100).map { "\($0)" } : []
        #expect(deliver(after: .seconds(5)) == expected)
    }

    @Test("closes a user who floods a topic, even if another user has more filters there")
    func ownBurstBesideOverlappingFilters() {
        for index: UInt32 in 200..<264 {
            let client = bench.openConsumer(index, as: Principal(user: "ada", roles: ["user"]), name: "c\(index)")
            bench.consume(["#", "+", "t", "t/#"], from: client)
        }
        bench.wait(.seconds(1))
        subscribe(0..<200, as: "bob")
        publish(500)
        #expect(deliver(after: .seconds(5)) == (0..<200).map { "\($0)" })
    }

    @Test("blames the filters that cause most of the work first, even if the publisher has most of the receivers")
    func overlappingFiltersBesidePublisher() {
        for number in 0..<1_000 { bench.create("a/\(number)") }
        for index: UInt32 in 0..<100 {
            let client = bench.openConsumer(index, as: Principal(user: "eve", roles: ["user"]), name: "c\(index)")
            bench.consume(["#", "+/+", "a/+", "a/#"], from: client)
        }
        bench.wait(.seconds(1))
        subscribe(100..<210, as: "bob", to: "a/+")
        for number in 0..<1_000 { bench.publish("a/\(number)", "1") }
        #expect(Array(deliver(after: .seconds(5)).prefix(100)) == (0..<100).map { "\($0)" })
    }

    @Test("does not let a publisher close another user's few connections with overlapping filters")
    func fewOverlappingFilters() {
        let client = bench.openConsumer(0, as: Principal(user: "ada", roles: ["user"]))
        bench.consume(["#", "+", "t", "t/#"], from: client)
        subscribe(1..<3, as: "eve")
        let payload = String(repeating: "1", count: 1 << 17)
        for _ in 0..<2_000 { bench.publish("t", payload) }
        #expect(deliver(after: .seconds(60)).isEmpty)
    }

    @Test("closes nothing before the limit")
    func shortDelay() {
        subscribe(0..<100, as: "bob")
        publish(500)
        #expect(deliver(after: .seconds(4)).isEmpty)
    }

    @Test("closes nothing if most receivers belong to another user than the publisher")
    func otherReceivers() {
        subscribe(0..<40, as: "bob")
        subscribe(40..<100, as: "eve")
        publish(500)
        #expect(deliver(after: .seconds(60)).isEmpty)
    }

    @Test("does not blame a user whose messages have waited behind the work of others")
    func behindOthers() {
        subscribe(0..<100, as: "bob")
        subscribe(100..<200, as: "eve", to: "other")
        publish(900, to: "other")
        publish(300)
        #expect(deliver(after: .seconds(60)).isEmpty)
    }
}
