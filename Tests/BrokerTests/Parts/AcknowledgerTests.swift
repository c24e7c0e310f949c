import Broker
import Model
import Testing

@Suite("The acknowledger") struct AcknowledgerTests {
    private let context = ShardContext(access: .standard, ledger: TestLedger())
    private let acknowledger: Acknowledger
    private var turn = Turn(after: .zero)

    init() { acknowledger = Acknowledger(context: context) }

    /// Opens a session whose reply waits for the record with the local sequence number `sequence`.
    @discardableResult private mutating func wait(_ index: UInt32, for level: Acknowledgement, of sequence: UInt64)
        -> SessionIndex
    {
        let session = context.open(index, user: "alice")
        context.sessions[session].deferReply()
        acknowledger.awaitDurability(level, sequence, .reply(.pong), .number(index), .named("a"), &turn)
        return session
    }

    @Test("replies when a write has reached the level that its client asked for") mutating func levels() {
        wait(1, for: .stored, of: 5)
        wait(2, for: .replicated, of: 5)
        acknowledger.stored(through: 4, &turn)
        #expect(turn.words == [])
        acknowledger.stored(through: 5, &turn)
        #expect(turn.words == ["1 pong"])
        acknowledger.replicated(through: 5, &turn)
        #expect(turn.words == ["1 pong", "2 pong"])
    }

    @Test("sends nothing to a session that has closed") mutating func closedSession() {
        let session = wait(1, for: .stored, of: 5)
        context.sessions.remove(session, &turn)
        acknowledger.stored(through: 5, &turn)
        #expect(turn.words == [])
    }
}
