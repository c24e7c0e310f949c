import Glibc
import Logging
import Synchronization

/// Lets a signal end the process at once while the node is still reading its data directory.
///
/// Reading can take a long time. It is safe to exit in the middle of it: as in a crash, no data is lost.
final class StartPhase: Sendable {
    private let isStarting = Atomic<Bool>(false)
    private let isRequested = Atomic<Bool>(false)
    private let isAbandoned = Atomic<Bool>(false)

    func markStarting() {
        isStarting.store(true, ordering: .relaxed)
        isAbandoned.store(false, ordering: .relaxed)
    }

    func end() { isStarting.store(false, ordering: .relaxed) }

    /// Whether the node is about to stop, because of a signal or after ``abandon()``.
    var isStopRequested: Bool { isRequested.load(ordering: .relaxed) || isAbandoned.load(ordering: .relaxed) }

    /// Records that the node must stop because it has failed or was removed from its cluster. ``markStarting()`` clears
    /// this state.
    func abandon() { isAbandoned.store(true, ordering: .relaxed) }

    /// Records the stop request. Ends the process if the node is still starting.
    func requestStop(_ logger: Logger) {
        isRequested.store(true, ordering: .relaxed)
        guard isStarting.load(ordering: .relaxed) else { return }
        logger.notice("stopped during the start")
        // Use `_exit`, because `exit` would run destructors for objects that other threads still use.
        _exit(0)
    }
}
