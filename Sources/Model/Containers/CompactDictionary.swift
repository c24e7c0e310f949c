import OrderedCollections

/// A dictionary that stores its entries contiguously. It saves memory in large dictionaries, such as those with one
/// entry per topic.
///
/// In a standard dictionary, even an empty bucket has room for a key and a value, so the dictionary needs up to 2.7
/// times the size of its entries. Here a bucket takes only a few bytes. Unlike `OrderedDictionary`, this type does not
/// keep the order of its entries, so removal takes constant time.
@usableFromInline
package struct CompactDictionary<Key: Hashable, Value> {
    @usableFromInline var storedKeys: OrderedSet<Key>
    /// No element is nil. The type is optional so that the subscript can change a value in place.
    @usableFromInline var storedValues: [Value?]

    @inlinable package init() {
        storedKeys = []
        storedValues = []
    }

    @inlinable package var count: Int { storedValues.count }
    @inlinable package var isEmpty: Bool { storedValues.isEmpty }
    @inlinable package var keys: [Key] { storedKeys.elements }
    @inlinable package var values: LazyMapSequence<[Value?], Value> { storedValues.lazy.map { $0! } }

    /// The index of an entry. Removing any entry invalidates the index.
    @inlinable package func index(forKey key: Key) -> Int? { storedKeys.firstIndex(of: key) }

    @inlinable package subscript(valueAt index: Int) -> Value {
        get { storedValues[index]! }
        _modify { yield &storedValues[index]! }
    }

    @inlinable package subscript(key: Key) -> Value? {
        get { index(forKey: key).flatMap { storedValues[$0] } }
        _modify {
            let index = index(forKey: key) ?? append(nil, for: key)
            defer { if case .none = storedValues[index] { remove(at: index) } }
            yield &storedValues[index]
        }
    }

    @inlinable package subscript(key: Key, default initial: @autoclosure () -> Value) -> Value {
        get { self[key] ?? initial() }
        _modify {
            let index = index(forKey: key) ?? append(initial(), for: key)
            yield &storedValues[index]!
        }
    }

    @inlinable package mutating func removeValue(forKey key: Key) -> Value? {
        index(forKey: key).flatMap { remove(at: $0) }
    }

    @inlinable mutating func append(_ value: Value?, for key: Key) -> Int {
        storedValues.append(value)
        return storedKeys.append(key).index
    }

    /// Removes an entry, and moves the last entry into its place.
    @inlinable @discardableResult
    mutating func remove(at index: Int) -> Value? {
        storedKeys.swapAt(index, count - 1)
        storedValues.swapAt(index, count - 1)
        storedKeys.removeLast()
        return storedValues.removeLast()
    }
}

extension CompactDictionary: Sequence {
    // The result type is spelled out. With an opaque type, the compiler would not specialize loops in other modules.
    @inlinable package func makeIterator() -> LazyMapSequence<Range<Int>, (key: Key, value: Value)>.Iterator {
        storedValues.indices.lazy.map { (key: storedKeys[$0], value: storedValues[$0]!) }.makeIterator()
    }
}

extension CompactDictionary: Equatable where Value: Equatable {
    @inlinable package static func == (left: Self, right: Self) -> Bool {
        left.count == right.count && left.allSatisfy { right[$0.key] == $0.value }
    }
}

extension CompactDictionary: Sendable where Key: Sendable, Value: Sendable {}
