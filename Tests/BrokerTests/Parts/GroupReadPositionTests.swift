import Broker
import Model
import Testing

@Suite("A queue group's read position")
struct GroupReadPositionTests {
    private let partition = Partition(origin: TestLedger.origin(1), generation: 1)
    private var atFive: GroupReadPosition {
        GroupReadPosition(topic: topic("work"), readThrough: Cursor([partition: 5]))
    }

    @Test("accepts each offset once")
    func once() {
        var position = atFive
        let accepted = [5, 6, 6].map { position.advance(to: $0, of: partition) }
        #expect(accepted == [false, true, false])
    }

    @Test("ignores a read that started before a rewind")
    func outdatedRead() {
        var (position, topics) = (atFive, Topics(streams: ["work"]))
        position.fallBehind(after: 7, &topics)
        _ = position.beginRead(ReadID(rawValue: 1), through: 9)
        #expect(!position.needsRead)
        position.rewind([partition], to: { _ in 2 }, &topics)
        #expect(position.endRead(ReadID(rawValue: 1)) == false)
        #expect(position.needsRead && position.after == 0)
        position.catchUp(&topics)
        #expect(position.isCaughtUp)
    }

    @Test("skips what it has already read when the start moves back, but not after a rewind")
    func earlierStart() {
        var (position, topics) = (atFive, Topics(streams: ["work"]))
        position.moveStart(of: [partition], from: { _ in 3 }, to: { _ in 1 }, &topics)
        #expect(position.readThrough[partition] == 1)
        let skipped = (1...6).filter { position.skips($0, of: partition) }
        #expect(skipped == [4, 5])
        position.rewind([partition], to: { _ in 1 }, &topics)
        #expect(!position.skips(4, of: partition))
    }
}
