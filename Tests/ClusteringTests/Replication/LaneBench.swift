import Clustering
import Journal
import Model

/// A ledger without a log. It consists of a sequencer and the records that were sequenced.
final class BenchLedger: ReplicaLedger {
    var sequencer: Sequencer
    var batch: [Sequenced] = []
    var hasRoom = true
    var isShortOfMemory = false
    var shortageSeverity = ShortageSeverity.low
    /// How often `highWatermark(of:)` was called.
    private(set) var lookups = 0
    /// How many names were passed to `highWatermarks(of:)`.
    private(set) var ownLookups = 0
    /// How often `roster` was read.
    private(set) var rosterReads = 0
    /// Everything that was passed to `raise(_:)`.
    private(set) var raised: [HighWatermark] = []

    init(node: UInt64) {
        let origin = Origin(node: NodeID(rawValue: node), epoch: Epoch(rawValue: node * 100))
        sequencer = Sequencer(start: SequencerStart(origin: origin))
    }

    var origin: Origin { sequencer.origin }
    var vector: VersionVector { sequencer.vector }
    var registry: Registry { sequencer.registry }
    var wall: WallTime { WallTime(milliseconds: 1_000) }

    var roster: Roster {
        rosterReads += 1
        return Roster(registry)
    }

    func admit(_ records: [Record], isSyncDeferred: Bool) -> (taken: [Bool], sequence: UInt64) {
        let taken = sequencer.admit(records, isSyncDeferred: isSyncDeferred, at: wall, into: &batch)
        return (taken, sequencer.sequence)
    }

    func skip(_ run: AbsentRange) -> Bool { sequencer.skip(run) }

    func raise(_ heads: [HighWatermark]) {
        raised += heads
        for head in heads { sequencer.raiseHead(of: head.topic, head.partition, to: head.offset, into: &batch) }
    }

    func learn(_ clock: WallTime, of peer: NodeID) { sequencer.learn(clock, of: peer, at: wall) }

    func highWatermark(of place: MemoryPartition) -> UInt64? {
        lookups += 1
        return sequencer.highWatermark(of: place.topic, place.partition)
    }

    func highWatermarks(of names: [TopicName]) -> [HighWatermark] {
        ownLookups += names.count
        return names.compactMap { registry.topic($0) }.compactMap { topic in
            let partition = Partition(origin: origin, generation: topic.generation)
            let offset = sequencer.heads(of: topic.name)[partition]
            guard topic.durability == .memory, offset > 0 else { return nil }
            return HighWatermark(topic: topic.name, partition: partition, offset: offset)
        }
    }
}

/// One end of a lane (the replication connection between two nodes), and the effects that it has returned.
struct LaneEnd {
    var replication: Replication
    let ledger: BenchLedger
    var boot: Boot
    var frames: [[UInt8]] = []
    /// The sizes of the frames and items that were too large for the bus.
    var refused: [Int] = []
    var reads: [(PeerReadPurpose, JournalRead)] = []
    /// Everything that this node has sequenced.
    var sequenced: [Sequenced] = []
    var replicatedThrough: UInt64 = 0
    var shifts: [PresenceShift] = []
    /// The peer messages that have arrived for this node's event loops.
    var peerMessages: [String] = []
    var lost: [Envelope] = []
    /// The ids of the announcements that every reachable peer has confirmed.
    var confirmed: [UInt64] = []
    var outdated: [(peer: NodeID, version: UInt8)] = []
    var recovered: [Record] = []
    var resolved: [(run: AbsentRange, outcome: RepairOutcome)] = []

    /// How often this node requested a new connection.
    var cycles = 0
    /// How many values the core has handed over to be freed.
    var garbageCount = 0
    /// The outages that this node reported to operators.
    var outages: [String] = []
    /// Each reported list of the peers that are short of memory.
    var shortages: [[NodeID]] = []
    var severities: [ShortageSeverity] = []

    var id: NodeID { ledger.origin.node }

    /// The largest frame that the real bus carries: 2 MiB minus the header, counter and tag.
    static let busLimit = 2 * 1_024 * 1_024 - 43

    init(node: UInt64, _ settings: ReplicationSettings = ReplicationSettings()) {
        ledger = BenchLedger(node: node)
        boot = Boot(high: node, low: node)
        replication = Replication(
            settings: settings, own: ledger.origin, vector: VersionVector(), sequence: 0, members: 2)
    }

    /// Calls the core, reports newly sequenced records to it, and collects its effects.
    mutating func act(
        at now: MonotonicTime = .zero, _ body: (inout Replication, inout ReplicationTurn) -> Void
    ) {
        var turn = ReplicationTurn(at: now, ledger: ledger)
        body(&replication, &turn)
        while !ledger.batch.isEmpty {
            let batch = ledger.batch
            ledger.batch = []
            sequenced += batch
            replication.sequenced(batch, in: &turn)
        }
        for effect in turn.effects {
            switch effect {
            case .send(_, let frame):
                if frame.count <= Self.busLimit { frames.append(frame) } else { refused.append(frame.count) }
            case .oversized(_, let bytes): refused.append(bytes)
            case .read(let purpose, let read): reads.append((purpose, read))
            case .replicated(let through): replicatedThrough = through
            case .presence(let more): shifts += more
            case .outdated(let peer, let version): outdated.append((peer, version))
            case .peerMessage(_, let bytes, _): peerMessages.append(String(decoding: bytes, as: UTF8.self))
            case .peerMessageReturned(let envelope): lost.append(envelope)
            case .interestConfirmed(_, let id): confirmed.append(id)
            case .repair(let records): recovered += records
            case .resolve(let run, let outcome): resolved.append((run, outcome))
            case .reconnect: cycles += 1
            case .laneDown: outages.append("down")
            case .laneUp: outages.append("up")
            case .peersShortOfMemory(let peers, let severity):
                shortages.append(peers)
                severities.append(severity)
            case .free: garbageCount += 1
            case .readRing, .malformed: break
            }
        }
    }

    /// Sequences this node's own records.
    mutating func write(_ body: (inout Sequencer, WallTime, inout [Sequenced]) -> Void) {
        act { [ledger] _, _ in body(&ledger.sequencer, WallTime(milliseconds: 1_000), &ledger.batch) }
    }

    /// Creates a disk topic, and writes and syncs messages of 1 KB.
    mutating func publishKilobytes(_ count: Int, each kilobytes: Int = 1) throws {
        let topic = try TopicName("orders")
        write { sequencer, wall, batch in
            _ = sequencer.create(
                topic, kind: .stream, durability: .disk, owner: "", groups: [], settings: TopicSettings(), at: wall,
                into: &batch)
            let draft = Draft(
                topic: topic, event: "e", key: nil, publisher: "", source: "", messageID: nil, timeToLive: nil,
                payload: [UInt8](repeating: 48, count: kilobytes * 1_000))
            for _ in 0..<count { _ = sequencer.publish(draft, at: wall, into: &batch) }
        }
        sync()
    }

    mutating func sync() {
        act { [ledger] in $0.synced(through: ledger.sequencer.sequence, in: &$1) }
    }

    mutating func advance(to now: MonotonicTime) {
        act(at: now) { $0.advance(in: &$1) }
    }
}

/// Two nodes and the frames between them.
struct LaneBench {
    var left: LaneEnd
    var right: LaneEnd

    /// - Parameter rightVersions: the versions that the right node supports. Both nodes use the highest one that they
    ///   share.
    init(_ settings: ReplicationSettings = ReplicationSettings(), rightVersions: WireVersions = .spoken) {
        left = LaneEnd(node: 1, settings)
        var rightSettings = settings
        rightSettings.versions = rightVersions
        right = LaneEnd(node: 2, rightSettings)
        open(in: settings.versions.common(with: rightVersions)!)
    }

    /// Returns two members. The left one has 6.5 MB of new records, which is more than the send window holds.
    static func flooded() throws -> LaneBench {
        var bench = LaneBench()
        bench.left.write { $0.introduce(name: "left", at: $1, into: &$2) }
        bench.right.write { $0.introduce(name: "right", at: $1, into: &$2) }
        bench.runUntilIdle()
        try bench.left.publishKilobytes(6_500)
        return bench
    }

    /// Opens a session between the two nodes.
    private mutating func open(in version: UInt8) {
        let (leftBoot, rightBoot) = (left.boot, right.boot)
        left.act { $0.opened(NodeID(rawValue: 2), boot: rightBoot, version: version, in: &$1) }
        right.act { $0.opened(NodeID(rawValue: 1), boot: leftBoot, version: version, in: &$1) }
    }

    /// Restarts the right node with the records that it has sequenced. The new process supports all versions.
    mutating func upgradeRight() {
        let sequencer = right.ledger.sequencer
        right = LaneEnd(node: 2)
        right.ledger.sequencer = Sequencer(
            start: SequencerStart(
                origin: Origin(node: right.id, epoch: Epoch(rawValue: 9_000)), sequence: sequencer.sequence,
                vector: sequencer.vector, registry: sequencer.registry))
        right.boot = Boot(high: 2, low: 9_000)
        right.replication = Replication(
            settings: ReplicationSettings(), own: right.ledger.origin, vector: sequencer.vector,
            sequence: sequencer.sequence, members: 2)
        (left.frames, right.frames) = ([], [])
        open(in: WireVersions.spoken.highest)
    }

    /// Delivers the frames that the left node has sent, except those for which `isLost` returns true.
    mutating func deliverRight(at now: MonotonicTime = .zero, losing isLost: (Int) -> Bool = { _ in false }) {
        let frames = left.frames
        left.frames = []
        for (index, frame) in frames.enumerated() where !isLost(index) {
            right.act(at: now) { [left] in $0.applyFrame(frame, from: left.id, boot: left.boot, in: &$1) }
        }
    }

    mutating func deliverLeft(at now: MonotonicTime = .zero) {
        let frames = right.frames
        right.frames = []
        for frame in frames {
            left.act(at: now) { [right] in $0.applyFrame(frame, from: right.id, boot: right.boot, in: &$1) }
        }
    }

    /// Delivers frames in both directions until none are in flight.
    mutating func runUntilIdle(at now: MonotonicTime = .zero) {
        while !left.frames.isEmpty || !right.frames.isEmpty {
            deliverRight(at: now)
            deliverLeft(at: now)
        }
    }
}
