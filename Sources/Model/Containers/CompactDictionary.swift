/// A dictionary that stores its entries contiguously. It saves memory in large dictionaries, such as those with one
/// entry per topic.
///
/// In a standard dictionary, even an empty bucket has room for a key and a value, so the dictionary needs up to 2.7
/// times the size of its entries. Here a bucket takes only 8 bytes. Unlike `OrderedDictionary`, this type does not keep
/// the order of its entries, so removal takes constant time.
@usableFromInline
package struct CompactDictionary<Key: Hashable, Value> {
    @usableFromInline var storedKeys: PagedArray<Key>
    /// The dictionary's values. None of them is nil: their type is optional only so that the subscript can change a
    /// value in place.
    @usableFromInline var storedValues: PagedArray<Value?>
    @usableFromInline var positions: HashIndex

    @inlinable package init() {
        storedKeys = PagedArray()
        storedValues = PagedArray()
        positions = HashIndex()
    }

    @inlinable package var count: Int { storedValues.count }
    @inlinable package var isEmpty: Bool { storedValues.isEmpty }
    @inlinable package var keys: [Key] { Array(storedKeys) }

    /// The index of an entry. Removing any entry invalidates the index.
    @inlinable package func index(forKey key: Key) -> Int? {
        positions.position(hash: Self.hash(of: key)) { storedKeys[$0] == key }
    }

    /// Finds an entry by the `hashValue` of its key. Keys can share a hash, so `isMatch` must recognize the value.
    @inlinable package func key(withHash hash: Int, where isMatch: (Value) -> Bool) -> Key? {
        positions.position(hash: UInt32(truncatingIfNeeded: hash)) { isMatch(storedValues[$0]!) }.map { storedKeys[$0] }
    }

    @inlinable package func key(at index: Int) -> Key { storedKeys[index] }

    @inlinable package subscript(valueAt index: Int) -> Value {
        @inline(__always) get { storedValues[index]! }
        @inline(__always) _modify { yield &storedValues[index]! }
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
        // Force inlining. Otherwise, `_modify` would allocate its coroutine frame on the heap.
        @inline(__always) _modify {
            let index = index(forKey: key) ?? append(initial(), for: key)
            yield &storedValues[index]!
        }
    }

    @inlinable package mutating func removeValue(forKey key: Key) -> Value? {
        index(forKey: key).flatMap { remove(at: $0) }
    }

    @inlinable mutating func append(_ value: Value?, for key: Key) -> Int {
        positions.insert(count, hash: Self.hash(of: key))
        storedKeys.append(key)
        storedValues.append(value)
        return count - 1
    }

    /// Removes an entry, and moves the last entry into its place.
    @inlinable @discardableResult
    mutating func remove(at index: Int) -> Value? {
        let last = count - 1
        positions.remove(index, hash: Self.hash(of: storedKeys[index]))
        if index < last { positions.move(from: last, to: index, hash: Self.hash(of: storedKeys[last])) }
        storedKeys.swapRemove(at: index)
        return storedValues.swapRemove(at: index)
    }

    @inlinable static func hash(of key: Key) -> UInt32 { UInt32(truncatingIfNeeded: key.hashValue) }
}

extension CompactDictionary: Sequence {
    // Do not shorten the result type to `some IteratorProtocol`. The compiler would then not specialize loops in other
    // modules.
    @inlinable package func makeIterator() -> LazyMapSequence<Range<Int>, (key: Key, value: Value)>.Iterator {
        (0..<count).lazy.map { (key: storedKeys[$0], value: storedValues[$0]!) }.makeIterator()
    }
}

extension CompactDictionary: Equatable where Value: Equatable {
    @inlinable package static func == (left: Self, right: Self) -> Bool {
        left.count == right.count && left.allSatisfy { right[$0.key] == $0.value }
    }
}

extension CompactDictionary: Sendable where Key: Sendable, Value: Sendable {}
