import Runtime
import Testing

@Suite("The queue of TLS handshakes")
struct HandshakeQueueTests {
    private typealias Queue = HandshakeQueue<String, Int>

    private func drain(_ queue: inout Queue, isOpen: (Int) -> Bool = { _ in true }) -> [Int] {
        var order: [Int] = []
        while let connection = queue.next(isOpen: isOpen) { order.append(connection) }
        return order
    }

    @Test("pauses when its turn is over, and then continues in order")
    func pauses() {
        var queue = Queue()
        for connection in 0..<10 { queue.append(connection, from: "a", isAnswered: false) }
        var pauses: [Bool] = []
        while queue.next(isOpen: { _ in true }) != nil { pauses.append(queue.count(Queue.turnLength / 2)) }
        #expect(pauses == [false, true])
        queue.endPause()
        #expect(drain(&queue) == Array(2..<10))
    }

    @Test("serves an address within a few steps while another one floods", arguments: [false, true], [false, true])
    func isFair(floodIsAnswered: Bool, isAnswered: Bool) throws {
        var queue = Queue()
        for connection in 0..<1_000 { queue.append(connection, from: "flood", isAnswered: floodIsAnswered) }
        queue.append(-1, from: "other", isAnswered: isAnswered)
        let order = drain(&queue)
        #expect(try #require(order.firstIndex(of: -1)) <= Queue.answeredPerNew)
        #expect(order.filter { $0 >= 0 } == Array(0..<1_000))
    }

    @Test("completes each handshake of a storm soon after it has answered it", arguments: [1, 1_000])
    func storm(addresses: Int) {
        var queue = Queue()
        for connection in 0..<1_000 { queue.append(connection, from: "\(connection % addresses)", isAnswered: false) }
        var (unfinished, mostUnfinished, completed) = (Set<Int>(), 0, 0)
        while let connection = queue.next(isOpen: { _ in true }) {
            if unfinished.remove(connection) == nil {
                unfinished.insert(connection)
                queue.append(connection, from: "\(connection % addresses)", isAnswered: true)
            } else {
                completed += 1
            }
            mostUnfinished = max(mostUnfinished, unfinished.count)
        }
        #expect(completed == 1_000 && mostUnfinished <= 2)
    }

    @Test("drops closed connections, which do not use up the turn of their address")
    func dropsClosed() {
        var queue = Queue()
        for (connection, address) in [(-1, "a"), (-2, "a"), (1, "a"), (-3, "b"), (2, "c")] {
            queue.append(connection, from: address, isAnswered: false)
        }
        #expect(drain(&queue) { $0 > 0 } == [1, 2])
        #expect(drain(&queue).isEmpty)
    }
}
