import Model

/// An array that stores its first element without a memory allocation.
struct SmallArray<Element: Sendable>: RandomAccessCollection, Sendable {
    private var others: [Element] = []
    private(set) var first: Element?

    init() {}

    init(_ elements: ArraySlice<Element>) {
        first = elements.first
        others = Array(elements.dropFirst())
    }

    var startIndex: Int { 0 }
    var endIndex: Int { if case .none = first { 0 } else { others.count + 1 } }
    var capacity: Int { others.capacity + 1 }

    subscript(index: Int) -> Element {
        @inline(__always) get { index == 0 ? first! : others[index - 1] }
        @inline(__always) _modify {
            if index == 0 { yield &first! } else { yield &others[index - 1] }
        }
    }

    /// Changes an element in place without allocating memory. Changing it through the subscript allocates each time,
    /// because that accessor has two `yield` statements and the compiler cannot inline it.
    @inline(__always)
    mutating func update<Result>(at index: Int, _ change: (inout Element) -> Result) -> Result {
        index == 0 ? change(&first!) : change(&others[index - 1])
    }

    mutating func append(_ element: Element) {
        if isEmpty { first = element } else { others.append(element) }
    }

    mutating func removeFirst() -> Element {
        defer {
            first = others.isEmpty ? nil : others.removeFirst()
            others.shrinkIfSparse()
        }
        return first!
    }
}
