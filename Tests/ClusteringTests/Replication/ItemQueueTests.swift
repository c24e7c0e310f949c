import Clustering
import Model
import Testing

@Suite("The queue of items for a peer")
struct ItemQueueTests {
    private func item(_ number: Int) -> LaneItem { .clock(WallTime(milliseconds: Int64(number))) }

    private func number(of item: LaneItem) -> Int {
        if case .clock(let time) = item { Int(time.milliseconds) } else { -1 }
    }

    private func drain(_ queue: inout ItemQueue) -> [Int] {
        var numbers: [Int] = []
        while let item = queue.first {
            numbers.append(number(of: item))
            queue.removeFirst()
        }
        #expect(queue.isEmpty)
        return numbers
    }

    @Test("keeps items and lists in order", arguments: [0, 1, ItemQueue.batchSize, 3 * ItemQueue.batchSize + 1])
    func order(length: Int) {
        var queue = ItemQueue()
        queue.append(list: (0..<length).lazy.map { item($0) })
        queue.append(item(length))
        queue.append(list: [LaneItem]())
        queue.append(list: (0..<length).lazy.map { item(length + 1 + $0) })
        #expect(drain(&queue) == Array(0...2 * length))
    }

    @Test("creates the items of a list only shortly before they are sent")
    func onDemand() {
        var created = 0
        let list = (0..<1_000_000).lazy.map { (number: Int) -> LaneItem in
            created += 1
            return item(number)
        }
        var queue = ItemQueue()
        queue.append(list: list)
        for _ in 0..<100 { queue.removeFirst() }
        #expect(created <= 100 + ItemQueue.batchSize)
    }

    @Test("sends a list when the items before it are removed")
    func removal() {
        var queue = ItemQueue()
        queue.append(item(9))
        queue.append(list: [item(1), item(2)])
        queue.removeAll { number(of: $0) == 9 }
        #expect(drain(&queue) == [1, 2])
    }
}
