import Glibc
import Runtime
import Synchronization
import Testing

@Suite("A flood of costly HTTP handlers")
struct HandlerQueueTests {
    private final class Flood: Sendable {
        static let size = 1_000
        let queue = HandlerQueue()
        let finished = Atomic<Int>(0)

        /// Occupies a thread for a moment, and returns how many handlers have finished.
        func runHandler() async -> Int {
            await queue.waitForTurn(of: NetworkAddress("192.0.2.1"))
            usleep(2_000)
            return finished.add(1, ordering: .relaxed).newValue
        }
    }

    @Test("is overtaken by a new task, and by a handler for another address")
    func overtaking() async {
        let flood = Flood()
        await withDiscardingTaskGroup { group in
            for _ in 0..<Flood.size {
                group.addTask {
                    guard await flood.runHandler() == Flood.size / 10 else { return }
                    let other = Task<Int, Never> {
                        await flood.queue.waitForTurn(of: NetworkAddress("192.0.2.2"))
                        return flood.finished.load(ordering: .relaxed)
                    }
                    let finishedEarlier = await other.value
                    #expect(finishedEarlier < Flood.size * 9 / 10)
                }
            }
        }
    }
}
