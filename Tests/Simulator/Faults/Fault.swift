import Model

/// A temporary fault in the cluster.
package enum Fault: CaseIterable, Sendable {
    /// A process is killed or its node loses power. Unsynced data may be lost.
    case crash
    /// A process shuts down cleanly and starts again.
    case restart
    /// All nodes lose power at the same time.
    case blackout
    /// The nodes are split into two groups that cannot reach each other.
    case partition
    /// One node's packets do not reach another node; the other direction works.
    case oneWayCut
    /// Two nodes cannot reach each other, but all others reach both.
    case pairCut
    /// Packets are lost, duplicated, reordered and delayed.
    case poorNetwork
    /// A node's disk is many times slower.
    case slowDisk
    /// A node's disk is full.
    case fullDisk
    /// A node's clock is set forward or back.
    case clockJump
}

extension World {
    /// Starts a fault on a random node, and ends it after `duration`.
    package func inject(_ fault: Fault, for duration: Duration) {
        let node = nodes.randomElement(using: &random)!
        switch fault {
        case .crash: crash([node], random.chance(0.7) ? .powerLost : .killed, for: duration...duration)
        case .restart: crash([node], .stopped, for: .zero...duration)
        case .blackout: crash(nodes, .powerLost, for: .zero...duration)
        case .partition:
            split()
            after(duration) { [unowned self] in network.sides = [:] }
        case .oneWayCut:
            let other = (node.index + Int.random(in: 1..<nodes.count, using: &random)) % nodes.count
            network.cut(from: node.index, to: other)
            logEvent("cut", node: node.index, UInt64(other))
            after(duration) { [unowned self] in network.cut(from: node.index, to: other, false) }
        case .pairCut:
            let other = (node.index + Int.random(in: 1..<nodes.count, using: &random)) % nodes.count
            cutPair(node.index, other)
            after(duration) { [unowned self] in cutPair(node.index, other, false) }
        case .poorNetwork:
            network.conditions = .poor
            after(duration) { [unowned self] in network.conditions = Conditions() }
        case .slowDisk:
            node.slowness = Int.random(in: 5...50, using: &random)
            logEvent("slow disk", node: node.index, UInt64(node.slowness))
            after(duration) { node.slowness = 1 }
        case .fullDisk:
            node.storage.capacity = node.storage.size + Int.random(in: 0...5_000, using: &random)
            logEvent("full disk", node: node.index)
            after(duration) { node.storage.capacity = .max }
        case .clockJump:
            let distances: [Duration] = [.seconds(3_600), .seconds(-86_400), .seconds(30), .seconds(-30)]
            let distance = distances.randomElement(using: &random)!
            node.setClock(by: distance)
            after(duration) { node.setClock(by: .zero - distance) }
        }
    }

    /// Cuts or restores the connection between two nodes, in both directions or only from the first to the second.
    package func cutPair(_ one: Int, _ other: Int, oneWay: Bool = false, _ isCut: Bool = true) {
        network.cut(from: one, to: other, isCut)
        if !oneWay { network.cut(from: other, to: one, isCut) }
        logEvent(isCut ? "cut pair" : "repairs pair", node: one, UInt64(other))
    }

    /// Splits the nodes at random into two groups. Neither group is empty.
    package func split() {
        let lonely = Int.random(in: 0..<nodes.count, using: &random)
        for node in nodes.indices { network.sides[node] = node == lonely || random.chance(0.3) ? 1 : 0 }
        network.sides[(lonely + 1) % nodes.count] = 0
        logEvent("partition", node: lonely)
    }

    /// Stops nodes at the same time, and starts each again after a random time.
    private func crash(_ victims: [VirtualNode], _ end: VirtualNode.End, for downTime: ClosedRange<Duration>) {
        for node in victims { node.stop(end) }
        for node in victims {
            after(random.duration(in: downTime)) { if !node.isRunning { node.start() } }
        }
    }
}
