import Model

/// Knows which nodes are short of memory, and decides how much each user may still add. See ``GrowthAllowances``.
struct MemoryShortage: Sendable {
    /// How short of memory this node is.
    private(set) var pressure = MemoryPressure.normal
    /// Whether another node has reported that it is short of memory.
    private(set) var isOnPeer = false
    private var allowances: GrowthAllowances

    /// - Parameter allowanceBytes: see ``SequencerSettings/allowanceBytes``.
    init(allowanceBytes: Int) { allowances = GrowthAllowances(bytes: allowanceBytes) }

    /// Whether this node or a peer is short of memory.
    var isOnAnyNode: Bool { isOnPeer || pressure != .normal }

    /// Notes a change. The allowances are renewed once no node is short of memory.
    mutating func update(pressure: MemoryPressure, isOnPeer: Bool) {
        (self.pressure, self.isOnPeer) = (pressure, isOnPeer)
        if !isOnAnyNode { allowances.reset() }
    }

    /// Whether a user may store more data. See ``GrowthAllowances/allows(_:nodes:isEssential:)``.
    func allowsGrowth(by user: String, nodes: Int, isEssential: Bool = false) -> Bool {
        !isOnAnyNode || allowances.allows(user, nodes: nodes, isEssential: isEssential)
    }

    /// Counts the bytes that a user has added, if a node is short of memory.
    mutating func charge(_ bytes: Int, to user: String, nodes: Int, isRefundable: Bool = false) {
        guard isOnAnyNode else { return }
        allowances.charge(bytes, to: user, isRefundable: isRefundable, nodes: nodes)
    }

    /// What a write may add to a table; nil if no node is short of memory.
    func limits(onRowOf draft: Draft, nodes: Int) -> RowHeads.Shortage? {
        guard isOnAnyNode else { return nil }
        func allows(isEssential: Bool) -> Bool {
            !draft.isOfClient || allowsGrowth(by: draft.user, nodes: nodes, isEssential: isEssential)
        }
        var refusal: SequencerRefusal? = pressure == .normal ? nil : .shortOfMemory
        if refusal == nil, !allows(isEssential: false) { refusal = .allowanceUsedUp }
        return RowHeads.Shortage(refusalOfNewRows: refusal, allowsNewReaders: allows(isEssential: true))
    }
}
