import Model

/// A list that gives each new element a higher number. It finds and removes an element by this number, without a pass
/// over the list.
///
/// The list can be visited in *rounds* of several steps, even if elements are added or removed in between.
struct NumberedList<Element> {
    typealias Entry = (number: UInt64, element: Element)

    private var entries = SortedList<Entry>()
    private var nextNumber: UInt64 = 0
    /// The numbers that the current round has yet to visit.
    private var unvisited: Range<UInt64> = 0..<0

    /// The oldest entry.
    var first: Entry? { entries[entries.start] }

    /// Whether a round has started and is not finished.
    var isInRound: Bool { !unvisited.isEmpty }

    /// Returns the first entry whose number is at least `number`.
    func first(from number: UInt64) -> Entry? { entries[position(of: number)] }

    /// Adds an element at the end, and returns its number.
    mutating func append(_ element: Element) -> UInt64 {
        defer { nextNumber += 1 }
        let end = position(of: nextNumber)
        entries.insert((nextNumber, element), at: end)
        return nextNumber
    }

    /// Removes the element with this number, if there is one.
    mutating func remove(_ number: UInt64) {
        let position = position(of: number)
        if entries[position]?.number == number { entries.remove(at: position) }
    }

    /// Returns the next `limit` elements of the current round. If there is no round, starts one. A round covers the
    /// elements that exist at its start.
    mutating func nextInRound(_ limit: Int) -> [Element] {
        if !isInRound { unvisited = 0..<nextNumber }
        var elements: [Element] = []
        var resumeAt = unvisited.upperBound
        entries.forEach(from: position(of: unvisited.lowerBound)) { [unvisited] entry in
            guard unvisited.contains(entry.number) else { return false }
            guard elements.count < limit else {
                resumeAt = entry.number
                return false
            }
            elements.append(entry.element)
            return true
        }
        unvisited = resumeAt..<unvisited.upperBound
        return elements
    }

    /// Makes the current round, if there is one, cover the elements that were added since its start.
    mutating func extendRound() {
        if isInRound { unvisited = unvisited.lowerBound..<nextNumber }
    }

    private func position(of number: UInt64) -> SortedList<Entry>.Position { entries.position { $0.number < number } }
}
