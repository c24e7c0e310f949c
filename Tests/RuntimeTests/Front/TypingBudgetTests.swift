import Model
import Runtime
import Testing

@Suite("The budget for typing events")
struct TypingBudgetTests {
    private let room: TopicName

    init() throws { room = try TopicName("room") }

    private func event(
        _ what: PresenceEvent.What, _ session: String, kind: PresenceScope.Kind = .typing, state: [UInt8] = []
    ) -> PresenceEvent {
        let entry = PresenceEntry(user: "alice", since: WallTime(milliseconds: 1), state: state)
        return PresenceEvent(what, PresenceKey(kind, in: room, connection: session), entry, node: "a", count: 1)
    }

    @Test("admits a limited number of bytes from a flood, and a stop for each start")
    func flood() {
        let budget = TypingBudget(limit: 10_000)
        let state = [UInt8](repeating: 0, count: 1_000)
        let admitted = (0..<1_000).flatMap { number in
            budget.admit([event(.joined, "s\(number)", state: state), event(.left, "s\(number)", state: state)])
        }
        #expect((2...10).contains(admitted.count))
        #expect(admitted.filter { $0.what == .left }.count * 2 == admitted.count)
    }

    @Test("admits the stop of an indicator that clients have seen, even when it is full")
    func stop() {
        let budget = TypingBudget(limit: 1)
        let (start, stop) = (event(.joined, "seen"), event(.left, "seen"))
        #expect(budget.admit([start, event(.joined, "skipped"), stop, event(.left, "skipped")]) == [start, stop])
    }

    @Test("drops the rest of a skipped indicator, and admits the next one when there is room")
    func recovery() {
        let budget = TypingBudget(limit: 1)
        let first = event(.joined, "first")
        let (start, stop) = (event(.joined, "second"), event(.left, "second"))
        #expect(budget.admit([first, start]) == [first])
        budget.release(first)
        #expect(budget.admit([event(.updated, "second"), stop]).isEmpty)
        #expect(budget.admit([start, stop]) == [start, stop])
    }

    @Test("never drops other presence events")
    func otherKinds() {
        let budget = TypingBudget(limit: 0)
        let events = PresenceScope.Kind.allCases.map { event(.joined, "s", kind: $0) }
        #expect(budget.admit(events) == events.filter { $0.key.scope.kind != .typing })
    }
}
