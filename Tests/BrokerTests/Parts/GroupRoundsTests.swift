import Broker
import Model
import Testing

@Suite("The rounds of queue groups")
struct GroupRoundsTests {
    private let settings = ShardSettings().groups

    @Test("run once, at the earliest scheduled time")
    func earliest() {
        var (rounds, turn) = (GroupRounds(settings: settings), Turn())
        for seconds in [2, 1, 3] { rounds.schedule(at: .after(.seconds(seconds)), &turn) }
        #expect(turn.nextDeadline == .after(.seconds(1)))
        let began = [0, 1, 3].map { (seconds: Int) in rounds.beginRound(at: .after(.seconds(seconds))) }
        #expect(began == [false, true, false])
    }

    @Test("continue with the groups that the last round did not reach")
    func leftOver() {
        var (rounds, turn) = (GroupRounds(settings: settings), Turn())
        rounds.deferDispatch(of: ["b", "a"].map(GroupKey.named))
        rounds.queueDeferred()
        #expect(rounds.nextDue() == .named("a"))
        rounds.deferDispatch(of: .named("a"))
        rounds.endRound(nextWorkAt: .distantFuture, &turn)
        #expect(turn.nextDeadline == .after(.milliseconds(1)))
        rounds.queueDeferred()
        #expect(rounds.nextDue() == .named("b"))
    }

    @Test("save the progress of the remaining groups after a delay, or at once on request")
    func saving() {
        var (rounds, turn) = (GroupRounds(settings: settings), Turn())
        for name in ["a", "b"] { rounds.markUnsaved(.named(name), &turn) }
        rounds.remove(.named("a"))
        #expect(!rounds.isSaveDue(at: .zero) && rounds.isSaveDue(at: .after(settings.recordDelay)))
        rounds.saveNow(&turn)
        #expect(rounds.isSaveDue(at: .zero))
        #expect(rounds.drainUnsaved() == [.named("b")])
        #expect(!rounds.isSaveDue(at: .after(settings.recordDelay)))
    }
}
