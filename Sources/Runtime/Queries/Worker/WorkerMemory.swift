import CSQLite
import Glibc

/// Counts a worker's memory: SQLite's allocations, and the messages that are kept outside of SQLite. When the worker
/// needs more memory, it must ask the node.
final class WorkerMemory {
    /// How much spare memory the worker adds to each request to the node: 256 KiB. With this reserve, most allocations
    /// need no request.
    private static let portion = 1 << 18
    /// The object that counts SQLite's allocations. It needs no lock, because a worker has only one thread.
    nonisolated(unsafe) private static var installed: WorkerMemory?

    private let node: NodeConnection
    private var used = 0
    private var reserved = 0

    private init(node: NodeConnection) {
        self.node = node
    }

    /// Creates the memory counter and routes SQLite's allocations through it. Call it once, before any other use of
    /// SQLite.
    static func install(_ node: NodeConnection) -> WorkerMemory {
        let memory = WorkerMemory(node: node)
        var methods = sqlite3_mem_methods()
        methods.xMalloc = { WorkerMemory.reallocate(nil, Int($0)) }
        methods.xFree = { WorkerMemory.free($0) }
        methods.xRealloc = { WorkerMemory.reallocate($0, Int($1)) }
        methods.xSize = { CInt(clamping: roost_usable_size($0)) }
        methods.xRoundup = { ($0 + 7) & ~7 }
        methods.xInit = { _ in SQLITE_OK }
        methods.xShutdown = { _ in }
        precondition(roost_sqlite_allocate(&methods) == SQLITE_OK, "SQLite must be set up before its first use")
        installed = memory
        return memory
    }

    /// Reserves bytes for the query. Returns false, and reserves nothing, if a limit would be exceeded.
    func reserve(_ bytes: Int) -> Bool {
        let missing = used + bytes - reserved
        if missing > 0 {
            guard node.reserve(missing + Self.portion) else { return false }
            reserved += missing + Self.portion
        }
        used += bytes
        return true
    }

    func release(_ bytes: Int) {
        used -= bytes
        let spare = reserved - used
        guard spare > 4 * Self.portion else { return }
        reserved -= spare - Self.portion
        node.send(.release(spare - Self.portion))
    }

    private static func free(_ pointer: UnsafeMutableRawPointer?) {
        installed?.release(roost_usable_size(pointer))
        Glibc.free(pointer)
    }

    private static func reallocate(_ pointer: UnsafeMutableRawPointer?, _ size: Int) -> UnsafeMutableRawPointer? {
        guard let memory = installed else { return nil }
        let old = roost_usable_size(pointer)
        let growth = max(0, size - old)
        guard growth == 0 || memory.reserve(growth) else { return nil }
        guard let moved = realloc(pointer, size) else {
            memory.release(growth)
            return nil
        }
        memory.used += roost_usable_size(moved) - old - growth
        return moved
    }
}
