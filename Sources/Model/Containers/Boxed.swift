/// A value on the heap. Copies share it until one of them is changed.
///
/// Use it for the fields that few instances of a type need, so that the other instances pay only for a pointer.
@usableFromInline
package struct Boxed<Value> {
    @usableFromInline
    final class Storage {
        // Only a unique owner writes, and the compiler already checks the accesses to that owner.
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
}

// Shared storage is never changed.
extension Boxed: @unchecked Sendable where Value: Sendable {}
