import Model

/// The network between the nodes: delay, loss, duplication, reordering and partitions, all determined by the seed.
package struct VirtualNetwork {
    /// The two channels between nodes.
    enum Channel {
        /// Keeps packets in order.
        case bus
        /// Can lose, duplicate and reorder packets.
        case gossip
    }

    /// One direction between two nodes.
    private struct Way: Hashable {
        let from: Int
        let to: Int
    }

    /// A connection between two nodes that a network partition has blocked. Like TCP, it retries with exponential
    /// backoff (RFC 6298 §5.5). Nothing arrives until a retry succeeds.
    private struct Stall {
        var triesAt: MonotonicTime
        var pause: Duration

        /// The first pause after a loss, and after an unanswered connection attempt (RFC 6298 §2.1).
        static let retransmission: Duration = .milliseconds(200)
        static let connecting: Duration = .seconds(1)
        /// The longest pause (Linux: `TCP_RTO_MAX`).
        static let maximumPause: Duration = .seconds(120)
    }

    /// The current conditions.
    package var conditions = Conditions()
    /// The side of the network partition that each node is on. Nodes on different sides cannot reach each other. Empty
    /// if there is no partition.
    package var sides: [Int: Int] = [:]
    private var cuts: Set<Way> = []
    /// Two nodes that can exchange gossip, but whose TCP connections (the bus) are blocked.
    package var blockedBus: Set<Int> = []
    private var lastArrival: [Way: MonotonicTime] = [:]
    private var stalls: [Way: Stall] = [:]
    private var random: RandomSource

    init(random: RandomSource) {
        self.random = random
    }

    /// Cuts or restores one direction between two nodes.
    package mutating func cut(from: Int, to: Int, _ isCut: Bool = true) {
        if isCut { cuts.insert(Way(from: from, to: to)) } else { cuts.remove(Way(from: from, to: to)) }
    }

    /// Ends all partitions and cuts, and restores normal conditions.
    package mutating func heal() {
        sides = [:]
        cuts = []
        blockedBus = []
        conditions = Conditions()
    }

    /// A node closes its connection to another one and opens a new one.
    mutating func reconnect(from: Int, to: Int, at now: MonotonicTime) {
        let way = Way(from: from, to: to)
        guard stalls[way] != nil else { return }
        stalls[way] = Stall(triesAt: now, pause: Stall.connecting)
    }

    /// A node has restarted, so its connections are new.
    mutating func restarted(_ node: Int) {
        stalls = stalls.filter { $0.key.from != node }
    }

    /// Whether a connection is blocked, or waits for its next retry.
    private mutating func isStalled(_ way: Way, at now: MonotonicTime) -> Bool {
        let isOpen = isOpen(from: way.from, to: way.to)
        guard let stall = stalls[way] else {
            guard !isOpen else { return false }
            stalls[way] = Stall(triesAt: now + Stall.retransmission, pause: Stall.retransmission)
            return true
        }
        guard stall.triesAt <= now else { return true }
        guard !isOpen else {
            stalls[way] = nil
            return false
        }
        let pause = min(stall.pause * 2, Stall.maximumPause)
        stalls[way] = Stall(triesAt: now + stall.pause, pause: pause)
        return true
    }

    /// Whether packets can get from one node to another now.
    func isOpen(from: Int, to: Int) -> Bool {
        sides[from] ?? 0 == sides[to] ?? 0 && !cuts.contains(Way(from: from, to: to))
    }

    /// The arrival time of each copy of a packet; empty if it is lost.
    mutating func arrivals(_ channel: Channel, from: Int, to: Int, at now: MonotonicTime) -> [MonotonicTime] {
        switch channel {
        case .bus:
            guard !(blockedBus.contains(from) && blockedBus.contains(to)) else { return [] }
            guard !isStalled(Way(from: from, to: to), at: now) else { return [] }
            guard !random.chance(conditions.busLoss) else { return [] }
            let way = Way(from: from, to: to)
            let arrival = max(now + random.duration(in: conditions.delay), lastArrival[way] ?? .zero)
            lastArrival[way] = arrival
            return [arrival]
        case .gossip:
            guard isOpen(from: from, to: to) else { return [] }
            guard !random.chance(conditions.gossipLoss) else { return [] }
            let copies = random.chance(conditions.gossipDuplication) ? 2 : 1
            return (0..<copies).map { _ in now + random.duration(in: conditions.delay) }
        }
    }
}
