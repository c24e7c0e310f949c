import Broker
import Model
import Testing

@Suite("The work on many topics")
struct TopicWorkTests {
    private let work = TopicWork(topicsPerTurn: 10)

    /// Runs all jobs that can run. Returns the id of each job's subscription, or 0 for an access check.
    private func runJobs() -> [UInt64] {
        var ids: [UInt64] = []
        while let (connection, job) = work.next() {
            if case .activate(let id) = job { ids.append(id) } else { ids.append(0) }
            work.end(for: connection, rest: nil)
        }
        return ids
    }

    @Test("serves the sessions round-robin, and the jobs of each in order")
    func order() {
        for id: UInt64 in [11, 12, 13] { work.append(.activate(id), of: .number(1)) }
        work.append(.activate(21), of: .number(2))
        let ids = runJobs()
        #expect(ids == [11, 21, 12, 13] && !work.isBusy(with: .number(1)))
    }

    @Test("skips a suspended session until it has drained, and a closed one for good")
    func suspension() {
        work.suspend(.activate(11), of: .number(1))
        work.append(.activate(21), of: .number(2))
        work.forget(.number(2))
        let before = runJobs()
        work.drained(.number(1))
        let after = runJobs()
        #expect(before.isEmpty && after == [11])
    }

    @Test("checks a session's access before its other jobs, and does not accumulate checks")
    func accessChecks() {
        work.suspend(.activate(11), of: .number(1))
        for _ in 0..<3 { work.appendAccessCheck(of: .number(1)) }
        let ids = runJobs()
        #expect(ids == [0, 11, 0])
    }

    @Test("asks once for another round when its budget is used up")
    func budget() {
        var answers = [work.needsTurn()]
        work.spend(10)
        answers += [work.needsTurn(), work.needsTurn()]
        work.resetBudget()
        #expect(answers == [false, true, false] && !work.isExhausted)
    }
}

@Suite("A paced queue")
struct PacedQueueTests {
    @Test("admits a burst at once, and releases the rest later, in order and without duplicates")
    func pacing() {
        var (queue, turn) = (PacedQueue<Int>(.departures, loops: 1), Turn())
        let waiting = (0..<2_003).filter { !queue.admit($0, &turn) }
        #expect(waiting == [2_000, 2_001, 2_002] && turn.nextDeadline == .after(.milliseconds(25)))
        var later = Turn(after: .milliseconds(25))
        let admitted = [2_000, 7].filter { queue.admit($0, &later) }
        queue.remove(2_001)
        let released = (0..<4).map { _ in queue.next(&later) }
        #expect(admitted.isEmpty && released == [2_000, 2_002, 7, nil])
    }
}
