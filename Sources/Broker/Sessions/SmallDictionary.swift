import Model

/// A dictionary that stores its first entry without a memory allocation.
///
/// Most clients subscribe to one topic. A standard dictionary with one entry would use more memory than the rest of the
/// session.
struct SmallDictionary<Key: Hashable, Value> {
    private var first: (key: Key, value: Value)?
    private var others: [Key: Value] = [:]

    var count: Int { others.count + (first == nil ? 0 : 1) }

    /// Roughly how many bytes the dictionary allocates if one more entry is added; 0 if it still has room.
    var bytesToGrow: Int {
        guard others.count == others.capacity else { return 0 }
        // A dictionary doubles its capacity, and keeps a quarter of its slots empty.
        return 2 * others.count * 4 / 3 * MemoryLayout<(Key, Value)>.stride
    }

    /// The keys, in no particular order.
    var keys: [Key] { (first.map { [$0.key] } ?? []) + others.keys }

    /// At most `limit` of the keys, in no particular order.
    func keys(upTo limit: Int) -> [Key] {
        Array(((first.map { [$0.key] } ?? []) + others.keys.prefix(limit)).prefix(limit))
    }

    subscript(key: Key) -> Value? {
        get {
            if let first, first.key == key { return first.value }
            return others.isEmpty ? nil : others[key]
        }
        _modify {
            if let entry = first, entry.key == key {
                // Clear `first`, so that the value is uniquely referenced and can be changed without a copy.
                first = nil
                var value: Value? = entry.value
                defer { if let value { first = (key, value) } }
                yield &value
            } else if first == nil, others.isEmpty {
                var value: Value?
                defer { if let value { first = (key, value) } }
                yield &value
            } else {
                defer { others.shrinkIfSparse() }
                yield &others[key]
            }
        }
    }

    /// Sets a value and returns the old one.
    mutating func updateValue(_ value: Value, forKey key: Key) -> Value? {
        let replaced = self[key]
        self[key] = value
        return replaced
    }

    /// Removes an entry and returns its value.
    mutating func removeValue(forKey key: Key) -> Value? {
        let removed = self[key]
        if removed != nil { self[key] = nil }
        return removed
    }
}
