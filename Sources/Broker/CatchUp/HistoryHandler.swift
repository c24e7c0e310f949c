import Model

/// Answers requests for a page of a topic's history, or for one row of a table.
final class HistoryHandler {
    private let context: ShardContext
    private let authorizer: Authorizer
    private let reads: ReadScheduler

    init(context: ShardContext, authorizer: Authorizer, reads: ReadScheduler) {
        self.context = context
        self.authorizer = authorizer
        self.reads = reads
    }

    func readHistory(
        _ history: Command.History, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = context.sessions[sessionIndex].connection
        guard (1...context.settings.reads.historyMessages).contains(history.limit) else {
            let refusal = Refusal.invalidMessage(
                "\"limit\" is \(history.limit); it must be 1 to \(context.settings.reads.historyMessages)")
            return turn.refuse(refusal, connection, reference)
        }
        guard history.before == nil || history.since == nil else {
            let refusal = Refusal.invalidMessage("use \"since\" (forward) or \"before\" (backward), not both")
            return turn.refuse(refusal, connection, reference)
        }
        guard let topic = authorizer.authorize(.read, history.topic, reference, sessionIndex, &turn) else { return }
        if history.rowsOnly, context.topics[topic].definition.kind != .table {
            return turn.refuse(.notATable(history.topic), connection, reference)
        }
        let read = TopicRead(
            topic: history.topic, generation: context.topics[topic].definition.generation,
            mode: .history(since: history.since, until: history.until, before: history.before),
            messageLimit: history.limit, byteLimit: context.settings.reads.historyBytes)
        let purpose = ReadPurpose.history(
            connection, reference, history.topic, generation: read.generation, rowsOnly: history.rowsOnly)
        reads.answer(reference, by: read, for: purpose, sessionIndex, &turn)
    }

    func readRow(
        _ name: TopicName, _ key: String, _ reference: RequestReference, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) {
        guard let topic = authorizer.authorize(.read, name, reference, sessionIndex, &turn) else { return }
        let connection = context.sessions[sessionIndex].connection
        let definition = context.topics[topic].definition
        guard definition.kind == .table else { return turn.refuse(.notATable(name), connection, reference) }
        if let refusal = context.checkLength(of: "key", key) { return turn.refuse(refusal, connection, reference) }
        // Deliver the pending records first, so that the answer includes everything that this session has written.
        context.deliverPending(&turn)
        let read = TopicRead(
            topic: name, generation: definition.generation, mode: .row(key, through: context.topics.deliveredThrough),
            messageLimit: 1, byteLimit: context.settings.reads.historyBytes)
        let purpose = ReadPurpose.row(connection, reference, name, generation: read.generation, key: key)
        reads.answer(reference, by: read, for: purpose, sessionIndex, &turn)
    }

    /// Replies with a row if it exists and the session may read it.
    func rowRead(
        _ result: Result<TopicPage, Refusal>, key: String, of name: TopicName, generation: UInt32,
        _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = context.sessions[sessionIndex].connection
        context.sessions.completeDeferredReply(of: connection)
        switch authorizer.permitted(result, of: name, generation: generation, sessionIndex, &turn) {
        case .failure(let refusal): turn.refuse(refusal, connection, reference)
        case .success(let page):
            // The index says that the record is a row. But the record comes from a file, or from a peer's repair.
            guard let item = page.messages.first, let message = item.record.message, message.row != nil,
                authorizer.isReadable(item, message, sessionIndex)
            else { return turn.refuse(.rowUnknown(name, key), connection, reference) }
            turn.answer(.row(name, item), connection, reference)
        }
    }

    /// Replies with a page of history. Leaves out the messages that the session may not read.
    func pageRead(
        _ result: Result<TopicPage, Refusal>, of name: TopicName, generation: UInt32, rowsOnly: Bool,
        _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = context.sessions[sessionIndex].connection
        context.sessions.completeDeferredReply(of: connection)
        switch authorizer.permitted(result, of: name, generation: generation, sessionIndex, &turn) {
        case .success(let page):
            let page = authorizer.readable(page, rowsOnly: rowsOnly, sessionIndex)
            turn.answer(.history(name, page), connection, reference)
        case .failure(let refusal): turn.refuse(refusal, connection, reference)
        }
    }
}
