import Runtime
import Testing

@Suite("The queue of connections with waiting input")
struct InputQueueTests {
    private var queue = InputQueue<String, Int>()

    /// Runs `count` turns, each of which takes `time`.
    private mutating func run(_ count: Int, taking time: (Int) -> Duration) -> [Int] {
        (0..<count).compactMap { _ in
            guard let connection = queue.next() else { return nil }
            queue.count(time(connection))
            return connection
        }
    }

    @Test("serves connections of equal cost in order", arguments: [Duration.zero, .milliseconds(1), .seconds(86_400)])
    mutating func order(cost: Duration) {
        for connection in 0..<10 { queue.append(connection, from: "ann", cost: cost) }
        #expect(run(11) { _ in cost } == Array(0..<10))
        #expect(queue.isEmpty)
    }

    @Test("serves a hundred cheap connections before the next of a thousand costly ones")
    mutating func cheapFirst() {
        for connection in 100..<1_100 { queue.append(connection, from: "ann", cost: .milliseconds(2)) }
        _ = run(500) { _ in .milliseconds(5) }
        for connection in 0..<100 { queue.append(connection, from: "ann", cost: .microseconds(30)) }
        #expect(run(100) { _ in .microseconds(10) } == Array(0..<100))
    }

    @Test("lets owners take turns, so that input which only looks cheap delays others by one turn")
    mutating func owners() {
        for connection in 100..<1_100 { queue.append(connection, from: "eve", cost: .zero) }
        for connection in 0..<2 { queue.append(connection, from: "ann", cost: .zero) }
        #expect(run(6) { _ in .milliseconds(5) } == [100, 0, 101, 1, 102, 103])
    }

    @Test("delays others by at most two slow turns of one owner", arguments: [1, 16])
    mutating func slowOwner(classes: Int) {
        for number in 0..<32 { queue.append(100, from: "eve", cost: .microseconds(32 << (number % classes))) }
        for connection in 0..<8 { queue.append(connection, from: "ann", cost: .zero) }
        let served = run(10) { $0 == 100 ? .milliseconds(300) : .microseconds(20) }
        #expect(served.filter { $0 != 100 } == Array(0..<8))
    }

    @Test("gives slow owners half of the time")
    mutating func shareOfSlowOwners() {
        for _ in 0..<100 { queue.append(1, from: "eve", cost: .zero) }
        for _ in 0..<1_000 { queue.append(0, from: "ann", cost: .zero) }
        let served = run(210) { $0 == 1 ? .milliseconds(20) : .milliseconds(1) }
        #expect((10...11).contains(served.count { $0 == 1 }))
    }

    @Test("does not let cheap connections starve a costly one, however long they were idle")
    mutating func noStarvation() {
        for connection in 1...100 { queue.append(connection, from: "ann", cost: .seconds(1)) }
        _ = run(99) { _ in .milliseconds(5) }
        for _ in 0..<1_000 { queue.append(0, from: "ann", cost: .zero) }
        #expect(run(10) { _ in .milliseconds(1) }.contains(100))
    }
}
