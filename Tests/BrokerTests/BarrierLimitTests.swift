import Broker
import Model
import Testing

@Suite("The lists that the barriers keep")
struct BarrierLimitTests {
    private let start = MonotonicTime.zero

    private func table(_ number: Int) -> TopicGeneration {
        TopicGeneration(name: topic("rows"), generation: UInt32(number))
    }

    private func run(_ number: Int) -> Origin {
        Origin(node: NodeID(rawValue: 2), epoch: Epoch(rawValue: UInt64(number)))
    }

    @Test("forget the confirmed tables at their limit, except the newest")
    func confirmedTables() {
        var tables = AnnouncedTables()
        for number in 1...AnnouncedTables.limit { tables.confirm(table(number)) }
        #expect(tables.isConfirmed(table(1)))
        tables.confirm(table(0))
        #expect(!tables.isConfirmed(table(1)) && tables.isConfirmed(table(0)))
    }

    @Test("count how long a table is missing from its first announcement, until the limit is exceeded")
    func missingTables() {
        var tables = AnnouncedTables()
        let later = start + .seconds(3)
        for number in 1...AnnouncedTables.limit { tables.markMissing(table(number), at: start) }
        tables.markMissing(table(1), at: later)
        #expect(tables.missingTime(of: table(1), at: later) == .seconds(3))
        tables.markMissing(table(0), at: start)
        #expect(tables.missingTime(of: table(1), at: later) == .zero)
        #expect(tables.missingTime(of: table(0), at: later) == .seconds(3))
    }

    @Test("keep only the latest runs of a peer that keeps restarting, and only for 10 minutes")
    func endedRuns() {
        var runs = RecentRuns()
        for number in 1...100 { runs.update(live: [run(number)], at: start) }
        let ended: [Origin] = (100 - RecentRuns.endedLimit..<100).map(run)
        #expect(runs.all(at: start + RecentRuns.memory) == [run(100)] + ended)
        #expect(runs.all(at: start + RecentRuns.memory + .milliseconds(1)) == [run(100)])
    }

    @Test("list a run once if it comes back")
    func returningRun() {
        var runs = RecentRuns()
        let lists: [Set<Origin>] = [[run(1)], [run(1)], [], [run(1)]]
        let hasNewRun: [Bool] = lists.map { runs.update(live: $0, at: start) }
        #expect(hasNewRun == [true, false, false, true])
        #expect(runs.all(at: start) == [run(1)])
    }
}
