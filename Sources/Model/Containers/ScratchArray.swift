/// Keeps the memory of an array between uses, so that code that runs for every message does not allocate a new one.
///
/// Uses may be nested. While the array is borrowed, other borrowers get a new array.
@usableFromInline
package struct ScratchArray<Element> {
    @usableFromInline var spare: [Element]

    @inlinable package init() { spare = [] }

    /// Returns an empty array. Pass it to ``recycle(_:)`` when you are done with it.
    @inlinable package mutating func borrow() -> [Element] { exchange(&spare, with: []) }

    /// Empties `array`, and keeps its memory for the next borrower.
    @inlinable package mutating func recycle(_ array: inout [Element]) {
        array.removeAllForReuse()
        spare = exchange(&array, with: [])
    }
}

extension Array {
    /// The highest capacity that an array keeps for reuse. It is enough for the 512 requests that a connection decodes
    /// at once.
    @inlinable static var reusedCapacityLimit: Int { 1_024 }

    /// Removes all elements, and keeps the memory. A large array is freed instead, so that one burst does not hold
    /// memory forever.
    @inlinable package mutating func removeAllForReuse() {
        if capacity > Self.reusedCapacityLimit { self = [] }
        // This is faster than `removeAll(keepingCapacity:)`, which destroys the elements with generic runtime code.
        while !isEmpty { removeLast() }
    }
}
