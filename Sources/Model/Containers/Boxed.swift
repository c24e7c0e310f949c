/// A copy-on-write value on the heap.
///
/// Use it to keep a type small: put rarely used fields in an optional `Boxed`. An instance that does not use these
/// fields then stores only a nil pointer.
@usableFromInline
package struct Boxed<Value> {
    @usableFromInline
    final class Storage {
        // Swift's runtime exclusivity check is not needed here. A write happens only when a single `Boxed` refers to
        // this storage, and the compiler already checks access to that `Boxed`.
        @usableFromInline @exclusivity(unchecked) var value: Value

        @inlinable init(_ value: Value) { self.value = value }
    }

    @usableFromInline var storage: Storage

    @inlinable package init(_ value: Value) { storage = Storage(value) }

    @inlinable package var value: Value {
        @inline(__always) get { storage.value }
        @inline(__always) _modify {
            if !isKnownUniquelyReferenced(&storage) { storage = Storage(storage.value) }
            yield &storage.value
        }
    }

    /// Whether `self` and `other` are unmodified copies of the same value.
    @inlinable package func sharesStorage(with other: Boxed) -> Bool { storage === other.storage }
}

// This is thread-safe, because the storage is never changed while it is shared.
extension Boxed: @unchecked Sendable where Value: Sendable {}
