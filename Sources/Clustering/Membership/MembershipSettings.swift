/// Intervals and limits of membership. The defaults were chosen by simulation, for 3 to 7 nodes on one network.
///
/// In the simulation with 1 ms of delay, all survivors know of a crash after 1.7 s (median) or 2.4 s (99th percentile).
/// No running node is wrongly declared dead, even with 10 % packet loss or when its process stalls for 1.5 s. With a
/// `suspicionMultiplier` of 3, the 99th percentile is 2.1 s, but a node that stalls for 1.5 s is wrongly declared dead.
package struct MembershipSettings: Sendable {
    /// How often this node probes a member to see whether it is alive. Each probe must end within this time, including
    /// any pings that other members send for this node. If this node itself seems slow, it uses a longer interval
    /// (Lifeguard's local health multiplier).
    package var probeInterval: Duration = .milliseconds(300)
    /// How long to wait for an answer to a direct ping before other members are asked to ping the target. Must exceed
    /// the usual round-trip time.
    package let probeTimeout: Duration = .milliseconds(100)
    /// The number of helpers for an indirect ping (SWIM §4.1: k). If a member does not answer a direct ping, this node
    /// asks that many other members to ping it.
    package var relays = 3
    /// A factor in the minimum time before a suspected member is declared dead. With N living members, that time is
    /// `suspicionMultiplier` × max(1, log10 N) × `probeInterval`.
    package let suspicionMultiplier = 4
    /// The maximum time before a suspected member is declared dead, as a multiple of the minimum time. The maximum
    /// applies if the cluster has other members to confirm the suspicion, but none of them does.
    package let suspicionMaximumFactor = 2
    /// When this many other members confirm a suspicion, its timeout is reduced to the minimum (Lifeguard §4.2: K).
    package let suspicionConfirmations = 2
    /// The interval at which this node pings a member that it suspects. The ping tells the member that it is suspected.
    package let suspectPingInterval: Duration = .milliseconds(150)
    /// Sets how many times each member gossips a changed record. With N living members, the count is
    /// `retransmitMultiplier` × ⌈log10(N + 1)⌉ (SWIM §4.1: λ).
    package let retransmitMultiplier = 4
    /// How often queued updates are sent in dedicated gossip packets.
    package let gossipInterval: Duration = .milliseconds(100)
    /// How many members receive a gossip packet in each gossip interval.
    package let gossipFanOut = 3
    /// How often the whole member list is exchanged with one random member.
    package let syncInterval: Duration = .seconds(30)
    /// How often this node sends hellos to random members that are `dead` or `away`. This lets the cluster heal after a
    /// network partition.
    package var reconnectInterval: Duration = .seconds(1)
    /// How many `dead` or `away` members this node tries to contact in each ``reconnectInterval``.
    package let reconnectFanOut = 3
    /// How long a joining node waits before it contacts a seed address again, if there was no answer. The delay doubles
    /// after each attempt.
    package let greetInterval: Duration = .milliseconds(200)
    /// The maximum backoff between hellos to an unresponsive seed. The node never stops trying.
    package let greetIntervalMaximum: Duration = .seconds(5)
    /// The longest wait between two attempts to contact a seed, as long as this node knows no other living member. Once
    /// it knows one, ``greetIntervalMaximum`` applies.
    package let lonelyGreetIntervalMaximum: Duration = .seconds(1)
    /// The interval between pings in a node id conflict. When two processes claim the same id, this node pings the
    /// older process to see whether it is still running.
    package let challengeInterval: Duration = .milliseconds(100)
    /// When two processes claim the same node id, this node pings the older process. If this many pings go unanswered,
    /// the older process loses the id.
    package let challengePings = 6
    /// If no seed has answered after this time, the node warns its operators. The warning repeats every
    /// ``isolationReportInterval``.
    package let isolationLimit: Duration = .seconds(5)
    package let isolationReportInterval: Duration = .seconds(60)
    /// The upper limit of the local health score. A higher score is worse: it means that this node itself seems slow.
    /// At the limit, the probe interval is `healthMaximum` + 1 times as long as normal (Lifeguard §4.1: S).
    package let healthMaximum = 8
    /// If a wakeup is late by more than this duration, the process counts as stalled. Its timers are then postponed
    /// rather than fired.
    package let stallTolerance: Duration = .milliseconds(250)
    /// The maximum size of the member list. Members that have left the cluster count too. Members that do not fit are
    /// ignored, and ``MembershipCounters/membersRefused`` counts them.
    package var maximumMembers = 1_024

    package init() {}

    /// Checks that the settings are consistent.
    func assertSound() {
        precondition(probeTimeout * 2 <= probeInterval, "the probe interval must be at least twice the probe timeout")
        precondition(
            probeTimeout > .zero && gossipInterval > .zero && greetInterval > .zero, "an interval must be positive")
        precondition(suspectPingInterval > .zero && challengeInterval > .zero, "an interval must be positive")
        precondition(syncInterval > .zero && reconnectInterval > .zero, "an interval must be positive")
        precondition(suspicionMultiplier >= 1 && suspicionMaximumFactor >= 1, "suspicion factors must be at least 1")
        precondition(
            suspicionConfirmations < MemberUpdate.maximumAccusers, "a member update must have room for all accusers")
        precondition(relays >= 0 && gossipFanOut >= 1 && retransmitMultiplier >= 1, "a gossip count is too small")
        precondition(challengePings >= 1 && healthMaximum >= 0 && maximumMembers >= 2, "a limit is too small")
    }
}
