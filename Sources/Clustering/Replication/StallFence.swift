import Model

/// Decides when a node must refuse writes, because its control plane has stalled.
///
/// Peers confirm private topics without a dead node once it has been silent for ``peerWait``. That node then has
/// outdated permissions. So a node accepts writes only while it holds a lease, which is shorter than that wait. Each
/// run of the control plane renews the lease, even in a network partition. If the lease expires, the node is *fenced*
/// until its registry has caught up.
struct StallFence {
    /// How long a lease lasts. The difference to ``peerWait`` covers the time between two heartbeats.
    private static let leaseTime = Duration.seconds(6)
    /// How long a peer must be silent before this node goes on without it. This must be less than the time after which
    /// an unconfirmed private topic fails (10 s).
    static let peerWait = Duration.seconds(8)
    /// How long the node waits for a blocked report. Without a limit, one full disk could fence healthy nodes for ever.
    private static let blockedReportLimit = Duration.seconds(300)

    /// What a fenced node still needs from a peer.
    enum Need {
        /// The peer is silent.
        case contact
        /// The peer has registry records that this node lacks, or it can report its records but has not done so since
        /// the stall.
        case registry
        /// This node's disk accepts nothing. Or the peer is not known to be ahead, and cannot report, because its disk
        /// is full or it needs an upgrade.
        case blockedReport
    }

    private var leaseEnd = MonotonicTime.distantFuture
    /// When the stall ended, and when a peer was last worth waiting for; nil unless the node is catching up.
    private var catchUp: (start: MonotonicTime, lastContact: MonotonicTime)?

    var isCatchingUp: Bool { catchUp != nil }

    /// The time from which writes must be refused.
    var closingTime: MonotonicTime { isCatchingUp ? MonotonicTime(nanoseconds: .min) : leaseEnd }

    /// Renews the lease after a run of the control plane. Returns whether the old lease had expired.
    mutating func renew(from start: MonotonicTime, at now: MonotonicTime, hasPeers: Bool) -> Bool {
        let hasExpired = hasPeers && now >= leaseEnd
        leaseEnd = hasPeers ? start + Self.leaseTime : .distantFuture
        if hasExpired { catchUp = (start: now, lastContact: now) }
        if !hasPeers { catchUp = nil }
        return hasExpired
    }

    /// Lifts the fence if the node needs nothing more, or cannot get what it needs.
    ///
    /// The wait for a connected peer's registry has no limit. A client can delay it, for example by flooding a gossip
    /// port, and could outlast any limit.
    mutating func update(needs: [Need], at now: MonotonicTime) {
        guard let current = catchUp else { return }
        let mayUnblock = needs.contains(.blockedReport) && now - current.start < Self.blockedReportLimit
        if mayUnblock || needs.contains(.registry) {
            catchUp = (start: current.start, lastContact: now)
        } else if needs.isEmpty || now - current.lastContact >= Self.peerWait {
            catchUp = nil
        }
    }
}
