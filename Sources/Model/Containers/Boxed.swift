/// A value on the heap. Copies share it until one of them is changed.
///
/// Use it for fields that most instances of a type do not need. Put them in an optional `Boxed`, and those instances
/// store only a nil pointer.
@usableFromInline
package struct Boxed<Value> {
    @usableFromInline
    final class Storage {
        // The runtime check for exclusive access is not needed. The value is written only while a single `Boxed` refers
        // to this storage, and the compiler already checks the accesses to that `Boxed`.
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

    /// Whether both are copies of one value, and neither has been changed since.
    @inlinable package func sharesStorage(with other: Boxed) -> Bool { storage === other.storage }
}

// This is thread-safe, because the storage is never changed while it is shared.
extension Boxed: @unchecked Sendable where Value: Sendable {}
