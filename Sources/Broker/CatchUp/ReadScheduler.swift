import Model

/// Runs a queued read by passing it to the component that requested it.
protocol ReadStarter: AnyObject {
    /// Starts a read. Returns false if the session's other reads must wait for the next iteration of the event loop.
    func start(_ job: Session.ReadJob, _ sessionIndex: SessionIndex, _ turn: inout Turn) -> Bool
}

/// Starts the queued reads of each session, and limits how many of them run at once.
package final class ReadScheduler {
    private let context: ShardContext
    private let authorizer: Authorizer
    /// Set once, after all components of the shard have been created.
    unowned var starter: (any ReadStarter)?

    package init(context: ShardContext, authorizer: Authorizer) {
        self.context = context
        self.authorizer = authorizer
    }

    /// Starts queued reads, up to the limit of concurrent reads. The limit applies separately to requests for presence
    /// lists and to all other reads.
    func startReads(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        let limit = context.settings.reads.perConnection
        while !context.sessions[sessionIndex].isCongested, !context.isEvicted(sessionIndex),
            let job = context.sessions[sessionIndex].presenceLists.dequeue(limit: limit)
                ?? context.sessions[sessionIndex].reads.dequeue(limit: limit)
        { guard starter?.start(job, sessionIndex, &turn) == true else { return } }
    }

    /// Resumes a session's requests to list topics. They were paused to give other sessions a turn.
    func listingIsDue(_ connection: ConnectionID, _ turn: inout Turn) {
        guard let sessionIndex = context.sessions.index(of: connection) else { return }
        context.sessions[sessionIndex].reads.resetCheckedNames()
        startReads(sessionIndex, &turn)
    }

    /// Starts a log read that a client requested. The request may have waited in the queue, so this method checks again
    /// that the topic exists and that the client may read it.
    func start(
        _ read: TopicRead, for purpose: ReadPurpose, _ reference: RequestReference, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) {
        context.sessions[sessionIndex].pendingCursorEntries -= read.excessEntryCount
        if let refusal = authorizer.readRefusal(sessionIndex, read.topic, generation: read.generation) {
            let connection = context.sessions[sessionIndex].connection
            context.sessions.completeDeferredReply(of: connection)
            return turn.refuse(refusal, connection, reference)
        }
        var filtered = read
        let principal = context.sessions[sessionIndex].principal
        if !context.access.isAdmin(principal) { filtered.viewer = principal }
        let id = turn.newRead(for: purpose)
        context.sessions[sessionIndex].reads.readStarted()
        turn.emit(.read(id, filtered))
    }

    /// Starts to read a page of a topic for a subscriber.
    ///
    /// - Parameter messageLimit: makes the page smaller than usual.
    func read(
        _ name: TopicName, _ generation: UInt32, _ mode: TopicRead.Mode, for purpose: ReadPurpose,
        messageLimit: Int = .max,
        _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) -> ReadID {
        let id = turn.newRead(for: purpose)
        context.sessions[sessionIndex].reads.readStarted()
        context.counters[.pages] += 1
        var read = TopicRead(
            topic: name, generation: generation, mode: mode,
            messageLimit: min(messageLimit, context.settings.reads.pageMessages),
            byteLimit: context.settings.reads.pageBytes)
        if let topic = context.topics[name], topic.isNumbered { read.numberedHeads = topic.heads }
        turn.emit(.read(id, read))
        return id
    }

    /// Queues a log read whose result will answer a request. Each connection runs at most
    /// ``ShardSettings/ReadSettings/perConnection`` log reads at once. So replies cannot use much memory, even if a
    /// client sends many requests or is slow to receive the replies.
    func answer(
        _ reference: RequestReference, by read: TopicRead, for purpose: ReadPurpose, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) {
        if let refusal = context.cursorsRefusal(adding: read.excessEntryCount, sessionIndex) {
            return turn.refuse(refusal, context.sessions[sessionIndex].connection, reference)
        }
        context.sessions[sessionIndex].pendingCursorEntries += read.excessEntryCount
        context.sessions[sessionIndex].deferReply()
        context.sessions[sessionIndex].reads.enqueue(
            .answer(reference, purpose, read), bytes: reference.pendingBytes + read.pendingBytes)
        startReads(sessionIndex, &turn)
    }

    /// Handles the completion of a log read. If the session is still open, calls `use` to process the result and then
    /// starts the session's next queued reads.
    func endRead(of connection: ConnectionID, _ turn: inout Turn, use: (SessionIndex, inout Turn) -> Void) {
        guard let sessionIndex = context.sessions.index(of: connection) else { return }
        context.sessions[sessionIndex].reads.readEnded()
        use(sessionIndex, &turn)
        startReads(sessionIndex, &turn)
    }
}
