import Model

extension Shard {
    /// Reads the rows of a table that publishes are about to delete.
    func readForRemovals(of name: TopicName, _ turn: inout Turn) {
        let generation = topics[name]?.definition.generation ?? 0
        for (index, key) in removals[name]?.readable ?? [] {
            let id = turn.newRead(for: .removal(name))
            removals[name]!.isRead(at: index, by: id)
            turn.emit(
                .read(
                    id,
                    TopicRead(
                        topic: name, generation: generation, mode: .row(key, through: topics.deliveredThrough),
                        messageLimit: 1,
                        byteLimit: settings.historyBytes, waitsForRepairs: false)))
        }
    }

    /// Refuses the publishes queued for a deleted table. If the table is created again, it is a different table and may
    /// have other permissions.
    func endRemovals(of name: TopicName, _ turn: inout Turn) {
        for entry in removals.removeValue(forKey: name)?.entries ?? [] {
            sessions.completeDeferredReply(of: entry.connection)
            turn.refuse(.topicUnknown(name), entry.connection, entry.reference)
        }
    }

    /// Sequences the publishes that were blocked on a row lookup. If the row was not found or could not be read, it is
    /// deleted without its old value.
    func removalRead(
        _ id: ReadID, _ result: Result<TopicPage, Refusal>, of name: TopicName, _ turn: inout Turn
    ) {
        // The table may have been deleted in the meantime.
        deliver(ledger.drainMailbox(), &turn)
        let found = try? result.get().messages.first
        removals[name]?.found(found.flatMap { FormerRow($0.record) }, by: id)
        var batch = PublishBatch()
        for (draft, entry) in removals[name]?.takeReady() ?? [] {
            // A publish that requires durability stays pending until its record is durable.
            if !entry.acknowledgement.waits { sessions.completeDeferredReply(of: entry.connection) }
            batch.drafts.append(draft)
            batch.entries.append(entry)
        }
        if removals[name]?.isEmpty == true { removals[name] = nil }
        batch.removals = [name]
        sequence(&batch, &turn)
    }
}
