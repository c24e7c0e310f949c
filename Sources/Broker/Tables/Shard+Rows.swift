import Model

/// What a session sees of a new version of a row.
enum RowSight {
    case shown
    /// The session could read an earlier version, but not this one. It is told that the row was deleted.
    case ended
    case hidden
}

extension Shard {
    /// Converts a publish to a table into a row, with the permissions of the client for the row.
    func draftRow(
        _ publish: Command.Publish, _ definition: TopicDefinition, _ principal: Principal
    ) throws(Refusal) -> (message: RowMessage, draft: RowDraft) {
        let message = try RowMessage(publish)
        if let refusal = checkLength(of: "key", message.key) { throw refusal }
        let draft = RowDraft(
            readers: publish.readers, rights: access.rowRights(on: definition, for: principal),
            writer: access.isAdmin(principal) ? nil : principal)
        return (message, draft)
    }

    /// What a session sees of a message. Messages of a stream are always shown, except for reports about other users'
    /// schedules.
    func sight(of item: Sequenced, _ message: Message, _ slot: SessionIndex) -> RowSight {
        if message.topic.isSystem, message.topic.text == ScheduleReport.topic {
            return isReportReadable(message, slot) ? .shown : .hidden
        }
        guard let row = message.row, let readers = row.readers else { return .shown }
        let principal = sessions[slot].principal
        if readers.include(principal) || access.isAdmin(principal) { return .shown }
        return (item.replacedReaders ?? row.former).include(principal) ? .ended : .hidden
    }

    /// Whether a session created the schedule of a report, or may read every topic of the schedule.
    private func isReportReadable(_ message: Message, _ slot: SessionIndex) -> Bool {
        let principal = sessions[slot].principal
        if access.isAdmin(principal) { return true }
        guard let audience = ScheduleReport.audience(of: message) else { return false }
        // Compares bytes, because names that only look equal belong to different users.
        if !principal.isAnonymous, audience.owner?.utf8.elementsEqual(principal.user.utf8) == true { return true }
        return audience.topics.allSatisfy { name in
            let definition = topics[name].map(readDefinition)
            return access.decides(.read, on: name, definition, for: principal) == nil
        }
    }

    /// Returns the delete event for clients that may no longer read a row.
    static func ending(_ item: Sequenced, _ message: Message) -> Sequenced {
        let record = item.record
        let end = Message(
            topic: message.topic, generation: message.generation, offset: message.offset,
            event: RowEvent.delete.rawValue, key: message.key, publisher: "", source: message.source, messageID: nil,
            expiry: nil, payload: Message.null, row: message.row)
        return Sequenced(sequence: item.sequence, record: record.with(.message(end)))
    }

    /// Removes a table's subscribers from the list that receives every message, because a row has restricted readers.
    /// From now on, the shard checks each message for each subscriber.
    mutating func restrict(_ topic: TopicIndex, _ turn: inout Turn) {
        guard !topics[topic].isRestricted else { return }
        topics[topic].isRestricted = true
        tellSilent(topic, &turn)
        let heads = topics[topic].heads
        for slot in topics[topic].followerSlots {
            guard case .listed = sessions[ifOpen: slot]?.followings[topic]?.stage else { continue }
            move(slot, topic, to: .selective(seen: heads, after: 0), &turn)
        }
    }

    mutating func readRow(
        _ name: TopicName, _ key: String, _ reference: RequestReference, _ slot: SessionIndex,
        _ turn: inout Turn
    ) {
        guard let topic = authorize(.read, name, reference, slot, &turn) else { return }
        let connection = sessions[slot].connection
        let definition = topics[topic].definition
        guard definition.kind == .table else {
            return turn.refuse(.notATable(name), connection, reference)
        }
        // The answer must include everything that this session has written.
        deliver(ledger.take(), &turn)
        let read = TopicRead(
            topic: name, generation: definition.generation, mode: .row(key, through: topics.deliveredThrough),
            messageLimit: 1,
            byteLimit: settings.historyBytes)
        answer(reference, by: read, for: .row(connection, reference, name, key: key), slot, &turn)
    }

    /// Replies with a row if it exists and the session may read it.
    mutating func take(
        _ result: Result<TopicPage, Refusal>, ofRow key: String, _ name: TopicName, _ slot: SessionIndex,
        _ reference: RequestReference, _ turn: inout Turn
    ) {
        let connection = sessions[slot].connection
        switch result {
        case .failure(let refusal): turn.refuse(refusal, connection, reference)
        case .success(let page):
            guard let item = page.messages.first, let message = item.record.message, isReadable(item, message, slot)
            else { return turn.refuse(.rowUnknown(name, key), connection, reference) }
            turn.answer(.row(name, item), connection, reference)
        }
    }

    /// Returns a page without the messages that the session may not read.
    func readable(_ page: TopicPage, rowsOnly: Bool, _ slot: SessionIndex) -> TopicPage {
        var page = page
        page.messages.removeAll { item in
            guard let message = item.record.message else { return true }
            return !isReadable(item, message, slot) || (rowsOnly && (message.row == nil || message.isRowEnd))
        }
        return page
    }

    private func isReadable(_ item: Sequenced, _ message: Message, _ slot: SessionIndex) -> Bool {
        if case .shown = sight(of: item, message, slot) { true } else { false }
    }
}
