import Runtime
import Testing

@Suite("A handler guard")
struct HandlerGuardTests {
    @Test("drops the large body of a client that has left only if the node is short of memory")
    func disconnectedClient() {
        let limits: [Int?] = [nil, 1 << 40, 1]
        let answers = limits.map { HandlerGuard(limit: $0).allowsParsing(100_000, isConnected: false) }
        #expect(answers == [true, true, false])
    }
}
