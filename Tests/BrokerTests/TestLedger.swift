import Broker
import Model
import Testing

/// A small sequencer with a log. It does what a node does for its shards, but without threads, disks or peers.
///
/// The log can lag behind the sequencer (`appended`), lose messages (`expire`) and receive records from peers.
final class TestLedger: Ledger {
    var home: Origin
    private(set) var registry = Registry()
    /// All records that were ever sequenced. Local sequence numbers start at 1.
    private(set) var records: [Sequenced] = []
    /// The local sequence number up to which the log has the records.
    var appended: UInt64 = 0
    private(set) var expired: Set<UInt64> = []
    /// Why topics cannot be created; nil if they can.
    var creationRefusal: Refusal?
    /// The topics that refuse new messages.
    var fullTopics: Set<TopicName> = []
    var memberCount = 1
    var isMailboxFilling = false
    var fenceReason: String?
    /// Runs once, just before the next publish, change or deletion. It stands for another loop that writes first.
    var beforeWrite: (() -> Void)?
    /// If set, every change of a topic fails with this refusal.
    var changeRefusal: Refusal?
    /// Like ``beforeWrite``, but runs before every publish.
    var beforePublish: ([Draft]) -> Void = { _ in }
    var lowestWireVersion = WireVersions.spoken.highest
    private var taken = 0
    private var registryPositions: [Origin: UInt64] = [:]
    private var heads: [TopicName: Cursor] = [:]
    private var places: [TopicName: [Partition: [UInt64: UInt64]]] = [:]
    private var known: [RepeatKey: Receipt] = [:]
    /// The newest version of each row, with its local sequence number.
    private var rows: [TopicName: [String: (message: Message, sequence: UInt64)]] = [:]
    /// The local sequence numbers of row versions that were replaced by newer ones.
    private(set) var beaten: Set<UInt64> = []
    private var clock: UInt64 = 1_700_000_000_000

    init(home: Origin = TestLedger.origin(1)) {
        self.home = home
    }

    static func origin(_ number: UInt64) -> Origin {
        Origin(node: NodeID(rawValue: number), epoch: Epoch(rawValue: number << 16))
    }

    var origin: Origin { home }

    var sequence: UInt64 { UInt64(records.count) }

    func head(_ topic: TopicName) -> Cursor {
        guard let generation = registry.topic(topic)?.generation else { return Cursor() }
        return Cursor((heads[topic] ?? Cursor()).offsets.filter { $0.key.generation == generation })
    }

    func publish(_ drafts: [Draft]) -> [Result<Receipt, Refusal>] {
        beforeWrite.take()?()
        beforePublish(drafts)
        return drafts.map { draft in
            guard let topic = registry.topic(draft.topic), topic.isOf(generation: draft.generation) else {
                return .failure(.topicUnknown(draft.topic))
            }
            if fullTopics.contains(draft.topic) { return .failure(.unavailable("no memory")) }
            let key = draft.repeatKey
            if let key, let receipt = known[key] {
                return .success(
                    Receipt(
                        partition: receipt.partition, offset: receipt.offset, time: receipt.time, sequence: 0,
                        isRepeat: true))
            }
            var (event, version): (String, RowVersion?) = (draft.event, nil)
            if topic.kind == .table {
                let before = rows[draft.topic]?[draft.key!]?.message
                let isNew = before?.isRowEnd ?? true
                event = draft.payload == Array("null".utf8) ? "delete" : isNew ? "create" : "update"
                if !draft.row!.rights.contains(RowEvent(rawValue: event)!.right) {
                    return .failure(.permissionDenied(action: event, topic: draft.topic.text))
                }
                version = Self.version(draft.row!, after: before)
            }
            let item = append(
                draft.topic, topic.generation, home, payload: draft.payload, event: event, key: draft.key,
                publisher: draft.publisher, source: draft.source, row: version,
                formerPayload: draft.endsRow ? draft.row?.former?.payload : nil, metadata: draft.metadata)
            let message = item.record.message!
            let receipt = Receipt(
                partition: item.record.partition(of: message), offset: message.offset, time: item.record.time,
                sequence: item.sequence, isRepeat: false)
            if let key { known[key] = receipt }
            return .success(receipt)
        }
    }

    private static func version(_ wish: RowDraft, after before: Message?) -> RowVersion {
        let readers =
            switch wish.readers {
            case .kept: before?.row?.readers
            case .changed(let readers): readers
            }
        return RowVersion(
            revision: (before?.row?.revision ?? 0) + 1, readers: readers,
            former: before.map { $0.row!.former.adding($0.row!.readers) } ?? .nobody)
    }

    /// Receives a message from a peer. The `lost` messages before it are missing everywhere.
    func publishRemotely(
        _ topic: TopicName, _ payload: String, from number: UInt64 = 2, lost: UInt64 = 0, isSilent: Bool = false
    ) {
        let generation = registry.topic(topic)?.generation ?? 1
        append(
            topic, generation, Self.origin(number), payload: Array(payload.utf8), lost: lost,
            isSilent: isSilent)
    }

    /// Receives a private row from a peer. A stream can get one if the peer has created the topic as a table.
    func receiveRow(in topic: TopicName, readers: RowReaders) {
        append(
            topic, registry.topic(topic)!.generation, Self.origin(2), payload: Array("1".utf8), event: "create",
            key: "k", row: RowVersion(revision: 1, readers: readers))
    }

    func createTopic(_ topic: TopicCreation) -> Result<TopicWrite, Refusal> {
        if let creationRefusal { return .failure(creationRefusal) }
        if registry.topic(topic.name) != nil { return .failure(.topicExists(topic.name)) }
        if let source = topic.source, registry.topic(source.name)?.generation != source.generation {
            return .failure(.topicUnknown(topic.name))
        }
        let generation = max(registry.entries[topic.name]?.nextGeneration ?? 1, topic.source?.generation ?? 1)
        return write(
            .created(
                topic.name, generation: generation, kind: topic.kind, durability: topic.durability, owner: topic.owner,
                groups: topic.groups, settings: topic.settings))
    }

    /// Deletes a topic, and creates a stream with the same name.
    func replaceTopic(_ name: TopicName, owner: String) {
        _ = destroyTopic(name, authorizedBy: nil)
        _ = createTopic(
            TopicCreation(
                name: name, kind: .stream, durability: .disk, owner: owner, groups: [], settings: TopicSettings()))
    }

    func changeTopic(
        _ name: TopicName, retention: Retention?, permission: PermissionMask?, authorizedBy known: TopicDefinition?,
        isByOwnerOrAdmin: Bool
    ) -> Result<TopicWrite, Refusal> {
        if let changeRefusal { return .failure(changeRefusal) }
        beforeWrite.take()?()
        guard let topic = registry.topic(name) else { return .failure(.topicUnknown(name)) }
        guard known?.hasSamePermissions(as: topic) ?? true else { return .failure(.changedConcurrently(name)) }
        var settings = topic.settings
        if let retention { settings.retention = retention }
        if let permission { settings.permission = permission }
        let removesRights = !settings.permission.covers(topic.settings.permission)
        let step: RevisionStep = !removesRights ? .write : isByOwnerOrAdmin ? .removalByOwner : .removalByUser
        let revision = step.revision(after: registry.entries[name]!.revision)
        return write(
            .changed(name, generation: topic.generation, revision: revision, settings: settings, owner: topic.owner))
    }

    func destroyTopic(_ name: TopicName, authorizedBy known: TopicDefinition?) -> Result<TopicWrite, Refusal> {
        beforeWrite.take()?()
        guard let topic = registry.topic(name) else { return .failure(.topicUnknown(name)) }
        guard known?.hasSamePermissions(as: topic) ?? true else { return .failure(.changedConcurrently(name)) }
        return write(.destroyed(name, generation: topic.generation))
    }

    /// Receives the creation of a topic from another node. It has an earlier time, so it determines the topic's
    /// settings.
    func createEarlier(
        _ name: TopicName, durability: TopicDefinition.Durability, kind: TopicDefinition.Kind = .stream
    ) {
        let peer = Self.origin(2)
        let change = TopicChange.created(
            name, generation: registry.topic(name)?.generation ?? 1, kind: kind, durability: durability, owner: "alice",
            groups: [], settings: TopicSettings())
        let transition = registry.merge(change, stamp: Stamp(time: HybridTime(milliseconds: 1), origin: peer))
        append(peer, .topic(change), transition: transition.map(withHeads))
    }

    /// Adds the offsets of the messages that arrived before their topic was created.
    private func withHeads(_ transition: TopicTransition) -> TopicTransition {
        guard transition.before == nil else { return transition }
        return TopicTransition(
            name: transition.name, before: nil, after: transition.after, heads: head(transition.name))
    }

    func deletedGeneration(of name: TopicName) -> UInt32 { registry.ended(name) }

    func topicEntry(_ name: TopicName) -> TopicEntry? { registry.entry(name) }

    func registryPosition(of origin: Origin) -> UInt64 { registryPositions[origin] ?? 0 }

    func topicWriters(since oldest: WallTime) -> [Origin: UInt64] { registryPositions.filter { $0.key != home } }

    var unavailableReason: String?
    var skipCount: UInt64 = 0
    /// How far this node has got in its peers' records. Its own position is its local sequence number.
    private var peerPositions = VersionVector()
    private var expectingPrivateRows: Set<TopicGeneration> = []

    func positions(of origins: [Origin]) -> VersionVector {
        var all = peerPositions
        all.advance(home, .system, to: sequence)
        return all.restricted(to: origins)
    }

    /// Advances this node's position in a peer's records, without copying them.
    func catchUp(with peer: TestLedger) { peerPositions.merge(peer.positions(of: [peer.home])) }

    func expectPrivateRows(in tables: [TopicGeneration]) { expectingPrivateRows.formUnion(tables) }

    func expectsPrivateRows(in table: TopicGeneration) -> Bool { expectingPrivateRows.contains(table) }

    /// Receives the changes to topics that another node has written.
    func replicate(from peer: TestLedger) {
        for record in peer.records.map(\.record) where record.origin == peer.home {
            guard case .topic(let change) = record.body, record.position > registryPosition(of: peer.home) else {
                continue
            }
            let transition = registry.merge(change, stamp: Stamp(time: record.time, origin: record.origin))
            records.append(Sequenced(sequence: sequence + 1, record: record, transition: transition))
            registryPositions[peer.home] = record.position
        }
    }

    private var networkShares = PublishShares.ofNetwork

    func withNetworkShares(_ body: (inout PublishShares) -> Void) { body(&networkShares) }

    /// Simulates changes that arrive just after the shard has read ``lastTopicChange``.
    var hidesTopicChanges = false

    var hasTopicChangeBacklog = false
    var hasWriteBacklog = false
    var isNetworkSaturated = false
    var isOutOfMemory = false
    var peerShortage: UInt64?
    /// Whether all users have used up what they may add in a shortage of memory.
    var isAllowanceUsedUp = false
    /// Whether they have also used up the room for changes to existing data.
    var isSecondAllowanceUsedUp = false
    /// The sum of all charges to the allowances.
    private(set) var growth = 0

    func allowsGrowth(by user: String, isEssential: Bool) -> Bool {
        isEssential ? !isSecondAllowanceUsedUp : !isAllowanceUsedUp
    }

    func chargeGrowth(_ bytes: Int, to user: String) { growth += bytes }

    /// Whether all users are suspended.
    var isSuspending = false

    func admitChanges(_ count: Int, by user: String) -> Bool { !isSuspending }

    var topicCount: Int { registry.liveCount }

    func definition(of name: TopicName) -> TopicDefinition? { registry.topic(name) }

    var lastSequence: UInt64 { sequence }

    var lastTopicChange: UInt64 {
        hidesTopicChanges ? 0 : records[taken...].last(where: { $0.transition != nil })?.sequence ?? 0
    }

    func drainMailbox() -> [Sequenced] {
        defer { taken = records.count }
        return Array(records[taken...])
    }

    /// The largest number of topics in one call of ``heads(of:)``.
    private(set) var mostHeads = 0

    func heads(of topics: [TopicName]) -> (heads: [Cursor], sequence: UInt64, batch: [Sequenced]) {
        mostHeads = max(mostHeads, topics.count)
        return (topics.map(head), sequence, drainMailbox())
    }

    /// The message at an offset; nil if it was lost before it reached this node.
    func message(_ topic: TopicName, _ partition: Partition, _ offset: UInt64) -> Sequenced? {
        guard let sequence = places[topic]?[partition]?[offset] else { return nil }
        return records[Int(sequence) - 1]
    }

    /// Makes sure that new records are not older than this time.
    func advance(to time: WallTime) { clock = max(clock, UInt64(time.milliseconds)) }

    /// Removes the message with this local sequence number from the log.
    func expire(_ sequence: UInt64) { expired.insert(sequence) }

    @discardableResult
    private func append(
        _ topic: TopicName, _ generation: UInt32, _ origin: Origin, payload: [UInt8], event: String = "new-message",
        key: String? = nil, publisher: String = "", source: String = "peer", lost: UInt64 = 0, isSilent: Bool = false,
        row: RowVersion? = nil, formerPayload: [UInt8]? = nil, metadata: MessageMetadata? = nil
    ) -> Sequenced {
        let partition = Partition(origin: origin, generation: generation)
        let offset = (heads[topic] ?? Cursor())[partition] + 1 + lost
        heads[topic, default: Cursor()].advance(partition, to: offset)
        places[topic, default: [:]][partition, default: [:]][offset] = sequence + 1
        let message = Message(
            topic: topic, generation: generation, offset: offset, event: event, key: key, publisher: publisher,
            source: source, messageID: nil, expiry: nil, payload: payload, row: row, formerPayload: formerPayload,
            metadata: metadata)
        var replaced: FormerReaders?
        if let key, row != nil {
            let before = rows[topic, default: [:]].updateValue((message, sequence + 1), forKey: key)
            if let before { beaten.insert(before.sequence) }
            replaced = before.map { FormerReaders.nobody.adding($0.message.row!.readers) } ?? .nobody
        }
        return append(origin, .message(message), isSilent: isSilent, replaced: replaced)
    }

    @discardableResult
    private func append(
        _ origin: Origin, _ body: Record.Body, transition: TopicTransition? = nil, isSilent: Bool = false,
        replaced: FormerReaders? = nil
    ) -> Sequenced {
        clock += 1
        let record = Record(
            origin: origin, slot: .system, position: sequence + 1, time: HybridTime(milliseconds: clock), seen: 0,
            body: body)
        records.append(
            Sequenced(
                sequence: sequence + 1, record: record, transition: transition, isSilent: isSilent,
                replacedReaders: replaced))
        return records[records.count - 1]
    }

    private func write(_ change: TopicChange) -> Result<TopicWrite, Refusal> {
        let before = registry.topic(change.name)
        clock += 1
        let transition = registry.merge(change, stamp: Stamp(time: HybridTime(milliseconds: clock), origin: home))
        let item = append(home, .topic(change), transition: transition)
        registryPositions[home] = item.record.position
        guard let definition = registry.topic(change.name) ?? before else {
            return .failure(.topicUnknown(change.name))
        }
        return .success(TopicWrite(definition: definition, sequence: item.sequence))
    }
}

extension TestLedger {
    /// Creates a table, and stores the last record of another ledger in it. That record must be a row.
    func copyLastRow(of other: TestLedger) throws {
        let row = try #require(other.records.last?.record.message)
        createEarlier(row.topic, durability: .disk, kind: .table)
        let draft = Draft(
            topic: row.topic, event: "", key: row.key, publisher: "", source: "", messageID: nil, timeToLive: nil,
            payload: row.payload, isAwaited: false,
            row: RowDraft(readers: .kept, rights: [.create, .update], writer: nil))
        _ = publish([draft])
    }
}
