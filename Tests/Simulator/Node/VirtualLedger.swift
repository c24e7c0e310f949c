import Broker
import Clustering
import Journal
import Model

/// Gives replication access to a node's sequencer. Event loops use ``LoopLedger``.
final class VirtualLedger: ReplicaLedger {
    var sequencer: Sequencer
    var mailboxes: LoopMailboxes
    private(set) var lastTopicChange: UInt64 = 0
    /// Why writes are refused at present; nil if they are accepted.
    var unavailableReason: String?
    /// Called with every batch of records, in the order of their local sequence numbers.
    var onBatch: ([Sequenced], _ woken: [Int]) -> Void = { _, _ in }
    /// Called for every skipped range of positions.
    var onSkip: (AbsentRange) -> Void = { _ in }
    private let clock: () -> WallTime

    init(sequencer: Sequencer, loops: Int, wall: @escaping () -> WallTime) {
        self.sequencer = sequencer
        mailboxes = LoopMailboxes(loops: loops)
        clock = wall
    }

    var origin: Origin { sequencer.origin }
    var wall: WallTime { clock() }
    var vector: VersionVector { sequencer.vector }
    var registry: Registry { sequencer.registry }

    func admit(_ records: [Record], isSyncDeferred: Bool) -> (taken: [Bool], sequence: UInt64) {
        let taken = sequence { sequencer, wall, batch in
            sequencer.admit(records, isSyncDeferred: isSyncDeferred, at: wall, into: &batch)
        }
        return (taken, sequencer.sequence)
    }

    func skip(_ run: AbsentRange) -> Bool {
        let isSkipped = sequencer.skip(run)
        if isSkipped { onSkip(run) }
        return isSkipped
    }

    func raise(_ heads: [HighWatermark]) {
        sequence { sequencer, _, batch in
            for head in heads { sequencer.raiseHead(of: head.topic, head.partition, to: head.offset, into: &batch) }
        }
    }

    func learn(_ clock: WallTime, of peer: NodeID) { sequencer.learn(clock, of: peer, at: wall) }

    func highWatermark(of place: MemoryPartition) -> UInt64? {
        sequencer.highWatermark(of: place.topic, place.partition)
    }

    func highWatermarks(of names: [TopicName]) -> [HighWatermark] {
        names.compactMap { name in
            guard let topic = sequencer.registry.topic(name), topic.durability == .memory else { return nil }
            let partition = Partition(origin: sequencer.origin, generation: topic.generation)
            let offset = sequencer.heads(of: name)[partition]
            return offset > 0 ? HighWatermark(topic: name, partition: partition, offset: offset) : nil
        }
    }

    /// Runs `body` with the sequencer, and passes on the records that it has sequenced.
    func sequence<Result>(_ body: (inout Sequencer, WallTime, inout [Sequenced]) -> Result) -> Result {
        var batch: [Sequenced] = []
        let result = body(&sequencer, wall, &batch)
        if let change = batch.last(where: { $0.transition != nil }) { lastTopicChange = change.sequence }
        if !batch.isEmpty { onBatch(batch, mailboxes.append(batch)) }
        return result
    }
}
