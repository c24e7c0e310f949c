import Synchronization

/// Tells the log thread that nobody needs the result of a read any more. Any thread can use it.
///
/// On a full disk, a read can wait for its records indefinitely. The log fails such a read soon after it is cancelled.
package final class ReadCancellation: Sendable {
    private let flag = Atomic<Bool>(false)

    package init() {}

    package var isCancelled: Bool { flag.load(ordering: .relaxed) }

    package func cancel() { flag.store(true, ordering: .relaxed) }
}
