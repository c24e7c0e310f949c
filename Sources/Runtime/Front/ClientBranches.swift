import Broker
import Dialects

/// The branches of a client's connection, sorted by ``BranchID``. A branch is an additional session on the same
/// connection, used for one subscription.
struct ClientBranches {
    private var entries: [(branch: BranchID, connection: ConnectionID, form: BranchForm)] = []

    /// The ids of the connection's additional sessions (branches).
    var connections: [ConnectionID] { entries.map(\.connection) }

    /// Whether there is room for another branch, and its id is not in use.
    func canInsert(_ branch: BranchID) -> Bool { entries.count < BranchID.limit && entry(of: branch) == nil }

    /// Registers an additional session (a branch) of the connection. Check ``canInsert(_:)`` first.
    mutating func insert(_ branch: BranchID, _ form: BranchForm, as connection: ConnectionID) {
        entries.insert((branch, connection, form), at: position(of: branch))
    }

    /// Unregisters an additional session (a branch) of the connection, and returns the session's id.
    mutating func remove(_ branch: BranchID) -> ConnectionID? {
        let branchIndex = position(of: branch)
        guard branchIndex < entries.count, entries[branchIndex].branch == branch else { return nil }
        return entries.remove(at: branchIndex).connection
    }

    /// Unregisters the last branch, and returns the id of its session; nil if there are no branches.
    mutating func removeLast() -> ConnectionID? { entries.popLast()?.connection }

    func connection(of branch: BranchID) -> ConnectionID? { entry(of: branch)?.connection }

    func form(of branch: BranchID) -> BranchForm? { entry(of: branch)?.form }

    private func entry(of branch: BranchID) -> (branch: BranchID, connection: ConnectionID, form: BranchForm)? {
        let branchIndex = position(of: branch)
        return branchIndex < entries.count && entries[branchIndex].branch == branch ? entries[branchIndex] : nil
    }

    /// The index of the first entry that is not less than `branch` (binary search).
    private func position(of branch: BranchID) -> Int {
        var (low, high) = (0, entries.count)
        while low < high {
            let middle = (low + high) / 2
            if entries[middle].branch < branch { low = middle + 1 } else { high = middle }
        }
        return low
    }
}
