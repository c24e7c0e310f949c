import Broker
import Journal
import Logging
import Model
import Runtime
import Synchronization
import Testing

@Suite("The audit log")
struct AuditLogTests {
    private let records = Records()
    private let shared: SharedLedger
    private let audit: AuditLog

    init() {
        let now = WallTime(milliseconds: 1_800_000_000_000)
        let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1))
        shared = SharedLedger(
            sequencer: Sequencer(start: SequencerStart(origin: origin)), loops: 1, clock: { now }, queues: records)
        audit = AuditLog(
            ledger: shared, node: "new", clock: { now }, logger: Logger(label: "test") { _ in SwiftLogNoOpLogHandler() }
        )
    }

    /// The objects of the entries that readers of the topic can see.
    private var entries: [String] {
        let generation = shared.read { $0.registry.topic(.audit)?.generation }
        return records.all.compactMap(\.message).filter { $0.generation == generation }.map(\.event)
    }

    @Test("keeps a node's first entries when the node learns that its cluster had deleted the audit topic")
    func joining() {
        audit.record(AuditEntry(AuditedAction(.createTopic, on: "a"), by: "ann", from: nil))
        audit.record(AuditEntry(AuditedAction(.deleteTopic, on: "a"), by: "ann", from: nil))
        #expect(entries == ["create-topic", "delete-topic"])
        let peer = Origin(node: NodeID(rawValue: 2), epoch: Epoch(rawValue: 1))
        let deletion = Record(
            origin: peer, slot: .system, position: 1, time: HybridTime(milliseconds: 1_700_000_000_000), seen: 0,
            body: .topic(.destroyed(.audit, generation: 1)))
        _ = PeerLedger(shared: shared) { _ in }.admit([deletion])
        #expect(entries.isEmpty)
        for _ in 0..<2 { audit.update() }
        #expect(entries == ["create-topic", "delete-topic"])
    }
}

/// Keeps all records that are sequenced.
private final class Records: RecordQueues {
    private let records = Mutex<[Record]>([])
    let unavailableReason: String? = nil

    var all: [Record] { records.withLock { $0 } }

    func enqueue(_ batch: [Sequenced]) { records.withLock { $0 += batch.map(\.record) } }

    func wakeReaders(defersLog: Bool) {}
}
