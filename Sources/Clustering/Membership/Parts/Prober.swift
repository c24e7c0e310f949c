import Model

/// Probes one member after another, and finds those that do not answer.
///
/// Each round probes all living members in random order. A probe starts with a ping. If the target does not answer,
/// other members are asked to ping it too, in case only the direct path is broken (SWIM §3.1).
package struct Prober: Sendable {
    /// What to do next for the current probe.
    package enum Step: Equatable {
        /// Ping the target again, and ask other members (the relays) to ping it too.
        case askRelays([Member], target: Member, number: UInt32)
        /// The target answered neither this node's ping nor the pings of other members.
        ///
        /// `target` is nil if the probed process is no longer in the member list, for example after a restart.
        case failed(target: Member?)
    }

    private let settings: MembershipSettings
    private var health: LocalHealth
    private var current: Probe?
    /// The members that remain to be probed in this round. They are taken from the end of the array.
    private var order: [NodeID] = []
    /// When the next probe starts. Ignored while a probe is running.
    private var nextAt: MonotonicTime

    /// One check of whether a member is alive. It starts with a ping and ends when the probe interval is over.
    private struct Probe: Sendable {
        let target: NodeID
        /// The process that must answer.
        let run: Run
        /// The sequence number sent in the ping. The acknowledgement must carry the same number.
        let number: UInt32
        /// When to ask other members to ping the target too. It becomes nil when they are asked or the target answers.
        var relaysAt: MonotonicTime?
        /// The deadline for an answer. After this time, the probe has failed.
        var endsAt: MonotonicTime
        /// The members that were asked to ping the target too.
        var relays: [NodeID] = []
        /// The members that pinged the target for this node, and reported that the target did not answer.
        var nacks: [NodeID] = []
        /// Whether the target has answered.
        var isAcknowledged = false
    }

    package init(settings: MembershipSettings, at now: MonotonicTime) {
        self.settings = settings
        health = LocalHealth(maximum: settings.healthMaximum)
        nextAt = now + settings.probeInterval
    }

    /// When to continue the current probe, or to start the next one.
    package var nextDeadline: MonotonicTime { current.map { $0.relaysAt ?? $0.endsAt } ?? nextAt }

    /// Adds `node` to the current round of probes, at a random position (SWIM §4.3). Call it when a member joins or
    /// comes back.
    package mutating func insert(_ node: NodeID, using random: inout RandomSource) {
        guard !order.contains(node) else { return }
        order.insert(node, at: Int.random(in: 0...order.count, using: &random))
    }

    /// Continues or ends the current probe.
    package mutating func advance(to now: MonotonicTime, members: MemberList, using random: inout RandomSource) -> Step?
    {
        guard let probe = current else { return nil }
        let target = members[probe.target].flatMap { $0.run == probe.run ? $0 : nil }
        if probe.endsAt <= now {
            current = nil
            nextAt = now
            guard !probe.isAcknowledged else { return nil }
            health.adjust(by: probe.relays.isEmpty ? 1 : probe.relays.count - probe.nacks.count)
            return .failed(target: target)
        }
        guard let relaysAt = probe.relaysAt, relaysAt <= now else { return nil }
        current?.relaysAt = nil
        guard let target else { return nil }
        let relays = members.randomLiving(settings.relays, except: [target.id], using: &random)
        current?.relays = relays.map(\.id)
        return .askRelays(relays, target: target, number: probe.number)
    }

    /// Starts the next probe if it is due.
    ///
    /// - Parameter isPaused: whether probing is paused.
    /// - Returns: the member to ping and the number of the ping; nil if no probe has started.
    package mutating func startNext(
        among members: MemberList, isPaused: Bool, numbers: inout PingNumbers, using random: inout RandomSource,
        at now: MonotonicTime
    ) -> (target: Member, number: UInt32)? {
        guard current == nil, nextAt <= now else { return nil }
        nextAt = now + settings.probeInterval
        guard !isPaused, let target = nextTarget(among: members, using: &random) else { return nil }
        let number = numbers.next()
        current = Probe(
            target: target.id, run: target.run, number: number,
            relaysAt: now + health.scaled(settings.probeTimeout), endsAt: now + health.scaled(settings.probeInterval))
        return (target, number)
    }

    private mutating func nextTarget(among members: MemberList, using random: inout RandomSource) -> Member? {
        if order.isEmpty { order = members.living.map(\.id).shuffled(using: &random) }
        while let id = order.popLast() {
            if let member = members[id], member.state.isLiving { return member }
        }
        return nil
    }

    /// Marks the current probe as answered if the acknowledgement belongs to that probe. The acknowledgement can come
    /// directly from the probe's target, or from a member that this node asked to ping the target.
    package mutating func acknowledge(_ number: UInt32, from node: NodeID, run: Run) {
        guard let probe = current, probe.number == number, !probe.isAcknowledged else { return }
        guard (node == probe.target && run == probe.run) || probe.relays.contains(node) else { return }
        current?.isAcknowledged = true
        current?.relaysAt = nil
        health.adjust(by: -1)
    }

    /// Records that `node` pinged the target at this node's request and got no answer either. This suggests that the
    /// target is at fault, not this node.
    package mutating func recordNack(_ number: UInt32, from node: NodeID) {
        guard let probe = current, probe.number == number else { return }
        guard probe.relays.contains(node), !probe.nacks.contains(node) else { return }
        current?.nacks.append(node)
    }

    /// Gives later probes more time. Call it when there is a sign that this node itself is slow.
    package mutating func distrustOwnTiming() { health.adjust(by: 1) }

    /// Postpones all timers by `stall`, the time for which this process was paused.
    package mutating func postpone(by stall: Duration) {
        nextAt = nextAt + stall
        guard let probe = current else { return }
        current?.relaysAt = probe.relaysAt.map { $0 + stall }
        current?.endsAt = probe.endsAt + stall
    }
}

/// A score that rises when this node sees signs of its own slowness (Lifeguard §4.1, local health multiplier).
///
/// The higher the score, the longer the node waits for other members to answer its probes. A healthy node has a score
/// of 0. At a score of 1 it waits twice as long, at 2 three times as long, and so on.
package struct LocalHealth: Sendable {
    /// How slow this node seems to be, from 0 (healthy) to `maximum`.
    package private(set) var score = 0
    private let maximum: Int

    package init(maximum: Int) {
        self.maximum = maximum
    }

    /// Adds `change` to the score, and clamps the result to the range from 0 to `maximum`.
    package mutating func adjust(by change: Int) {
        score = min(maximum, max(0, score + change))
    }

    /// `duration` × (score + 1).
    package func scaled(_ duration: Duration) -> Duration { duration * (score + 1) }
}

/// Assigns a number to each ping, so that an acknowledgement can be matched to its ping.
package struct PingNumbers: Sendable {
    private var last: UInt32 = 0

    package init() {}

    package mutating func next() -> UInt32 {
        last &+= 1
        return last
    }
}
