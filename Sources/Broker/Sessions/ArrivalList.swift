import Model

/// A list of unique elements in the order in which they were added. Adding, removing and finding an element take
/// constant time.
package struct ArrivalList<Element: Hashable>: Sequence {
    /// Lists up to this length are searched linearly and have no index.
    private static var indexedFrom: Int { 16 }

    /// A removed element leaves a nil entry.
    private var cells: [Element?] = []
    /// The position of each element; empty while the list is short.
    private var index: [Element: Int] = [:]
    /// All entries before this index are nil.
    private var start = 0
    private(set) var count = 0

    package init() {}

    package var isEmpty: Bool { count == 0 }

    /// The element that was added first.
    package var first: Element? { start < cells.count ? cells[start] : nil }

    func contains(_ element: Element) -> Bool { position(of: element) != nil }

    /// Adds an element at the end.
    ///
    /// - Returns: whether the element is new in the list.
    @discardableResult
    package mutating func append(_ element: Element) -> Bool {
        guard position(of: element) == nil else { return false }
        cells.append(element)
        count += 1
        if !index.isEmpty { index[element] = cells.count - 1 } else if cells.count > Self.indexedFrom { compact() }
        return true
    }

    /// Removes an element.
    ///
    /// - Returns: whether the element was in the list.
    @discardableResult
    package mutating func remove(_ element: Element) -> Bool {
        guard let cell = position(of: element) else { return false }
        cells[cell] = nil
        index[element] = nil
        count -= 1
        while start < cells.count, cells[start] == nil { start += 1 }
        if cells.count > 2 * count { compact() }
        return true
    }

    /// Moves an element to the end, if it is in the list.
    package mutating func moveToEnd(_ element: Element) {
        if remove(element) { append(element) }
    }

    package func makeIterator() -> some IteratorProtocol<Element> {
        cells[start...].lazy.compactMap { $0 }.makeIterator()
    }

    private func position(of element: Element) -> Int? {
        index.isEmpty ? cells.firstIndex(of: element) : index[element]
    }

    /// Removes the nil entries and rebuilds the index. This happens rarely enough that adding and removing stay cheap.
    private mutating func compact() {
        cells.removeAll { $0 == nil }
        cells.shrinkIfSparse()
        start = 0
        index.removeAll()
        guard cells.count > Self.indexedFrom else { return }
        index.reserveCapacity(cells.count + cells.count / 4)
        for (cell, element) in cells.enumerated() { index[element!] = cell }
    }
}

typealias ConnectionList = ArrivalList<ConnectionID>

/// Operations on an optional list in which nil stands for the empty list.
extension Optional {
    mutating func append<Element>(_ element: Element) where Wrapped == ArrivalList<Element> {
        if self == nil { self = ArrivalList() }
        self!.append(element)
    }

    mutating func remove<Element>(_ element: Element) where Wrapped == ArrivalList<Element> {
        self?.remove(element)
        if self?.isEmpty == true { self = nil }
    }
}
