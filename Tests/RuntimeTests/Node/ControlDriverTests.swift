import Clustering
import Journal
import Logging
import Model
import NIOCore
import NIOPosix
import Runtime
import Testing

@Suite("The control driver")
struct ControlDriverTests {
    private static let peer = LinkSample.identity(2)

    /// Runs `body` with a driver whose loop is blocked until `body` opens the gate. The node's own disk is enough for
    /// a record to count as replicated.
    private func withBlockedLoop(
        hasLane: Bool = true, _ body: (ControlDriver, RecordingHost, LinkGate) throws -> Void
    ) async throws {
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1))
        let link = try TestBus(1)
        defer { link.bus.close() }
        let now = Now(monotonic: .zero, wall: WallTime(milliseconds: 1))
        let local = try LocalMember(
            id: origin.node, name: "one", boot: link.identity.boot, epochMilliseconds: 1, gossip: link.hostPort,
            bus: link.hostPort, fronts: [], wireVersion: WireVersions.spoken.highest)
        let plane = ControlPlane(
            membership: Membership(
                local: local, settings: MembershipSettings(), random: RandomSource(seed: 1), at: now.monotonic),
            replication: Replication(
                settings: ReplicationSettings(), own: origin, vector: VersionVector(), sequence: 0, members: 1))
        let shared = SharedLedger(
            sequencer: Sequencer(start: SequencerStart(origin: origin)), loops: 1, clock: { now.wall },
            queues: UnreadQueues())
        let group = MultiThreadedEventLoopGroup(numberOfThreads: 1)
        let driver = ControlDriver(
            loop: group.next(), plane: plane, ledger: PeerLedger(shared: shared) { _ in }, clock: { now },
            logger: Logger(label: "test"), byteLimit: 1 << 20)
        let (host, gate) = (RecordingHost(bus: link.bus), LinkGate())
        driver.start(host)
        if hasLane { driver.post(.opened(Self.peer.node, boot: Self.peer.boot, version: LaneFrame.formatVersion)) }
        try await driver.inspect { _, _ in }
        let isBlocked = LinkRecorder<Bool>()
        group.next().execute {
            isBlocked.record([true])
            gate.pass()
        }
        let outcome = Result {
            _ = try isBlocked.await("the loop is blocked") { $0.first }
            try body(driver, host, gate)
        }
        gate.open()
        await driver.end()
        try await group.shutdownGracefully()
        try outcome.get()
    }

    /// A frame with a message for an event loop. The message consists of the frame's number.
    private func frame(_ number: UInt8, size: Int = 1) -> ControlPlane.Input {
        let message = LaneItem.peerMessage(loop: 0, [UInt8](repeating: number, count: size))
        let frame = LaneFrame(sequence: UInt64(number), received: 0, durable: 0, credit: 1 << 20, items: [message])
        return .frame(frame.encode(), from: Self.peer.node, boot: Self.peer.boot)
    }

    @Test("processes small frames without its loop, and still wakes the loop for later inputs")
    func direct() async throws {
        try await withBlockedLoop { driver, host, gate in
            driver.applyOrPost([frame(1), frame(2)])
            driver.applyOrPost([frame(3)])
            #expect(host.delivered.all == [1, 2, 3])
            driver.post(frame(4))
            gate.open()
            _ = try host.delivered.await("the last frame is processed") { $0.count == 4 ? $0 : nil }
        }
    }

    @Test("merges the syncs of a node without peers, and processes them when a publisher waits for replicas")
    func quietSyncs() async throws {
        try await withBlockedLoop(hasLane: false) { driver, host, gate in
            for sequence in [1, 3, 2] as [UInt64] { driver.synced(through: sequence) }
            driver.wakeForPendingSync()
            gate.open()
            let first = try host.replicated.await("the syncs are processed") { $0.first }
            #expect(first == 3)
        }
    }

    @Test("wakes the loop of a node without peers for the sync of a registry change", arguments: [false, true])
    func urgentSyncs(changesRegistry: Bool) async throws {
        try await withBlockedLoop(hasLane: false) { driver, _, _ in
            if changesRegistry {
                let record = Record(
                    origin: Origin(node: Self.peer.node, epoch: Epoch(rawValue: 1)), slot: .system, position: 1,
                    time: .zero, seen: 0, body: .member(MemberRecord(node: Self.peer.node, name: "two")))
                _ = driver.enqueue(sequenced: [Sequenced(sequence: 1, record: record)], bytes: 128)
            }
            driver.synced(through: 1)
            let wasWoken = !driver.enqueue([.tick])
            #expect(wasWoken == changesRegistry)
        }
    }

    @Test("drops frames while too many wait, and accepts them when the peer resends them")
    func fullOfFrames() async throws {
        try await withBlockedLoop { driver, host, gate in
            // The peer repeats its first frame, because it gets no acknowledgement.
            for _ in 0..<20 { driver.post(frame(1, size: 100_000)) }
            driver.post(frame(2, size: 100_000))
            let seen = LinkRecorder<[UInt8]>()
            driver.ask({ _ in host.delivered.all }, answer: { seen.record([$0 ?? []]) })
            gate.open()
            let delivered = try seen.await("the queue is processed") { $0.first }
            #expect(delivered == [1])
            driver.post(frame(2, size: 100_000))
            _ = try host.delivered.await("the resent frame is processed") { $0.count == 2 ? $0 : nil }
        }
    }

    @Test("lets no later effect overtake an answer")
    func answerOrder() async throws {
        try await withBlockedLoop { driver, host, gate in
            let (isAnswering, answerGate) = (LinkRecorder<Bool>(), LinkGate())
            defer { answerGate.open() }
            driver.ask(
                { _ in true },
                answer: { _ in
                    isAnswering.record([true])
                    answerGate.pass()
                    host.delivered.record([0])
                })
            gate.open()
            _ = try isAnswering.await("the answer is ready") { $0.first }
            driver.applyOrPost([frame(1)])
            answerGate.open()
            let delivered = try host.delivered.await("the answer and the frame arrive") { $0.count == 2 ? $0 : nil }
            #expect(delivered == [0, 1])
        }
    }

    @Test("leaves a large frame to its loop, and lets no later frame overtake it")
    func order() async throws {
        try await withBlockedLoop { driver, host, gate in
            driver.applyOrPost([frame(1, size: ControlDriver.directReceiveLimit)])
            driver.applyOrPost([frame(2)])
            #expect(host.delivered.all.isEmpty)
            gate.open()
            let delivered = try host.delivered.await("both frames are processed") { $0.count == 2 ? $0 : nil }
            #expect(delivered == [1, 2])
        }
    }
}

/// Records the first byte of each message for an event loop, and what is replicated. Ignores all other requests.
private final class RecordingHost: ControlPlaneHost {
    let bus: NanomsgBus
    let delivered = LinkRecorder<UInt8>()
    let replicated = LinkRecorder<UInt64>()

    init(bus: NanomsgBus) { self.bus = bus }

    func deliver(_ bytes: [UInt8], to loop: Int, from peer: NodeID?) { delivered.record([bytes[0]]) }
    func removeMembers(_ nodes: Set<NodeID>) {}
    func read(_ read: JournalRead, reply: @escaping @Sendable (JournalChunk?) -> Void) {}
    func readRing(_ read: RingRead, reply: @escaping @Sendable (RingChunk) -> Void) {}
    func restore(_ records: [Record]) {}
    func resolve(_ run: AbsentRange, _ outcome: RepairOutcome) {}
    func reportReplicated(through sequence: UInt64) { replicated.record([sequence]) }
    func reportPresence(_ events: [PresenceEvent]) {}
    func reportPeers(_ peers: LivingPeers) {}
    func reportLowestWireVersion(_ version: UInt8) {}
    func reportPeerShortage(_ severity: ShortageSeverity?) {}
    func reportConflict() {}
    func reportRemoval() {}
}

private struct UnreadQueues: RecordQueues {
    let unavailableReason: String? = nil

    func enqueue(_ batch: [Sequenced]) {}

    func wakeReaders(defersLog: Bool) {}
}
