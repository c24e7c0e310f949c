import Model

/// A priority queue of deadlines. Elements with the same deadline keep the order in which they were scheduled.
///
/// Each element has at most one deadline: scheduling it again replaces the old one. Cancelled elements are removed at
/// once.
struct DeadlineQueue<Element: Hashable> {
    private struct Entry {
        let time: MonotonicTime
        let number: UInt64
        let element: Element
    }

    /// A binary heap, ordered by time. Entries with the same time keep the order in which they were scheduled.
    private var heap: [Entry] = []
    /// The index of each element in `heap`.
    private var heapIndexes: [Element: Int] = [:]
    /// The number of the entry that was scheduled last. Entries are numbered in ascending order.
    private(set) var lastNumber: UInt64 = 0

    /// The earliest deadline; the distant future if there is none.
    @inline(__always) var next: MonotonicTime { heap.isEmpty ? .distantFuture : heap[0].time }

    /// The number of elements.
    var count: Int { heap.count }

    /// Whether the element has a deadline at or before `time`.
    func isDue(_ element: Element, at time: MonotonicTime) -> Bool {
        guard next <= time, let heapIndex = heapIndexes[element] else { return false }
        return heap[heapIndex].time <= time
    }

    /// Sets the deadline of an element. The distant future means never.
    mutating func schedule(_ element: Element, at time: MonotonicTime) {
        cancel(element)
        guard time < .distantFuture else { return }
        lastNumber += 1
        let entry = Entry(time: time, number: lastNumber, element: element)
        heap.append(entry)
        moveUp(entry, from: heap.count - 1)
    }

    mutating func cancel(_ element: Element) {
        if let heapIndex = heapIndexes.discard(element) { remove(at: heapIndex) }
    }

    mutating func shrinkIfSparse() {
        heap.shrinkIfSparse()
        heapIndexes.shrinkIfSparse()
    }

    /// Removes and returns all elements that are due, earliest first.
    ///
    /// Elements scheduled while the caller processes the result are left for the next call, even if they are already
    /// due. This guarantees that the caller's loop ends.
    mutating func removeDue(at now: MonotonicTime) -> [Element] {
        var due: [Element] = []
        while let element = removeFirst(dueAt: now) { due.append(element) }
        return due
    }

    /// Removes and returns the earliest element, if it is due and its entry's number is at most `number`.
    mutating func removeFirst(dueAt now: MonotonicTime, through number: UInt64 = .max) -> Element? {
        guard let first = heap.first, first.time <= now, first.number <= number else { return nil }
        cancel(first.element)
        return first.element
    }

    /// Removes an entry and moves the last entry of the heap into the free position.
    private mutating func remove(at heapIndex: Int) {
        let last = heap.removeLast()
        guard heapIndex < heap.count else { return }
        if heapIndex > 0, Self.precedes(last, heap[(heapIndex - 1) / 2]) {
            moveUp(last, from: heapIndex)
        } else {
            moveDown(last, from: heapIndex)
        }
    }

    private mutating func moveUp(_ entry: Entry, from start: Int) {
        var heapIndex = start
        while heapIndex > 0, Self.precedes(entry, heap[(heapIndex - 1) / 2]) {
            put(heap[(heapIndex - 1) / 2], at: heapIndex)
            heapIndex = (heapIndex - 1) / 2
        }
        put(entry, at: heapIndex)
    }

    private mutating func moveDown(_ entry: Entry, from start: Int) {
        var heapIndex = start
        while true {
            let left = 2 * heapIndex + 1
            guard left < heap.count else { break }
            let least = left + 1 < heap.count && Self.precedes(heap[left + 1], heap[left]) ? left + 1 : left
            guard Self.precedes(heap[least], entry) else { break }
            put(heap[least], at: heapIndex)
            heapIndex = least
        }
        put(entry, at: heapIndex)
    }

    private mutating func put(_ entry: Entry, at heapIndex: Int) {
        heap[heapIndex] = entry
        heapIndexes[entry.element] = heapIndex
    }

    private static func precedes(_ left: Entry, _ right: Entry) -> Bool {
        (left.time, left.number) < (right.time, right.number)
    }
}

/// At most one deadline for each connection.
///
/// Other modules use this type instead of ``DeadlineQueue``, because they cannot specialize its generic code.
package struct ConnectionDeadlines {
    private var queue = DeadlineQueue<ConnectionID>()

    package init() {}

    /// The earliest deadline; the distant future if there is none.
    package var next: MonotonicTime { queue.next }

    /// Sets or replaces the deadline of a connection.
    package mutating func schedule(_ connection: ConnectionID, at time: MonotonicTime) {
        queue.schedule(connection, at: time)
    }

    /// Removes the deadline of a connection, if it has one.
    package mutating func cancel(_ connection: ConnectionID) { queue.cancel(connection) }

    /// Removes the earliest deadline if it is due, and returns its connection.
    package mutating func removeFirst(dueAt now: MonotonicTime) -> ConnectionID? { queue.removeFirst(dueAt: now) }
}
