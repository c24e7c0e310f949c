import Broker
import Clustering
import Journal
import Model

/// One process of a node: ledger, log thread, control plane and event loops, connected as in the real node.
package final class VirtualProcess {
    package unowned let node: VirtualNode
    package let identity: IdentityFile
    package let boot: Boot
    unowned let world: World
    let ledger: VirtualLedger
    package let disk: VirtualDisk
    package private(set) var plane: ControlPlane
    private var membership: Membership
    /// The membership's next deadline; nil after a change. Asking for it copies the whole membership.
    private var membershipDeadline: MonotonicTime?
    var links = VirtualLinks()
    private(set) var front: Front?
    /// Event loops were told that all records up to this local sequence number are stored.
    package private(set) var storedThrough: UInt64 = 0
    /// Event loops were told that this node's records up to this local sequence number are replicated.
    package private(set) var replicatedThrough: UInt64 = 0
    package private(set) var isRunning = true
    /// The records that this process wrote and that are not reported as replicated yet, oldest first.
    private var unreplicated: [(sequence: UInt64, slot: Slot, position: UInt64)] = []
    private var inbox: [ControlPlane.Input] = []
    private var isHandling = false
    private var tickAt = MonotonicTime.distantFuture

    init(
        world: World, node: VirtualNode, identity: IdentityFile, boot: Boot, log: Log, recovered: Recovered,
        random: RandomSource
    ) {
        self.world = world
        self.node = node
        self.identity = identity
        self.boot = boot
        let origin = identity.origin
        let wall = { [unowned node] in node.wall }
        ledger = VirtualLedger(
            sequencer: Sequencer(start: SequencerStart(origin: origin, recovered: recovered)),
            loops: node.settings.loops,
            wall: wall)
        disk = VirtualDisk(world: world, node: node, log: log)
        storedThrough = recovered.lastSequence
        let hostPort = VirtualLinks.hostPort(of: node.index)
        // The deliberate bug `reusesOffsets` keeps the old epoch. Membership would notice two processes with the same
        // start time, so it gets the current time instead of the epoch's time.
        let started = node.settings.flaw == .reusesOffsets ? node.wall : identity.epoch.start
        do {
            let local = try LocalMember(
                id: node.id, name: "node-\(node.index)", boot: boot,
                epochMilliseconds: UInt64(started.milliseconds), gossip: hostPort, bus: hostPort,
                fronts: [],
                wireVersion: LaneFrame.formatVersion)
            membership = Membership(local: local, settings: node.settings.membership, random: random, at: world.now)
            plane = ControlPlane(
                membership: membership,
                replication: Replication(
                    settings: node.settings.replication, own: origin, vector: recovered.vector,
                    sequence: recovered.lastSequence,
                    members: recovered.registry.members.keys.count { $0 != node.id } + 1))
        } catch {
            preconditionFailure("a virtual node has a wrong record: \(error)")
        }
        disk.acknowledgesBeforeSync = node.settings.flaw == .acknowledgesBeforeSync
        front = Front(process: self)
    }

    /// The members in the node's registry, sorted.
    package var members: [NodeID] { ledger.sequencer.registry.members.keys.sorted() }

    func start() {
        ledger.onBatch = { [unowned self] batch, woken in
            disk.append(batch)
            let origin = identity.origin
            for entry in batch where entry.record.origin == origin && entry.record.position > 0 {
                unreplicated.append((entry.sequence, entry.record.slot, entry.record.position))
            }
            inbox.append(.sequenced(batch))
            for loop in woken { front?.wake(loop) }
        }
        ledger.onSkip = { [unowned self] in disk.skip($0) }
        disk.onDurable = { [unowned self] sequence in
            storedThrough = sequence
            front?.stored(through: sequence)
            post(.synced(through: sequence))
        }
        disk.onStalled = { [unowned self] isStalled in
            world.logEvent(isStalled ? "disk full" : "disk has room", node: node.index)
            ledger.unavailableReason = isStalled ? "the disk takes no records" : nil
            post(.accepting(!isStalled))
        }
        disk.onDamage = { [unowned self] found in
            world.logEvent("damage", node: node.index, UInt64(found.holes.count))
            post(.damaged(found.missing))
        }
        ledger.sequence { [name = "node-\(node.index)"] sequencer, wall, batch in
            sequencer.introduce(name: name, at: wall, into: &batch)
        }
        disk.enableRepairs()
        let seed = VirtualLinks.hostPort(of: node.index == 0 ? 1 : 0)
        updateMembership { $0.join([seed], at: $1, into: &$2) }
        sayHello()
        front?.start()
        post(.reportLivingPeers)
    }

    /// Ends the process at once. Nothing that was scheduled happens any more.
    func end() {
        isRunning = false
        disk.stop()
        front?.end()
    }

    /// Runs an action later, if the process is still running then.
    func after(_ delay: Duration, _ action: @escaping () -> Void) {
        world.after(delay) { [weak self] in
            if let self, isRunning { action() }
        }
    }

    /// Sends a peer message to an event loop of any node, encoded as in the real node.
    func send(_ peerMessage: PeerMessage, to peer: NodeID, loop: Int, from sender: Int, as traffic: ClientTraffic?) {
        if peer == node.id { return front?.deliver(peerMessage, loop: loop) ?? () }
        post(
            .peerMessage(
                Envelope(
                    to: peer, loop: loop, from: sender, returnPolicy: peerMessage.returnPolicy,
                    mayUseReserve: peerMessage.mayUseReserve, isHandover: peerMessage.isHandover,
                    outlastsOutage: peerMessage.outlastsOutage, skipsQueue: peerMessage.skipsQueue,
                    user: traffic?.user, deadline: traffic?.deadline ?? .distantFuture, peerMessage.encoded)))
    }

    /// Registers filters of an event loop without any client.
    package func announceInterest(in filters: [TopicFilter]) {
        post(.interested([InterestChange(loop: 0, id: .max, added: filters, removed: [])]))
    }

    // MARK: The control plane

    /// Passes an input to the control plane and performs the resulting effects.
    func post(_ input: ControlPlane.Input) {
        inbox.append(input)
        runControlPlane()
    }

    /// Changes the membership, sends the resulting packets, and reports the change to the control plane.
    func updateMembership(_ body: (inout Membership, MonotonicTime, inout [MembershipEffect]) -> Void) {
        guard isRunning else { return }
        var effects: [MembershipEffect] = []
        body(&membership, world.now, &effects)
        membershipDeadline = nil
        for effect in effects {
            switch effect {
            case .send(let packet, let peer, let peerBoot, _): sendGossip(packet, to: peer, boot: peerBoot)
            case .greet(let hostPort):
                guard let peer = VirtualLinks.index(at: hostPort) else { continue }
                world.transmit(.hello(echo: nil), .gossip, from: node.index, boot: boot, to: peer)
            case .changed, .isolated, .conflict, .removed, .malformed: break
            }
        }
        post(.membership(membership, effects))
    }

    /// Processes all waiting inputs of the control plane.
    func runControlPlane() {
        guard !isHandling, isRunning else { return }
        isHandling = true
        var effects: [ControlPlane.Effect] = []
        while !inbox.isEmpty {
            let inputs = inbox
            inbox = []
            for input in inputs { plane.apply(input, at: world.now, ledger: ledger, into: &effects) }
            for effect in effects { perform(effect) }
            effects.removeAll()
        }
        isHandling = false
        scheduleTick()
    }

    private func scheduleTick() {
        let (now, gossipAt) = (world.now, membershipDeadline ?? membership.nextDeadline)
        membershipDeadline = gossipAt
        let deadline = max(min(gossipAt, plane.nextDeadline(after: now)), now + .microseconds(10))
        guard deadline < tickAt else { return }
        tickAt = deadline
        world.at(deadline) { [weak self] in
            guard let self, isRunning, tickAt == deadline else { return }
            updateMembership { $0.advance(to: $1, into: &$2) }
            tickAt = .distantFuture
            post(.tick)
        }
    }

    private func perform(_ effect: ControlPlane.Effect) {
        switch effect {
        case .removeMembers(let nodes): updateMembership { $0.remove(nodes, at: $1, into: &$2) }
        case .connect(let peer, _): links.targets.insert(Self.index(of: peer))
        case .disconnect(let peer): links.targets.remove(Self.index(of: peer))
        case .memberChanged(let member, _):
            world.logEvent("member", node: node.index, member.id.rawValue << 8 | UInt64(member.state.rawValue))
        case .isolated: world.logEvent("isolated", node: node.index)
        case .removed:
            world.logEvent("removed", node: node.index)
            node.isRemoved = true
            // A real node restarts with a new id. For the simulation it is enough that the node stops.
            after(.microseconds(1)) { [unowned node] in node.stop(.killed) }
        case .conflict: preconditionFailure("seed \(world.seed): node \(node.index) met a process with its own id")
        case .malformed(let error, let peer):
            preconditionFailure("seed \(world.seed): \(peer) sent what cannot be read: \(error)")
        case .replication(let effect): perform(effect)
        case .presence(let events): front?.presenceChanged(events)
        case .peers(let peers): front?.peersChanged(peers)
        }
    }

    private func perform(_ effect: ReplicationEffect) {
        switch effect {
        case .send(let peer, let frame):
            let peer = Self.index(of: peer)
            guard let peerBoot = links.bus[peer] else { return }
            // The real transport between nodes has the same limit.
            guard frame.count <= VirtualLinks.frameLimit else {
                return world.logEvent("frame refused", node: node.index, UInt64(frame.count))
            }
            world.transmit(.sealed(frame, to: peerBoot), .bus, from: node.index, boot: boot, to: peer)
        case .read(let purpose, let read):
            disk.scan(read) { [weak self] chunk in self?.post(.chunk(chunk, for: purpose)) }
        case .readRing(let peer, let boot, let read):
            disk.ring(read) { [weak self] chunk in self?.post(.ring(chunk, for: peer, boot: boot)) }
        case .repair(let records): disk.repair(records)
        case .resolve(let run, let outcome): disk.resolve(run, outcome)
        case .replicated(let sequence):
            replicatedThrough = sequence
            checkReplicas(through: sequence)
            world.logEvent("replicated", node: node.index, sequence, isShown: false)
            front?.replicated(through: sequence)
        case .interestConfirmed(let loop, let id): front?.interestConfirmed(loop: loop, id: id)
        case .peerMessage(let loop, let bytes, let peer):
            guard let peerMessage = try? PeerMessage(bytes) else {
                precondition(world.hasFaultyPeer, "seed \(world.seed): \(peer) sent a peer message that cannot be read")
                return
            }
            front?.deliver(peerMessage, loop: loop)
        case .peerMessageReturned(let envelope):
            guard let peerMessage = try? PeerMessage(envelope.bytes) else {
                preconditionFailure("seed \(world.seed): a peer message that cannot be read came back")
            }
            front?.lost(peerMessage, loop: envelope.sender)
        case .presence: preconditionFailure("the control plane tells of presence by itself")
        case .reconnect(let peer): world.network.reconnect(from: node.index, to: Self.index(of: peer), at: world.now)
        case .laneDown(let peer): world.logEvent("lane down", node: node.index, peer.rawValue)
        case .laneUp(let peer): world.logEvent("lane up", node: node.index, peer.rawValue)
        case .peersShortOfMemory:
            precondition(world.hasFaultyPeer, "seed \(world.seed): virtual nodes have no memory limit")
        case .free(let garbage): garbage.free()
        case .oversized(let peer, let bytes):
            preconditionFailure("seed \(world.seed): something for \(peer) has \(bytes) bytes")
        case .outdated(let peer, _):
            preconditionFailure("seed \(world.seed): all virtual nodes speak one version, \(peer) too")
        case .malformed(let error, let peer):
            precondition(
                world.hasFaultyPeer, "seed \(world.seed): \(peer) sent a frame that cannot be read: \(error)")
        }
    }

    /// Checks that the records reported as replicated are on the disks of a majority.
    private func checkReplicas(through sequence: UInt64) {
        let told = unreplicated.prefix { $0.sequence <= sequence }
        unreplicated.removeFirst(told.count)
        guard world.checksReplicas, !told.isEmpty else { return }
        let running = world.nodes.compactMap(\.process)
        // The disk of a stopped node cannot be checked now.
        guard running.count == world.nodes.count else { return }
        let needed = min(node.settings.replication.replicas, running.count) / 2
        let vectors = running.filter { $0 !== self }.map { $0.plane.replication.durableVector }
        for record in told {
            let holders = vectors.count { $0[identity.origin, record.slot] >= record.position }
            guard holders < needed else { continue }
            return world.exceeded.append(
                "node \(node.index) says that record \(record.position) of \(record.slot) is replicated, and "
                    + "\(holders) other nodes have synced it")
        }
    }

    static func index(of id: NodeID) -> Int { Int(id.rawValue) - 1 }
}
