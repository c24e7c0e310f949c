import Model

/// Stores, deletes and looks up retained messages. They are rows of the table `$retained`.
package final class RetainedHandler {
    private let context: ShardContext
    private let authorizer: Authorizer
    private let reads: ReadScheduler

    package init(context: ShardContext, authorizer: Authorizer, reads: ReadScheduler) {
        self.context = context
        self.authorizer = authorizer
        self.reads = reads
    }

    /// Stores a copy of the message as its topic's retained message, if the message has the header
    /// ``RetainedMessage/marker``. Returns the error if the copy cannot be stored. Table rows are never retained,
    /// because each row has its own permissions.
    ///
    /// Call this before the message gets its sequence number, so that the copy comes first in the log. The copy then
    /// already exists when the message is acknowledged or delivered.
    func retain(_ draft: Draft) -> Refusal? {
        guard draft.isRetained, let generation = context.topics[draft.topic]?.definition.generation else { return nil }
        // A fenced node refuses the message, but would accept the copy as an internal record.
        if let reason = context.ledger.fenceReason { return .unavailable(reason) }
        return context.ledger.retain(draft, generation: generation)
    }

    /// Deletes the retained message of a deleted topic. A failure is harmless: the leftover message is never delivered,
    /// not even to subscribers of a new topic with the same name.
    func deleteRetained(of name: TopicName) {
        if context.topics.index(of: .retained) != nil {
            _ = context.ledger.publish([RetainedMessage.deletion(of: name)])
        }
    }

    /// Notes that a row of `$retained` has changed.
    func retainedChanged(_ row: Message, at sequence: UInt64) {
        guard let name = try? TopicName(row.key ?? ""), let topic = context.topics.index(of: name) else { return }
        context.topics[topic].retainedSequence = sequence
    }

    func readRetained(
        _ filter: TopicFilter, after last: TopicName?, _ reference: RequestReference, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) {
        context.deliverPending(&turn)
        var lookup = RetainedLookup(reference: reference, names: [], page: RetainedPage())
        if let name = filter.exact {
            lookup.names = [name]
        } else if context.topics.index(of: .retained) != nil {
            let portion = context.topics.names.matching(filter, after: last, limit: RetainedLookup.topicLimit)
            (lookup.names, lookup.page.next) = (portion.names[...], portion.last)
        }
        context.sessions[sessionIndex].deferReply()
        let bytes = reference.pendingBytes + lookup.names.count * MemoryLayout<TopicName>.stride
        context.sessions[sessionIndex].reads.enqueue(.retained(lookup), bytes: bytes)
        // For every page after the first, wait for the next iteration of the event loop. This keeps a long search from
        // blocking other connections.
        guard last == nil else { return turn.schedule(.listing(context.sessions[sessionIndex].connection), at: .zero) }
        reads.startReads(sessionIndex, &turn)
    }

    /// Continues a search for retained messages by reading the row of the next topic. If no topic is left, sends the
    /// results to the client.
    func continueLookup(_ lookup: RetainedLookup, _ sessionIndex: SessionIndex, _ turn: inout Turn) {
        var lookup = lookup
        let connection = context.sessions[sessionIndex].connection
        lookup.names = lookup.names.drop { authorizer.readable($0, sessionIndex) == nil }
        guard let name = lookup.names.first, let table = context.topics[.retained]?.definition else {
            let now = turn.now.wall
            lookup.page.messages.removeAll { !isCurrent($0, at: now, sessionIndex) }
            context.sessions[sessionIndex].completeDeferredReply()
            return turn.answer(.retained(lookup.page), connection, lookup.reference)
        }
        let read = TopicRead(
            topic: table.name, generation: table.generation,
            mode: .row(name.text, through: context.topics.deliveredThrough), messageLimit: 1,
            byteLimit: context.settings.reads.pageBytes)
        let id = turn.newRead(for: .retained(connection, lookup))
        context.sessions[sessionIndex].reads.readStarted()
        turn.emit(.read(id, read))
    }

    /// Handles the result of reading the retained message of the first topic in `lookup.names`.
    func retainedRead(
        _ result: Result<TopicPage, Refusal>, _ lookup: RetainedLookup, _ connection: ConnectionID, _ turn: inout Turn
    ) {
        guard let sessionIndex = context.sessions.index(of: connection) else { return }
        context.sessions[sessionIndex].reads.readEnded()
        switch result {
        case .failure(let refusal):
            context.sessions[sessionIndex].completeDeferredReply()
            turn.refuse(refusal, connection, lookup.reference)
        case .success(let rows):
            var lookup = lookup
            let name = lookup.names.removeFirst()
            lookup.page.messages += rows.messages.compactMap(RetainedMessage.init(row:))
            let bytes = lookup.page.messages.reduce(0) { $0 + $1.message.memorySize }
            // The messages of an unfinished lookup count toward no connection. In a shortage, hand them over at once.
            // Each takes memory twice: as a row, and in decoded form.
            let addedBytes = rows.messages.reduce(0) { $0 + $1.record.payloadCount }
            let isShort = bytes > 0 && !context.hasMemory(2 * addedBytes)
            let isFull =
                bytes >= context.settings.reads.pageBytes || lookup.page.messages.count >= RetainedLookup.messageLimit
            if isFull || isShort, !lookup.names.isEmpty { (lookup.names, lookup.page.next) = ([], name) }
            // Put the lookup at the front of the queue, so that it finishes before new lookups start. This saves
            // memory, because every unfinished lookup holds the messages that it has found.
            context.sessions[sessionIndex].reads.requeue(.retained(lookup))
        }
        reads.startReads(sessionIndex, &turn)
    }

    /// Whether a retained message may still be sent to the subscriber. A newer message may have replaced the retained
    /// one during the lookup. The subscriber then receives the newer message live, and must not get the old one
    /// afterwards.
    private func isCurrent(_ retained: RetainedMessage, at now: WallTime, _ sessionIndex: SessionIndex) -> Bool {
        guard let topic = context.topics.index(of: retained.message.topic) else { return false }
        return context.topics[topic].retainedSequence <= retained.row.sequence
            && authorizer.mayReceive(retained, at: now, sessionIndex)
    }
}

extension Draft {
    /// Whether the message replaces the retained message of its topic.
    var isRetained: Bool { metadata?.headers.contains(RetainedMessage.marker) == true && row == nil }
}

extension Ledger {
    /// Writes the row of a retained message. Returns the reason if that fails.
    func retain(_ draft: Draft, generation: UInt32) -> Refusal? {
        switch write(RetainedMessage.row(for: draft, generation: generation), creating: RetainedMessage.tableCreation) {
        case .failure(.rowUnknown), .success: nil
        case .failure(let refusal): refusal
        }
    }
}
