import Broker
import JSON
import Model
import Testing

// The behavior of groups when nodes and members join and leave.

extension GroupTests {
    /// Creates a member on this node. The other nodes of the cluster have been running for a long time.
    func besides(_ peers: [Origin]) -> (Bench, Member) {
        let bench = bench()
        bench.create("work")
        bench.peersAre(peers)
        bench.wait(.seconds(10))
        let member = join(bench, 0, acknowledges: true)
        _ = bench.lines(member.client)
        return (bench, member)
    }

    @Test("refuse a member whose stream was replaced by a table while it waited", arguments: [false, true])
    func replacedByTable(acknowledges: Bool) {
        let bench = bench()
        bench.create("work")
        let client = bench.open(0)
        _ = bench.lines(client)
        bench.send(.follow("work", group: Command.GroupOptions(name: "g", acknowledges: acknowledges)), from: client)
        _ = bench.ledger.destroyTopic(topic("work"), authorizedBy: nil)
        bench.create("work", kind: .table)
        bench.replicate()
        _ = bench.announced()
        bench.runUntilIdle()
        #expect(bench.lines(client).map { $0.prefix(22) } == ["refused NOT_SUPPORTED:"])
    }

    @Test(
        "withdraw a member or responder that is not live yet when its topic is deleted or made private",
        arguments: [false, true], [false, true])
    func pendingAnnouncement(responds: Bool, isDeleted: Bool) {
        let bench = bench()
        bench.create("work")
        let client = bench.open(0, Principal(user: "bob", roles: ["user"]))
        let group: Command.GroupOptions? = responds ? nil : Command.GroupOptions(name: "g", acknowledges: false)
        bench.send(.follow("work", responds: responds, group: group), from: client)
        let kind = responds ? "responder" : "groupMember"
        #expect(bench.announced() == ["set \(kind) work s0"])
        if isDeleted {
            _ = bench.ledger.destroyTopic(topic("work"), authorizedBy: nil)
        } else {
            _ = bench.ledger.changeTopic(topic("work"), retention: nil, permission: .ownerOnly)
        }
        bench.deliver()
        #expect(bench.announced() == ["remove \(kind) work s0"])
    }

    @Test("remove a member when a concurrent creation turns its stream into a table")
    func mergedIntoTable() {
        let bench = bench()
        bench.create("work")
        let member = join(bench, 0)
        _ = bench.lines(member.client)
        bench.ledger.createEarlier(topic("work"), durability: .disk, kind: .table)
        bench.deliver()
        #expect(bench.lines(member.client).contains { $0.contains("NOT_SUPPORTED") })
    }

    @Test("give out what a node has left that is gone, and nothing of one that lives")
    func takeover() {
        let peer = TestLedger.origin(2)
        let (bench, member) = besides([peer])
        bench.ledger.publishRemotely(topic("work"), "theirs")
        bench.deliver()
        bench.wait(.seconds(60))
        #expect(given(bench, member).isEmpty)
        bench.peersAre([])
        bench.wait(.seconds(2))
        bench.runUntilIdle()
        #expect(given(bench, member) == ["work work B:1 theirs of g attempt 1"])
        // The peer returns as a new run, and dispatches its new messages itself.
        let again = Origin(node: peer.node, epoch: Epoch(rawValue: 9 << 16))
        bench.peersAre([again])
        bench.wait(.seconds(2))
        bench.runUntilIdle()
        #expect(given(bench, member).count <= 1)
    }

    @Test("give nothing again that another node has settled meanwhile")
    func settledElsewhere() throws {
        let bench = bench()
        bench.create("work")
        let member = join(bench, 0, acknowledges: true)
        bench.publish("work", "1")
        bench.publish("work", "2")
        bench.deliver()
        #expect(given(bench, member).suffix(2) == ["work work A:1 1 of g attempt 1", "work work A:2 2 of g attempt 1"])
        let record = try #require(records(bench).last)
        let before = try #require(JSONView(parsing: Array(record.utf8))["done"]?.string)
        let partition = Partition(origin: bench.ledger.origin, generation: 1)
        bench.publishRemotely(
            "$groups",
            record.split(separator: #""done":"\#(before)""#)
                .joined(separator: #""done":"\#(Cursor([partition: 1]).compactText)""#))
        bench.wait(.seconds(30))
        bench.runUntilIdle()
        #expect(given(bench, member) == ["work work A:2 2 of g attempt 2"])
    }

    @Test("give out what came while a node was back for a moment")
    func flapping() {
        let peer = TestLedger.origin(2)
        let (bench, member) = besides([peer])
        bench.peersAre([])
        bench.wait(.seconds(2))
        bench.peersAre([peer])
        bench.publishRemotely("work", "theirs")
        _ = bench.lines(member.client)
        bench.peersAre([])
        bench.wait(.seconds(3))
        bench.runUntilIdle()
        #expect(given(bench, member) == ["work work B:1 theirs of g attempt 1"])
    }

    @Test("give out what a dead node has left though another comes and goes, and nothing of that one's")
    func restless() {
        /// The messages that a member on this node receives. One other node is dead. The second one is alive, but
        /// disappears every other half second if `flapping` is true.
        func outcome(flapping: Bool, _ number: UInt64) -> [String] {
            let (dead, other) = (TestLedger.origin(2), TestLedger.origin(number))
            let (bench, member) = besides([dead, other])
            bench.publishRemotely("work", "left")
            bench.ledger.publishRemotely(topic("work"), "kept", from: number)
            bench.deliver()
            for half in 0..<20 {
                let peers = half % 2 == 0 && flapping ? [] : [other]
                bench.peersAre(peers)
                bench.wait(.milliseconds(500))
                bench.runUntilIdle()
            }
            return given(bench, member)
        }
        // A hash decides which of the two living nodes takes over. With these numbers, both cases occur.
        let numbers: ClosedRange<UInt64> = 3...12
        let calm = numbers.map { outcome(flapping: false, $0) }
        #expect(Set(calm) == [[], ["work work B:1 left of g attempt 1"]])
        #expect(numbers.map { outcome(flapping: true, $0) } == calm)
    }

    @Test("count a node as gone when it has been so for the delay, whatever another does")
    func goneAtLast() {
        let (first, other) = (TestLedger.origin(2), TestLedger.origin(3))
        let (bench, member) = besides([first, other])
        bench.publishRemotely("work", "theirs")
        // The first node comes and goes until the time limit is reached. The other node disappears shortly before that,
        // and does not return.
        for half in 0..<9 {
            bench.peersAre(half % 2 == 0 ? [other] : [first, other])
            bench.wait(.milliseconds(500))
        }
        bench.peersAre([])
        bench.wait(.milliseconds(600))
        bench.runUntilIdle()
        #expect(given(bench, member).isEmpty)
        bench.wait(.milliseconds(600))
        bench.runUntilIdle()
        #expect(given(bench, member) == ["work work B:1 theirs of g attempt 1"])
    }

    @Test("leave a member what it has when it joins again with another time to acknowledge")
    func anotherTime() {
        let bench = bench()
        bench.create("work")
        let member = join(bench, 0, acknowledges: true)
        bench.publish("work", "1")
        bench.deliver()
        #expect(given(bench, member) == ["work work A:1 1 of g attempt 1"])
        let wish = Command.GroupOptions(name: "g", acknowledges: true, timeout: .seconds(5))
        bench.send(.follow("work", group: wish), from: member.client)
        bench.replicate()
        #expect(bench.announced() == ["set groupMember work s0"])
        bench.runUntilIdle()
        #expect(given(bench, member).isEmpty && member.numbers.count == 1)
        // The new timeout applies to messages that are dispatched from now on.
        bench.wait(.seconds(6))
        #expect(given(bench, member).isEmpty)
        bench.publish("work", "2")
        bench.deliver()
        #expect(given(bench, member) == ["work work A:2 2 of g attempt 1"])
        bench.wait(.seconds(6))
        #expect(given(bench, member) == ["work work A:2 2 of g attempt 2"])
        for number in [member.numbers[0], member.numbers[2]] { bench.send(.acknowledge(number), from: member.client) }
        #expect(bench.lines(member.client) == ["acknowledged", "acknowledged"])
        bench.wait(.seconds(300))
        #expect(given(bench, member).isEmpty)
    }

    @Test("take from a member what it has when it goes over to another group of the topic")
    func anotherGroup() {
        let bench = bench()
        bench.create("work")
        let member = join(bench, 0, acknowledges: true)
        bench.publish("work", "1")
        bench.deliver()
        let other = join(bench, 1, acknowledges: true)
        _ = bench.lines(other.client)
        bench.send(.follow("work", group: Command.GroupOptions(name: "h", acknowledges: true)), from: member.client)
        bench.replicate()
        _ = bench.announced()
        bench.runUntilIdle()
        #expect(given(bench, other) == ["work work A:1 1 of g attempt 2"])
        _ = bench.lines(member.client)
        bench.send(.acknowledge(member.numbers[0]), from: member.client)
        #expect(bench.lines(member.client).map { $0.prefix(24) } == ["refused INVALID_MESSAGE:"])
    }

    @Test("let a member go on to whom it could not be said that its time was over")
    func lostTimeoutNotices() {
        let bench = bench {
            $0.requests.openPerConnection = 2
            $0.groups.attempts = 1_000
        }
        bench.losesPeerMessage = { if case .ackTimedOut = $0 { true } else { false } }
        bench.create("work")
        let member = join(bench, 0, acknowledges: true)
        for number in 1...2 { bench.publish("work", "\(number)") }
        bench.deliver()
        for attempt in 1...50 {
            // Earlier attempts neither block this one nor count as acknowledged.
            let shown = given(bench, member).sorted()
            #expect(shown == (1...2).map { "work work A:\($0) \($0) of g attempt \(attempt)" })
            bench.wait(.seconds(30))
        }
        let (late, last) = (member.numbers.dropLast(2), member.numbers.suffix(2))
        for number in late { bench.send(.acknowledge(number), from: member.client) }
        let told = bench.lines(member.client).filter { !$0.hasPrefix("work ") }
        #expect(told.count == late.count && told.allSatisfy { $0.hasPrefix("refused INVALID_MESSAGE:") })
        for number in last { bench.send(.acknowledge(number), from: member.client) }
        #expect(bench.lines(member.client) == ["acknowledged", "acknowledged"])
    }

    @Test("let many messages time out in portions, and in order")
    func timeoutsInPortions() {
        let bench = bench { $0.groups.window = 1_000 }
        bench.create("work")
        let member = join(bench, 0, acknowledges: true)
        for number in 1...600 { bench.publish("work", "\(number)") }
        bench.deliver()
        bench.runUntilIdle()
        #expect(given(bench, member).count == 600)

        // `wait` would run all portions.
        bench.now = Now(monotonic: bench.now.monotonic + .seconds(31), wall: bench.now.wall + .seconds(31))
        bench.run { $0.advance(to: bench.now, into: &$1) }
        var repeated = given(bench, member)
        #expect(repeated.count == 256)
        bench.runUntilIdle()
        repeated += given(bench, member)
        let expected: [String] = (1...600).map { "work work A:\($0) \($0) of g attempt 2" }
        #expect(repeated == expected)
    }
}

extension Bench {
    /// Tells the shard which runs of other nodes are alive.
    func peersAre(_ peers: [Origin], unreachable: [NodeID] = []) {
        run { $0.peersChanged(LivingPeers(runs: peers, unreachable: unreachable), at: now, into: &$1) }
    }
}
