import Broker
import Model
import Runtime
import Testing

@Suite("The queue of log reads")
final class ServiceQueuesTests {
    /// So many bytes of waiting pages pause the reads of their user, Eve.
    private static let backlog = 1 << 30

    private var queues = ServiceQueues()
    private var started: [UInt64] = []

    init() { queues.pageArrived(for: .user("eve"), bytes: Self.backlog) }

    private func resume() { queues.pageProcessed(ReadID(rawValue: 0), of: .user("eve"), bytes: Self.backlog) }

    private func session(_ index: UInt32) -> ConnectionID { ConnectionID(index: index, generation: 1) }

    /// Adds a job, and returns the number of the job that it has replaced.
    @discardableResult
    private func add(
        _ number: UInt64, of index: UInt32, root: UInt32, as kind: ServiceQueues.Kind = .logRead,
        isForConsumer: Bool = false, user: String = "eve"
    ) -> UInt64? {
        let id = ReadID(rawValue: number)
        let job = ServiceQueues.Job(id, of: .user(user), isForConsumer: isForConsumer) { [unowned self] in
            started.append(number)
        }
        return queues.add(job, as: kind, of: session(index), root: session(root))?.rawValue
    }

    private func close(_ index: UInt32) -> [UInt64] { queues.removeWaiting(of: session(index)).map(\.rawValue) }

    @Test("gives a connection one turn, however many sessions it has")
    func manySessions() {
        for index: UInt32 in 1...1_000 { add(UInt64(index), of: index, root: 0) }
        for number: UInt64 in [5_001, 5_002] { add(number, of: 5_000, root: 5_000) }
        resume()
        #expect(Array(started.prefix(6)) == [1, 5_001, 2, 5_002, 3, 4])
    }

    @Test("gives a user one turn, however many connections the user has")
    func manyConnections() {
        queues.setPresenceListsPaused(true)
        for index: UInt32 in 1...1_000 { add(UInt64(index), of: index, root: index, as: .presenceList) }
        for number: UInt64 in [5_001, 5_002] { add(number, of: 5_000, root: 5_000, as: .presenceList, user: "ann") }
        queues.setPresenceListsPaused(false)
        #expect(Array(started.prefix(6)) == [1, 5_001, 2, 5_002, 3, 4])
    }

    @Test("starts two reads of other users while one user's pages are waiting")
    func extraReads() {
        for (index, user) in ["eve", "ann", "ann", "bob", "cy"].enumerated() {
            add(UInt64(index), of: UInt32(index), root: UInt32(index), user: user)
        }
        queues.pageArrived(for: .user("bob"), bytes: 1)
        queues.jobEnded(ReadID(rawValue: 3), as: .logRead)
        #expect(started == [1, 3])
        queues.pageProcessed(ReadID(rawValue: 3), of: .user("bob"), bytes: 1)
        #expect(started == [1, 3, 4])
    }

    @Test("replaces extra reads that the log has parked")
    func parkedExtraReads() {
        for index: UInt32 in 1...3 { add(UInt64(index), of: index, root: index, user: "user \(index)") }
        queues.releaseSlowReads()
        #expect(started == [1, 2])
        queues.releaseSlowReads()
        #expect(started == [1, 2, 3])
    }

    @Test("finds the user for an extra read behind many users with waiting pages")
    func extraReadBehindMany() {
        for index: UInt32 in 1...20 {
            queues.pageArrived(for: .user("user \(index)"), bytes: 1)
            add(UInt64(index), of: index, root: index, user: "user \(index)")
        }
        add(99, of: 99, root: 99, user: "ann")
        queues.pageArrived(for: .user("eve"), bytes: 1)
        #expect(started == [99])
    }

    @Test("starts no extra reads while the node is short of memory")
    func extraReadsInShortage() {
        queues.setShortOfMemory(true)
        add(1, of: 1, root: 1, user: "ann")
        #expect(started.isEmpty)
        queues.setShortOfMemory(false)
        #expect(started == [1])
    }

    @Test("drops all reads of a connection whose user has changed")
    func changedUser() {
        add(1, of: 0, root: 0)
        add(2, of: 0, root: 0, user: "ann")
        #expect(close(0) == [1, 2])
        add(3, of: 1, root: 1)
        resume()
        #expect(started == [3])
    }

    @Test("starts few reads while the node is short of memory")
    func shortage() {
        queues.setShortOfMemory(true)
        for index: UInt32 in 1...20 { add(UInt64(index), of: index, root: index) }
        resume()
        queues.pageArrived(for: .user("eve"), bytes: 2 << 20)
        queues.jobEnded(ReadID(rawValue: 1), as: .logRead)
        #expect(started.count == 4)
        queues.setShortOfMemory(false)
        #expect(started.count == 20)
    }

    @Test("lets the sessions of a connection take turns")
    func sessionsTakeTurns() {
        for number: UInt64 in [10, 11, 12] { add(number, of: 1, root: 0) }
        for number: UInt64 in [20, 21] { add(number, of: 2, root: 0) }
        resume()
        #expect(started == [10, 20, 11, 21, 12])
    }

    @Test("drops only the reads of a closed session, and gives its connection no extra turn")
    func closing() {
        add(1, of: 1, root: 0)
        #expect(close(1) == [1])
        for index: UInt32 in 2...4 { add(UInt64(index), of: index, root: 0) }
        for number: UInt64 in [90, 91] { add(number, of: 9, root: 9) }
        #expect(close(3) == [3])
        resume()
        #expect(started == [2, 90, 4, 91])
    }

    @Test("keeps running while presence lists are paused, and starts the waiting lists afterwards")
    func pausedLists() {
        resume()
        add(1, of: 0, root: 0, as: .presenceList)
        queues.setPresenceListsPaused(true)
        for number: UInt64 in [2, 3] { add(number, of: 0, root: 0, as: .presenceList) }
        add(4, of: 0, root: 0)
        queues.jobEnded(ReadID(rawValue: 1), as: .presenceList)
        #expect(started == [1, 4])
        queues.setPresenceListsPaused(false)
        #expect(started == [1, 4, 2, 3])
    }

    @Test(
        "runs fewer reads on a loop with little memory, also during a shortage",
        arguments: [(mebibytes: 1, reads: 2), (24, 3), (32, 4)], [false, true])
    func smallLoop(_ loop: (mebibytes: Int, reads: Int), isShortOfMemory: Bool) {
        queues = ServiceQueues(memory: loop.mebibytes << 20)
        queues.setShortOfMemory(isShortOfMemory)
        for number: UInt64 in 1...10 { add(number, of: 0, root: 0) }
        #expect(started.count == loop.reads)
    }

    @Test("keeps only the latest read for the consumer of a session")
    func consumerReads() {
        add(1, of: 0, root: 0)
        add(2, of: 1, root: 0, isForConsumer: true)
        #expect(add(3, of: 0, root: 0, isForConsumer: true) == nil)
        #expect(add(4, of: 0, root: 0, isForConsumer: true) == 3)
        #expect(add(5, of: 0, root: 0) == nil)
        resume()
        #expect(started == [1, 2, 4, 5])
    }
}
