import Model

/// The seeds: configured addresses at which this node looks for other nodes.
///
/// This node keeps sending hellos to each address, with exponential backoff, until it knows a live node at that
/// address.
package struct Seeds: Sendable {
    private struct Seed: Sendable {
        /// The resolved address.
        let hostPort: HostPort
        /// The node that last answered at this address.
        var met: NodeID?
        /// When to contact this seed address again. Ignored while a node at this address is known to be alive.
        var nextAt: MonotonicTime
        /// How long to wait after the next attempt to contact this seed. The pause doubles with each attempt, up to a
        /// limit.
        var pause: Duration
    }

    /// The maximum number of seeds. Further ones are ignored.
    package static let maximumCount = 256

    /// This node's id, used to recognize a seed address that points to this node itself.
    private let local: NodeID
    private let settings: MembershipSettings
    private var seeds: [Seed] = []
    /// When to warn again that this node has found no peer.
    private var isolatedAt = MonotonicTime.distantFuture

    package init(local: NodeID, settings: MembershipSettings) {
        self.local = local
        self.settings = settings
    }

    /// Replaces the seed addresses. An address that was already in the list keeps its state.
    package mutating func replace(with hostPorts: [HostPort], at now: MonotonicTime) {
        var renewed: [Seed] = []
        for hostPort in hostPorts.prefix(Self.maximumCount) where !renewed.contains(where: { $0.hostPort == hostPort })
        {
            let known = seeds.first { $0.hostPort == hostPort }
            renewed.append(known ?? Seed(hostPort: hostPort, nextAt: now, pause: settings.greetInterval))
        }
        seeds = renewed
        if isolatedAt == .distantFuture, !seeds.isEmpty { isolatedAt = now + settings.isolationLimit }
    }

    /// Notes which node has answered at an address.
    package mutating func answered(_ hostPort: HostPort, by node: NodeID) {
        for index in seeds.indices where seeds[index].hostPort == hostPort { seeds[index].met = node }
    }

    /// Whether any seed address may belong to a node that is neither the local node nor in `members`. Dead members
    /// count as members here.
    package func hasUnknown(members: MemberList) -> Bool {
        seeds.contains { seed in
            guard let met = seed.met else { return !members.members.contains { $0.gossip == seed.hostPort } }
            return met != local && members[met] == nil
        }
    }

    /// When to contact one of the seed addresses next.
    package func nextDeadline(members: MemberList) -> MonotonicTime {
        seeds.filter { isWanted($0, members) }.map(\.nextAt).min() ?? .distantFuture
    }

    /// Returns the seed addresses to contact now, and schedules their next attempts.
    package mutating func due(at now: MonotonicTime, members: MemberList) -> [HostPort] {
        let longest = members.livingCount == 0 ? settings.lonelyGreetIntervalMaximum : settings.greetIntervalMaximum
        var due: [HostPort] = []
        for index in seeds.indices where isWanted(seeds[index], members) && seeds[index].nextAt <= now {
            due.append(seeds[index].hostPort)
            seeds[index].nextAt = now + seeds[index].pause
            seeds[index].pause = min(seeds[index].pause * 2, longest)
        }
        return due
    }

    /// If it is time to warn that this node has found no peer, returns the seed addresses to show in the warning.
    /// Otherwise returns an empty array.
    package mutating func isolation(at now: MonotonicTime, members: MemberList) -> [HostPort] {
        guard isolatedAt <= now, members.members.isEmpty else { return [] }
        isolatedAt = now + settings.isolationReportInterval
        return seeds.filter { $0.met != local }.map(\.hostPort)
    }

    /// Whether this node must keep contacting a seed address. This is the case while no living node is known there.
    private func isWanted(_ seed: Seed, _ members: MemberList) -> Bool {
        guard let met = seed.met else { return true }
        return met != local && members[met]?.state.isLiving != true
    }
}
