import Model

/// Numbers messages in their order of arrival, reads them by number, and converts ``Bookmark``s to cursors.
final class NumberingHandler {
    private let context: ShardContext
    private let authorizer: Authorizer
    private let reads: ReadScheduler
    private var reports = OrderReports()
    private var peerOrders: PeerOrders
    private var lookups = BookmarkLookups()

    init(context: ShardContext, authorizer: Authorizer, reads: ReadScheduler) {
        self.context = context
        self.authorizer = authorizer
        self.reads = reads
        peerOrders = PeerOrders(byteLimit: context.settings.peerOrderBytes)
    }

    func setShortOfMemory(_ isShort: Bool) { peerOrders.isShortOfMemory = isShort }

    func readNumbered(
        _ history: NumberedHistory, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = context.sessions[sessionIndex].connection
        context.deliverPending(&turn)
        guard let topic = authorizer.authorize(.read, history.topic, reference, sessionIndex, &turn) else { return }
        let definition = context.topics[topic].definition
        guard definition.kind == .stream, definition.durability == .disk else {
            let reason = "topic \"\(history.topic)\" is not a stream on disk, so its messages have no numbers"
            return turn.refuse(.notSupported(reason), connection, reference)
        }
        context.topics[topic].isNumbered = true
        if context.topics[topic].followerCount > 0 { reports.startReport(context.topics[topic], &turn) }
        let start: NumberedRead.Start
        switch history.start {
        case .local(let local): start = local
        case .bookmark(let bookmark) where bookmark.issuer.generation != definition.generation:
            return answerNumbered(TopicPage(), history.topic, definition.generation, connection, reference, &turn)
        case .bookmark(let bookmark) where bookmark.issuer.origin == context.location.origin || bookmark.number == 0:
            start = .number(bookmark.number)
        case .bookmark(let bookmark):
            guard !lookups.isFull else { return turn.refuse(.rateLimited, connection, reference) }
            context.sessions[sessionIndex].deferReply()
            let lookup = BookmarkLookups.Lookup(
                history: history, bookmark: bookmark, connection: connection, reference: reference)
            return lookups.start(lookup, at: context.location, &turn)
        }
        let read = numberedRead(
            context.topics[topic], from: start, limit: history.limit, isBackward: history.isBackward)
        let purpose = ReadPurpose.numbered(connection, reference, history.topic, generation: definition.generation)
        reads.answer(reference, by: read, for: purpose, sessionIndex, &turn)
    }

    private func numberedRead(
        _ topic: TopicState, from start: NumberedRead.Start, limit: Int = 0, isBackward: Bool = false
    ) -> TopicRead {
        var read = TopicRead(
            topic: topic.name, generation: topic.definition.generation,
            mode: .numbered(NumberedRead(start: start, isBackward: isBackward, through: topic.lastSequence)),
            messageLimit: min(max(0, limit), context.settings.reads.historyMessages),
            byteLimit: context.settings.reads.historyBytes
        )
        read.numberedHeads = topic.heads
        return read
    }

    private func answerNumbered(
        _ page: TopicPage, _ name: TopicName, _ generation: UInt32, _ connection: ConnectionID,
        _ reference: RequestReference, _ turn: inout Turn
    ) {
        guard let topic = context.topics[name], topic.definition.generation == generation else {
            return turn.refuse(.topicUnknown(name), connection, reference)
        }
        let issuer = Partition(origin: context.location.origin, generation: generation)
        let newest = Bookmark(issuer: issuer, number: topic.delivered.messageCount)
        turn.answer(.numbered(NumberedPage(page, newest: newest)), connection, reference)
    }

    /// Numbers a new message by its order of arrival on this node. Centrifugo clients use the number as their offset.
    /// Call this before adding the message to the topic's latest offsets (`heads`).
    func numbered(_ item: Sequenced, _ message: Message, _ topic: TopicIndex, _ turn: inout Turn) -> Sequenced {
        let partition = item.record.partition(of: message)
        if context.topics[topic].followerCount > 0, !context.peers.runs.isEmpty {
            reports.append(partition, message.offset, to: context.topics[topic], &turn)
        }
        let added = message.offset.subtractingWithSaturation(context.topics[topic].delivered[partition])
        return item.numbered(context.topics[topic].delivered.messageCount.addingWithSaturation(added))
    }

    // MARK: Bookmarks of other runs

    func sendOrderReports(_ turn: inout Turn) {
        reports.send(
            to: context.peers.reachable, from: context.location, context.topics,
            renewing: context.settings.topics.perTurn, &turn)
    }

    func route(_ message: NumberingMessage, _ turn: inout Turn) {
        switch message {
        case .order(let topic, let issuer, let loop, let order):
            peerOrders.append(order, of: topic, from: issuer, loop: loop, at: turn.now.monotonic)
        case .locate(let id, let topic, let bookmark): locate(bookmark, in: topic, for: id, &turn)
        case .located(let id, let cursor):
            guard id.origin == context.location.origin else { return }
            continueRead(after: lookups.answered(id, cursor, peers: context.peers.reachable, &turn), &turn)
        }
    }

    /// Converts a bookmark to a cursor. If this node made the bookmark, the conversion uses the local log. If a peer
    /// made it, the conversion uses the ``ArrivalOrder`` that the peer has reported.
    private func locate(_ bookmark: Bookmark, in name: TopicName, for id: RequestID, _ turn: inout Turn) {
        let issuer = bookmark.issuer.origin
        guard issuer.node == context.location.origin.node else {
            return sendLocation(peerOrders.cursor(of: bookmark, in: name), to: id, &turn)
        }
        context.deliverPending(&turn)
        guard let topic = context.topics[name], topic.definition.generation == bookmark.issuer.generation else {
            return sendLocation(nil, to: id, &turn)
        }
        let start: NumberedRead.Start =
            issuer == context.location.origin
            ? .number(bookmark.number)
            : .formerNumber(
                bookmark.number, issuer.epoch, current: context.location.origin, restart: context.location.restart)
        let read = turn.newRead(for: .bookmark(id))
        turn.emit(.read(read, numberedRead(topic, from: start)))
    }

    private func sendLocation(_ cursor: Cursor?, to id: RequestID, _ turn: inout Turn) {
        turn.emit(.peerMessage(.numbering(.located(id, cursor)), to: id.origin.node, loop: id.loop))
    }

    /// Resumes the read that was waiting for a bookmark lookup.
    private func continueRead(after lookup: BookmarkLookups.Lookup?, _ turn: inout Turn) {
        guard let lookup, let sessionIndex = context.sessions.index(of: lookup.connection) else { return }
        context.sessions[sessionIndex].completeDeferredReply()
        var history = lookup.history
        let generation = lookup.bookmark.issuer.generation
        guard let cursor = lookup.cursor, context.topics[history.topic]?.definition.generation == generation else {
            return answerNumbered(TopicPage(), history.topic, generation, lookup.connection, lookup.reference, &turn)
        }
        history.start = .local(.cursor(cursor))
        readNumbered(history, lookup.reference, sessionIndex, &turn)
    }

    /// Schedules the periodic reports that tell the peers in which order a topic's messages arrived on this node. The
    /// reports must be repeated, because peers keep this information only for a limited time.
    func renewReports(_ turn: inout Turn) { reports.renew(&turn) }

    /// Ends a bookmark lookup that has taken too long.
    func lookupIsDue(_ number: UInt64, _ turn: inout Turn) { continueRead(after: lookups.remove(number, &turn), &turn) }

    /// Answers the event loop that asked to convert a ``Bookmark`` to a cursor. `result` is the page that was read from
    /// the log to find the cursor.
    func bookmarkRead(_ result: Result<TopicPage, Refusal>, for lookup: RequestID, _ turn: inout Turn) {
        guard case .success(let page) = result, page.number != nil else { return sendLocation(nil, to: lookup, &turn) }
        sendLocation(page.cursor, to: lookup, &turn)
    }

    /// Answers a request for numbered messages, once they have been read from the log.
    func numberedPageRead(
        _ result: Result<TopicPage, Refusal>, of name: TopicName, generation: UInt32, _ reference: RequestReference,
        _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = context.sessions[sessionIndex].connection
        context.sessions.completeDeferredReply(of: connection)
        let result = authorizer.permitted(result, of: name, generation: generation, sessionIndex, &turn)
        switch result.map({ authorizer.readable($0, rowsOnly: false, sessionIndex) }) {
        case .success(let page): answerNumbered(page, name, generation, connection, reference, &turn)
        case .failure(let refusal): turn.refuse(refusal, connection, reference)
        }
    }
}
