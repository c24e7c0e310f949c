import Broker
import Model
import Testing

@Suite("A congested connection with very many feeds")
struct FeedSweepTests {
    private static let (topicCount, sessionCount) = (600, 30)
    private let bench = Bench()
    private let sessions: [ConnectionID]

    init() {
        for number in 0..<Self.topicCount { bench.create("t/\(number)") }
        let client = bench.open(0)
        sessions = (1...Self.sessionCount).map { [bench] in bench.branch(UInt32($0), of: client) }
        for session in sessions { bench.send(.follow("t/#"), from: session) }
        bench.runUntilIdle()
        for session in sessions { _ = bench.lines(session) }
    }

    /// The number of feeds that get live messages.
    private var liveCount: Int { bench.lists.values.reduce(0) { $0 + $1.count } }

    @Test("leaves and rejoins live delivery over several turns")
    func paced() {
        let all = Self.topicCount * Self.sessionCount
        for session in sessions { bench.congest(session) }
        #expect(liveCount > all / 2 && liveCount < all)
        bench.runUntilIdle()
        #expect(liveCount == 0)
        for session in sessions { bench.drain(session) }
        #expect(liveCount < all / 2)
        bench.runUntilIdle()
        #expect(liveCount == all)
    }

    @Test("gets at most one more live message of a topic, and the others after it has drained", arguments: 0...2)
    func busyTopic(turns: Int) {
        for session in sessions { bench.congest(session) }
        for number in 1...3 { bench.publish("t/599", "\(number)") }
        bench.deliver()
        let early = sessions.map { bench.lines($0) }
        #expect(early.first == [] && early.last == ["event t/599 A:1 1"] && early.allSatisfy { $0.count <= 1 })
        // Each change of state interrupts the work that the previous one began.
        for change in [bench.drain, bench.congest, bench.drain] {
            for _ in 0..<turns { bench.turn() }
            for session in sessions { change(session) }
        }
        bench.runUntilIdle()
        for (session, lines) in zip(sessions, early) {
            #expect(lines + bench.lines(session) == (1...3).map { "event t/599 A:\($0) \($0)" })
        }
        #expect(liveCount == Self.topicCount * Self.sessionCount)
    }

    @Test("replays the messages that it has missed over several turns", arguments: [4, 70])
    func replay(topicCount: Int) {
        let bench = Bench()
        let names = (0..<topicCount).map { "r/\($0)" }
        for name in names { bench.create(name) }
        let client = bench.open(0)
        let sessions = (1...30).map { bench.branch($0, of: client) }
        for session in sessions { bench.send(.follow("r/#"), from: session) }
        bench.runUntilIdle()
        for session in sessions { bench.congest(session) }
        bench.runUntilIdle()
        for session in sessions { _ = bench.lines(session) }
        let busy = names.prefix(4)
        for name in busy { for number in 1...200 { bench.publish(name, "\(number)") } }
        bench.deliver()
        for session in sessions { bench.drain(session) }
        let early = sessions.map { bench.lines($0) }
        #expect((1..<10_000).contains(early.joined().count))
        bench.runUntilIdle()
        let expected = busy.flatMap { name in (1...200).map { "event \(name) A:\($0) \($0)" } }
        for (session, lines) in zip(sessions, early) { #expect(lines + bench.lines(session) == expected) }
    }

    @Test("can close before all its feeds have left live delivery")
    func closes() {
        for session in sessions { bench.congest(session) }
        for session in sessions { bench.close(session) }
        bench.runUntilIdle()
        #expect(bench.lists.isEmpty && bench.shard.subscriptionCount == 0)
    }
}
