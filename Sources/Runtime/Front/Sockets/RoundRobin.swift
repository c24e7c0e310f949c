import DequeModule

/// One first-in, first-out queue for each owner. The owners take turns, however many elements they have.
struct RoundRobin<Owner: Hashable, Element> {
    private var queues: [Owner: Deque<Element>] = [:]
    private var order = Deque<Owner>()

    var isEmpty: Bool { order.isEmpty }

    mutating func append(_ element: Element, from owner: Owner) {
        if queues.index(forKey: owner) == nil { order.append(owner) }
        queues[owner, default: []].append(element)
    }

    /// Removes and returns the next wanted element. Unwanted elements ahead of it are discarded.
    mutating func next(where isWanted: (Element) -> Bool = { _ in true }) -> Element? {
        while let owner = order.popFirst(), var queue = queues.removeValue(forKey: owner) {
            while let element = queue.popFirst() {
                guard isWanted(element) else { continue }
                if !queue.isEmpty {
                    queues[owner] = queue
                    order.append(owner)
                }
                return element
            }
        }
        return nil
    }

    /// Gives the next turn to the owner that was just served, if it is still at the end of the line.
    mutating func repeatTurn(of owner: Owner) {
        if order.last == owner { order.prepend(order.removeLast()) }
    }
}
