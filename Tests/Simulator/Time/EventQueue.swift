import Model

/// Future events, ordered by time. Events with the same time stay in the order of insertion.
struct EventQueue {
    /// A future event.
    struct Event {
        let at: MonotonicTime
        let number: UInt64
        let action: () -> Void
    }

    private var heap: [Event] = []
    private var lastNumber: UInt64 = 0

    /// The time of the next event; nil if there is none.
    var nextTime: MonotonicTime? { heap.isEmpty ? nil : heap[0].at }

    mutating func insert(at time: MonotonicTime, _ action: @escaping () -> Void) {
        lastNumber += 1
        heap.append(Event(at: time, number: lastNumber, action: action))
        var child = heap.count - 1
        while child > 0, precedes(child, (child - 1) / 2) {
            heap.swapAt(child, (child - 1) / 2)
            child = (child - 1) / 2
        }
    }

    mutating func removeFirst() -> Event {
        heap.swapAt(0, heap.count - 1)
        let event = heap.removeLast()
        var parent = 0
        while true {
            var least = parent
            let (left, right) = (2 * parent + 1, 2 * parent + 2)
            if left < heap.count, precedes(left, least) { least = left }
            if right < heap.count, precedes(right, least) { least = right }
            guard least != parent else { return event }
            heap.swapAt(parent, least)
            parent = least
        }
    }

    private func precedes(_ left: Int, _ right: Int) -> Bool {
        (heap[left].at, heap[left].number) < (heap[right].at, heap[right].number)
    }
}
