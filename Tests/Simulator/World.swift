import Journal
import Model

/// A simulated cluster with a virtual clock, a network, disks and clients. A run is determined by its seed.
package final class World {
    package let seed: UInt64
    /// Whether a faulty peer sends nonsensical frames.
    package var hasFaultyPeer = false
    /// The random numbers for scenarios.
    package var random: RandomSource
    package private(set) var now = MonotonicTime(nanoseconds: 1_000_000_000)
    package var network: VirtualNetwork
    package private(set) var nodes: [VirtualNode] = []
    package private(set) var trace = Trace()
    /// The acknowledged messages, for the checks.
    package var acknowledgements = AcknowledgementLog()
    /// Whether to check that records reported as replicated are really on the disks of other nodes. The check cannot be
    /// used in scenarios that lose or replace disks.
    package var checksReplicas = false
    /// Whether nodes may send a record before its predecessors. Only a node with a deliberate bug does that.
    package var allowsEarlyRecords = false
    /// Whether the queue groups of a loop can keep only about two messages in memory, and run only one read at once.
    /// They must then read most waiting messages from the log again. Set it before the nodes start.
    package var hasTinyGroupBudget = false
    /// Descriptions of the limits that were exceeded.
    package var exceeded: [String] = []
    private var queue = EventQueue()
    private var chance: RandomSource

    package init(seed: UInt64) {
        self.seed = seed
        random = RandomSource(seed: seed)
        network = VirtualNetwork(random: random.split())
        chance = random.split()
    }

    /// The correct time.
    package var wall: WallTime { WallTime(milliseconds: 1_700_000_000_000 + now.nanoseconds / 1_000_000) }

    /// Adds a node with an empty disk. Does not start it.
    @discardableResult
    package func addNode(_ settings: VirtualNode.Settings = VirtualNode.Settings()) -> VirtualNode {
        let node = VirtualNode(world: self, index: nodes.count, settings: settings, random: chance.split())
        nodes.append(node)
        return node
    }

    /// Adds and starts nodes, each with a slightly wrong clock, and waits until they have formed a cluster.
    package func startCluster(of count: Int, _ settings: VirtualNode.Settings = VirtualNode.Settings()) {
        var settings = settings
        for _ in 0..<count {
            settings.skew = randomDuration(.seconds(-2)...(.seconds(2)))
            addNode(settings).start()
        }
        run(for: .seconds(3))
    }

    /// Runs an action after a delay.
    package func after(_ delay: Duration, _ action: @escaping () -> Void) { queue.insert(at: now + delay, action) }

    /// Runs an action at a time.
    func at(_ time: MonotonicTime, _ action: @escaping () -> Void) { queue.insert(at: max(time, now), action) }

    /// Runs the simulation for a duration.
    package func run(for duration: Duration) {
        let end = now + duration
        while let next = queue.nextTime, next <= end { step() }
        now = end
    }

    /// Runs the simulation until a condition is true. Returns false if that does not happen in time.
    package func run(atMost duration: Duration, until condition: () -> Bool) -> Bool {
        let end = now + duration
        while now < end {
            if condition() { return true }
            run(for: .milliseconds(200))
        }
        return condition()
    }

    private func step() {
        let event = queue.removeFirst()
        now = max(now, event.at)
        event.action()
    }

    /// Adds an event to the trace. If `isShown` is false, the event only changes the trace's hash and is not kept as
    /// text.
    package func logEvent(_ what: StaticString, node: Int, _ detail: UInt64 = 0, isShown: Bool = true) {
        trace.add(what, node: node, detail, at: now, isShown: isShown)
    }

    func randomDuration(_ range: ClosedRange<Duration>) -> Duration { chance.duration(in: range) }

    func randomChance(_ probability: Double) -> Bool { chance.chance(probability) }

    /// Sends a packet to a node. The receiver is whichever process runs on that node when the packet arrives.
    func transmit(
        _ packet: VirtualLinks.Packet, _ channel: VirtualNetwork.Channel, from: Int, boot: Boot, to: Int
    ) {
        for arrival in network.arrivals(channel, from: from, to: to, at: now) {
            at(arrival) { [unowned self] in
                guard network.isOpen(from: from, to: to), to < nodes.count else { return }
                nodes[to].process?.deliver(packet, channel, from: from, boot: boot)
            }
        }
    }
}
