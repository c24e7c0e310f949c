import Model

/// What a session sees of a new version of a row.
enum RowVisibility {
    case shown
    /// The session was allowed to read an earlier version of the row, but may not read this version. The client is told
    /// that the row was deleted.
    case ended
    case hidden
}

extension Shard {
    /// Converts a client's publish into a write of one table row. The returned `draft` carries the client's rights on
    /// the table, because the sequencer checks them later.
    func draftRow(
        _ publish: Command.Publish, _ definition: TopicDefinition, _ principal: Principal
    ) throws(Refusal) -> (message: RowMessage, draft: RowDraft) {
        let message = try RowMessage(publish)
        if let refusal = checkLength(of: "key", message.key) { throw refusal }
        let draft = RowDraft(
            readers: publish.readers, rights: access.rowRights(on: definition, for: principal),
            writer: access.isAdmin(principal) ? nil : principal, owner: definition.owner)
        return (message, draft)
    }

    /// Decides whether a session may see a message. Only two kinds of messages can be hidden: table rows, and reports
    /// about schedules.
    func visibility(of item: Sequenced, _ message: Message, _ sessionIndex: SessionIndex) -> RowVisibility {
        var reportReaders: ScheduleReport.Readers?
        return visibility(of: item, message, sessionIndex, &reportReaders)
    }

    /// The same decision for one of many sessions. Pass the same `reportReaders` for all of them, so that a report is
    /// parsed only once.
    func visibility(
        of item: Sequenced, _ message: Message, _ sessionIndex: SessionIndex,
        _ reportReaders: inout ScheduleReport.Readers?
    ) -> RowVisibility {
        if message.topic.isSystem, message.topic.text == ScheduleReport.topic {
            let principal = sessions[sessionIndex].principal
            if access.isAdmin(principal) { return .shown }
            let known = reportReaders ?? readers(ofReport: message, publishedAt: item.record.time)
            reportReaders = known
            return isReportReadable(message, known, by: principal) ? .shown : .hidden
        }
        guard let row = message.row, let readers = row.readers else { return .shown }
        let principal = sessions[sessionIndex].principal
        if readers.include(principal) || access.isAdmin(principal) { return .shown }
        return (item.replacedReaders ?? row.former).include(principal) ? .ended : .hidden
    }

    /// Whether a user who is not an admin may read a report about a schedule. One of these must be true:
    /// - The user created the schedule, and still has the rights that the schedule ran with.
    /// - The user may read every message in the schedule's topics.
    private func isReportReadable(_ message: Message, _ readers: ScheduleReport.Readers, by principal: Principal)
        -> Bool
    {
        guard let audience = readers.audience else { return false }
        // Compare bytes, because two Unicode spellings of the same name belong to different users.
        let isOwner = audience.owner?.utf8.elementsEqual(principal.user.utf8) == true
        if isOwner, !principal.isAnonymous, !principal.isForeign,
            ScheduleReport.hasRights(ofRun: message, on: audience.topics, principal)
        {
            return true
        }
        guard let streams = readers.streams else { return false }
        return zip(audience.topics, streams).allSatisfy { access.refusal(of: .read, on: $0, $1, for: principal) == nil }
    }

    /// Parses a report about a schedule, and looks up its topics.
    private func readers(ofReport message: Message, publishedAt time: HybridTime) -> ScheduleReport.Readers {
        guard let audience = ScheduleReport.audience(of: message.payload) else {
            return ScheduleReport.Readers(audience: nil, streams: nil)
        }
        let current = audience.topics.compactMap { topics[$0] }
        let definitions = current.map { topics.readDefinition(of: $0) }
        // Check that the topics were not deleted and created again since the report. The old topics may have been
        // private, even if the new ones are not.
        let areSameTopics =
            current.count == audience.topics.count
            && ScheduleReport.isAbout(current.map(\.definition), message, publishedAt: time)
        // Tables and the topic of schedule reports can hold messages that are hidden from a user. If the schedule uses
        // such a topic, its report could reveal something about those messages.
        let hideNothing = zip(audience.topics, definitions).allSatisfy {
            $1.kind == .stream && $0.text != ScheduleReport.topic
        }
        return ScheduleReport.Readers(audience: audience, streams: areSameTopics && hideNothing ? definitions : nil)
    }

    /// Returns the delete event that a client receives when it loses read access to a row.
    static func ending(_ item: Sequenced, _ message: Message) -> Sequenced {
        let record = item.record
        // Omit the session id, because it would reveal who wrote the hidden version of the row.
        let source = message.source == Message.databaseSource ? message.source : ""
        let end = Message(
            topic: message.topic, generation: message.generation, offset: message.offset,
            event: RowEvent.delete.rawValue, key: message.key, publisher: "", source: source, messageID: nil,
            expiry: nil, payload: Message.null, row: message.row)
        return Sequenced(sequence: item.sequence, record: record.with(.message(end)))
    }

    /// Marks a table as having rows that only some users may read. From now on, each message is checked separately for
    /// each subscriber, and no longer broadcast to all of them.
    func restrict(_ topic: TopicIndex, _ turn: inout Turn) {
        guard !topics[topic].isRestricted else { return }
        topics[topic].isRestricted = true
        sendListCursor(topic, &turn)
        let heads = topics[topic].heads
        for sessionIndex in topics[topic].followerSessions {
            guard case .listed = sessions[ifOpen: sessionIndex]?.feeds[topic]?.stage else { continue }
            move(sessionIndex, topic, to: .selective(seen: heads, after: 0), &turn)
        }
    }

    func readRow(
        _ name: TopicName, _ key: String, _ reference: RequestReference, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) {
        guard let topic = authorize(.read, name, reference, sessionIndex, &turn) else { return }
        let connection = sessions[sessionIndex].connection
        let definition = topics[topic].definition
        guard definition.kind == .table else {
            return turn.refuse(.notATable(name), connection, reference)
        }
        if let refusal = checkLength(of: "key", key) { return turn.refuse(refusal, connection, reference) }
        // Deliver the pending records first, so that the answer includes everything that this session has written.
        deliverPending(&turn)
        let read = TopicRead(
            topic: name, generation: definition.generation, mode: .row(key, through: topics.deliveredThrough),
            messageLimit: 1,
            byteLimit: settings.historyBytes)
        let purpose = ReadPurpose.row(connection, reference, name, generation: read.generation, key: key)
        answer(reference, by: read, for: purpose, sessionIndex, &turn)
    }

    /// Replies with a row if it exists and the session may read it.
    func answer(
        _ result: Result<TopicPage, Refusal>, ofRow key: String, _ name: TopicName, _ sessionIndex: SessionIndex,
        _ reference: RequestReference, _ turn: inout Turn
    ) {
        let connection = sessions[sessionIndex].connection
        switch result {
        case .failure(let refusal): turn.refuse(refusal, connection, reference)
        case .success(let page):
            guard let item = page.messages.first, let message = item.record.message,
                isReadable(item, message, sessionIndex)
            else { return turn.refuse(.rowUnknown(name, key), connection, reference) }
            turn.answer(.row(name, item), connection, reference)
        }
    }

    /// Returns a copy of `page` with only the messages that the session may read.
    func readable(_ page: TopicPage, rowsOnly: Bool, _ sessionIndex: SessionIndex) -> TopicPage {
        var page = page
        page.messages.removeAll { item in
            guard let message = item.record.message else { return true }
            return !isReadable(item, message, sessionIndex) || (rowsOnly && (message.row == nil || message.isRowEnd))
        }
        return page
    }

    /// Returns a topic's description as the session may see it. If the topic can have hidden messages, its message
    /// count and size are reported as 0. Admins and users who may monitor the node see the real values.
    func readable(_ description: TopicDescription, _ sessionIndex: SessionIndex) -> TopicDescription {
        guard description.statistics.isRestricted || description.definition.name.text == ScheduleReport.topic,
            access.monitoringRefusal(for: sessions[sessionIndex].principal) != nil,
            !access.isAdmin(sessions[sessionIndex].principal)
        else { return description }
        return TopicDescription(
            definition: description.definition, statistics: TopicStatistics(messages: 0, bytes: 0),
            subscribers: description.subscribers, heads: description.heads)
    }

    private func isReadable(_ item: Sequenced, _ message: Message, _ sessionIndex: SessionIndex) -> Bool {
        if case .shown = visibility(of: item, message, sessionIndex) { true } else { false }
    }

    /// Called when the last value of a row has been read for its deletion. Continues with the publishes that were
    /// waiting for this read.
    func removalRead(_ id: ReadID, _ result: Result<TopicPage, Refusal>, of name: TopicName, _ turn: inout Turn) {
        // Apply the pending records first, because one of them may have deleted the table.
        deliverPending(&turn)
        var batch = rowDeletions.rowRead(id, result, of: name, &sessions)
        sequence(&batch, &turn)
    }
}

extension Message {
    /// The source of a row that was fed from a database. The source of other rows is the session that wrote them.
    static let databaseSource = "database"
}
