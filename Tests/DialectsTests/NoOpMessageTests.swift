import Broker
import Dialects
import Model
import Testing

@Suite("Messages that give the broker no work")
struct NoOpMessageTests {
    private static func step(_ command: Command) -> DialectStep {
        .request(Request(reference: RequestReference(id: nil, method: "test"), command: command))
    }

    static let cases: [(steps: [DialectStep], endsTurn: Bool, isCharged: Bool)] = [
        ([], true, true), ([.send([])], true, true),
        // The broker charges requests itself.
        ([step(.ping)], true, false), ([step(.refuse(.rateLimited))], true, false),
        ([.send([]), step(.cluster)], false, false),
    ]

    @Test("end the connection's turn, and count once towards the rate limit", arguments: cases)
    func counts(steps: [DialectStep], endsTurn: Bool, isCharged: Bool) {
        var noOps = NoOpMessages()
        for _ in 0..<NoOpMessages.turnLimit {
            #expect(!noOps.isTurnOver)
            noOps.note(steps)
        }
        #expect(noOps.isTurnOver == endsTurn)
        let charges = [noOps.drainCharges(), noOps.drainCharges()]
        #expect(charges == [isCharged ? NoOpMessages.turnLimit : 0, 0])
    }

    @Test("include empty binary messages, but not the parts of a packet")
    func binary() {
        var noOps = NoOpMessages()
        for size in [0, 1, 100] { noOps.note([], forBinaryOf: size) }
        let charges = noOps.drainCharges()
        #expect(charges == 1)
    }
}
