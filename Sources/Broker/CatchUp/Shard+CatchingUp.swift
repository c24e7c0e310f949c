import Model

extension Shard {
    /// Called when the connection's outbound queue exceeds its limit. The session leaves the live stream and reads from
    /// the log.
    package func congested(_ connection: ConnectionID, into effects: inout [ShardEffect]) {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        guard let sessionIndex = sessions.index(of: connection), !sessions[sessionIndex].isCongested else { return }
        sessions[sessionIndex].isCongested = true
        // Do not count an HTTP request as a slow consumer. Such a request reports congestion on purpose, to make the
        // shard send the result one chunk at a time.
        if sessions[sessionIndex].dialect != Session.requestDialect { counters[.congestions] += 1 }
        for topic in sessions[sessionIndex].feeds.keys.sorted() {
            let heads = topics[topic].heads
            switch sessions[sessionIndex].feeds[topic]!.stage {
            case .reading: continue
            case .listed:
                let reading = TopicFeed.Reading(cursor: heads, after: topics.deliveredThrough)
                move(sessionIndex, topic, to: .reading(reading), &turn)
            case .selective(var seen, let after):
                for (partition, offset) in heads.offsets { seen.advance(partition, to: offset) }
                let reading = TopicFeed.Reading(cursor: seen, after: max(after, topics.deliveredThrough))
                move(sessionIndex, topic, to: .reading(reading), &turn)
            }
        }
    }

    /// Called when the connection's outbound queue is below its low watermark. Resumes the work that congestion had
    /// paused, such as catching up from the log.
    package func drained(_ connection: ConnectionID, at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        guard let sessionIndex = sessions.index(of: connection), sessions[sessionIndex].isCongested else { return }
        sessions[sessionIndex].isCongested = false
        requests.drained(connection)
        if let consumer = consumers[connection] { serve(consumer, &turn) }
        for topic in sessions[sessionIndex].feeds.keys.sorted() { continueCatchUp(sessionIndex, topic, &turn) }
        startReads(sessionIndex, &turn)
        resumeTopicWork(of: connection, &turn)
        queries.drained(connection, &turn)
        monitoring.traces.drained(connection, &turn)
    }

    /// Handles the result of a `.read` effect: a page of messages from the log.
    package func page(
        _ id: ReadID, _ result: Result<TopicPage, Refusal>, at now: Now,
        into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        // The page may contain records that are still waiting in this event loop's mailbox. Deliver the waiting records
        // first, so that a reader that has caught up can join the live stream at once.
        if case .success(let page) = result, page.reached > topics.deliveredThrough {
            deliverPending(&turn)
        }
        let result = result.map(\.withNumberedMessages)
        switch turn.removePendingRead(of: id) {
        case nil, .describe, .presence, .cluster, .figures, .followedFigures, .trace: return
        case .group(let key): groups.page(id, key, result, &topics, &turn)
        case .consumer(let consumer): page(id, result, for: consumer, &turn)
        case .consumerRecords:
            directory?.page(result, topics, &turn)
            deliverDirectoryWrites(&turn)
        case .groupRecords: groups.recordsPage(result, &topics, &turn)
        case .history(let connection, let reference, let name, let generation, let rowsOnly):
            guard let sessionIndex = sessions.index(of: connection) else { return }
            sessions[sessionIndex].reads.readEnded()
            sessions.completeDeferredReply(of: connection)
            switch permitted(result, of: name, generation: generation, sessionIndex, &turn) {
            case .success(let page):
                let page = readable(page, rowsOnly: rowsOnly, sessionIndex)
                turn.answer(.history(name, page), connection, reference)
            case .failure(let refusal): turn.refuse(refusal, connection, reference)
            }
            startReads(sessionIndex, &turn)
        case .row(let connection, let reference, let name, let generation, let key):
            guard let sessionIndex = sessions.index(of: connection) else { return }
            sessions[sessionIndex].reads.readEnded()
            sessions.completeDeferredReply(of: connection)
            let result = permitted(result, of: name, generation: generation, sessionIndex, &turn)
            answer(result, ofRow: key, name, sessionIndex, reference, &turn)
            startReads(sessionIndex, &turn)
        case .retained(let connection, let lookup): retainedRead(result, lookup, connection, &turn)
        case .numbered(let connection, let reference, let name, let generation):
            guard let sessionIndex = sessions.index(of: connection) else { return }
            sessions[sessionIndex].reads.readEnded()
            sessions.completeDeferredReply(of: connection)
            let result = permitted(result, of: name, generation: generation, sessionIndex, &turn)
            switch result.map({ readable($0, rowsOnly: false, sessionIndex) }) {
            case .success(let page): answerNumbered(page, name, generation, connection, reference, &turn)
            case .failure(let refusal): turn.refuse(refusal, connection, reference)
            }
            startReads(sessionIndex, &turn)
        case .bookmark(let lookup):
            guard case .success(let page) = result, page.number != nil else {
                return sendLocation(nil, to: lookup, &turn)
            }
            sendLocation(page.cursor, to: lookup, &turn)
        case .removal(let name):
            removalRead(id, result, of: name, &turn)
        case .resolve(let task, let connection, let name):
            guard let sessionIndex = sessions.index(of: connection) else { return }
            sessions[sessionIndex].reads.readEnded()
            resolved(task, name, result, sessionIndex, &turn)
            startReads(sessionIndex, &turn)
        case .follow(let connection, let topic):
            guard let sessionIndex = sessions.index(of: connection) else { return }
            sessions[sessionIndex].reads.readEnded()
            if reader(sessionIndex, topic)?.read == id { applyPage(result, sessionIndex, topic, &turn) }
            startReads(sessionIndex, &turn)
        }
    }

    /// Takes the next step for a subscriber that is catching up from the log. If the subscriber has caught up, it joins
    /// the live stream. Otherwise, a read of the next page is queued. Does nothing while a read is in progress.
    func continueCatchUp(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        guard let reading = reader(sessionIndex, topic), reading.read == nil, !reading.isQueued, !reading.isHeld,
            !sessions[sessionIndex].isCongested
        else { return }
        if joinLiveIfCaughtUp(reading, sessionIndex, topic, &turn) { return }
        edit(sessionIndex, topic) { $0.isQueued = true }
        sessions[sessionIndex].reads.enqueue(.follow(topic))
        startReads(sessionIndex, &turn)
    }

    /// Starts queued reads, up to the limit of concurrent reads.
    func startReads(_ sessionIndex: SessionIndex, _ turn: inout Turn) {
        while !sessions[sessionIndex].isCongested,
            let job = sessions[sessionIndex].reads.dequeue(limit: settings.catchUpsPerConnection)
        {
            switch job {
            case .resolve(let task, let name, let generation, let start):
                sessions[sessionIndex].pendingStarts -= 1
                resumePostponedStarts(sessionIndex, &turn)
                guard subscriptions[task: task] != nil else { continue }
                let mode = TopicRead.Mode.resolve(start, through: topics.deliveredThrough)
                let purpose = ReadPurpose.resolve(task, sessions[sessionIndex].connection, name)
                _ = read(name, generation, mode, for: purpose, sessionIndex, &turn)
            case .follow(let topic):
                guard let reading = reader(sessionIndex, topic), reading.isQueued,
                    let definition = topics[ifKnown: topic]?.definition
                else { continue }
                edit(sessionIndex, topic) { $0.isQueued = false }
                if joinLiveIfCaughtUp(reading, sessionIndex, topic, &turn) { continue }
                let mode = TopicRead.Mode.following(
                    cursor: reading.cursor, after: reading.after, through: topics.deliveredThrough)
                let purpose = ReadPurpose.follow(sessions[sessionIndex].connection, topic)
                let id = read(definition.name, definition.generation, mode, for: purpose, sessionIndex, &turn)
                edit(sessionIndex, topic) { $0.read = id }
            case .answer(let reference, let purpose, let read):
                sessions[sessionIndex].pendingCursorEntries -= read.excessEntryCount
                start(read, for: purpose, reference, sessionIndex, &turn)
            case .presence(let reference, let name): readPresence(name, reference, sessionIndex, &turn)
            case .retained(let lookup): continueLookup(lookup, sessionIndex, &turn)
            case .list(var listing):
                if continueListing(with: &listing, sessionIndex, &turn) { continue }
                sessions[sessionIndex].reads.requeue(.list(listing))
                return turn.schedule(.listing(sessions[sessionIndex].connection), at: turn.now.monotonic)
            }
        }
    }

    /// Resumes a session's list-topics requests, which were paused so that other sessions could run.
    func listingIsDue(_ connection: ConnectionID, _ turn: inout Turn) {
        guard let sessionIndex = sessions.index(of: connection) else { return }
        sessions[sessionIndex].reads.resetCheckedNames()
        startReads(sessionIndex, &turn)
    }

    /// Starts a log read that a client requested. The request may have waited in the queue, so this method checks again
    /// that the topic exists and that the client may read it.
    private func start(
        _ read: TopicRead, for purpose: ReadPurpose, _ reference: RequestReference, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) {
        if let refusal = readRefusal(sessionIndex, read.topic, generation: read.generation) {
            let connection = sessions[sessionIndex].connection
            sessions.completeDeferredReply(of: connection)
            return turn.refuse(refusal, connection, reference)
        }
        var filtered = read
        let principal = sessions[sessionIndex].principal
        if !access.isAdmin(principal) { filtered.viewer = principal }
        let id = turn.newRead(for: purpose)
        sessions[sessionIndex].reads.readStarted()
        turn.emit(.read(id, filtered))
    }

    private func read(
        _ name: TopicName, _ generation: UInt32, _ mode: TopicRead.Mode, for purpose: ReadPurpose,
        _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) -> ReadID {
        let id = turn.newRead(for: purpose)
        sessions[sessionIndex].reads.readStarted()
        counters[.pages] += 1
        var read = TopicRead(
            topic: name, generation: generation, mode: mode, messageLimit: settings.pageMessages,
            byteLimit: settings.pageBytes)
        if let topic = topics[name], topic.isNumbered { read.numberedHeads = topic.heads }
        turn.emit(.read(id, read))
        return id
    }

    /// Moves a reader from the log to the live stream if possible, and returns whether it did. This is possible if the
    /// reader has caught up, or if the reader's remaining messages are all in the topic's catch-up buffer.
    private func joinLiveIfCaughtUp(
        _ reading: TopicFeed.Reading, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn
    ) -> Bool {
        guard let state = topics[ifKnown: topic] else { return false }
        if reading.after >= state.lastSequence || state.isCovered(by: reading.cursor) {
            goLive(sessionIndex, topic, seen: reading.cursor, after: reading.after, &turn)
            return true
        }
        guard let recent = state.recent.after(reading.after) else { return false }
        if monitoring.isTracing { monitoring.watches.trace(recent, fromLogTo: sessionIndex, topic, view, &turn) }
        for item in recent { deliverFromLog(item, sessionIndex, topic, jump: liveGapReason(topic), &turn) }
        guard let cursor = reader(sessionIndex, topic)?.cursor else { return false }
        goLive(sessionIndex, topic, seen: cursor, after: topics.deliveredThrough, &turn)
        return true
    }

    private func applyPage(
        _ result: Result<TopicPage, Refusal>, _ sessionIndex: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        edit(sessionIndex, topic) { $0.read = nil }
        switch result {
        case .failure(let refusal): endFeed(sessionIndex, topic, because: refusal, &turn)
        case .success(let page):
            // The connection is congested, so drop the page. It is read again once the connection has drained.
            guard !sessions[sessionIndex].isCongested else { return }
            if monitoring.isTracing {
                monitoring.watches.trace(page.messages, page.gaps, fromLogTo: sessionIndex, topic, view, &turn)
            }
            deliverPage(page, sessionIndex, topic, &turn)
            continueCatchUp(sessionIndex, topic, &turn)
        }
    }

    /// Updates a session's catch-up state for a topic.
    func edit(_ sessionIndex: SessionIndex, _ topic: TopicIndex, _ change: (inout TopicFeed.Reading) -> Void) {
        sessions[sessionIndex].feeds[topic]?.edit(change)
    }
}
