import Broker
import Runtime
import Testing

@Suite("The inbox for query results")
struct QueryInboxTests {
    private func add(_ number: UInt64, bytes: Int = 0, to inbox: inout QueryInbox) {
        inbox.append(.failure(.rateLimited), of: QueryID(rawValue: number), rowBytes: bytes)
    }

    private func drain(_ inbox: inout QueryInbox) -> [UInt64] {
        var numbers: [UInt64] = []
        while let (id, _) = inbox.next() { numbers.append(id.rawValue) }
        return numbers
    }

    @Test("holds results during a pause, and then returns them in order")
    func pause() {
        var inbox = QueryInbox()
        add(1, to: &inbox)
        let starts = [inbox.startPause(), inbox.startPause()]
        add(2, to: &inbox)
        let during = drain(&inbox)
        inbox.endPause()
        let after = drain(&inbox)
        #expect(starts == [true, false])
        #expect(during.isEmpty)
        #expect(after == [1, 2])
    }

    @Test("returns its oldest results during a pause if it is full")
    func full() {
        var inbox = QueryInbox(byteLimit: 8 << 20)
        _ = inbox.startPause()
        for number in 1...3 as ClosedRange<UInt64> { add(number, bytes: 4 << 20, to: &inbox) }
        let during = drain(&inbox)
        #expect(during == [1, 2])
    }
}
