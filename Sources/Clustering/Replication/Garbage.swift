/// A large value that ``Replication`` no longer needs, such as the filters of a dead peer.
///
/// Freeing hundreds of thousands of names takes long enough to pause replication. So the value is handed to the caller,
/// which frees it on another thread.
package final class Garbage: @unchecked Sendable {
    // Only the receiver of the effect uses the value.
    private var value: Any?

    init(_ value: consuming Any) { self.value = value }

    /// Frees the value on the calling thread, whoever else still refers to this object. Call it at most once.
    package func free() { value = nil }
}
