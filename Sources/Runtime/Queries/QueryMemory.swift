import CSQLite
import Glibc
import Synchronization

/// A memory limit shared by one user's queries, or by all queries on the node.
final class MemoryBudget: Sendable {
    private let limit: Int
    private let parent: MemoryBudget?
    private let reserved = Atomic<Int>(0)

    /// - Parameter parent: a larger budget that also counts this memory.
    init(limit: Int, within parent: MemoryBudget? = nil) {
        self.limit = limit
        self.parent = parent
    }

    /// Reserves bytes. Returns false, and reserves nothing, if the limit would be exceeded.
    func reserve(_ bytes: Int) -> Bool {
        guard reserved.add(bytes, ordering: .relaxed).newValue <= limit, parent?.reserve(bytes) ?? true else {
            reserved.subtract(bytes, ordering: .relaxed)
            return false
        }
        return true
    }

    func release(_ bytes: Int) {
        reserved.subtract(bytes, ordering: .relaxed)
        parent?.release(bytes)
    }
}

/// Tracks the memory of one query: SQLite's allocations, and the messages and rows that are kept outside of SQLite.
///
/// SQLite cannot be interrupted while it prepares a statement, but it allocates memory frequently in that phase. To
/// stop the query, this class refuses further allocations, which makes SQLite fail with an error.
///
/// Confined to the thread that runs the query.
final class QueryMemory {
    private let limit: Int
    private let budget: MemoryBudget
    private let guardian: QueryGuard
    private var used = 0
    /// The bytes reserved in the shared budget. They are reserved in large portions, so that threads do not contend for
    /// the budget at every allocation.
    private var reserved = 0
    private static let step = 1 << 18

    init(limit: Int, of budget: MemoryBudget, guardian: QueryGuard) {
        self.limit = limit
        self.budget = budget
        self.guardian = guardian
        Self.install()
    }

    deinit { budget.release(reserved) }

    /// Reserves bytes for the query. Returns false, and reserves nothing, if the limit would be exceeded or the query
    /// must stop.
    func reserve(_ bytes: Int) -> Bool {
        guard !guardian.mustStop, hasRoom(for: bytes) else { return false }
        used += bytes
        return true
    }

    func release(_ bytes: Int) {
        used -= bytes
        let spare = reserved - used
        guard spare > 4 * Self.step else { return }
        reserved -= spare - Self.step
        budget.release(spare - Self.step)
    }

    private func hasRoom(for bytes: Int) -> Bool {
        let missing = used + bytes - reserved
        guard missing > 0 else { return true }
        guard used + bytes <= limit, budget.reserve(missing + Self.step) else { return false }
        reserved += missing + Self.step
        return true
    }

    // MARK: SQLite's allocations

    /// Charges SQLite's allocations on this thread to the query, until ``leave()``.
    func enter() { pthread_setspecific(Self.key, Unmanaged.passUnretained(self).toOpaque()) }

    static func leave() { pthread_setspecific(key, nil) }

    private static let key: pthread_key_t = {
        var key = pthread_key_t()
        precondition(pthread_key_create(&key, nil) == 0, "the thread-local key cannot be created")
        return key
    }()

    private static var current: Unmanaged<QueryMemory>? {
        pthread_getspecific(key).map { Unmanaged<QueryMemory>.fromOpaque($0) }
    }

    /// Makes SQLite allocate its memory through this class. Only the first call has an effect.
    static func install() { _ = isInstalled }

    private static let isInstalled: Bool = {
        var methods = sqlite3_mem_methods()
        methods.xMalloc = { QueryMemory.allocate(Int($0)) }
        methods.xFree = { QueryMemory.free($0) }
        methods.xRealloc = { QueryMemory.reallocate($0, Int($1)) }
        methods.xSize = { CInt(clamping: roost_usable_size($0)) }
        methods.xRoundup = { ($0 + 7) & ~7 }
        methods.xInit = { _ in SQLITE_OK }
        methods.xShutdown = { _ in }
        precondition(roost_sqlite_allocate(&methods) == SQLITE_OK, "SQLite must be set up before its first use")
        return true
    }()

    private static func allocate(_ size: Int) -> UnsafeMutableRawPointer? {
        guard let memory = current else { return malloc(size) }
        return memory._withUnsafeGuaranteedRef { memory in
            guard memory.reserve(size) else { return nil }
            guard let pointer = malloc(size) else {
                memory.release(size)
                return nil
            }
            memory.used += roost_usable_size(pointer) - size
            return pointer
        }
    }

    private static func free(_ pointer: UnsafeMutableRawPointer?) {
        guard let pointer else { return }
        if let memory = current {
            let size = roost_usable_size(pointer)
            memory._withUnsafeGuaranteedRef { $0.release(size) }
        }
        Glibc.free(pointer)
    }

    private static func reallocate(_ pointer: UnsafeMutableRawPointer?, _ size: Int) -> UnsafeMutableRawPointer? {
        guard let pointer, let memory = current else { return realloc(pointer, size) }
        return memory._withUnsafeGuaranteedRef { memory in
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
}
