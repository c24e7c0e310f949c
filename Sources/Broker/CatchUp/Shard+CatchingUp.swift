import Model

extension Shard {
    /// Called when the connection's outbound queue exceeds its limit. The session leaves the live stream and reads from
    /// the log.
    package mutating func congested(_ connection: ConnectionID, into effects: inout [ShardEffect]) {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        guard let slot = sessions.index(of: connection), !sessions[slot].isCongested else { return }
        sessions[slot].isCongested = true
        counters.congestions += 1
        for topic in sessions[slot].followings.keys.sorted() {
            let heads = topics[topic].heads
            switch sessions[slot].followings[topic]!.stage {
            case .reading: continue
            case .listed:
                let reading = Following.Reading(cursor: heads, after: topics.deliveredThrough)
                move(slot, topic, to: .reading(reading), &turn)
            case .selective(var seen, let after):
                for (partition, offset) in heads.offsets { seen.advance(partition, to: offset) }
                let reading = Following.Reading(cursor: seen, after: max(after, topics.deliveredThrough))
                move(slot, topic, to: .reading(reading), &turn)
            }
        }
    }

    /// Called when the connection's outbound queue is below its low watermark. The session can receive more pages.
    package mutating func drained(_ connection: ConnectionID, at now: Now, into effects: inout [ShardEffect]) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        guard let slot = sessions.index(of: connection), sessions[slot].isCongested else { return }
        sessions[slot].isCongested = false
        requests.drained(connection)
        for topic in sessions[slot].followings.keys.sorted() { settle(slot, topic, &turn) }
        startReads(slot, &turn)
        queries.drained(connection, &turn)
        if !tracing.traces.isEmpty { resumeTrace(of: connection, &turn) }
    }

    /// The answer to a `.read` effect.
    package mutating func page(
        _ id: ReadID, _ result: Result<TopicPage, Refusal>, at now: Now,
        into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(at: now, taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        // The log may be ahead of the mailbox. After the mailbox is delivered, a reader that has caught up can join the
        // live stream at once.
        if case .success(let page) = result, page.reached > topics.deliveredThrough {
            deliver(ledger.take(), &turn)
        }
        switch turn.takePurpose(of: id) {
        case nil, .describe, .presence, .cluster, .figures, .followedFigures, .trace: return
        case .group(let key): groups.page(id, key, result, &topics, &turn)
        case .groupRecords: groups.recordsPage(result, &topics, &turn)
        case .history(let connection, let reference, let name, let rowsOnly):
            guard let slot = sessions.index(of: connection) else { return }
            sessions[slot].reads.readEnded()
            sessions.completeDeferredReply(of: connection)
            switch result {
            case .success(let page):
                let page = readable(page, rowsOnly: rowsOnly, slot)
                turn.answer(.history(name, page), connection, reference)
            case .failure(let refusal): turn.refuse(refusal, connection, reference)
            }
            startReads(slot, &turn)
        case .row(let connection, let reference, let name, let key):
            guard let slot = sessions.index(of: connection) else { return }
            sessions[slot].reads.readEnded()
            sessions.completeDeferredReply(of: connection)
            take(result, ofRow: key, name, slot, reference, &turn)
            startReads(slot, &turn)
        case .removal(let name):
            removalRead(id, result, of: name, &turn)
        case .resolve(let task, let connection, let name):
            guard let slot = sessions.index(of: connection) else { return }
            sessions[slot].reads.readEnded()
            resolved(task, name, result, slot, &turn)
            startReads(slot, &turn)
        case .follow(let connection, let topic):
            guard let slot = sessions.index(of: connection) else { return }
            sessions[slot].reads.readEnded()
            if reader(slot, topic)?.read == id { take(result, slot, topic, &turn) }
            startReads(slot, &turn)
        }
    }

    /// Continues a reader that waits for nothing. If it has caught up, it joins the live stream. Otherwise, it reads
    /// the next page.
    mutating func settle(_ slot: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn) {
        guard let reading = reader(slot, topic), reading.read == nil, !reading.isQueued, !reading.isHeld,
            !sessions[slot].isCongested
        else { return }
        if joinIfLevel(reading, slot, topic, &turn) { return }
        edit(slot, topic) { $0.isQueued = true }
        sessions[slot].reads.enqueue(.follow(topic))
        startReads(slot, &turn)
    }

    /// Starts queued reads, up to the limit of concurrent reads.
    mutating func startReads(_ slot: SessionIndex, _ turn: inout Turn) {
        while !sessions[slot].isCongested,
            let job = sessions[slot].reads.dequeue(limit: settings.catchUpsPerConnection)
        {
            switch job {
            case .resolve(let task, let name, let generation, let start):
                guard tasks[task] != nil else { continue }
                let mode = TopicRead.Mode.resolve(start, through: topics.deliveredThrough)
                let purpose = ReadPurpose.resolve(task, sessions[slot].connection, name)
                _ = read(name, generation, mode, for: purpose, slot, &turn)
            case .follow(let topic):
                guard let reading = reader(slot, topic), reading.isQueued,
                    let definition = topics[ifKnown: topic]?.definition
                else { continue }
                edit(slot, topic) { $0.isQueued = false }
                if joinIfLevel(reading, slot, topic, &turn) { continue }
                let mode = TopicRead.Mode.following(
                    cursor: reading.cursor, after: reading.after, through: topics.deliveredThrough)
                let purpose = ReadPurpose.follow(sessions[slot].connection, topic)
                let id = read(definition.name, definition.generation, mode, for: purpose, slot, &turn)
                edit(slot, topic) { $0.read = id }
            case .answer(let reference, let purpose, let read):
                start(read, for: purpose, reference, slot, &turn)
            case .list(var listing):
                if goOn(with: &listing, slot, &turn) { continue }
                sessions[slot].reads.requeue(.list(listing))
                return turn.schedule(.listing(sessions[slot].connection), at: turn.now.monotonic)
            }
        }
    }

    /// Continues a session's topic lists after other sessions had their turn.
    mutating func listingIsDue(_ connection: ConnectionID, _ turn: inout Turn) {
        guard let slot = sessions.index(of: connection) else { return }
        sessions[slot].reads.resetCheckedNames()
        startReads(slot, &turn)
    }

    /// Starts the read for a request. The request may have waited in the queue, so the topic and the permission to read
    /// it are checked again.
    private mutating func start(
        _ read: TopicRead, for purpose: ReadPurpose, _ reference: RequestReference, _ slot: SessionIndex,
        _ turn: inout Turn
    ) {
        let topic = topics.index(of: read.topic).flatMap {
            topics[$0].definition.generation == read.generation ? $0 : nil
        }
        if let refusal = topic.map({ readRefusal(slot, $0) }) ?? .topicUnknown(read.topic) {
            let connection = sessions[slot].connection
            sessions.completeDeferredReply(of: connection)
            return turn.refuse(refusal, connection, reference)
        }
        let id = turn.newRead(for: purpose)
        sessions[slot].reads.readStarted()
        turn.emit(.read(id, read))
    }

    private mutating func read(
        _ name: TopicName, _ generation: UInt32, _ mode: TopicRead.Mode, for purpose: ReadPurpose, _ slot: SessionIndex,
        _ turn: inout Turn
    ) -> ReadID {
        let id = turn.newRead(for: purpose)
        sessions[slot].reads.readStarted()
        counters.pages += 1
        turn.emit(
            .read(
                id,
                TopicRead(
                    topic: name, generation: generation, mode: mode, messageLimit: settings.pageMessages,
                    byteLimit: settings.pageBytes)))
        return id
    }

    /// Joins the live stream if the reader has received everything that this loop has delivered. Messages that are
    /// still missing are taken from the topic's recent messages, if these go back far enough.
    private mutating func joinIfLevel(
        _ reading: Following.Reading, _ slot: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn
    ) -> Bool {
        guard let state = topics[ifKnown: topic] else { return false }
        if reading.after >= state.lastSequence || state.isCovered(by: reading.cursor) {
            goLive(slot, topic, seen: reading.cursor, after: reading.after, &turn)
            return true
        }
        guard let recent = state.recent.after(reading.after) else { return false }
        if tracing.isWatching { trace(recent, fromLogTo: slot, topic, &turn) }
        for item in recent { give(item, slot, topic, jump: liveJump(topic), &turn) }
        guard let cursor = reader(slot, topic)?.cursor else { return false }
        goLive(slot, topic, seen: cursor, after: topics.deliveredThrough, &turn)
        return true
    }

    private mutating func take(
        _ result: Result<TopicPage, Refusal>, _ slot: SessionIndex, _ topic: TopicIndex, _ turn: inout Turn
    ) {
        edit(slot, topic) { $0.read = nil }
        switch result {
        case .failure(let refusal): dropFollowing(slot, topic, telling: refusal, &turn)
        case .success(let page):
            // The connection has no room for the page. It is read again when there is room.
            guard !sessions[slot].isCongested else { return }
            if tracing.isWatching {
                trace(page.messages, page.gaps, fromLogTo: slot, topic, &turn)
            }
            give(page, slot, topic, &turn)
            settle(slot, topic, &turn)
        }
    }

    /// Changes the log position of a session that reads the topic from the log.
    mutating func edit(_ slot: SessionIndex, _ topic: TopicIndex, _ change: (inout Following.Reading) -> Void) {
        sessions[slot].followings[topic]?.edit(change)
    }
}
