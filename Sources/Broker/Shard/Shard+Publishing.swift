import Model

/// Consecutive publishes that are sequenced together. Refused publishes keep their place in the batch, so that the
/// replies are in order.
package struct PublishBatch {
    package var drafts: [Draft] = []
    var entries: [Entry] = []
    /// The tables that have row deletions pending because of this batch. Deleting a row requires reading it first. The
    /// shard starts those reads after it has passed the batch to the sequencer.
    var removals: Set<TopicName> = []

    package struct Entry {
        let connection: ConnectionID
        let reference: RequestReference
        let topic: TopicName
        let acknowledgement: Acknowledgement
        /// Why the message was refused; nil if it is in `drafts`.
        var refusal: Refusal?
        /// The bytes that count towards the connection's limit while the publish waits for a row deletion.
        var heldBytes = 0

        package init(
            connection: ConnectionID, reference: RequestReference, topic: TopicName, acknowledgement: Acknowledgement,
            refusal: Refusal? = nil
        ) {
            self.connection = connection
            self.reference = reference
            self.topic = topic
            self.acknowledgement = acknowledgement
            self.refusal = refusal
        }
    }

    /// Reserves memory for `count` publishes, up to a maximum of 32. Reserving more could be wasteful, because the
    /// batch ends at the first request that is not a publish.
    mutating func reserve(forUpTo count: Int) {
        drafts.reserveCapacity(min(count, 32))
        entries.reserveCapacity(min(count, 32))
    }
}

extension Shard {
    /// Checks a publish and adds it to the batch.
    ///
    /// - Parameter known: the message's topic, if the caller has looked it up already.
    func stage(
        _ publish: Command.Publish, to known: TopicIndex?, _ reference: RequestReference, _ sessionIndex: SessionIndex,
        _ batch: inout PublishBatch, _ turn: inout Turn
    ) {
        var refusal = check(publish, sessionIndex, &turn)
        var (key, payload, row): (String?, [UInt8], RowDraft?) = (publish.key, publish.payload, nil)
        let definition = (known ?? topics.indexWithoutCopying(of: publish.topic)).map { topics[$0].definition }
        if refusal == nil, let definition, definition.kind == .table {
            do throws(Refusal) {
                let (message, draft) = try draftRow(publish, definition, sessions[sessionIndex].principal)
                (key, payload, row) = (message.key, message.payload, draft)
            } catch { refusal = error }
        }
        if refusal == nil, row != nil, rowDeletions.isFull(publish.topic) { refusal = .rateLimited }
        var level = publish.acknowledgement
        if publish.acceptsMemoryTopic, level.waits, definition?.durability == .memory {
            level = .accepted
        }
        var entry = PublishBatch.Entry(
            connection: sessions[sessionIndex].connection, reference: reference, topic: publish.topic,
            acknowledgement: level, refusal: refusal)
        guard refusal == nil else { return batch.entries.append(entry) }
        var draft = Draft(
            topic: publish.topic, event: publish.event, key: key,
            publisher: publish.publisher ?? sessions[sessionIndex].principal.user,
            source: publish.isFromDatabase ? Message.databaseSource : sessions[sessionIndex].name,
            messageID: publish.messageID,
            timeToLive: publish.timeToLive, payload: payload,
            needsOwnRecord: level == .replicated, isAwaited: level.waits,
            row: row,
            metadata: MessageMetadata(
                contentType: publish.contentType, headers: publish.headers, excludedSession: publish.excludedSession))
        draft.generation = definition?.generation
        if draft.topic.isSystem, draft.topic.text == ScheduleReport.topic {
            draft.governingTopics = ScheduleReport.audience(of: payload)?.topics ?? []
        }
        entry.refusal = retain(draft)
        guard entry.refusal == nil else { return batch.entries.append(entry) }
        let waitsForRow = row != nil && (draft.endsRow || rowDeletions.isBlocking(publish.topic))
        if waitsForRow || level.waits { sessions[sessionIndex].deferReply() }
        if waitsForRow {
            entry.heldBytes = draft.size + reference.pendingBytes
            sessions[sessionIndex].hold(bytes: entry.heldBytes)
            rowDeletions.append(draft, entry)
            batch.removals.insert(publish.topic)
        } else {
            batch.drafts.append(draft)
            batch.entries.append(entry)
        }
    }

    /// Passes the batch to the sequencer, and delivers the messages. Replies that do not wait for durability are sent
    /// at once.
    func sequence(
        _ batch: inout PublishBatch, _ turn: inout Turn
    ) {
        defer { batch = PublishBatch() }
        guard !batch.entries.isEmpty else { return readForRemovals(of: batch.removals, &turn) }
        let results = batch.drafts.isEmpty ? [] : ledger.publish(batch.drafts)
        precondition(results.count == batch.drafts.count, "a sequencer answers every draft")
        if monitoring.isTracing { trace(batch, results, &turn) }
        var next = 0
        for entry in batch.entries {
            if let refusal = entry.refusal {
                turn.refuse(refusal, entry.connection, entry.reference)
                continue
            }
            acknowledge(entry, results[next], &turn)
            next += 1
        }
        if next > 0 { deliverPending(&turn) }
        readForRemovals(of: batch.removals, &turn)
    }

    private func readForRemovals(of tables: Set<TopicName>, _ turn: inout Turn) {
        guard !tables.isEmpty else { return }
        // The reads must find the rows that were written before the deletion, even if they are not delivered yet.
        let last = isBehind ? ledger.lastSequence : deliveredThrough
        for name in tables.sorted() { rowDeletions.readRows(of: name, through: last, topics, &turn) }
    }

    private func acknowledge(
        _ entry: PublishBatch.Entry, _ result: Result<Receipt, Refusal>, _ turn: inout Turn
    ) {
        switch result {
        case .failure(let refusal):
            if entry.acknowledgement.waits { sessions.completeDeferredReply(of: entry.connection) }
            turn.refuse(refusal, entry.connection, entry.reference)
        case .success(let receipt):
            counters[.published] += 1
            // The connection may have closed while its publish was queued.
            guard let sessionIndex = sessions.index(of: entry.connection) else { return }
            sessions[sessionIndex].noteWrite(receipt.sequence)
            // A user who has sent a message has stopped typing.
            presence.stopTyping(entry.topic, entry.connection, &turn)
            let reply = Reply.published(entry.topic, receipt, entry.acknowledgement)
            switch entry.acknowledgement {
            case .none: break
            case .accepted:
                if entry.reference.wantsReply {
                    counters.latencies.noteAcknowledgement(.accepted, since: turn.now.monotonic)
                }
                turn.answer(reply, entry.connection, entry.reference)
            case .stored, .replicated:
                awaitDurability(
                    entry.acknowledgement, receipt.sequence, .reply(reply), entry.connection, entry.reference, &turn)
            }
        }
    }

    /// Returns the reason why a message is invalid in every topic; nil if there is none.
    func checkFormat(of publish: Command.Publish) -> Refusal? {
        guard publish.headers.count <= MessageMetadata.headerLimit else {
            return .invalidMessage(
                "the message has \(publish.headers.count) headers; it may have at most \(MessageMetadata.headerLimit)")
        }
        let size = publish.payload.count + publish.headers.byteCount
        guard size <= settings.messageBytes else {
            return .invalidMessage("the message has \(size) bytes; it may have at most \(settings.messageBytes)")
        }
        if let refusal = checkLength(of: "event", publish.event) ?? checkLength(of: "key", publish.key)
            ?? checkLength(of: "messageId", publish.messageID) ?? checkLength(of: "except", publish.excludedSession)
        {
            return refusal
        }
        if let timeToLive = publish.timeToLive, timeToLive <= .zero {
            return .invalidMessage("\"ttl\" must be 1 millisecond or more")
        }
        return nil
    }

    /// Returns the reason why a publish is refused; nil if it is accepted.
    func check(
        _ publish: Command.Publish, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) -> Refusal? {
        if let refusal = admitRequest(sessionIndex, at: turn.now) { return refusal }
        if let refusal = checkFormat(of: publish) { return refusal }
        let topic: TopicIndex
        do throws(Refusal) {
            topic = try findOrCreate(publish.topic, toDo: .write, defaults: publish.createsTopic, sessionIndex, &turn)
        } catch {
            return error
        }
        let definition = topics[topic].definition
        if let refusal = access.refusal(
            of: .write, on: publish.topic, definition, for: sessions[sessionIndex].principal)
        {
            return refusal
        }
        if let time = publish.scheduledAt,
            definition.isTakenOver(after: time, from: sessions[sessionIndex].principal.user)
        {
            return .topicUnknown(publish.topic)
        }
        if publish.isFromDatabase, definition.kind == .stream {
            return .invalidMessage(
                "topic \"\(publish.topic)\" is a stream: \"source\": \"database\" works only with tables")
        }
        if case .changed(_?) = publish.readers, definition.kind == .stream {
            return .invalidMessage("topic \"\(publish.topic)\" is a stream: only rows of a table have \"readers\"")
        }
        if definition.durability == .memory, publish.acknowledgement.waits, !publish.acceptsMemoryTopic {
            return .notSupported(
                "topic \"\(publish.topic)\" is kept in memory: \"ack\" must be \"none\" or \"accepted\"")
        }
        return nil
    }

    func checkLength(of field: StaticString, _ text: String?) -> Refusal? {
        guard let count = text?.utf8.count, count > settings.textBytes else { return nil }
        return .invalidMessage("\"\(field)\" has \(count) bytes; at most \(settings.textBytes) are allowed")
    }
}

extension Acknowledgement {
    /// Whether the reply must wait until the message is on disk.
    var waits: Bool { self == .stored || self == .replicated }
}
