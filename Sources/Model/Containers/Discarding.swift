// Swift hashes a key to remove it, even from an empty collection. A closing connection is removed from about twenty
// collections that are usually empty, so these methods check that first.

extension Dictionary {
    /// Like `removeValue(forKey:)`, but costs almost nothing if the dictionary is empty.
    @inlinable @discardableResult
    package mutating func discard(_ key: Key) -> Value? { isEmpty ? nil : removeValue(forKey: key) }
}

extension Set {
    /// Like `remove(_:)`, but costs almost nothing if the set is empty.
    @inlinable package mutating func discard(_ member: Element) { if !isEmpty { remove(member) } }
}
