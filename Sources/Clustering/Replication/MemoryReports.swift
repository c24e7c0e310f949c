import Model

/// Tracks which peers are short of memory.
///
/// A node cannot refuse what its peers replicate to it. So it reports a shortage, and the peers limit what their
/// clients add. A report expires unless the peer repeats it. That way, a peer that has died cannot limit the others.
struct MemoryReports {
    /// How long a report is valid. A node that hovers around its limit thus causes one long shortage, instead of many
    /// short ones that would each give the clients a new allowance.
    private static let lifetime: Duration = .seconds(5)

    private var expiries: [NodeID: MonotonicTime] = [:]

    /// When the next report expires.
    var nextDeadline: MonotonicTime { expiries.values.min() ?? .distantFuture }

    mutating func received(from peer: NodeID, in turn: inout ReplicationTurn) {
        if expiries.updateValue(turn.now + Self.lifetime, forKey: peer) == nil { announce(in: &turn) }
    }

    mutating func expire(in turn: inout ReplicationTurn) {
        let now = turn.now
        guard expiries.values.contains(where: { $0 <= now }) else { return }
        expiries = expiries.filter { $0.value > now }
        announce(in: &turn)
    }

    private func announce(in turn: inout ReplicationTurn) {
        turn.effects.append(.peersShortOfMemory(expiries.keys.sorted()))
    }
}
