/// Limits one-time writes that add memory to an existing topic or row, while a node is short of memory.
///
/// Each such write takes a few hundred bytes on every node, and a user can prepare tens of thousands of them. Each kind
/// has its own count, apart from ``GrowthAllowances``. So a user who has stored too much can still shorten a retention
/// or make a row private with a short list of readers.
struct FirstUses: Sendable {
    /// A kind of write, and the user whom it counts against.
    enum Account: Hashable, Sendable {
        /// This node's first write to a topic, which adds a partition.
        case partition(writer: String)
        /// The first change to a topic's settings. Other users who may manage the topic cannot use up the changes of
        /// its owner.
        case settings(owner: String, isByOwnerOrAdmin: Bool)
        /// The first list of readers of a public row.
        case readers(writer: String)
    }

    /// The approximate memory that one first use takes, in bytes.
    private static let bytesPerUse = 512

    private let limit: Int
    private var counts: [Account: Int] = [:]

    /// - Parameter bytes: see ``SequencerSettings/allowanceBytes``.
    init(bytes: Int) { limit = bytes / Self.bytesPerUse }

    /// - Parameter nodes: the size of the cluster. Each node counts only its own clients, so they divide the limit.
    func allows(_ account: Account, nodes: Int) -> Bool { counts[account] ?? 0 < limit / max(nodes, 1) }

    mutating func count(_ account: Account) { counts[account, default: 0] += 1 }

    mutating func reset() { counts = [:] }
}
