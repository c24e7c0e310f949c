import Model

/// The users who are connected to one event loop. Each loop sends its list to the other nodes. If this node fails,
/// those nodes can still report who was connected to it.
package struct UserList: Equatable, Sendable {
    /// The id and epoch of the loop's node.
    package let origin: Origin
    package let loop: Int
    package let names: [String]
    /// The total number of users. It exceeds `names.count` if the list was truncated.
    package let count: Int

    package init(origin: Origin, loop: Int, names: [String], count: Int) {
        (self.origin, self.loop, self.names, self.count) = (origin, loop, names, count)
    }

    /// The maximum number of names.
    package static let limit = 1_000
    /// The maximum size of all names, in bytes.
    static let byteLimit = 32_768
}

/// The users who are connected to other nodes, according to the latest reports from those nodes.
struct KnownUsers {
    /// The maximum number of event loops whose users are remembered.
    static let limit = 256

    private struct Loop: Hashable {
        let node: NodeID
        let loop: Int
    }

    private var lists: [Loop: UserList] = [:]
    /// For each peer, the version of this loop's user list that was last sent to it.
    private var sent: [Origin: UInt64] = [:]

    mutating func note(_ list: UserList) {
        let loop = Loop(node: list.origin.node, loop: list.loop)
        // If the node that sent this list has restarted, discard the lists that it sent before the restart.
        for (other, old) in lists where other.node == loop.node && old.origin != list.origin { lists[other] = nil }
        guard lists[loop] != nil || lists.count < Self.limit else { return }
        lists[loop] = list
    }

    /// Marks all peers as having this `version` of the loop's user list.
    ///
    /// - Parameter runs: the node id and current epoch of each peer.
    /// - Returns: the peers that did not have this version yet, sorted by node id. The caller must send them the list.
    mutating func markUpToDate(_ runs: Set<Origin>, version: UInt64) -> [Origin] {
        let outdated = runs.filter { sent[$0] != version }.sorted { $0.node < $1.node }
        if sent.count > runs.count { sent = sent.filter { runs.contains($0.key) } }
        for run in outdated { sent[run] = version }
        return outdated
    }

    /// The nodes whose users are known, sorted.
    var nodes: [NodeID] { Set(lists.keys.map(\.node)).sorted() }

    /// Whether `user` is among the connected users that `node` last reported. Returns nil if the node has sent no list,
    /// or if the user is missing from a truncated list.
    func knows(_ user: String, at node: NodeID) -> Bool? {
        let found = lists.values.filter { $0.origin.node == node }
        if found.contains(where: { $0.names.contains(user) }) { return true }
        return found.isEmpty || found.contains { $0.count > $0.names.count } ? nil : false
    }

    /// Returns up to `limit` sorted user names for a node, and the node's total number of users.
    func users(of node: NodeID, upTo limit: Int) -> (names: [String], count: Int) {
        let found = lists.values.filter { $0.origin.node == node }
        let names = Set(found.flatMap(\.names))
        let isComplete = found.allSatisfy { $0.count == $0.names.count }
        return (
            Array(names.sorted { $0.bytesPrecede($1) }.prefix(limit)),
            isComplete ? names.count : found.reduce(0) { $0 + $1.count }
        )
    }
}
