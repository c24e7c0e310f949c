/// Stores an optional property on the heap, so that it takes only 8 bytes while it is nil.
///
/// Use it for large properties that are usually nil, in types that exist once per connection. The property still
/// behaves like a value.
@propertyWrapper @usableFromInline
package struct Indirect<Value> {
    /// The box is empty only while its value is being changed.
    @usableFromInline var box: Boxed<Value?>?

    @inlinable package init(wrappedValue: Value?) { box = wrappedValue.map { Boxed($0) } }

    @inlinable package var wrappedValue: Value? {
        @inline(__always) get { box?.value }
        set {
            guard case .some = newValue else { return box = nil }
            if box == nil { box = Boxed(newValue) } else { box?.value = newValue }
        }
        @inline(__always) _modify {
            // Move the value out of the box. Otherwise, changing one of its collections would copy that collection.
            var value = box?.value.take()
            defer { wrappedValue = value }
            yield &value
        }
    }
}

extension Indirect: Sendable where Value: Sendable {}
