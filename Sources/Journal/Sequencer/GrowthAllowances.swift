import Model

/// Limits the topics, rows, readers and consumers that users add while a node of the cluster is short of memory.
///
/// The usual limits cannot protect such a node: they assume that it has as much free memory as its peers. Refusing
/// everything would protect it, but would let one node's shortage stop all users. So each user gets an allowance.
struct GrowthAllowances: Sendable {
    /// The memory that a new topic takes on a node, in bytes, if its name is long.
    static let topicBytes = 2_048
    /// The memory that a new row takes on a node, in bytes. A large row counts as several: see ``RowSize``.
    static let rowBytes = 1_024
    /// How many allowances all users may use together.
    private static let allowanceCount = 4

    private let bytes: Int
    private var usage: [String: Usage] = [:]
    private var total = 0

    /// What one user has added, in bytes.
    private struct Usage {
        var used = 0
        /// The part that counts towards `total`. It is at most one allowance, so that one user cannot use up the room
        /// of the others.
        var counted = 0
        /// The part that the user can get back.
        var refundable = 0
    }

    /// - Parameter bytes: see ``SequencerSettings/allowanceBytes``.
    init(bytes: Int) { self.bytes = bytes }

    /// Whether a user may add more. The write that uses up an allowance is still allowed, whatever its size.
    ///
    /// - Parameters:
    ///   - nodes: the size of the cluster. Each node counts only its own clients' writes, so they divide the allowance.
    ///   - isEssential: whether existing data cannot work without the write. Such a write may use a second allowance,
    ///     and other users cannot block it.
    func allows(_ user: String, nodes: Int, isEssential: Bool = false) -> Bool {
        let (allowance, used) = (bytes / max(nodes, 1), usage[user]?.used ?? 0)
        return isEssential ? used < 2 * allowance : used < allowance && total < Self.allowanceCount * allowance
    }

    /// Counts the bytes that a user has added. A negative number gives back refundable bytes.
    ///
    /// Topics and rows are not refundable. They may take less memory than they are charged, so a user could otherwise
    /// trade old, small ones for large ones without limit.
    mutating func charge(_ growth: Int, to user: String, isRefundable: Bool, nodes: Int) {
        let before = usage[user] ?? Usage()
        let change = max(growth, -before.refundable)
        let used = before.used + change
        let after = Usage(
            used: used, counted: min(used, bytes / max(nodes, 1)),
            refundable: before.refundable + (isRefundable ? change : 0))
        usage[user] = used > 0 ? after : nil
        total += after.counted - before.counted
    }

    mutating func reset() { self = GrowthAllowances(bytes: bytes) }
}
