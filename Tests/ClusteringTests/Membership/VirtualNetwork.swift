import Clustering
import Model

/// A network of `Membership` state machines (cores) with a virtual clock. It simulates encrypted sessions, but encrypts
/// nothing.
///
/// The random seed determines the whole run. It takes three hello packets to open a session, and each of them may be
/// lost. A packet is delivered only to the process that it was encrypted for.
final class VirtualNetwork {
    struct Process {
        var membership: Membership
        let node: NodeID
        let boot: Boot
        /// The address for gossip.
        let hostPort: HostPort
        /// Whether the process is running.
        var isUp = true
        /// Until this time, the process is stalled and its packets wait.
        var stalledUntil = MonotonicTime.zero
        /// When the core must be called next.
        fileprivate(set) var deadline = MonotonicTime.zero
        /// The processes with which this one has a session.
        var sessions: [Boot] = []
        /// The member changes that the core reported.
        var changes: [(at: MonotonicTime, member: Member, from: MemberState?)] = []
        /// The process that owns this node's id, if the core reported a conflict.
        var conflict: Run?
        /// Whether the core reported that its node was removed.
        var isRemoved = false
        /// Each time the core reported that none of its seed nodes has ever answered.
        var isolations: [(at: MonotonicTime, seeds: [HostPort])] = []
        /// The addresses that the core greeted.
        var greetings: [(at: MonotonicTime, hostPort: HostPort)] = []
    }

    /// A packet on the network.
    enum Datagram {
        /// Opens a session. `echo` repeats the boot id from the receiver's own hello.
        case hello(echo: Boot?)
        /// An encrypted packet.
        case sealed([UInt8], to: Boot)
    }

    /// A datagram in flight.
    struct Delivery {
        let at: MonotonicTime
        let number: Int
        let from: Int
        let to: HostPort
        let datagram: Datagram
    }

    private(set) var now = MonotonicTime(nanoseconds: 1_000_000_000)
    var processes: [Process] = []
    /// The share of datagrams that are lost.
    var loss = 0.0
    /// The share of datagrams that are delivered twice.
    var duplication = 0.0
    /// The maximum delay. Each datagram takes at least half of it.
    var delay = Duration.milliseconds(1)
    /// The nodes on one side of a partition; nil if there is no partition.
    var island: [NodeID]?
    /// Called for every packet that a core sends.
    var onSend: (_ packet: [UInt8], _ from: NodeID, _ to: NodeID) -> Void = { _, _, _ in }
    /// How many datagrams each process has sent.
    private(set) var sent: [Int] = []
    private var random: RandomSource
    private var underway = Heap()
    private var lastNumber = 0
    private let settings: MembershipSettings

    init(seed: UInt64, settings: MembershipSettings = MembershipSettings()) {
        random = RandomSource(seed: seed)
        self.settings = settings
    }

    /// Starts a process and returns its index.
    @discardableResult
    func start(node: UInt64, host: String? = nil, epoch: UInt64? = nil, seeds: [HostPort] = []) throws -> Int {
        let boot = Boot(high: random.next(), low: random.next())
        let hostPort = HostPort(host: host ?? "10.0.0.\(node)", port: 7336)
        let local = try LocalMember(
            id: NodeID(rawValue: node), name: "node-\(node)", boot: boot,
            epochMilliseconds: epoch ?? UInt64(now.nanoseconds / 1_000_000), gossip: hostPort,
            bus: HostPort(host: hostPort.host, port: 7337), fronts: [HostPort(host: hostPort.host, port: 7335)],
            wireVersion: 1)
        let membership = Membership(local: local, settings: settings, random: random.split(), at: now)
        // A new process replaces the previous one at the same address.
        for index in processes.indices where processes[index].hostPort == hostPort { processes[index].isUp = false }
        processes.append(Process(membership: membership, node: NodeID(rawValue: node), boot: boot, hostPort: hostPort))
        sent.append(0)
        let index = processes.count - 1
        act(index) { $0.join(seeds, at: $1, into: &$2) }
        return index
    }

    /// Starts `count` nodes. All of them join through the first one.
    func startCluster(of count: Int) throws {
        for node in 1...UInt64(count) { try start(node: node, seeds: node == 1 ? [] : [Self.seed]) }
    }

    /// The address of node 1.
    static let seed = HostPort(host: "10.0.0.1", port: 7336)

    /// Calls the core of a process, and performs its effects.
    func act(_ index: Int, _ body: (inout Membership, MonotonicTime, inout [MembershipEffect]) -> Void) {
        var effects: [MembershipEffect] = []
        body(&processes[index].membership, now, &effects)
        processes[index].deadline = processes[index].membership.nextDeadline
        for effect in effects { perform(effect, by: index) }
    }

    /// Stops a process without an announcement.
    func crash(_ index: Int) { processes[index].isUp = false }

    /// Runs until `duration` has passed or `condition` holds. The condition is checked after every event.
    @discardableResult
    func run(for duration: Duration, until condition: (() -> Bool)? = nil) -> Bool {
        let end = now + duration
        while true {
            if let condition, condition() { return true }
            let (index, wake) = nextWake()
            let delivery = underway.first
            let next = min(wake, delivery?.at ?? .distantFuture)
            guard next <= end else { break }
            now = max(now, next)
            if let delivery, delivery.at <= wake {
                underway.removeFirst()
                deliver(delivery)
            } else {
                act(index) { $0.advance(to: $1, into: &$2) }
            }
        }
        now = end
        return condition?() ?? false
    }

    /// Whether every running process considers exactly the running processes alive.
    var agrees: Bool {
        let running = processes.filter(\.isUp)
        let nodes = running.map { Standing(node: $0.node, boot: $0.boot) }.sorted()
        return running.allSatisfy { process in
            process.membership.members.filter { $0.state == .alive }.map { Standing(node: $0.id, boot: $0.boot) }
                == nodes
        }
    }

    /// The state of a node, as one process sees it.
    func state(of node: UInt64, at index: Int) -> MemberState? {
        processes[index].membership.member(NodeID(rawValue: node))?.state
    }

    private struct Standing: Comparable {
        let node: NodeID
        let boot: Boot
        static func < (left: Standing, right: Standing) -> Bool { left.node < right.node }
    }
}

extension VirtualNetwork {
    private func nextWake() -> (index: Int, at: MonotonicTime) {
        var best = (index: 0, at: MonotonicTime.distantFuture)
        for index in processes.indices where processes[index].isUp {
            let deadline = max(processes[index].deadline, processes[index].stalledUntil)
            if deadline < best.at { best = (index, deadline) }
        }
        return best
    }

    private func perform(_ effect: MembershipEffect, by index: Int) {
        switch effect {
        case .send(let bytes, let node, let boot, let hostPort):
            onSend(bytes, processes[index].node, node)
            precondition(bytes.count <= 1_200, "a packet must fit")
            if processes[index].sessions.contains(boot) {
                transmit(.sealed(bytes, to: boot), from: index, to: hostPort)
            } else {
                transmit(.hello(echo: nil), from: index, to: hostPort)
            }
        case .greet(let hostPort):
            processes[index].greetings.append((now, hostPort))
            transmit(.hello(echo: nil), from: index, to: hostPort)
        case .changed(let member, let from):
            processes[index].changes.append((now, member, from))
        case .isolated(let seeds):
            processes[index].isolations.append((now, seeds))
        case .conflict(_, let run):
            processes[index].conflict = run
            processes[index].isUp = false
        case .removed:
            processes[index].isRemoved = true
            processes[index].isUp = false
        case .malformed(let error, let from):
            preconditionFailure("\(from) sent what cannot be read: \(error)")
        }
    }

    private func transmit(_ datagram: Datagram, from index: Int, to hostPort: HostPort) {
        sent[index] += 1
        let copies = Double.random(in: 0..<1, using: &random) < duplication ? 2 : 1
        for _ in 0..<copies where Double.random(in: 0..<1, using: &random) >= loss {
            let slowest = delay.nanoseconds
            let taken = Duration.nanoseconds(Int64.random(in: slowest / 2...slowest, using: &random))
            lastNumber += 1
            underway.insert(
                Delivery(at: now + taken, number: lastNumber, from: index, to: hostPort, datagram: datagram))
        }
    }

    private func deliver(_ delivery: Delivery) {
        let sender = processes[delivery.from]
        guard let index = processes.firstIndex(where: { $0.isUp && $0.hostPort == delivery.to }) else { return }
        if let island, island.contains(sender.node) != island.contains(processes[index].node) { return }
        if processes[index].stalledUntil > now {
            let later = processes[index].stalledUntil + .milliseconds(1)
            lastNumber += 1
            let copy = Delivery(
                at: later, number: lastNumber, from: delivery.from, to: delivery.to, datagram: delivery.datagram)
            return underway.insert(copy)
        }
        switch delivery.datagram {
        case .hello(let echo):
            let isNew = !processes[index].sessions.contains(sender.boot)
            // A hello opens a session only if it repeats the boot id of this process.
            if echo != processes[index].boot || isNew {
                transmit(.hello(echo: sender.boot), from: index, to: sender.hostPort)
            }
            guard echo == processes[index].boot else { return }
            if isNew { processes[index].sessions.append(sender.boot) }
            act(index) { $0.helloAnswered(sender.node, boot: sender.boot, at: sender.hostPort, at: $1, into: &$2) }
        case .sealed(let bytes, let boot):
            guard boot == processes[index].boot else { return }
            guard processes[index].sessions.contains(sender.boot) else {
                return transmit(.hello(echo: nil), from: index, to: sender.hostPort)
            }
            act(index) { $0.applyPacket(bytes[...], from: sender.node, at: sender.hostPort, at: $1, into: &$2) }
        }
    }
}

/// Deliveries, ordered by time and then by the order of sending.
private struct Heap {
    private var items: [VirtualNetwork.Delivery] = []

    var first: VirtualNetwork.Delivery? { items.first }

    mutating func insert(_ item: VirtualNetwork.Delivery) {
        items.append(item)
        var child = items.count - 1
        while child > 0, precedes(items[child], items[(child - 1) / 2]) {
            items.swapAt(child, (child - 1) / 2)
            child = (child - 1) / 2
        }
    }

    mutating func removeFirst() {
        items.swapAt(0, items.count - 1)
        items.removeLast()
        var parent = 0
        while true {
            var least = parent
            for child in [2 * parent + 1, 2 * parent + 2]
            where child < items.count && precedes(items[child], items[least]) {
                least = child
            }
            guard least != parent else { return }
            items.swapAt(parent, least)
            parent = least
        }
    }

    private func precedes(_ left: VirtualNetwork.Delivery, _ right: VirtualNetwork.Delivery) -> Bool {
        (left.at, left.number) < (right.at, right.number)
    }
}
