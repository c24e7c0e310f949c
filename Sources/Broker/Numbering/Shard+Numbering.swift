import Model

/// The state that a shard needs to number messages and to convert ``Bookmark``s to cursors.
struct Numbering {
    var reports = OrderReports()
    var peerOrders = PeerOrders()
    var lookups = BookmarkLookups()
}

extension Shard {
    func readNumbered(
        _ history: NumberedHistory, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = sessions[sessionIndex].connection
        deliverPending(&turn)
        guard let topic = authorize(.read, history.topic, reference, sessionIndex, &turn) else { return }
        let definition = topics[topic].definition
        guard definition.kind == .stream, definition.durability == .disk else {
            let reason = "topic \"\(history.topic)\" is not a stream on disk, so its messages have no numbers"
            return turn.refuse(.notSupported(reason), connection, reference)
        }
        topics[topic].isNumbered = true
        if topics[topic].followerCount > 0 { numbering.reports.startReport(topics[topic], &turn) }
        let start: NumberedRead.Start
        switch history.start {
        case .local(let local): start = local
        case .bookmark(let bookmark) where bookmark.issuer.generation != definition.generation:
            return answerNumbered(TopicPage(), history.topic, definition.generation, connection, reference, &turn)
        case .bookmark(let bookmark) where bookmark.issuer.origin == location.origin || bookmark.number == 0:
            start = .number(bookmark.number)
        case .bookmark(let bookmark):
            guard !numbering.lookups.isFull else { return turn.refuse(.rateLimited, connection, reference) }
            sessions[sessionIndex].deferReply()
            let lookup = BookmarkLookups.Lookup(
                history: history, bookmark: bookmark, connection: connection, reference: reference)
            return numbering.lookups.start(lookup, at: location, &turn)
        }
        let read = numberedRead(topics[topic], from: start, limit: history.limit, isBackward: history.isBackward)
        let purpose = ReadPurpose.numbered(connection, reference, history.topic, generation: definition.generation)
        answer(reference, by: read, for: purpose, sessionIndex, &turn)
    }

    private func numberedRead(
        _ topic: TopicState, from start: NumberedRead.Start, limit: Int = 0, isBackward: Bool = false
    ) -> TopicRead {
        var read = TopicRead(
            topic: topic.name, generation: topic.definition.generation,
            mode: .numbered(NumberedRead(start: start, isBackward: isBackward, through: topic.lastSequence)),
            messageLimit: min(max(0, limit), settings.historyMessages), byteLimit: settings.historyBytes)
        read.numberedHeads = topic.heads
        return read
    }

    func answerNumbered(
        _ page: TopicPage, _ name: TopicName, _ generation: UInt32, _ connection: ConnectionID,
        _ reference: RequestReference, _ turn: inout Turn
    ) {
        guard let topic = topics[name], topic.definition.generation == generation else {
            return turn.refuse(.topicUnknown(name), connection, reference)
        }
        let issuer = Partition(origin: location.origin, generation: generation)
        let newest = Bookmark(issuer: issuer, number: topic.delivered.messageCount)
        turn.answer(.numbered(NumberedPage(page, newest: newest)), connection, reference)
    }

    /// Gives a new message its number in this node's order of arrival, which Centrifugo clients use as their offset.
    /// Call this before the topic's latest offsets (`heads`) are advanced to include the message.
    func numbered(_ item: Sequenced, _ message: Message, _ topic: TopicIndex, _ turn: inout Turn) -> Sequenced {
        let partition = item.record.partition(of: message)
        if topics[topic].followerCount > 0, !peers.runs.isEmpty {
            numbering.reports.append(partition, message.offset, to: topics[topic], &turn)
        }
        let added = message.offset.subtractingWithSaturation(topics[topic].delivered[partition])
        return item.numbered(topics[topic].delivered.messageCount.addingWithSaturation(added))
    }

    // MARK: Bookmarks of other runs

    func sendOrderReports(_ turn: inout Turn) {
        numbering.reports.send(to: peers.reachable, from: location, topics, renewing: settings.topicsPerTurn, &turn)
    }

    func route(_ message: NumberingMessage, _ turn: inout Turn) {
        switch message {
        case .order(let topic, let issuer, let loop, let order):
            numbering.peerOrders.append(order, of: topic, from: issuer, loop: loop, at: turn.now.monotonic)
        case .locate(let id, let topic, let bookmark): locate(bookmark, in: topic, for: id, &turn)
        case .located(let id, let cursor):
            guard id.origin == location.origin else { return }
            continueRead(after: numbering.lookups.answered(id, cursor, peers: peers.reachable, &turn), &turn)
        }
    }

    /// Converts a bookmark to a cursor. If this node issued the bookmark, the cursor comes from its own log. Otherwise,
    /// it comes from the ``ArrivalOrder`` that the issuing node has reported.
    private func locate(_ bookmark: Bookmark, in name: TopicName, for id: RequestID, _ turn: inout Turn) {
        let issuer = bookmark.issuer.origin
        guard issuer.node == location.origin.node else {
            return sendLocation(numbering.peerOrders.cursor(of: bookmark, in: name), to: id, &turn)
        }
        deliverPending(&turn)
        guard let topic = topics[name], topic.definition.generation == bookmark.issuer.generation else {
            return sendLocation(nil, to: id, &turn)
        }
        let start: NumberedRead.Start =
            issuer == location.origin
            ? .number(bookmark.number)
            : .formerNumber(bookmark.number, issuer.epoch, current: location.origin, restart: location.restart)
        let read = turn.newRead(for: .bookmark(id))
        turn.emit(.read(read, numberedRead(topic, from: start)))
    }

    func sendLocation(_ cursor: Cursor?, to id: RequestID, _ turn: inout Turn) {
        turn.emit(.peerMessage(.numbering(.located(id, cursor)), to: id.origin.node, loop: id.loop))
    }

    /// Resumes the read that was waiting for a bookmark lookup.
    func continueRead(after lookup: BookmarkLookups.Lookup?, _ turn: inout Turn) {
        guard let lookup, let sessionIndex = sessions.index(of: lookup.connection) else { return }
        sessions[sessionIndex].completeDeferredReply()
        var history = lookup.history
        let generation = lookup.bookmark.issuer.generation
        guard let cursor = lookup.cursor, topics[history.topic]?.definition.generation == generation else {
            return answerNumbered(TopicPage(), history.topic, generation, lookup.connection, lookup.reference, &turn)
        }
        history.start = .local(.cursor(cursor))
        readNumbered(history, lookup.reference, sessionIndex, &turn)
    }
}
