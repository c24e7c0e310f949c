// Access to dictionary entries that must exist.
//
// Use `[existing:]` only if the owner of the dictionary guarantees the entry, for example because it has just checked
// or inserted it. A missing entry is a bug and stops the process. For a key that comes from a client, a peer or a file,
// use the ordinary subscript and handle nil.

extension Dictionary {
    /// The value of a key that the caller knows to be present. Changes are made in place.
    subscript(existing key: Key) -> Value {
        @inline(__always) get { self[key]! }
        @inline(__always) _modify { yield &self[key]! }
    }
}

extension SmallDictionary {
    /// The value of a key that the caller knows to be present. Changes are made in place.
    subscript(existing key: Key) -> Value {
        @inline(__always) get { self[key]! }
        @inline(__always) _modify { yield &self[key]! }
    }
}
