import Model

/// Collects published messages in a batch, passes the batch to the sequencer, and answers the clients.
final class Publisher {
    private let context: ShardContext
    private let acknowledger: Acknowledger
    private let monitoring: MonitoringHandler
    private let retained: RetainedHandler
    private let rowDeletions: RowDeleter
    private let presence: PresenceHandler
    private let validator: PublishValidator
    private let deliverer: Deliverer
    /// An empty batch whose memory is ready for reuse.
    private var spareBatch = PublishBatch()
    private var shares = PublishShares.ofLoop
    /// Whether the network was saturated when this loop last found a write backlog.
    private var isNetworkSaturated = false
    /// How many bytes clients may publish before this loop checks for a write backlog again.
    private var credit = Publisher.bytesPerCheck

    /// Checking for a write backlog takes locks, so up to this many bytes are published between two checks.
    private static let bytesPerCheck = 256 << 10

    init(
        context: ShardContext, acknowledger: Acknowledger, monitoring: MonitoringHandler, retained: RetainedHandler,
        rowDeletions: RowDeleter, presence: PresenceHandler, validator: PublishValidator, deliverer: Deliverer
    ) {
        self.context = context
        self.acknowledger = acknowledger
        self.monitoring = monitoring
        self.retained = retained
        self.rowDeletions = rowDeletions
        self.presence = presence
        self.validator = validator
        self.deliverer = deliverer
    }

    /// Returns an empty batch. End it with ``endBatch(_:_:)``.
    func beginBatch() -> PublishBatch { exchange(&spareBatch, with: PublishBatch()) }

    /// Sequences the publishes that are still in `batch`. Keeps the batch's storage so that the next batch can reuse
    /// it.
    func endBatch(_ batch: inout PublishBatch, _ turn: inout Turn) {
        sequence(&batch, &turn)
        swap(&batch, &spareBatch)
    }

    /// Whether a publish must wait because the node has a write backlog. To find out, this may sequence `batch`.
    func mustWait(
        _ publish: Command.Publish, _ sessionIndex: SessionIndex, _ batch: inout PublishBatch, _ turn: inout Turn
    ) -> Bool {
        let bytes: Int = publish.recordBytes
        if credit >= bytes || renewCredit(&batch, &turn) { return false }
        (credit, isNetworkSaturated) = (0, context.ledger.isNetworkSaturated)
        let (sender, now) = (makeSender(for: sessionIndex), turn.now.monotonic)
        var isAllowed: Bool = shares.allows(bytes, from: sender, at: now)
        // Ask even if the loop's share is used up, so that a large message keeps its place.
        if isNetworkSaturated {
            context.ledger.withNetworkShares { isAllowed = $0.allows(bytes, from: sender, at: now) && isAllowed }
        }
        if !isAllowed { context.counters[.postponedPublishes] += 1 }
        return !isAllowed
    }

    /// Whether a write must wait because too many others already wait for row deletions in its table.
    ///
    /// Refusing the write would let one user choose which writes of another user fail. If the first write of a private
    /// row failed, a later update without `readers` would create a public row.
    func mustWaitForRowDeletions(in table: TopicName) -> Bool { rowDeletions.isFull(for: table) }

    private func renewCredit(_ batch: inout PublishBatch, _ turn: inout Turn) -> Bool {
        guard !context.ledger.hasWriteBacklog else { return false }
        // One request can publish to many topics, so the batch itself can become a backlog.
        sequence(&batch, &turn)
        guard !context.ledger.hasWriteBacklog else { return false }
        // All users share the credit. If they knew its size, they could work out how much others have published.
        var chance = RandomSource(seed: UInt64(truncatingIfNeeded: turn.now.monotonic.nanoseconds))
        credit = Int.random(in: 1...Self.bytesPerCheck, using: &chance)
        return true
    }

    /// Takes a message's bytes from the credit, or from its user's shares if there is no credit.
    private func charge(_ bytes: Int, to sessionIndex: SessionIndex, at now: MonotonicTime) {
        let usesNetworkShare: Bool = credit <= 0 && isNetworkSaturated
        if credit > 0 { credit -= bytes } else { shares.charge(bytes, to: makeSender(for: sessionIndex), at: now) }
        guard usesNetworkShare || bytes > PublishShares.networkBytes else { return }
        let sender: PublishShares.Sender = makeSender(for: sessionIndex)
        context.ledger.withNetworkShares {
            if usesNetworkShare { $0.charge(bytes, to: sender, at: now) } else { $0.dropSavings(of: sender) }
        }
    }

    private func makeSender(for sessionIndex: SessionIndex) -> PublishShares.Sender {
        PublishShares.Sender(
            user: context.sessions[sessionIndex].principal.user, connection: context.sessions[sessionIndex].connection,
            loop: context.location.loop)
    }

    /// Checks a publish and adds it to the batch.
    ///
    /// - Parameters:
    ///   - known: the message's topic, if the caller has looked it up already.
    ///   - doubt: for a table row, the refusal that the client gets even if the row is written.
    func stage(
        _ publish: Command.Publish, to known: TopicIndex?, doubt: Refusal? = nil, _ reference: RequestReference,
        _ sessionIndex: SessionIndex,
        _ batch: inout PublishBatch, _ turn: inout Turn
    ) {
        let refusal = validator.check(publish, to: known, sessionIndex, &turn)
        let definition = (known ?? context.topics.indexWithoutCopying(of: publish.topic)).map {
            context.topics[$0].definition
        }
        var level = publish.acknowledgement
        if publish.acceptsMemoryTopic, level.waits, definition?.durability == .memory { level = .accepted }
        let connection = context.sessions[sessionIndex].connection
        var entry: PublishBatch.Entry {
            PublishBatch.Entry(
                connection: connection, reference: reference, topic: publish.topic, acknowledgement: level)
        }
        if let refusal { return batch.refuse(entry, refusal) }
        let rowOverhead: UInt16? = definition?.kind == .table ? context.topics[publish.topic]?.rowOverhead : nil
        charge(publish.recordBytes + Int(rowOverhead ?? 0), to: sessionIndex, at: turn.now.monotonic)
        // Table rows, retained messages and schedule reports need more checks. Each fails one condition of this guard:
        // a row does not go to a stream, a retained message has headers, and a report goes to a system topic.
        guard definition?.kind == .stream, publish.headers.isEmpty, !publish.topic.isSystem else {
            var checked = entry
            checked.doubt = doubt.map(Boxed.init)
            return stageWithChecks(publish, to: definition, checked, sessionIndex, &batch)
        }
        if level.waits { context.sessions[sessionIndex].deferReply() }
        let account = context.sessions[sessionIndex].principal.diskAccount(for: .messages)
        batch.drafts.append(draft(of: publish, to: definition, level, account: account, sessionIndex))
        batch.entries.append(entry)
    }

    /// Prepares a message that needs extra checks before it joins the batch: a table row, a retained message, or the
    /// report of a schedule.
    ///
    /// Ordinary messages bypass this method, so put checks for all messages in ``PublishValidator``.
    @inline(never)
    private func stageWithChecks(
        _ publish: Command.Publish, to definition: TopicDefinition?, _ entry: PublishBatch.Entry,
        _ sessionIndex: SessionIndex, _ batch: inout PublishBatch
    ) {
        var (publish, entry, row) = (publish, entry, RowDraft?.none)
        if let definition, definition.kind == .table {
            do throws(Refusal) {
                let (message, draft) = try validator.draftRow(
                    publish, definition, context.sessions[sessionIndex].principal)
                (publish.key, publish.payload, row) = (message.key, message.payload, draft)
            } catch { return batch.refuse(entry, error) }
        }
        var account = context.sessions[sessionIndex].principal.diskAccount(for: .messages)
        let isRetained = row == nil && publish.headers.contains(RetainedMessage.marker)
        let payer = isRetained ? account.take() : nil
        var draft = draft(of: publish, to: definition, entry.acknowledgement, row: row, account: account, sessionIndex)
        // A retained message is stored twice. Its copy is written first and cannot be undone, so check the message's
        // limits before that.
        if isRetained {
            let refusal =
                context.ledger.reserveMemory(for: draft)
                ?? payer.flatMap { context.ledger.admitWrite(ofBytes: publish.recordBytes, from: $0) }
            if let refusal { return batch.refuse(entry, refusal) }
            draft = draft.with(isAdmitted: true)
        }
        if draft.topic.isSystem, draft.topic.text == ScheduleReport.topic {
            draft = draft.with(governingTopics: ScheduleReport.audience(of: draft.payload)?.topics)
        }
        let heldBytes = row == nil ? 0 : draft.memorySize + entry.reference.pendingBytes
        let hasRoom = row == nil || rowDeletions.hasRoom(for: draft, heldBytes: heldBytes)
        if let refusal = hasRoom ? retained.retain(draft) : .rateLimited { return batch.refuse(entry, refusal) }
        // If the client may not delete rows, skip the queue and the read: the sequencer will refuse the deletion.
        let waitsForRow =
            row.map { draft.endsRow ? $0.rights.contains(.delete) : rowDeletions.isBlocking(publish.topic) } ?? false
        if waitsForRow || entry.acknowledgement.waits { context.sessions[sessionIndex].deferReply() }
        if waitsForRow {
            entry.heldBytes = heldBytes
            context.sessions[sessionIndex].hold(bytes: entry.heldBytes)
            rowDeletions.append(draft, entry)
            batch.removals.insert(publish.topic)
        } else {
            batch.drafts.append(draft)
            batch.entries.append(entry)
        }
    }

    private func draft(
        of publish: Command.Publish, to definition: TopicDefinition?, _ level: Acknowledgement, row: RowDraft? = nil,
        account: DiskAccount?, _ sessionIndex: SessionIndex
    ) -> Draft {
        let foreignWriter = row == nil ? nil : ForeignUser.name(of: context.sessions[sessionIndex].principal)
        return Draft(
            topic: publish.topic, generation: definition?.generation, event: publish.event, key: publish.key,
            publisher: publish.publisher ?? foreignWriter ?? context.sessions[sessionIndex].principal.user,
            source: publish.isFromDatabase ? Message.databaseSource : context.sessions[sessionIndex].name,
            messageID: publish.messageID, timeToLive: publish.timeToLive, payload: publish.payload,
            needsOwnRecord: level == .replicated, isAwaited: level.waits, row: row,
            metadata: MessageMetadata(
                contentType: publish.contentType, headers: publish.headers, excludedSession: publish.excludedSession),
            account: account)
    }

    /// Passes the batch to the sequencer, and delivers the messages. Replies that do not wait for durability are sent
    /// at once.
    func sequence(_ batch: inout PublishBatch, _ turn: inout Turn) {
        defer { batch.removeAll() }
        guard !batch.entries.isEmpty else { return readForRemovals(of: batch.removals, &turn) }
        if !batch.drafts.isEmpty { context.ledger.publish(batch.drafts, into: &batch.results) }
        precondition(batch.results.count == batch.drafts.count, "a sequencer answers every draft")
        if monitoring.isTracing { monitoring.trace(batch, batch.results, &turn) }
        var next = 0
        for entry in batch.entries {
            if let refusal = entry.refusal {
                turn.refuse(refusal, entry.connection, entry.reference)
                continue
            }
            acknowledge(entry, batch.results[next], &turn)
            next += 1
        }
        if next > 0 { deliverer.deliverPending(&turn) }
        readForRemovals(of: batch.removals, &turn)
    }

    private func readForRemovals(of tables: Set<TopicName>, _ turn: inout Turn) {
        guard !tables.isEmpty else { return }
        // Look up the last value of each row that will be deleted. The lookup must see all earlier writes. So if this
        // event loop has not delivered all of them yet, read to the end of the log.
        let last = deliverer.isBehind ? context.ledger.lastSequence : context.topics.deliveredThrough
        for name in tables.sorted() { rowDeletions.readRows(of: name, through: last, &turn) }
    }

    private func acknowledge(_ entry: PublishBatch.Entry, _ result: Result<Receipt, Refusal>, _ turn: inout Turn) {
        switch result {
        case .failure(let refusal):
            if entry.acknowledgement.waits { context.sessions.completeDeferredReply(of: entry.connection) }
            turn.refuse(refusal, entry.connection, entry.reference)
        case .success(let receipt):
            context.counters[.published] += 1
            // The connection may have closed while its publish was queued.
            guard let sessionIndex = context.sessions.index(of: entry.connection) else { return }
            context.sessions[sessionIndex].noteWrite(receipt.sequence)
            if let doubt = entry.doubt { return acknowledge(entry, .failure(doubt.value), &turn) }
            // Sending a message ends the user's typing indicator.
            presence.stopTyping(entry.topic, entry.connection, &turn)
            let reply = Reply.published(entry.topic, receipt, entry.acknowledgement)
            switch entry.acknowledgement {
            case .none: break
            case .accepted:
                if entry.reference.wantsReply {
                    context.counters.latencies.noteAcknowledgement(.accepted, since: turn.now.monotonic)
                }
                turn.answer(reply, entry.connection, entry.reference)
            case .stored, .replicated:
                acknowledger.awaitDurability(
                    entry.acknowledgement, receipt.sequence, .reply(reply), entry.connection, entry.reference, &turn)
            }
        }
    }

    /// Continues the deletion of a row, now that the row's value has been read from the log. Also resumes the publishes
    /// to the row's table, which had to wait for that read.
    func removalRead(_ id: ReadID, _ result: Result<TopicPage, Refusal>, of name: TopicName, _ turn: inout Turn) {
        // Apply the pending records first, because one of them may have deleted the table.
        context.deliverPending(&turn)
        var batch = rowDeletions.rowRead(id, result, of: name)
        sequence(&batch, &turn)
    }
}

extension Command.Publish {
    /// The approximate size of a record's other fields, in bytes. They can be a few times as large.
    private static let recordOverhead = 256

    /// The approximate size of the message's records, in bytes. A retained message has two.
    fileprivate var recordBytes: Int {
        let bytes: Int = Self.recordOverhead + payload.count
        guard !headers.isEmpty else { return bytes }
        return (bytes + headers.memorySize) * (headers.contains(RetainedMessage.marker) ? 2 : 1)
    }
}

extension Acknowledgement {
    /// Whether the reply must wait until the message is on disk.
    var waits: Bool { self == .stored || self == .replicated }
}
