// Swift's collections keep their capacity when elements are removed, and the node's limits count only the elements. So
// a collection that exists once per topic, group, consumer or user must shrink. Otherwise a client could fill and empty
// one collection after the other, until their unused capacity fills the memory.
//
// Shrinking copies the elements, but is rare enough to be cheap on average. Small collections never shrink, so that
// adding and removing a few elements allocates no memory.

extension Dictionary {
    /// Shrinks the dictionary if less than an eighth of its capacity is in use.
    @inlinable package mutating func shrinkIfSparse() {
        guard capacity > 16, count < capacity / 8 else { return }
        self = Dictionary(lazy.map { ($0.key, $0.value) }) { first, _ in first }
    }
}

extension Set {
    /// Shrinks the set if less than an eighth of its capacity is in use.
    @inlinable package mutating func shrinkIfSparse() {
        guard capacity > 16, count < capacity / 8 else { return }
        self = Set(Array(self))
    }
}

extension Array {
    /// Shrinks the array if less than an eighth of its capacity is in use.
    @inlinable package mutating func shrinkIfSparse() {
        guard capacity > 32, count < capacity / 8 else { return }
        self = map { $0 }
    }
}

/// Shrinks a collection that does not report its capacity, such as a `Deque`. Each collection needs its own instance.
package struct PeakCount: Sendable {
    /// The highest number of elements since the collection last shrank.
    @usableFromInline var peak = 0

    package init() {}

    /// Shrinks the collection once three quarters of its elements are gone. Call this after removing one element.
    ///
    /// - Parameter smallCount: a collection that never held more elements than this keeps its capacity.
    @inlinable package mutating func shrinkIfSparse<Elements: RangeReplaceableCollection>(
        _ elements: inout Elements, keeping smallCount: Int = 16
    ) {
        let count = elements.count
        peak = max(peak, count + 1)
        guard peak > smallCount, count <= peak / 4 else { return }
        peak = count
        elements = Elements(elements.map { $0 })
    }

    /// Removes the first `count` elements, and then shrinks the collection like ``shrinkIfSparse(_:keeping:)``.
    @inlinable package mutating func removeFirst(
        _ count: Int, from elements: inout some RangeReplaceableCollection, keeping smallCount: Int
    ) {
        peak = max(peak, elements.count)
        elements.removeFirst(count)
        shrinkIfSparse(&elements, keeping: smallCount)
    }
}
