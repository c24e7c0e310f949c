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

/// Tracks the memory of one query: what its worker has reserved, and the rows that the node keeps for it.
///
/// Confined to the thread that runs the query.
final class QueryMemory {
    private let limit: Int
    private let budget: MemoryBudget
    private var used = 0

    init(limit: Int, of budget: MemoryBudget) {
        self.limit = limit
        self.budget = budget
    }

    /// Reserves bytes for the query. Returns false, and reserves nothing, if a limit would be exceeded.
    func reserve(_ bytes: Int) -> Bool {
        guard bytes <= limit - used, budget.reserve(bytes) else { return false }
        used += bytes
        return true
    }

    func release(_ bytes: Int) {
        used -= bytes
        budget.release(bytes)
    }

    func releaseAll() { release(used) }
}
