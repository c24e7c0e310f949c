import Model

/// A dictionary that stores its first entry without a memory allocation.
///
/// Most clients subscribe to one topic. A standard dictionary with one entry would use more memory than the rest of the
/// session.
@usableFromInline
package struct SmallDictionary<Key: Hashable, Value> {
    // The first key and its value are both set or both nil. They are separate so that a lookup does not copy the value.
    @usableFromInline var firstKey: Key?
    @usableFromInline var firstValue: Value?
    @usableFromInline var others: [Key: Value]

    @inlinable package init() { others = [:] }

    @inlinable package var count: Int { others.count + (hasFirst ? 1 : 0) }

    /// Roughly how many bytes the dictionary allocates if one more entry is added; 0 if it still has room.
    var bytesToGrow: Int {
        guard others.count == others.capacity else { return 0 }
        // A dictionary doubles its capacity, and keeps a quarter of its slots empty.
        return 2 * others.count * 4 / 3 * MemoryLayout<(Key, Value)>.stride
    }

    /// The keys, in no particular order.
    @inlinable package var keys: [Key] { (firstKey.map { [$0] } ?? []) + others.keys }

    /// The values, in no particular order.
    @inlinable package var values: UnfoldSequence<Value, (Value?, [Key: Value].Values.Iterator)> {
        sequence(state: (firstValue, others.values.makeIterator())) { $0.0.take() ?? $0.1.next() }
    }

    /// At most `limit` of the keys, in no particular order.
    func keys(upTo limit: Int) -> [Key] {
        Array(((firstKey.map { [$0] } ?? []) + others.keys.prefix(limit)).prefix(limit))
    }

    @inline(__always)
    @inlinable package func contains(_ key: Key) -> Bool { isFirst(key) || others.index(forKey: key) != nil }

    /// Like ``contains(_:)``. It is `mutating` only because the compiler would otherwise copy the first entry.
    mutating func containsWithoutCopying(_ key: Key) -> Bool { contains(key) }

    /// Returns the value for `key`. This method changes nothing. It is marked `mutating` to keep the compiler from
    /// copying the whole `Session` that contains the dictionary.
    mutating func valueWithoutCopying(forKey key: Key) -> Value? { self[key] }

    @inlinable package subscript(key: Key) -> Value? {
        @inline(__always) get {
            if isFirst(key) { return firstValue }
            return others.isEmpty ? nil : others[key]
        }
        _modify {
            if belongsFirst(key) {
                defer { firstKey = firstValue == nil ? nil : key }
                yield &firstValue
            } else {
                defer { others.shrinkIfSparse() }
                yield &others[key]
            }
        }
    }

    // `hasFirst` and `isFirst` use pattern matching, because comparing the optional with `==` would copy the key.
    @inlinable var hasFirst: Bool { if case .some = firstKey { true } else { false } }

    @inline(__always)
    @inlinable func isFirst(_ key: Key) -> Bool { if let firstKey { firstKey == key } else { false } }

    /// Whether the value for `key` is stored in `firstValue`, or would be stored there.
    @inlinable func belongsFirst(_ key: Key) -> Bool { hasFirst ? isFirst(key) : others.isEmpty }

    /// Sets a value and returns the old one.
    @discardableResult
    @inlinable package mutating func updateValue(_ value: consuming Value, forKey key: Key) -> Value? {
        guard belongsFirst(key) else { return others.updateValue(value, forKey: key) }
        firstKey = key
        return exchange(&firstValue, with: value)
    }

    /// Removes an entry and returns its value.
    @inlinable package mutating func removeValue(forKey key: Key) -> Value? {
        if isFirst(key) {
            firstKey = nil
            return firstValue.take()
        }
        defer { others.shrinkIfSparse() }
        return others.discard(key)
    }
}

extension SmallDictionary: Sendable where Key: Sendable, Value: Sendable {}
