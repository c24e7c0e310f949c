import Broker
import Model
import Testing

@Suite("A reload of a queue group's messages")
struct GroupReloadTests {
    private let partition = Partition(origin: TestLedger.origin(1), generation: 1)
    private var reload: GroupReload {
        GroupReload(id: ReadID(rawValue: 1), partition: partition, first: 5, through: 20)
    }

    @Test("reads no more than the group needs or can keep")
    func limits() {
        func count(_ last: UInt64?, bytes: Int = 1 << 20) -> Int {
            reload.read(of: topic("work"), lastUnloaded: last, within: (10, bytes)).messageLimit
        }
        #expect([count(nil), count(7), count(99), count(99, bytes: 1_024)] == [1, 3, 10, 4])
    }

    @Test("covers the offsets up to the page's cursor")
    func covered() { #expect(reload.offsets(coveredBy: TopicPage(cursor: Cursor([partition: 8]))) == 5...8) }

    @Test("treats a message as gone only if the read has reached the end")
    func missing() {
        #expect(reload.offsets(coveredBy: TopicPage(reached: 19)) == nil)
        #expect(reload.offsets(coveredBy: TopicPage(reached: 20, more: true)) == nil)
        #expect(reload.offsets(coveredBy: TopicPage(reached: 20)) == 5...5)
    }
}
