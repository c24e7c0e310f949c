import Runtime
import Testing

@Suite("A round of HTTP handlers")
struct HandlerRoundsTests {
    private typealias Rounds = HandlerRounds<Int>

    /// Runs 20 waiting handlers on one simulated thread, and returns those that started in each round.
    private func startedHandlers(cost: (Int) -> Duration) -> [[Int]] {
        var rounds = Rounds()
        for handler in 0..<20 { rounds.append(handler, from: nil) }
        var now = ContinuousClock.now
        var started: [[Int]] = []
        while rounds.hasWaitingHandlers, started.count < 100 {
            var round: [Int] = []
            let handlers = rounds.beginRound()
            now += .seconds(1)  // The pool's other tasks run first.
            for handler in handlers {
                if rounds.useTurn(at: now) {
                    round.append(handler)
                    now += cost(handler)
                } else {
                    rounds.appendLate(handler)
                }
            }
            started.append(round)
        }
        return started
    }

    @Test("starts eight cheap handlers, however long the first one waited for a thread")
    func cheapHandlers() {
        let expected: [[Int]] = [Array(0..<8), Array(8..<16), Array(16..<20)]
        #expect(startedHandlers(cost: { _ in .microseconds(50) }) == expected)
    }

    @Test("ends after a costly handler, and the others keep their places")
    func costlyHandlers() {
        let started = startedHandlers { $0 == 2 || $0 == 3 ? Rounds.roundDuration : .zero }
        let expected: [[Int]] = [[0, 1, 2], [3], Array(4..<12), Array(12..<20)]
        #expect(started == expected)
    }

    @Test("does not let a new handler overtake a late one")
    func lateHandler() {
        var rounds = Rounds()
        rounds.appendLate(1)
        let handlers = rounds.beginRound()
        let overtakes = rounds.useFreeTurn(at: .now)
        #expect(handlers == [1] && !overtakes)
    }

    @Test("gives away its unused turns only until its time is up")
    func freeTurns() {
        var rounds = Rounds()
        let start = ContinuousClock.now
        let answers: [Bool] = [start, start, start + Rounds.roundDuration].map { rounds.useFreeTurn(at: $0) }
        #expect(answers == [true, true, false])
    }
}
