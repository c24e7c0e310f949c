import Model

/// Tracks which peers are short of memory.
///
/// A node cannot refuse what its peers replicate to it. So it reports a shortage, and the peers limit what their
/// clients add. A report expires unless the peer repeats it. That way, a peer that has died cannot limit the others.
struct MemoryReports {
    /// How long a report is valid. A node that hovers around its limit thus causes one long shortage, instead of many
    /// short ones that would each give the clients a new allowance.
    private static let lifetime: Duration = .seconds(5)

    private var reports: [NodeID: (severity: ShortageSeverity, expiry: MonotonicTime)] = [:]

    /// When the next report expires.
    var nextDeadline: MonotonicTime { reports.values.lazy.map(\.expiry).min() ?? .distantFuture }

    mutating func received(_ severity: ShortageSeverity, from peer: NodeID, in turn: inout ReplicationTurn) {
        let earlier = reports.updateValue((severity, turn.now + Self.lifetime), forKey: peer)
        if earlier?.severity != severity { announce(in: &turn) }
    }

    mutating func expire(in turn: inout ReplicationTurn) {
        let now = turn.now
        guard nextDeadline <= now else { return }
        reports = reports.filter { $0.value.expiry > now }
        announce(in: &turn)
    }

    private func announce(in turn: inout ReplicationTurn) {
        let severity: ShortageSeverity = reports.values.map(\.severity).max() ?? .low
        turn.effects.append(.peersShortOfMemory(reports.keys.sorted(), severity))
    }
}
