import Model

/// Numbers every record that reaches this node. A new record gets a position in the journal, a timestamp and a local
/// sequence number. A new message also gets an offset in its partition.
///
/// The sequencer is not thread-safe, so the caller must hold a lock. The sequencer returns the numbered records in a
/// batch. The caller must pass this batch to all event loops, the log thread and the control plane before it releases
/// the lock. That way, they all see the records in the same order.
package struct Sequencer: Sendable {
    /// Identifies this process as the writer of records: the node's id and its current epoch.
    package let origin: Origin
    /// The last assigned local sequence number.
    package private(set) var sequence: UInt64
    /// The position of the last record that this node holds in each journal, even if that record is not synced yet. A
    /// journal is the sequence of records that one process wrote for one group of topics.
    package private(set) var vector: VersionVector
    /// How often `vector` has advanced past records that this node did not get. See ``skip(_:)``.
    package private(set) var skipCount: UInt64 = 0
    /// The topics and members that this node knows.
    package private(set) var registry: Registry
    /// The other origins whose topic changes this node holds.
    package private(set) var topicWriters: TopicWriters
    private var clock: HybridClock
    /// The last offsets of the partitions that other processes wrote: peers, and earlier runs of this node.
    private var heads: CompactDictionary<TopicGeneration, Heads>
    private var ownOffsets = OwnOffsets()
    private var recent: MessageIDCache
    private var clockOffsets: ClockOffsets
    private var rows: RowHeads
    private var earlyGenerations = EarlyGenerations()
    private var deletedNames: DeletedNameQuota?
    /// The names that clients may not reuse freely. The caller must check them before it creates a client's topic.
    package private(set) var heldNames: HeldNames
    /// For each topic, identifies the last settings change that `restateSettings` has copied from another node. This
    /// node uses the entry to avoid copying the same change twice.
    private var restated: [TopicName: Stamp] = [:]
    /// The existing topics for which this process has written a registry record, although another process is their
    /// creator.
    private var sharedTopics: Set<TopicName> = []
    private var deferredDeletions: DeferredDeletions
    private var shortage: MemoryShortage
    /// Limits new messages while the log's index is short of memory. Records from peers are still accepted.
    package var indexShares = IndexShares()
    /// Limits the writes of each user while the disk is low on space. Records from peers are still accepted.
    package var diskShares = DiskShares()

    package init(start: SequencerStart, settings: SequencerSettings = SequencerSettings()) {
        origin = start.origin
        sequence = start.sequence
        vector = start.vector
        registry = start.registry
        topicWriters = start.topicWriters
        heads = start.heads
        clock = HybridClock(last: start.time)
        recent = MessageIDCache(settings: settings)
        clockOffsets = ClockOffsets(own: start.origin)
        rows = RowHeads(start.rows, limit: settings.rows)
        deferredDeletions = DeferredDeletions(settings: settings)
        deletedNames = settings.deletedNameBytes.map { DeletedNameQuota(limit: $0) }
        heldNames = start.heldNames
        shortage = MemoryShortage(allowanceBytes: settings.allowanceBytes)
        for key in start.heads.keys { earlyGenerations.track(key, in: start.registry) }
        for (message, arrival) in zip(start.recent, start.arrivals) {
            recent.insert(
                message.key,
                Receipt(
                    partition: message.partition, offset: message.offset, time: message.time, sequence: 0,
                    isRepeat: false),
                written: arrival, arrival: arrival)
        }
    }

    /// The latest timestamp that this node has assigned or has received from a peer.
    package var time: HybridTime { clock.last }

    /// The number of known table rows, including deleted ones. A large row counts as several: see ``RowSize``.
    package var rowCount: Int { rows.count }

    /// Notes that tables get private rows. The note lasts until the table is deleted.
    package mutating func expectPrivateRows(in tables: [TopicGeneration]) {
        rows.expectingPrivateRows.formUnion(tables.filter { $0.generation > registry.ended($0.name) })
    }

    /// Whether ``expectPrivateRows(in:)`` was called for a table.
    package func expectsPrivateRows(in table: TopicGeneration) -> Bool { rows.expectingPrivateRows.contains(table) }

    /// Decides which writes the node refuses to save memory.
    package var memoryPressure: MemoryPressure {
        get { shortage.pressure }
        set {
            shortage.pressure = newValue
            rows.isShortOfMemory = newValue != .normal
            recent.setShortOfMemory(shortage.isLocal)
        }
    }

    /// Whether another node has reported that it is short of memory. See ``GrowthAllowances``.
    package var isPeerShortOfMemory: Bool {
        get { shortage.isOnPeer }
        set { shortage.isOnPeer = newValue }
    }

    /// Whether this node reports to its peers that it is short of memory. Its own clients then have allowances too.
    package var isShortOfMemory: Bool {
        get { shortage.isOnThisNode }
        set {
            shortage.isOnThisNode = newValue
            recent.setShortOfMemory(shortage.isLocal)
        }
    }

    /// Whether a user may store more data, as far as the shortage of a node is concerned. See ``GrowthAllowances``.
    ///
    /// - Parameter isEssential: whether existing data cannot work without this growth.
    package func allowsGrowth(by user: String, isEssential: Bool = false) -> Bool {
        shortage.allowsGrowth(by: user, nodes: nodeCount, isEssential: isEssential)
    }

    /// Counts the bytes that a user has stored outside of topics and rows, if a node is short of memory. A negative
    /// number gives back what earlier calls in this shortage have counted.
    package mutating func chargeGrowth(_ bytes: Int, to user: String) {
        shortage.charge(bytes, to: user, nodes: nodeCount, isRefundable: true)
    }

    /// Sets how severe the worst shortage of memory in the cluster is. See ``Suspensions``.
    package mutating func setShortageSeverity(_ severity: ShortageSeverity) {
        shortage.setSeverity(severity, nodes: nodeCount)
    }

    /// Counts changes that do not pass through the sequencer, if a node is short of memory. Returns false if the user
    /// is suspended. See ``Suspensions``.
    package mutating func admitChanges(_ count: Int, by user: String) -> Bool {
        shortage.admitChanges(count, by: user, nodes: nodeCount)
    }

    /// Returns the users who have been suspended since the last call.
    package mutating func drainSuspendedUsers() -> [String] { shortage.drainSuspendedUsers() }

    private var nodeCount: Int { registry.members.count }

    /// The number of message ids that are remembered to recognize duplicates.
    package var recentCount: Int { recent.count }

    /// How far back the node can currently detect duplicate message ids. This is normally the configured duplicate
    /// window. It is shorter if more ids arrive than the cache can hold.
    package var recentWindow: Duration { recent.window(at: clock.last) }

    /// Returns the last offset of each of the topic's partitions. The result is empty for an unknown topic.
    package func heads(of name: TopicName) -> Cursor {
        guard let topic = registry.topic(name) else { return Cursor() }
        var cursor = heads[TopicGeneration(name: name, generation: topic.generation)]?.cursor ?? Cursor()
        cursor.advance(Partition(origin: origin, generation: topic.generation), to: ownOffsets[topic])
        return cursor
    }

    /// Returns the last offset of a partition in an in-memory topic. Returns nil if the topic is not an in-memory
    /// topic, or if it was deleted or recreated after the partition began.
    package func highWatermark(of name: TopicName, _ partition: Partition) -> UInt64? {
        guard let topic = registry.topic(name), topic.durability == .memory, topic.generation == partition.generation
        else { return nil }
        if partition.origin == origin { return ownOffsets[topic] }
        return heads[TopicGeneration(name: name, generation: topic.generation)]?[partition] ?? 0
    }

    /// Records how far another node's clock differs from ours. `clock` is that node's time, and `wall` is ours.
    package mutating func learn(_ clock: WallTime, of node: NodeID, at wall: WallTime) {
        clockOffsets.learn(clock, of: node, at: wall)
    }

    /// The position of the last record that this process has written in a slot (hash bucket of topics).
    package func head(of slot: Slot) -> UInt64 { vector[origin, slot] }

    /// Replaces the messages of a new batch with copies, so that the caller can put them into separate pages.
    ///
    /// The log keeps a message's topic name, row key and readers for much longer than the message. These fields would
    /// keep the separate pages in use, so the copies take them from the sequencer's own data.
    ///
    /// - Parameter duplicate: must return an equal record that shares no memory with the original.
    package func copyMessages(in batch: inout [Sequenced], using duplicate: (Record) -> Record) {
        for index in batch.indices {
            let item = batch[index]
            guard let message = item.record.message else { continue }
            let copy = self.copy(message) { duplicate(item.record.with(.message($0))).message ?? $0 }
            batch[index] = Sequenced(
                sequence: item.sequence, record: item.record.with(.message(copy)), isSilent: item.isSilent,
                isEarlierCopy: item.isEarlierCopy, isLost: item.isLost, isSyncDeferred: item.isSyncDeferred,
                replacedReaders: item.replacedReaders)
        }
    }

    /// A payload of this size has pages of its own, and is not copied. So several messages can keep sharing it.
    private static let largePayloadBytes = 16 << 10

    private func copy(_ message: Message, using duplicate: (Message) -> Message) -> Message {
        let isLarge = message.payload.count >= Self.largePayloadBytes
        var (topic, key, row) = (message.topic, message.key, message.row)
        if let known = registry.topic(topic)?.name, known.text.hasSameBytes(as: topic.text) { topic = known }
        if let rowKey = key, let version = row {
            let table = TopicGeneration(name: topic, generation: message.generation)
            let shared = rows.sharingMemory(key: rowKey, version: version, in: table)
            (key, row) = (shared.key, shared.version)
        }
        let copy = duplicate(
            Message(
                topic: topic, generation: message.generation, offset: message.offset, event: message.event,
                key: row == nil ? key : nil, publisher: message.publisher, source: message.source,
                messageID: message.messageID, expiry: nil, payload: isLarge ? [] : message.payload,
                metadata: message.metadata))
        return Message(
            topic: topic, generation: message.generation, offset: message.offset, event: copy.event,
            key: row == nil ? copy.key : key, publisher: copy.publisher, source: copy.source, messageID: copy.messageID,
            expiry: message.expiry, payload: isLarge ? message.payload : copy.payload, row: row,
            formerPayload: message.formerPayload, metadata: copy.metadata)
    }

    // MARK: This node's own records

    /// Sequences a message. If it is a duplicate, returns the receipt of the original.
    package mutating func publish(
        _ draft: Draft, at wall: WallTime, into batch: inout [Sequenced]
    ) -> Result<Receipt, SequencerRefusal> {
        guard let entry = registry.entries[draft.topic], let topic = entry.live,
            topic.isOf(generation: draft.generation)
        else { return .failure(.topicUnknown) }
        restateReadPermissions(of: entry, at: wall, into: &batch)
        for name in draft.governingTopics {
            if let other = registry.entries[name] { restateReadPermissions(of: other, at: wall, into: &batch) }
        }
        let time = clock.next(at: wall)
        let key = draft.repeatKey
        let known = original(of: draft, in: topic, at: time)
        if let known, rows.changesReaders(draft, repeating: known) {
            return refuse(draft, to: topic, because: .duplicateChangesReaders)
        }
        if let known, known.partition.origin == origin || !draft.needsOwnRecord {
            return .success(known.asRepeat(sequence: known.sequence))
        }
        if let key, let known, let duplicate = recent.duplicate(of: key) {
            return .success(known.asRepeat(sequence: duplicate))
        }
        let account = diskShares.freeBytesInShortage == nil || topic.durability == .memory ? nil : draft.account
        if let account, !diskShares.allows(account, isRetry: known != nil, at: wall), !draft.onlyDeletesRow {
            return refuse(draft, to: topic, because: .diskShareUsedUp)
        }
        if known == nil, !draft.isAdmitted, let refusal = admitNewMessage(draft, to: topic, at: wall) {
            return refuse(draft, to: topic, because: refusal)
        }
        // Few limits apply to a duplicate, because its publisher must learn that the original was stored.
        if known != nil,
            let refusal = indexShares.admit(draft, to: topic, isCopy: true, ownOffset: ownOffsets[topic], at: wall)
        {
            return refuse(draft, to: topic, because: refusal)
        }
        let addsPartition = addsLimitedPartition(draft, to: topic) && !draft.isAdmitted
        let topicGeneration = TopicGeneration(name: topic.name, generation: topic.generation)
        let partition = Partition(origin: origin, generation: topic.generation)
        var (event, change): (String, RowHeads.Change?) = (draft.event, nil)
        if topic.kind == .table {
            let limits = shortage.limits(onRowOf: draft, nodes: nodeCount)
            switch rows.version(of: draft, in: topicGeneration, repeating: known, shortage: limits) {
            case .failure(let refusal): return refuse(draft, to: topic, because: refusal)
            case .success(let made): (event, change) = (made.event.rawValue, made)
            }
        } else if case .changed(_?)? = draft.row?.readers {
            // The publisher wants to write a private row to a table. But in the meantime, someone has created the topic
            // as a stream. Refuse the write, because a stream cannot restrict who reads a message.
            return .failure(.topicChanged)
        }
        let offset = ownOffsets.advance(topic)
        // Use the registry's spelling of the topic name. The publisher may have used an equivalent Unicode spelling.
        // That spelling has a different hash, and could put the message into the wrong `Slot`.
        let message = Message(
            topic: topic.name, generation: topic.generation, offset: offset, event: event, key: draft.key,
            publisher: draft.publisher, source: draft.source, messageID: draft.messageID,
            expiry: draft.timeToLive.map { time.wall + $0 },
            payload: draft.payload, row: change?.version, formerPayload: change?.formerPayload, metadata: draft.metadata
        )
        if let account {
            // The last value of a deleted row is never written to disk.
            diskShares.charge(message.memorySize - (message.formerPayload?.count ?? 0), to: account, at: wall)
        }
        let copyTime = known.map { timeOfCopy(of: $0, at: time) } ?? time
        let rowsBefore = rows.count
        append(
            .message(message), slot: Slot(of: topic.name), durability: topic.durability, time: copyTime,
            isSilent: known != nil, isEarlierCopy: known.map { copyTime < $0.time } ?? false,
            isSyncDeferred: !draft.isAwaited, into: &batch)
        if shortage.isOnAnyNode, let change, draft.isOfClient {
            let weight = max(rows.count - rowsBefore, change.rewrittenWeight)
            shortage.charge(weight * GrowthAllowances.rowBytes, to: draft.user, nodes: nodeCount)
            // If this change suspends the user, the next one is refused.
            if change.isStructural { _ = admitChanges(1, by: draft.user) }
            if change.addsFirstReaders { shortage.countFirstUse(.readers(writer: draft.user)) }
        }
        if addsPartition { shortage.countFirstUse(.partition(writer: draft.user)) }
        if let key, let known {
            recent.setDuplicate(of: key, sequence: sequence)
            return .success(known.asRepeat(sequence: sequence))
        }
        let receipt = Receipt(partition: partition, offset: offset, time: time, sequence: sequence, isRepeat: false)
        if let key { recent.insert(key, receipt, written: time, arrival: time) }
        return .success(receipt)
    }

    /// Counts a message against the limits on memory before it is published, or returns their refusal. Publish it
    /// afterwards with ``Draft/isAdmitted``. A duplicate or a message to an unknown topic is not counted or refused.
    package mutating func reserveMemory(for draft: Draft, at wall: WallTime) -> SequencerRefusal? {
        let time = clock.next(at: wall)
        guard let topic = registry.entries[draft.topic]?.live, original(of: draft, in: topic, at: time) == nil else {
            return nil
        }
        if let refusal = admitNewMessage(draft, to: topic, at: wall) { return refusal }
        if addsLimitedPartition(draft, to: topic) { shortage.countFirstUse(.partition(writer: draft.user)) }
        return nil
    }

    /// Checks the limits on memory, and counts the message against its publisher's share of the index.
    private mutating func admitNewMessage(_ draft: Draft, to topic: TopicDefinition, at wall: WallTime)
        -> SequencerRefusal?
    {
        if memoryPressure.stops(draft) { return .outOfMemory }
        if addsLimitedPartition(draft, to: topic),
            !shortage.allowsFirstUse(.partition(writer: draft.user), nodes: nodeCount)
        {
            return .allowanceUsedUp
        }
        return indexShares.admit(draft, to: topic, ownOffset: ownOffsets[topic], at: wall)
    }

    /// Whether a message creates a partition during a shortage. The limit on the index counts only a small part of a
    /// partition's memory, so new partitions have their own limit. Dead letters are exempt, because they have no user.
    private func addsLimitedPartition(_ draft: Draft, to topic: TopicDefinition) -> Bool {
        shortage.isOnAnyNode && draft.isOfClient && ownOffsets[topic] == 0 && topic.name.deadLetterSource == nil
    }

    /// The receipt of the message that `draft` repeats; nil if it is new.
    private func original(of draft: Draft, in topic: TopicDefinition, at time: HybridTime) -> Receipt? {
        guard let key = draft.repeatKey, let known = find(key, draft, at: time) else { return nil }
        // If the topic was deleted and created again, ignore the message ids that were used in the old topic.
        return known.partition.generation == topic.generation ? known : nil
    }

    private mutating func refuse(_ draft: Draft, to topic: TopicDefinition, because refusal: SequencerRefusal)
        -> Result<Receipt, SequencerRefusal>
    {
        rows.writeRefused(draft, in: TopicGeneration(name: topic.name, generation: topic.generation))
        return .failure(refusal)
    }

    /// Calls `restateSettings` for each topic whose settings decide who may read the messages of `entry`. That is the
    /// topic itself and, if it is a dead-letter topic, also the topic that the dead letters come from.
    private mutating func restateReadPermissions(
        of entry: TopicEntry, at wall: WallTime, into batch: inout [Sequenced]
    ) {
        restateSettings(of: entry, at: wall, into: &batch)
        if let name = entry.name.deadLetterSource, let source = registry.entries[name] {
            restateSettings(of: source, at: wall, into: &batch)
        }
    }

    /// Writes a copy of the topic's last settings change, if that change came from another process. Each change is
    /// copied only once.
    ///
    /// Suppose that node A makes a topic private and node B then publishes to it. Node C could receive B's message
    /// before A's change, and deliver the message to everybody. So B writes a copy of the change first. C always
    /// applies B's earlier topic changes before B's messages (see `Record.seen`).
    ///
    /// If A's change has revision 5, the copy gets revision 4, so that it never overrides the original. The previous
    /// settings may have revision 4 too. The copy still overrides them, because it has the later timestamp.
    private mutating func restateSettings(of entry: TopicEntry, at wall: WallTime, into batch: inout [Sequenced]) {
        // The copy that this method writes gets the revision `last.revision - 1`, so `last.revision` must be above 0. A
        // change with revision 0 is itself such a copy, written on this or another node.
        guard let last = entry.lastChange, last.stamp.origin != origin, last.revision > 0, let topic = entry.live,
            restated[topic.name] != last.stamp
        else { return }
        // A copy can overtake the deletion of a row on another node. If it granted access, it would expose that row. So
        // copy a table's settings only if they may have taken the right to read from someone. A grant after an earlier
        // removal is still copied if the table stays private, because a peer may have missed that removal.
        if topic.kind == .table {
            guard topic.settings.permission.isPrivate, RevisionStep.includesRemoval(last.revision) else { return }
        }
        restated[topic.name] = last.stamp
        _ = write(
            .changed(
                topic.name, generation: topic.generation, revision: last.revision - 1, settings: last.value,
                owner: last.owner),
            at: wall, into: &batch)
    }

    /// If the draft is a duplicate, returns the receipt of the original message.
    private func find(_ key: RepeatKey, _ draft: Draft, at time: HybridTime) -> Receipt? {
        if let known = recent.find(key, near: time) { return known }
        // If a node's clock is wrong, a resent message can have a very different timestamp from the original. So also
        // search by the time at which the original arrived at this node.
        guard let known = recent.find(key, arrivedNear: time) else { return nil }
        if known.time > time {
            // The original message has a timestamp in the future. A stored duplicate would get that timestamp too, and
            // this node's clock would jump to it after a restart. So if `draft` must be stored, treat it as a new
            // message instead of a duplicate.
            return draft.needsOwnRecord ? nil : known
        }
        let written = clockOffsets.localTime(of: known.time, from: known.partition.origin)
        return recent.isNear(written, time) ? known : nil
    }

    /// Returns the timestamp for a duplicate message that this node must store.
    ///
    /// The timestamp must be close to that of the original message, or other nodes would not recognize the duplicate.
    /// So this method uses the current time only if that is close enough. Otherwise it adds one tick to the original's
    /// timestamp.
    private func timeOfCopy(of known: Receipt, at time: HybridTime) -> HybridTime {
        recent.isNear(known.time, time) ? time : HybridTime(rawValue: known.time.rawValue.addingWithSaturation(1))
    }

    /// Writes a record that creates a topic. If a topic with this name was deleted earlier, the new topic gets the next
    /// generation number.
    ///
    /// - Parameters:
    ///   - source: when creating a dead-letter topic, the topic that the dead letters come from. The source topic must
    ///     still exist and have the same generation. ``DeadLetterGeneration`` chooses the generation of the dead-letter
    ///     topic.
    ///   - wireVersion: the oldest version of the wire format that a live member uses.
    package mutating func create(
        _ name: TopicName, kind: TopicDefinition.Kind, durability: TopicDefinition.Durability, owner: String,
        groups: [String], settings: TopicSettings, source: TopicDefinition? = nil,
        wireVersion: UInt8 = WireVersions.spoken.highest, at wall: WallTime,
        into batch: inout [Sequenced]
    ) -> Result<TopicDefinition, SequencerRefusal> {
        guard registry.topic(name) == nil else { return .failure(.topicExists) }
        if source == nil, !name.isTopLevelSystem {
            if memoryPressure != .normal { return .failure(.shortOfMemory) }
            if deletedNames?.allows(name, for: owner, in: registry, at: wall) == false {
                return .failure(.tooManyDeletions)
            }
            guard allowsGrowth(by: owner) else { return .failure(.allowanceUsedUp) }
            guard admitChanges(1, by: owner) else { return .failure(.userSuspended) }
            shortage.charge(GrowthAllowances.topicBytes, to: owner, nodes: nodeCount)
        }
        if let source, registry.topic(source.name)?.generation != source.generation { return .failure(.topicUnknown) }
        if let source, registry.ended(source.name) > 0 {
            // An earlier topic had the same name as `source`, and was deleted. Write its deletion record again. A peer
            // that missed the deletion would otherwise show the new dead letters to the old topic's readers.
            _ = write(.destroyed(source.name, generation: registry.ended(source.name)), at: wall, into: &batch)
        }
        var generation = registry.entry(name)?.nextGeneration ?? 1
        if let source = source ?? name.deadLetterSource.flatMap({ registry.topic($0) }) {
            generation = DeadLetterGeneration.next(
                forSource: source.generation, lowest: generation,
                startsSpares: wireVersion >= WireVersions.spareGenerations)
        }
        let created = write(
            .created(
                name, generation: generation, kind: kind, durability: durability, owner: owner,
                groups: Array(groups.prefix(TopicDefinition.maximumGroups)), settings: settings),
            at: wall, into: &batch)
        // If a deleted topic had the same name, write its deletion record again. Otherwise an older build that
        // missed the deletion would acknowledge the new topic, but keep publishing to the old one. This record comes
        // after the new topic's creation record, so that the peer always has a topic with this name.
        let ended = registry.ended(name)
        if ended > 0 { _ = write(.destroyed(name, generation: ended), at: wall, into: &batch) }
        return created
    }

    /// Writes a record that changes a topic's settings. A setting that is nil stays as it is.
    ///
    /// - Parameters:
    ///   - known: the topic's definition at the time when the caller checked the user's rights. If the topic's
    ///     permissions have changed since then, the call is refused. Pass nil to skip this check.
    ///   - isByOwnerOrAdmin: whether the change comes from the topic's owner or an admin. If so, and if the change
    ///     removes rights, it wins against concurrent changes by other users (see ``RevisionStep``).
    ///   - wireVersion: the oldest version of the wire format that a live member uses.
    package mutating func change(
        _ name: TopicName, retention: Retention?, permission: PermissionMask?,
        authorizedBy known: TopicDefinition? = nil, isByOwnerOrAdmin: Bool = true,
        wireVersion: UInt8 = WireVersions.spoken.highest,
        at wall: WallTime, into batch: inout [Sequenced]
    ) -> Result<TopicDefinition, SequencerRefusal> {
        guard let entry = registry.entries[name], let topic = entry.live else { return .failure(.topicUnknown) }
        guard known?.hasSamePermissions(as: topic) ?? true else { return .failure(.topicChanged) }
        if entry.lastChange == nil, !name.isTopLevelSystem, name.deadLetterSource == nil {
            let account = FirstUses.Account.settings(owner: topic.owner, isByOwnerOrAdmin: isByOwnerOrAdmin)
            guard shortage.allowsFirstUse(account, nodes: nodeCount) else { return .failure(.allowanceUsedUp) }
            shortage.countFirstUse(account)
        }
        let settings = TopicSettings(
            retention: retention ?? topic.settings.retention, permission: permission ?? topic.settings.permission)
        // Every change contains all of the topic's settings. If two changes conflict, the one with the higher revision
        // wins. Suppose that this change removes rights while another node changes the retention. If the other change
        // won, it would restore the old rights. So a change that removes rights gets a much higher revision.
        //
        // Another user could remove the same rights here first, and restore them on another node. The owner's private
        // mask must still win, so it counts as a removal in that case too.
        let setsPrivateMask = permission?.isPrivate ?? false
        let repeatsRemoval = isByOwnerOrAdmin && setsPrivateMask && RevisionStep.includesRemovalByUser(entry.revision)
        let removesRights = repeatsRemoval || !settings.permission.covers(topic.settings.permission)
        let step: RevisionStep = !removesRights ? .write : isByOwnerOrAdmin ? .removalByOwner : .removalByUser
        let revision = step.revision(after: entry.revision)
        // Older builds cannot read a change that names the owner. Omit the owner until all nodes are upgraded, so that
        // the upgrade can be rolled back.
        let owner = wireVersion >= WireVersions.ownersInChanges ? topic.owner : nil
        return write(
            .changed(topic.name, generation: topic.generation, revision: revision, settings: settings, owner: owner),
            at: wall, into: &batch)
    }

    /// Creates the record that deletes a topic. Returns the topic's last definition.
    ///
    /// - Parameter known: the definition that the caller used to check permissions, or nil. If the topic's permissions
    ///   have changed since then, the call is refused.
    package mutating func destroy(
        _ name: TopicName, authorizedBy known: TopicDefinition? = nil, at wall: WallTime, into batch: inout [Sequenced]
    ) -> Result<TopicDefinition, SequencerRefusal> {
        guard let topic = registry.topic(name) else { return .failure(.topicUnknown) }
        guard known?.hasSamePermissions(as: topic) ?? true else { return .failure(.topicChanged) }
        if heldNames.protects(topic), let entry = registry.entries[name] {
            // A peer may get this node's journal first. To hold the name, it must know the topic's owner and mask.
            if topic.creator != origin { _ = restateCreation(of: topic, at: wall, into: &batch) }
            restateSettings(of: entry, at: wall, into: &batch)
        }
        // Write the registry's spelling of the name. The caller's `name` may be the same text in different Unicode
        // bytes, and would then have a different hash. The hash matters because nodes use it to look up deleted topics
        // after a purge.
        return write(.destroyed(topic.name, generation: topic.generation), at: wall, into: &batch).map { _ in topic }
    }

    /// Replaces a topic with an empty one that has the same owner, groups and settings. Returns the new definition.
    ///
    /// The record that creates the new topic also ends the old one, so no node ever finds that the topic is missing.
    /// Older builds switch only when they get the second record, which deletes the old topic.
    ///
    /// - Parameter known: the definition that the caller used to check permissions. If the topic's permissions have
    ///   changed since then, the call is refused.
    package mutating func replace(
        _ known: TopicDefinition, at wall: WallTime, into batch: inout [Sequenced]
    ) -> Result<TopicDefinition, SequencerRefusal> {
        guard let topic = registry.topic(known.name) else { return .failure(.topicUnknown) }
        guard known.hasSamePermissions(as: topic) else { return .failure(.topicChanged) }
        _ = write(
            .created(
                topic.name, generation: topic.generation.addingWithSaturation(1), kind: topic.kind,
                durability: topic.durability, owner: topic.owner, groups: topic.groups, settings: topic.settings),
            at: wall, into: &batch)
        return write(.destroyed(topic.name, generation: topic.generation), at: wall, into: &batch)
    }

    /// Sequences the record that announces this node as a cluster member. It must be the first record that the node
    /// writes after it starts.
    package mutating func introduce(name: String, at wall: WallTime, into batch: inout [Sequenced]) {
        let member = MemberRecord(node: origin.node, name: name)
        let time = clock.next(at: wall)
        registry.merge(member, stamp: Stamp(time: time, origin: origin))
        append(.member(member), slot: .system, durability: .disk, time: time, into: &batch)
    }

    /// Creates the record that permanently removes a member. Does nothing if the member was already removed.
    package mutating func remove(_ departure: DepartureRecord, at wall: WallTime, into batch: inout [Sequenced]) {
        let time = clock.next(at: wall)
        guard registry.merge(departure, stamp: Stamp(time: time, origin: origin)) else { return }
        append(.departure(departure), slot: .system, durability: .disk, time: time, into: &batch)
    }

    /// Sequences the creation or removal of a schedule. Does nothing if the change would have no effect.
    package mutating func schedule(_ change: ScheduleChange, at wall: WallTime, into batch: inout [Sequenced]) {
        let time = clock.next(at: wall)
        guard registry.merge(change, stamp: Stamp(time: time, origin: origin)) else { return }
        append(.schedule(change), slot: .system, durability: .disk, time: time, into: &batch)
    }

    /// Turns purging on by writing a purge record. Every node then permanently forgets the names of all deleted topics,
    /// including topics that are deleted later. Does nothing if purging is already on.
    package mutating func purge(at wall: WallTime, into batch: inout [Sequenced]) {
        guard !registry.isPurged else { return }
        let time = clock.next(at: wall)
        registry.merge(.begun)
        append(.purge(.begun), slot: .system, durability: .disk, time: time, into: &batch)
    }

    private mutating func write(
        _ change: TopicChange, at wall: WallTime, into batch: inout [Sequenced]
    ) -> Result<TopicDefinition, SequencerRefusal> {
        let time = clock.next(at: wall)
        let transition = registry.merge(change, stamp: Stamp(time: time, origin: origin))
        if let transition {
            forgetEnded(transition)
            deletedNames?.charge(for: transition, in: registry, at: wall)
            heldNames.apply(transition, madeAt: wall, now: wall)
        }
        for key in earlyGenerations.removeEnded(of: change.name, in: registry) { forget(key) }
        append(.topic(change), slot: .system, durability: .disk, time: time, transition: transition, into: &batch)
        if let topic = registry.topic(change.name) {
            if topic.creator != origin { sharedTopics.insert(topic.name) }
            return .success(topic)
        }
        return transition?.before.map { .success($0) } ?? .failure(.topicUnknown)
    }

    /// Applies a record to the table row that it writes. Returns nil if the record writes no row, or if the table was
    /// deleted.
    ///
    /// In the result, `isNewest` says whether the record is now the row's newest version. `replaced` holds the users
    /// who could read the previous version.
    private mutating func mergeRow(_ record: Record, isRepeat: Bool = false) -> (
        isNewest: Bool, replaced: FormerReaders
    )? {
        guard let message = record.message, message.row != nil, let key = message.key, let head = RowHead(record),
            message.generation > registry.ended(message.topic)
        else { return nil }
        let table = TopicGeneration(name: message.topic, generation: message.generation)
        if isRepeat { earlyGenerations.track(table, in: registry) }
        // `publish` has checked this node's own updates against the version that they replace.
        let isChecked = isRepeat || (record.origin == origin && message.event == RowEvent.update.rawValue)
        return rows.merge(head, key: key, from: message, isChecked: isChecked, in: table)
    }

    private mutating func append(
        _ body: Record.Body, slot: Slot, durability: TopicDefinition.Durability, time: HybridTime,
        transition: TopicTransition? = nil, isSilent: Bool = false, isEarlierCopy: Bool = false,
        isSyncDeferred: Bool = false, into batch: inout [Sequenced]
    ) {
        let seen = head(of: .system)
        var position: UInt64 = 0
        if durability == .disk {
            position = head(of: slot) + 1
            vector.advance(origin, slot, to: position)
        }
        sequence += 1
        let record = Record(origin: origin, slot: slot, position: position, time: time, seen: seen, body: body)
        let row = mergeRow(record)
        batch.append(
            Sequenced(
                sequence: sequence, record: record, transition: transition, isSilent: isSilent,
                isEarlierCopy: isEarlierCopy, isSyncDeferred: isSyncDeferred, replacedReaders: row?.replaced))
    }

    // MARK: Peers' records

    /// Accepts a peer's record if it is the next one in its journal, and gives it a local sequence number.
    ///
    /// Records from a snapshot of the peer's registry have no journal position and can arrive in any order. They are
    /// merged into the registry, and conflicts are decided by timestamp and writer.
    ///
    /// - Parameter isSyncDeferred: true if no publisher is waiting for the record to be synced.
    package mutating func admit(
        _ record: Record, isSyncDeferred: Bool = false, at wall: WallTime, into batch: inout [Sequenced]
    ) -> Admission {
        guard record.origin != origin else { return .known }
        if record.position == 0 { return admitWithoutPosition(record, at: wall, into: &batch) }
        let held = vector[record.origin, record.slot]
        guard record.position > held else {
            // Merge the row even though this node has received the record before. If the copy on disk is damaged, the
            // row was not loaded into `rows` at startup. Later writes to the row need to find it there.
            _ = mergeRow(record, isRepeat: true)
            return .known
        }
        guard record.position == held + 1 else { return .early }
        if record.slot != .system, record.seen > vector[record.origin, .system] { return .early }
        vector.advance(record.origin, record.slot, to: record.position)
        appendPeerRecord(record, isSyncDeferred: isSyncDeferred, at: wall, into: &batch)
        return .taken
    }

    /// Admits several records in order. Returns, for each record, whether it was accepted.
    ///
    /// The result is the same as admitting the records one by one, but this method is faster. For consecutive messages
    /// of one partition, it looks up the journal and the topic only once.
    package mutating func admit(
        _ records: [Record], isSyncDeferred: Bool, at wall: WallTime, into batch: inout [Sequenced]
    ) -> [Bool] {
        var taken = [Bool](repeating: true, count: records.count)
        batch.reserveCapacity(batch.count + records.count)
        var start = 0
        while start < records.count {
            taken[start] = admit(records[start], isSyncDeferred: isSyncDeferred, at: wall, into: &batch) == .taken
            var end = start + 1
            // Fast path. If this message was accepted for delivery, we know that its topic exists. So accept the next
            // messages of the same partition without another topic lookup (see `isPlainSuccessor`).
            if taken[start], !batch[batch.count - 1].isSilent {
                while end < records.count, records[end].isPlainSuccessor(of: records[end - 1]) {
                    sequence += 1
                    batch.append(Sequenced(sequence: sequence, record: records[end], isSyncDeferred: isSyncDeferred))
                    end += 1
                }
                if end > start + 1 { advance(through: records[end - 1], at: wall) }
            }
            start = end
        }
        return taken
    }

    /// Notes that a peer's message has arrived. Uses `record` to advance three values:
    /// - this node's position in the peer's journal
    /// - the partition's last offset
    /// - this node's clock
    private mutating func advance(through record: Record, at wall: WallTime) {
        guard let message = record.message else { return }
        vector.advance(record.origin, record.slot, to: record.position)
        let topicGeneration = TopicGeneration(name: message.topic, generation: message.generation)
        heads[topicGeneration, default: Heads()].advance(record.partition(of: message), to: message.offset)
        clock.observe(record.time, at: wall)
    }

    /// Skips a range of records that a peer reports as gone, for example because they have expired. Returns false if
    /// this node is still missing records before that range.
    package mutating func skip(_ run: Model.AbsentRange) -> Bool {
        let held = vector[run.origin, run.slot]
        guard run.origin != origin, run.from <= held + 1 else { return run.to <= held }
        if run.to > held { skipCount += 1 }
        vector.advance(run.origin, run.slot, to: run.to)
        return true
    }

    /// Skips a peer's messages up to `offset` in a memory topic, because they are no longer available. Adds a record to
    /// `batch` that marks them as lost, so that the event loops and the log can report the gap.
    package mutating func raiseHead(
        of name: TopicName, _ partition: Partition, to offset: UInt64, into batch: inout [Sequenced]
    ) {
        guard registry.topic(name)?.generation == partition.generation, partition.origin != origin else { return }
        let topicGeneration = TopicGeneration(name: name, generation: partition.generation)
        guard offset > heads[topicGeneration, default: Heads()][partition] else { return }
        heads[topicGeneration, default: Heads()].advance(partition, to: offset)
        earlyGenerations.track(topicGeneration, in: registry)
        sequence += 1
        let message = Message(
            topic: name, generation: partition.generation, offset: offset, event: "", key: nil, publisher: "",
            source: "",
            messageID: nil, expiry: nil, payload: [])
        let record = Record(
            origin: partition.origin, slot: Slot(of: name), position: 0, time: clock.last, seen: 0,
            body: .message(message))
        batch.append(Sequenced(sequence: sequence, record: record, isSilent: true, isLost: true))
    }

    private mutating func admitWithoutPosition(_ record: Record, at wall: WallTime, into batch: inout [Sequenced])
        -> Admission
    {
        switch record.body {
        case .message(let message):
            guard let topic = registry.topic(message.topic), topic.generation == message.generation,
                topic.durability == .memory
            else { return .known }
            let topicGeneration = TopicGeneration(name: message.topic, generation: message.generation)
            let held = heads[topicGeneration]?[record.partition(of: message)] ?? 0
            guard message.offset > held else { return .known }
            guard message.offset - held == 1, record.seen <= vector[record.origin, .system] else { return .early }
        case .topic(let change):
            let known = registry.entry(change.name)
            var merged = known ?? TopicEntry(name: change.name)
            merged.merge(change, stamp: Stamp(time: record.time, origin: record.origin))
            guard merged != known else { return .known }
        case .member(let member):
            guard registry.departed[member.node] == nil else { return .known }
            let stamp = Stamp(time: record.time, origin: record.origin)
            if let known = registry.members[member.node], known.stamp >= stamp { return .known }
        case .departure(let departure):
            let stamp = Stamp(time: record.time, origin: record.origin)
            if let known = registry.departed[departure.node], known.stamp <= stamp { return .known }
        case .schedule(let change):
            guard var known = registry.schedules[change.id] else { break }
            guard known.merge(change, stamp: Stamp(time: record.time, origin: record.origin)) else { return .known }
        case .purge(let purge):
            guard !registry.knows(purge) else { return .known }
        }
        appendPeerRecord(record, at: wall, into: &batch)
        return .taken
    }

    private mutating func appendPeerRecord(
        _ record: Record, isSyncDeferred: Bool = false, at wall: WallTime, into batch: inout [Sequenced]
    ) {
        clock.observe(record.time, at: wall)
        sequence += 1
        let stamp = Stamp(time: record.time, origin: record.origin)
        switch record.body {
        case .message(let message):
            let visibility = register(message, of: record, at: wall)
            let row = mergeRow(record)
            // Deliver a table row if it is the newest version and has not expired, even if its message id is a
            // duplicate. The log's index also ignores the message ids of rows.
            let isOver = message.expiry.map { $0 <= wall } ?? false
            batch.append(
                Sequenced(
                    sequence: sequence, record: record,
                    isSilent: row.map { !$0.isNewest || isOver } ?? (visibility != .shown),
                    isEarlierCopy: visibility == .earlierCopy, isSyncDeferred: isSyncDeferred,
                    replacedReaders: row?.replaced))
        case .topic(let change):
            topicWriters.advance(record.origin, to: record.position, at: record.time)
            let transition = registry.merge(change, stamp: stamp).map { withHeads($0) }
            batch.append(Sequenced(sequence: sequence, record: record, transition: transition))
            if let transition {
                deletedNames?.charge(for: transition, in: registry, at: min(record.time.wall, wall))
                heldNames.apply(transition, madeAt: record.time.wall, now: wall)
                applyPeerTransition(transition, at: wall, into: &batch)
            }
            for key in earlyGenerations.removeEnded(of: change.name, in: registry) { forget(key) }
        case .member(let member):
            registry.merge(member, stamp: stamp)
            batch.append(Sequenced(sequence: sequence, record: record))
        case .departure(let departure):
            registry.merge(departure, stamp: stamp)
            batch.append(Sequenced(sequence: sequence, record: record))
        case .schedule(let change):
            let wasOwn = registry.schedules[change.id].map { $0.schedule != nil && $0.stamp.origin == origin } ?? false
            registry.merge(change, stamp: stamp)
            batch.append(Sequenced(sequence: sequence, record: record))
            if wasOwn, case .removed = change {
                // Copy the removal, for the same reason as `restateDeletion`.
                let time = clock.next(at: wall)
                registry.merge(change, stamp: Stamp(time: time, origin: origin))
                append(.schedule(change), slot: .system, durability: .disk, time: time, into: &batch)
            }
        case .purge(let purge):
            let transition = registry.merge(purge).map { withHeads($0) }
            batch.append(Sequenced(sequence: sequence, record: record, transition: transition))
            if let transition {
                heldNames.apply(transition, madeAt: record.time.wall, now: wall)
                applyPeerTransition(transition, at: wall, into: &batch)
            }
            for key in earlyGenerations.removeEnded(by: purge, in: registry) { forget(key) }
        }
    }

    /// Follows up on a peer's change to a topic. The peer's record must already be in `batch`.
    private mutating func applyPeerTransition(
        _ transition: TopicTransition, at wall: WallTime, into batch: inout [Sequenced]
    ) {
        guard let before = transition.before else { return }
        let hasOwnRecords = before.creator == origin || ownOffsets[before] > 0 || sharedTopics.contains(before.name)
        let oldRowCount = rows.count
        forgetEnded(transition)
        if registry.ended(before.name) >= before.generation {
            guard hasOwnRecords else { return }
            let ended = TopicGeneration(name: before.name, generation: before.generation)
            deferredDeletions.append(ended, rowCount: oldRowCount - rows.count)
            while let due = deferredDeletions.removeExcess() { restateDeletion(of: due, at: wall, into: &batch) }
        } else if before.creator == origin, transition.after?.creator != origin {
            // A concurrent creation has won, but the losing one stays in this node's journal.
            sharedTopics.insert(before.name)
        }
    }

    /// Writes a copy of a peer's deletion of a topic.
    ///
    /// Suppose that a client keeps filling tables on node A and deleting them on node B. If node C receives only A's
    /// records, it runs out of memory. With the copies, A's records stay close to A's limits on their own.
    private mutating func restateDeletion(of topic: TopicGeneration, at wall: WallTime, into batch: inout [Sequenced]) {
        var ended = topic.generation
        // No node may find the name of a replaced topic unused, so copy the new topic first. A dead-letter topic is the
        // exception: it must not arrive before the deletion of an earlier source (see `create`).
        if let next = registry.topic(topic.name), topic.name.deadLetterSource == nil {
            guard restateCreation(of: next, at: wall, into: &batch) else { return }
            // An older build would go back to any generation in between whose creation arrives later.
            ended = registry.ended(topic.name)
        }
        _ = write(.destroyed(topic.name, generation: ended), at: wall, into: &batch)
    }

    /// Writes a copy of a topic's creation, with the current settings. Returns false if that would not be safe.
    private mutating func restateCreation(
        of topic: TopicDefinition, at wall: WallTime, into batch: inout [Sequenced]
    ) -> Bool {
        // The earliest creation wins, and that must remain the original, even if its node's clock is ahead.
        guard topic.created <= clock.last else { return false }
        let copy = TopicChange.created(
            topic.name, generation: topic.generation, kind: topic.kind, durability: topic.durability,
            owner: topic.owner, groups: topic.groups, settings: topic.settings)
        _ = write(copy, at: wall, into: &batch)
        return true
    }

    /// Whether a peer's message is delivered on this node.
    private enum Visibility {
        case shown
        /// The message has expired, belongs to another generation, or is a duplicate of an earlier message.
        case hidden
        /// A copy of this message has already arrived, but that copy has a later timestamp. This message is delivered
        /// only to queue groups (see `Sequenced.isEarlierCopy`).
        case earlierCopy
    }

    /// Updates the topic's last offsets and the known message ids. Returns whether the message should be delivered.
    private mutating func register(_ message: Message, of record: Record, at wall: WallTime) -> Visibility {
        if message.generation <= registry.ended(message.topic) { return .hidden }
        let partition = record.partition(of: message)
        let topicGeneration = TopicGeneration(name: message.topic, generation: message.generation)
        let oldCount = heads.count
        heads[topicGeneration, default: Heads()].advance(partition, to: message.offset)
        if heads.count > oldCount { earlyGenerations.track(topicGeneration, in: registry) }
        if let expiry = message.expiry, expiry <= wall { return .hidden }
        guard let key = RepeatKey(message) else { return .shown }
        if let known = recent.find(key, near: record.time), known.partition.generation >= message.generation {
            // `known` and `message` have the same message id. If `known` has a higher generation, the topic was deleted
            // and created again, and `message` belongs to the deleted topic. In that case, hide `message` even if it is
            // the older of the two.
            let isEarlier = record.time < known.time && known.partition.generation == message.generation
            return isEarlier ? .earlierCopy : .hidden
        }
        recent.insert(
            key,
            Receipt(
                partition: partition, offset: message.offset, time: record.time, sequence: sequence, isRepeat: false),
            written: clockOffsets.localTime(of: record.time, from: record.origin), arrival: clock.last)
        return .shown
    }

    /// If `transition` creates a topic, returns a copy of `transition` that includes the offsets of the topic's latest
    /// messages.
    ///
    /// A topic can have messages before this node learns that it exists. For example, node A creates the topic and node
    /// B publishes to it. B's messages can reach this node before the news from A does.
    private func withHeads(_ transition: TopicTransition) -> TopicTransition {
        guard let after = transition.after, after.generation != transition.before?.generation,
            let heads = heads[TopicGeneration(name: after.name, generation: after.generation)]
        else { return transition }
        return TopicTransition(name: transition.name, before: transition.before, after: after, heads: heads.cursor)
    }

    private mutating func forgetEnded(_ transition: TopicTransition) {
        ownOffsets.apply(transition)
        if let before = transition.before, before.generation != transition.after?.generation {
            forget(TopicGeneration(name: before.name, generation: before.generation))
            restated[before.name] = nil
            sharedTopics.remove(before.name)
        }
    }

    private mutating func forget(_ topicGeneration: TopicGeneration) {
        heads[topicGeneration] = nil
        rows.forget(topicGeneration)
    }
}

extension Record {
    /// Whether this record directly follows `previous` in the same journal and in the same burst (see
    /// `endOfBurst(from:)`). If so, the sequencer's checks of `previous` cover this record too.
    fileprivate func isPlainSuccessor(of previous: Record) -> Bool {
        previous.position > 0 && position == previous.position + 1 && continuesBurst(of: previous)
    }
}

extension Receipt {
    /// Returns a copy of this receipt, for a publisher that has sent the same message again.
    ///
    /// - Parameter sequence: the local sequence number of the record that must be on disk before the message counts as
    ///   stored.
    fileprivate func asRepeat(sequence: UInt64) -> Receipt {
        Receipt(partition: partition, offset: offset, time: time, sequence: sequence, isRepeat: true)
    }
}

extension Draft {
    /// Whether the message deletes a row, and adds neither headers nor readers. It frees space, so a used-up share of
    /// the disk does not stop it.
    fileprivate var onlyDeletesRow: Bool {
        guard endsRow, case .kept? = row?.readers else { return false }
        return metadata?.headers.isEmpty ?? true
    }
}
