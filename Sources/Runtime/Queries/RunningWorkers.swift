import Glibc
import Synchronization

/// Measures the worker processes of all queries, and kills them if the node needs their memory. Any thread can use it.
///
/// A container counts the node and its workers together. The budgets of queries cannot bound this sum: they do not
/// know how full the node is, and they miss some of a worker's memory, such as its stack.
enum RunningWorkers {
    private static let ids = Mutex<Set<pid_t>>([])

    /// Starts to count a worker.
    static func insert(_ id: pid_t) { ids.withLock { _ = $0.insert(id) } }

    /// Stops counting a worker. Call it before reaping the process, because the system may then reuse the id.
    static func remove(_ id: pid_t) { ids.withLock { _ = $0.remove(id) } }

    /// Kills the largest workers, until the others fit into `room` bytes. Their queries fail.
    ///
    /// - Parameter room: evaluated only if there are workers, and again after the node has released free pages.
    /// - Returns: the memory of the remaining workers in bytes.
    @discardableResult
    static func shrink(toFit room: @autoclosure () -> Int) -> Int {
        let running: Set<pid_t> = ids.withLock { $0 }
        guard !running.isEmpty else { return 0 }
        var workers: [(id: pid_t, bytes: Int)] = running.map { (id: $0, bytes: ProcessUsage.privateBytes(of: $0)) }
        workers.sort { $0.bytes < $1.bytes }
        var total: Int = workers.reduce(0) { $0 + $1.bytes }
        guard total > room() else { return total }
        // Do not kill a query for memory that the node has already freed.
        ProcessHeap.releaseFreePages()
        let limit = room()
        while total > limit, let largest = workers.popLast() {
            stop(largest.id)
            total -= largest.bytes
        }
        return total
    }

    private static func stop(_ id: pid_t) {
        // The lock keeps the process from being reaped before it gets the signal.
        ids.withLock { running in
            guard running.remove(id) != nil else { return }
            _ = kill(id, SIGKILL)
        }
    }
}
