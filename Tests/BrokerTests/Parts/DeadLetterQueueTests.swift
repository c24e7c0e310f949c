import Broker
import Model
import Testing

@Suite("The queue of dead letters")
struct DeadLetterQueueTests {
    private let first = GroupKey.named("a")
    private let second = GroupKey.named("b")

    private func makeQueue() -> DeadLetterQueue {
        var settings = ShardSettings().groups
        settings.waiting = 2
        return DeadLetterQueue(settings: settings)
    }

    private func work(_ offset: UInt64) -> GroupDispatcher.Work {
        GroupDispatcher.Work(
            item: .firstJob(), partition: Partition(origin: TestLedger.origin(1), generation: 1), offset: offset)
    }

    @Test("is shared by all groups, and stays full until it is drained")
    func full() {
        var queue = makeQueue()
        queue.append(work(1), of: first)
        #expect(!queue.isFull)
        queue.append(work(2), of: second)
        #expect(queue.isFull && queue.allowance(of: first) == nil)
        #expect(queue.letters(of: second).map(\.offset) == [2])
        let drained = queue.drain().map(\.key)
        #expect(drained == [first, second] && queue.isEmpty)
    }

    @Test("lets a stalled group try one letter after the retry delay")
    func retry() {
        var queue = makeQueue()
        queue.stall(first, at: .zero)
        #expect(queue.beginRetries(at: .zero) == [])
        #expect(queue.allowance(of: first) == nil)
        #expect(queue.allowance(of: second) == Int.max)
        #expect(queue.beginRetries(at: .after(ShardSettings().groups.retryDelay)) == [first])
        #expect(queue.allowance(of: first) == 1)
    }

    @Test("stops a stalled group at the limit, and ends the stall when its letters are gone")
    func stall() {
        var queue = makeQueue()
        queue.stall(first, at: .zero)
        queue.append(work(1), of: first)
        #expect(queue.admitDispatch(of: first, exhaustedCount: 1) == false)
        #expect(queue.admitDispatch(of: second, exhaustedCount: 2) == true)
        _ = queue.drain()
        #expect(queue.admitDispatch(of: first, exhaustedCount: 0) == true)
        #expect(queue.allowance(of: first) == Int.max)
    }
}
