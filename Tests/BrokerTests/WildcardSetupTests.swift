import Broker
import Model
import Testing

/// The shard sets up a wildcard subscription in many steps, and topics can change between any two of them.
@Suite("A wildcard subscription that is being set up")
struct WildcardSetupTests {
    /// The names of the topics that the search reaches first and last.
    private static let ends = ["t/a", "t/z"]

    /// A shard that handles four topics in each turn, and a client of `bob`. The topic `name` has two messages.
    private func makeBench(with name: String, mask: PermissionMask) -> (Bench, ConnectionID) {
        var settings = ShardSettings()
        settings.topics.perTurn = 4
        let bench = Bench(settings: settings)
        for number in 0..<12 { bench.create("t/m\(number)") }
        bench.create(name, mask: mask)
        for payload in ["1", "2"] { bench.publish(name, payload) }
        bench.deliver()
        return (bench, bench.open(0, Principal(user: "bob", roles: ["user"])))
    }

    private func payloads(in lines: [String]) -> [Substring] {
        lines.filter { $0.hasPrefix("event") }.compactMap { $0.split(separator: " ").last }
    }

    private func setMask(_ mask: PermissionMask, of name: String, _ bench: Bench) {
        _ = bench.ledger.changeTopic(topic(name), retention: nil, permission: mask)
        bench.deliver()
        bench.runUntilIdle()
    }

    /// Subscribes, and gives the topic `name` the standard mask after 0, 1, 2, … steps, each time on a new shard. The
    /// last change comes after the setup. Checks that the client always gets both messages once.
    private func expectBacklog(of name: String, since: Command.Since, oldMask: PermissionMask) {
        for stepCount in 0... {
            let (bench, client) = makeBench(with: name, mask: oldMask)
            bench.send(.follow("t/#", since: since), from: client)
            let isUnfinished = (0..<stepCount).allSatisfy { _ in bench.workOnce() }
            setMask(.standard, of: name, bench)
            #expect(payloads(in: bench.lines(client)) == ["1", "2"], "the mask changed after \(stepCount) steps")
            guard isUnfinished else { return }
        }
    }

    @Test("delivers the stored messages of a topic whose mask changes at any moment", arguments: ends)
    func changedMask(name: String) throws {
        // Both masks let guests read.
        let bits = PermissionMask.standard.rawValue ^ PermissionMask.Rights.refer.rawValue
        let mask = try #require(PermissionMask(rawValue: bits))
        expectBacklog(of: name, since: .start(.beginning), oldMask: mask)
    }

    @Test("resumes at the client's cursor in a topic that becomes readable at any moment", arguments: ends)
    func lateRight(name: String) {
        expectBacklog(of: name, since: .cursors([topic(name): Cursor()]), oldMask: .ownerOnly)
    }

    @Test("sends no more than the last messages of a topic that becomes readable at any moment", arguments: ends)
    func lateRightWithCount(name: String) {
        for stepCount in 0... {
            let (bench, client) = makeBench(with: name, mask: .ownerOnly)
            bench.send(.follow("t/#", since: .start(.last(1))), from: client)
            let isUnfinished = (0..<stepCount).allSatisfy { _ in bench.workOnce() }
            setMask(.standard, of: name, bench)
            bench.publish(name, "3")
            bench.deliver()
            let received: [Substring] = payloads(in: bench.lines(client))
            #expect(received == ["2", "3"] || received == ["3"], "the mask changed after \(stepCount) steps")
            guard isUnfinished else { return }
        }
    }

    @Test("starts at the first message of a topic that is created at any moment", arguments: ends)
    func lateTopic(name: String) {
        for stepCount in 0... {
            let (bench, client) = makeBench(with: "other", mask: .standard)
            bench.send(.follow("t/#", since: .start(.last(2))), from: client)
            let isUnfinished = (0..<stepCount).allSatisfy { _ in bench.workOnce() }
            bench.create(name)
            for payload in ["1", "2"] { bench.publish(name, payload) }
            bench.deliver()
            bench.runUntilIdle()
            #expect(payloads(in: bench.lines(client)) == ["1", "2"], "the topic was created after \(stepCount) steps")
            guard isUnfinished else { return }
        }
    }

    @Test("does not resume at the same cursor again when a right is revoked and given back")
    func usedCursor() {
        for stepCount in 0... {
            let (bench, client) = makeBench(with: "t/z", mask: .ownerOnly)
            bench.send(.follow("t/#", since: .cursors([topic("t/z"): Cursor()])), from: client)
            let isUnfinished = (0..<stepCount).allSatisfy { _ in bench.workOnce() }
            bench.send(.assume(Principal(user: "alice", roles: ["user"])), from: client)
            bench.runUntilIdle()
            bench.send(.assume(Principal(user: "bob", roles: ["user"])), from: client)
            bench.runUntilIdle()
            setMask(.standard, of: "t/z", bench)
            #expect(payloads(in: bench.lines(client)) == ["1", "2"], "the token changed after \(stepCount) steps")
            guard isUnfinished else { return }
        }
    }

    @Test("applies its conditions to a followed topic before it replies", arguments: ["t/#", "t/z"])
    func replacedConditions(oldFilter: String) {
        let (bench, client) = makeBench(with: "t/z", mask: .standard)
        bench.send(.follow(oldFilter, conditions: [.event("other")]), from: client)
        bench.runUntilIdle()
        _ = bench.lines(client)
        bench.send(.follow("t/#"), from: client)
        while !bench.lines(client).contains(where: { $0.hasPrefix("subscribed") }), bench.workOnce() {}
        bench.publish("t/z", "3")
        bench.deliver()
        bench.runUntilIdle()
        #expect(payloads(in: bench.lines(client)) == ["3"])
    }
}
