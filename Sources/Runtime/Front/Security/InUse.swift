import Synchronization

/// Holds a value that many threads read and that a configuration reload can replace. A thread that has already read the
/// old value keeps its copy.
final class InUse<Value: Sendable>: Sendable {
    private let state: Mutex<Value>

    init(_ value: Value) { state = Mutex(value) }

    var value: Value { state.withLock { $0 } }

    func replace(_ value: Value) { state.withLock { $0 = value } }
}
