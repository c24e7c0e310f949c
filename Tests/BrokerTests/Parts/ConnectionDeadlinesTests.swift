import Broker
import Model
import Testing

@Suite("The deadlines of connections")
struct ConnectionDeadlinesTests {
    @Test("can be cancelled or replaced even when they are already due")
    func changesWhileDue() {
        let ids = (0..<UInt32(4)).map { ConnectionID(index: $0, generation: 1) }
        let (now, later) = (MonotonicTime(nanoseconds: 1), MonotonicTime(nanoseconds: 2))
        var deadlines = ConnectionDeadlines()
        for id in ids { deadlines.schedule(id, at: now) }
        var woken: [ConnectionID] = []
        while let id = deadlines.removeFirst(dueAt: now) {
            woken.append(id)
            deadlines.cancel(ids[1])
            deadlines.schedule(ids[2], at: later)
        }
        #expect(woken == [ids[0], ids[3]])
        #expect(deadlines.next == later)
    }
}
