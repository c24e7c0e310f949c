import Synchronization

/// A value that many threads read. A configuration reload replaces it, without affecting copies that were already read.
final class InUse<Value: Sendable>: Sendable {
    private let state: Mutex<Value>

    init(_ value: Value) { state = Mutex(value) }

    var value: Value { state.withLock { $0 } }

    func replace(_ value: Value) { state.withLock { $0 = value } }
}
