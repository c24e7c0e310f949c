import Broker
import Journal
import Model

/// Gives one simulated event loop access to the node's sequencer.
final class LoopLedger: Ledger {
    private let ledger: VirtualLedger
    private let loop: Int

    init(_ ledger: VirtualLedger, loop: Int) {
        self.ledger = ledger
        self.loop = loop
    }

    var origin: Origin { ledger.origin }

    func registryPosition(of origin: Origin) -> UInt64 { ledger.sequencer.vector[origin, .system] }

    func positions(of origins: [Origin]) -> VersionVector { ledger.sequencer.vector.restricted(to: origins) }

    var skipCount: UInt64 { ledger.sequencer.skipCount }

    func expectPrivateRows(in tables: [TopicGeneration]) { ledger.sequencer.expectPrivateRows(in: tables) }

    func expectsPrivateRows(in table: TopicGeneration) -> Bool { ledger.sequencer.expectsPrivateRows(in: table) }

    var unavailableReason: String? { ledger.unavailableReason }

    func topicWriters(since oldest: WallTime) -> [Origin: UInt64] {
        ledger.sequencer.topicWriters.positions(since: oldest)
    }

    func publish(_ drafts: [Draft]) -> [Result<Receipt, Refusal>] {
        if let reason = ledger.unavailableReason { return drafts.map { _ in .failure(.internal(reason)) } }
        return ledger.sequence { sequencer, wall, batch in
            drafts.map { draft in
                sequencer.publish(draft, at: wall, into: &batch).mapError { Self.refusal($0, draft.topic) }
            }
        }
    }

    func createTopic(_ topic: TopicCreation) -> Result<TopicWrite, Refusal> {
        if let reason = ledger.unavailableReason { return .failure(.internal(reason)) }
        return write(topic.name) { sequencer, wall, batch in
            sequencer.create(
                topic.name, kind: topic.kind, durability: topic.durability, owner: topic.owner, groups: topic.groups,
                settings: topic.settings, source: topic.source, at: wall, into: &batch)
        }
    }

    func changeTopic(
        _ name: TopicName, retention: Retention?, permission: PermissionMask?, authorizedBy known: TopicDefinition?,
        isByOwnerOrAdmin: Bool
    ) -> Result<TopicWrite, Refusal> {
        write(name) { sequencer, wall, batch in
            sequencer.change(
                name, retention: retention, permission: permission, authorizedBy: known,
                isByOwnerOrAdmin: isByOwnerOrAdmin, at: wall, into: &batch)
        }
    }

    func destroyTopic(_ name: TopicName, authorizedBy known: TopicDefinition?) -> Result<TopicWrite, Refusal> {
        write(name) { sequencer, wall, batch in sequencer.destroy(name, authorizedBy: known, at: wall, into: &batch) }
    }

    func definition(of name: TopicName) -> TopicDefinition? { ledger.sequencer.registry.topic(name) }

    func deletedGeneration(of name: TopicName) -> UInt32 { ledger.sequencer.registry.ended(name) }

    func topicEntry(_ name: TopicName) -> TopicEntry? { ledger.sequencer.registry.entry(name) }

    var lastSequence: UInt64 { ledger.sequencer.sequence }

    var lastTopicChange: UInt64 { ledger.lastTopicChange }

    func drainMailbox() -> [Sequenced] { ledger.mailboxes.drain(loop) }

    /// Discards the oldest record in the loop's mailbox. This is a planted bug.
    func loseOldestRecord() { _ = ledger.mailboxes.drain(loop, atMost: 1) }

    func heads(of topics: [TopicName]) -> (heads: [Cursor], sequence: UInt64, batch: [Sequenced]) {
        (topics.map { ledger.sequencer.heads(of: $0) }, ledger.sequencer.sequence, ledger.mailboxes.drain(loop))
    }

    private func write(
        _ name: TopicName,
        _ body: (inout Sequencer, WallTime, inout [Sequenced]) -> Result<TopicDefinition, SequencerRefusal>
    ) -> Result<TopicWrite, Refusal> {
        let result = ledger.sequence(body)
        return
            result
            .map { TopicWrite(definition: $0, sequence: ledger.sequencer.sequence) }
            .mapError { Self.refusal($0, name) }
    }

    private static func refusal(_ refusal: SequencerRefusal, _ topic: TopicName) -> Refusal {
        switch refusal {
        case .topicUnknown: .topicUnknown(topic)
        case .topicExists: .topicExists(topic)
        case .topicChanged: .changedConcurrently(topic)
        case .notAStream: .invalidMessage("a row needs a key")
        case .rowForbidden(let event): .permissionDenied(action: event.rawValue, topic: topic.text)
        case .rowHiddenFromOwner: .permissionDenied(action: "hide", topic: topic.text)
        case .rowNeedsReaders, .readersWereRefused: .invalidMessage("the write needs readers")
        case .duplicateChangesReaders: .invalidMessage("other readers need a new message id")
        case .nameIsHeld: .invalidMessage("the name is held")
        case .rowUnknown: .rowUnknown(topic, "")
        case .rowLimit(let limit): .unavailable("no more than \(limit) rows")
        case .shortOfMemory, .outOfMemory, .indexFull, .indexShareUsedUp, .tooManyDeletions: .unavailable("no memory")
        case .allowanceUsedUp: .allowanceUsedUp
        case .userSuspended: .userSuspended
        case .diskShareUsedUp: .diskShareUsedUp
        }
    }
}
