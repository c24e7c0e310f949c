import Model

/// Knows which nodes are short of memory, and decides how much each user may still add. See ``GrowthAllowances`` and
/// ``Suspensions``.
struct MemoryShortage: Sendable {
    /// The memory that one change can keep in use, in bytes: about four pages.
    private static let bytesPerChange = 16 << 10

    /// How short of memory this node is.
    var pressure = MemoryPressure.normal { didSet { renewAllowancesIfOver() } }
    /// Whether this node reports a shortage to its peers. Its pressure can still be normal, as long as it finds
    /// connections to close.
    var isOnThisNode = false { didSet { renewAllowancesIfOver() } }
    /// Whether another node has reported that it is short of memory.
    var isOnPeer = false { didSet { renewAllowancesIfOver() } }
    private var allowances: GrowthAllowances
    private var firstUses: FirstUses
    private var suspensions: Suspensions

    /// - Parameter allowanceBytes: see ``SequencerSettings/allowanceBytes``.
    init(allowanceBytes: Int) {
        allowances = GrowthAllowances(bytes: allowanceBytes)
        firstUses = FirstUses(bytes: allowanceBytes)
        suspensions = Suspensions(freeChanges: allowanceBytes / Self.bytesPerChange)
    }

    /// Whether this node reports a shortage or is under memory pressure.
    var isLocal: Bool { isOnThisNode || pressure != .normal }

    /// Whether this node or a peer is short of memory.
    var isOnAnyNode: Bool { isLocal || isOnPeer }

    private mutating func renewAllowancesIfOver() {
        guard !isOnAnyNode else { return }
        allowances.reset()
        firstUses.reset()
        suspensions.reset()
    }

    /// Sets the highest severity of all nodes. It is ignored while no node is short of memory.
    mutating func setSeverity(_ severity: ShortageSeverity, nodes: Int) {
        if isOnAnyNode { suspensions.setSeverity(severity, nodes: nodes) }
    }

    /// Counts a user's changes, if a node is short of memory. Returns false if the user is suspended.
    mutating func admitChanges(_ count: Int, by user: String, nodes: Int) -> Bool {
        !isOnAnyNode || suspensions.admit(count, by: user, nodes: nodes)
    }

    mutating func drainSuspendedUsers() -> [String] { suspensions.drainNewUsers() }

    /// Whether a user may store more data. See ``GrowthAllowances/allows(_:nodes:isEssential:)``.
    func allowsGrowth(by user: String, nodes: Int, isEssential: Bool = false) -> Bool {
        !isOnAnyNode || allowances.allows(user, nodes: nodes, isEssential: isEssential)
    }

    /// Counts the bytes that a user has added, if a node is short of memory.
    mutating func charge(_ bytes: Int, to user: String, nodes: Int, isRefundable: Bool = false) {
        guard isOnAnyNode else { return }
        allowances.charge(bytes, to: user, isRefundable: isRefundable, nodes: nodes)
    }

    /// Whether a user may enlarge another topic or row for the first time. See ``FirstUses``.
    func allowsFirstUse(_ account: FirstUses.Account, nodes: Int) -> Bool {
        !isOnAnyNode || firstUses.allows(account, nodes: nodes)
    }

    /// Counts a first use, if a node is short of memory.
    mutating func countFirstUse(_ account: FirstUses.Account) { if isOnAnyNode { firstUses.count(account) } }

    /// What a write may add to a table; nil if no node is short of memory.
    func limits(onRowOf draft: Draft, nodes: Int) -> RowHeads.Shortage? {
        guard isOnAnyNode else { return nil }
        func allows(isEssential: Bool) -> Bool {
            !draft.isOfClient || allowsGrowth(by: draft.user, nodes: nodes, isEssential: isEssential)
        }
        var refusal: SequencerRefusal? = pressure == .normal ? nil : .shortOfMemory
        if refusal == nil, !allows(isEssential: false) { refusal = .allowanceUsedUp }
        return RowHeads.Shortage(
            refusalOfNewRows: refusal, allowsNewReaders: allows(isEssential: true),
            allowsFirstReaders: !draft.isOfClient || allowsFirstUse(.readers(writer: draft.user), nodes: nodes),
            isSuspended: draft.isOfClient && suspensions.contains(draft.user, nodes: nodes))
    }
}
