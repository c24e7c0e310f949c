/// Cuts a list into parts that fit into items, and reads the list only as far as the next part needs.
///
/// A part has at most `limit` bytes, and fewer than ``LaneItem/maximumEntries`` elements. An element that is larger
/// than `limit` gets a part of its own. An empty list has one empty part.
struct ListParts<List: Sequence>: Sequence, IteratorProtocol {
    struct Part {
        let elements: [List.Element]
        let isFirst: Bool
        let isLast: Bool
    }

    private var rest: List.Iterator
    /// The first element of the next part.
    private var pending: List.Element?
    private var isFirst = true
    private let limit: Int
    private let size: (List.Element) -> Int

    /// - Parameter size: returns the approximate size of an element in a frame, in bytes.
    init(_ list: List, limit: Int, size: @escaping (List.Element) -> Int) {
        var iterator = list.makeIterator()
        pending = iterator.next()
        rest = iterator
        self.limit = limit
        self.size = size
    }

    mutating func next() -> Part? {
        guard isFirst || pending != nil else { return nil }
        var elements: [List.Element] = []
        var bytes = 0
        while let element = pending, elements.count < LaneItem.maximumEntries - 1 {
            bytes += size(element)
            guard bytes <= limit || elements.isEmpty else { break }
            elements.append(element)
            pending = rest.next()
        }
        defer { isFirst = false }
        return Part(elements: elements, isFirst: isFirst, isLast: pending == nil)
    }
}
