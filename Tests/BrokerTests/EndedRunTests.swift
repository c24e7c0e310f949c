import Broker
import Model
import Testing

@Suite("A cursor on a node whose peers have restarted")
struct EndedRunTests {
    private let bench = Bench()
    /// The newest ended run of peer B. All messages of B are from an earlier run.
    private let last = Partition(
        origin: Origin(node: NodeID(rawValue: 2), epoch: Epoch(rawValue: 9 << 16)), generation: 1)

    init() {
        bench.create("t")
        bench.ledger.publishRemotely(topic("t"), "1")
        bench.deliver()
    }

    private func peersAgree(isComplete: Bool, through sequence: UInt64 = 0) {
        let runs = [last.origin.node: last.origin.epoch]
        let ended = EndedRuns(complete: isComplete ? runs : [:], reachableComplete: runs, through: sequence)
        bench.run { [now = bench.now] in $0.peersChanged(LivingPeers(runs: [], ended: ended), at: now, into: &$1) }
    }

    @Test("has one entry for all ended runs of a node, once every member holds the same of them")
    func summary() {
        for (index, isComplete) in [(0 as UInt32, false), (1, true)] {
            peersAgree(isComplete: isComplete)
            let client = bench.open(index)
            bench.send(.follow("t"), from: client)
            // Older clients still need the other entries.
            let cursor = isComplete ? "{B:1 B:9007199254740991}" : "{B:1}"
            #expect(bench.lines(client).last == "subscribed t \(cursor)")
        }
    }

    @Test("has no such entry while this loop has not delivered what the members agree on")
    func behind() {
        peersAgree(isComplete: true, through: 1_000)
        let client = bench.open(0)
        bench.send(.follow("t"), from: client)
        #expect(bench.lines(client).last == "subscribed t {B:1}")
    }

    @Test("has no such entry for a node of which the client has yet to get something")
    func unread() {
        peersAgree(isComplete: true)
        let client = bench.open(0)
        bench.send(.follow("t", since: .start(.beginning)), from: client)
        bench.runUntilIdle()
        #expect(bench.lines(client).suffix(2) == ["subscribed t {}", "event t B:1 1"])
    }

    @Test("stays short for a client that has dropped what one entry stands for")
    func reduced() {
        peersAgree(isComplete: true)
        for (index, isReduced) in [(0 as UInt32, false), (1, true)] {
            var cursor = Cursor([last: Cursor.completeOffset])
            if !isReduced { cursor = Cursor([last: Cursor.completeOffset, bench.partition(of: 2): 1]) }
            let client = bench.open(index)
            bench.send(.follow("t", since: .start(.cursor(cursor))), from: client)
            bench.runUntilIdle()
            let told = isReduced ? "{B:9007199254740991}" : "{B:1 B:9007199254740991}"
            #expect(bench.lines(client).last == "subscribed t \(told)")
        }
    }

    @Test("keeps back what comes late to a node that was away, and then joins the live stream")
    func late() {
        let client = bench.open(0)
        bench.send(.follow("t", since: .start(.cursor(Cursor([last: Cursor.completeOffset])))), from: client)
        bench.runUntilIdle()
        bench.ledger.publishRemotely(topic("t"), "2")
        bench.publish("t", "3")
        bench.deliver()
        #expect(bench.lines(client).suffix(2) == ["subscribed t {B:9007199254740991}", "event t A:1 3"])
        #expect(bench.lists.isEmpty, "what else comes late would be shown to everybody in the list")
        peersAgree(isComplete: false)
        bench.publish("t", "4")
        bench.publish("t", "5")
        bench.deliver()
        #expect(bench.lines(client).suffix(2) == ["event t A:2 4", "event t A:3 5"])
        #expect(bench.lists.values.map(\.count) == [1])
    }
}

extension Bench {
    fileprivate func partition(of number: UInt64) -> Partition {
        Partition(origin: TestLedger.origin(number), generation: 1)
    }
}
