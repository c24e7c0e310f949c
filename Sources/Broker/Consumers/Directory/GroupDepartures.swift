import Model

/// Remembers the peers on which each stored consumer group has recently lost a member.
///
/// When a peer is declared dead, its members seem to leave. But the peer may only be paused or cut off, with its
/// clients still connected. Only the peer itself can tell, so the group must not end without its answer.
struct GroupDepartures {
    /// How long a departure counts. After this time, the group can end without the peer's answer.
    private static let lifetime: Duration = .seconds(3_600)

    private var expiries: [ConsumerKey: [NodeID: MonotonicTime]] = [:]

    /// Notes that a member on this peer has left, or seems to have left.
    mutating func note(_ peer: NodeID, in group: ConsumerKey, at now: MonotonicTime) {
        expiries[group, default: [:]][peer] = now + Self.lifetime
    }

    /// Notes a departure that this node may have missed. Does not extend a known one.
    mutating func noteIfUnknown(_ peer: NodeID, in group: ConsumerKey, at now: MonotonicTime) {
        if expiries[group]?[peer] == nil { note(peer, in: group, at: now) }
    }

    /// Forgets a group that has ended.
    mutating func forget(_ group: ConsumerKey) { expiries[group] = nil }

    /// The peers that must agree before the group ends.
    func peers(of group: ConsumerKey, at now: MonotonicTime) -> Set<NodeID> {
        guard let times = expiries[group] else { return [] }
        return Set(times.filter { $0.value > now }.keys)
    }
}
