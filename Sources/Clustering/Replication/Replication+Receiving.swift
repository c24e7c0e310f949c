import Model

extension Replication {
    /// Processes a frame from a peer's process.
    package mutating func applyFrame(_ bytes: [UInt8], from peer: NodeID, boot: Boot, in turn: inout ReplicationTurn) {
        guard !departed.contains(peer) else { return }
        // A peer resends its frames while this node is slow. Decoding the copies would make this node slower still.
        var next: UInt64?
        if let known = self.index(of: peer, boot) { next = lanes[known].inbound.received + 1 }
        let frame: LaneFrame
        do {
            frame = try LaneFrame.decode(bytes, versions: settings.versions, expecting: next)
        } catch {
            counters.framesMalformed += 1
            turn.effects.append(.malformed(error, from: peer))
            return
        }
        opened(peer, boot: boot, version: frame.version, in: &turn)
        guard let index = index(of: peer), lanes[index].boot == boot else { return }
        counters.framesReceived += 1
        lanes[index].heard(frame, at: turn.now)
        let delay = frame.hasOnlyDiskMessages ? (bytes.count, turn.now + settings.acknowledgementDelay) : nil
        if frame.sequence == 0 {
            let items = RecentDeletions.applicableItems(frame.items, ledger: turn.ledger)
            applyItems(items, on: index, in: &turn)
        } else if lanes[index].inbound.accept(frame.sequence, delay: delay) {
            let (sequence, early) = applyItems(frame.items, on: index, in: &turn)
            lanes[index].inbound.awaitSync(of: sequence, early: early)
            lanes[index].synced(through: syncedRecords.through, syncedRecords.vector)
        } else {
            counters.framesOutOfOrder += 1
        }
        advanceRepairs(in: &turn)
        confirmAnnouncements(in: &turn)
        flush(in: &turn)
    }

    /// Notes that the bus has spent `time` receiving frames from a peer, and tells the peer.
    ///
    /// On a slow network, one frame can take longer than ``ReplicationSettings/cycleInterval``. Without these reports,
    /// both nodes would replace the connection each time before the frame is complete.
    package mutating func transferred(from peer: NodeID, for time: Duration, in turn: inout ReplicationTurn) {
        guard !departed.contains(peer), let index = index(of: peer) else { return }
        lanes[index].transferred(for: time, at: turn.now)
        if lanes[index].version >= WireVersions.lossProbes { sendUnsequenced([.receiving], on: index, in: &turn) }
    }

    /// Processes the items of a frame in order.
    ///
    /// - Returns: two values that say what this node must sync before it can acknowledge the frame as durable.
    ///   - `sequence`: the log's last local sequence number after the frame's records were added; 0 if the frame has no
    ///     records.
    ///   - `early`: for each slot (a group of topics), the position of the last record that arrived too early. A record
    ///     is too early if records before it are missing. This node refuses such a record, and the peer must resend it.
    @discardableResult
    private mutating func applyItems(
        _ items: [LaneItem], on index: LaneIndex, in turn: inout ReplicationTurn
    ) -> (sequence: UInt64, early: [Slot: UInt64]) {
        var records: [Record] = []
        var sequence: UInt64 = 0
        var early: [Slot: UInt64] = [:]
        let isSyncDeferred = if case .deferSync? = items.last { true } else { false }
        func admit(_ replication: inout Replication) {
            guard !records.isEmpty else { return }
            replication.counters.recordsReceived += UInt64(records.count)
            let taken: [Bool]
            (taken, sequence) = turn.ledger.admit(records, isSyncDeferred: isSyncDeferred)
            for (slot, position) in replication.note(records, taken, on: index, in: &turn) {
                early[slot] = max(early[slot] ?? 0, position)
            }
            records.removeAll()
        }
        if !items.isEmpty { records.reserveCapacity(items.count) }
        for item in items {
            if case .record(let record) = item {
                records.append(record)
                continue
            }
            admit(&self)
            applyItem(item, on: index, in: &turn)
        }
        admit(&self)
        return (sequence, early)
    }

    /// Follows up on records from a peer, after this node has accepted or refused each of them.
    ///
    /// - If this node had requested an accepted record, the method notes that the request is making progress.
    /// - If a refused record is needed to repair this node's log, the method keeps it.
    /// - A record is *early* if it was refused because earlier records are missing. If the peer is the original writer
    ///   of an early record, the method asks the peer to resend everything that this node has not synced yet.
    ///
    /// - Returns: for each slot (a group of topics), the highest position among the early records. Only records that
    ///   the peer wrote since its last start count.
    private mutating func note(
        _ records: [Record], _ taken: [Bool], on index: LaneIndex, in turn: inout ReplicationTurn
    ) -> [Slot: UInt64] {
        var early: [Slot: UInt64] = [:]
        var held: VersionVector?
        // A record of a disk topic normally needs no more work once it is accepted, so the loop skips it. The exception
        // is during a pull (a request to a peer for missing records): the loop must then note the pull's progress.
        let isPulling = !pulls.isEmpty
        for number in records.indices where !taken[number] || isPulling || records[number].position == 0 {
            let (record, isTaken) = (records[number], taken[number])
            let memoryPartition = record.memoryPartition
            if isTaken {
                pulls.progressed(record.origin, at: turn.now)
                if let memoryPartition { gaps.progressed(memoryPartition, at: turn.now) }
                continue
            }
            if let memoryPartition, let offset = record.message?.offset {
                noteGap(memoryPartition, through: offset, record, on: index, in: &turn)
            }
            guard record.position > 0 else { continue }
            if repairs.keepIfMissing(record, from: lanes[index].peer, at: turn.now) { counters.recordsRecovered += 1 }
            guard record.origin.node == lanes[index].peer else { continue }
            if held == nil { held = turn.ledger.vector }
            guard record.position > held![record.origin, record.slot] else { continue }
            counters.recordsEarly += 1
            if record.origin.epoch == lanes[index].epoch {
                early[record.slot] = max(early[record.slot] ?? 0, record.position)
            }
            lanes[index].append(start: syncedRecords.vector, epoch: own.epoch)
        }
        return early
    }

    private mutating func skip(_ run: AbsentRange, on index: LaneIndex, in turn: inout ReplicationTurn) {
        let held = turn.ledger.vector[run.origin, run.slot]
        guard turn.ledger.skip(run), run.to > held else { return }
        pulls.progressed(run.origin, at: turn.now)
        if syncedRecords.skip(run, after: turn.ledger.admit([]).sequence) {
            lanes[index].synced(through: syncedRecords.through, syncedRecords.vector)
        }
    }

    private mutating func applyItem(_ item: LaneItem, on index: LaneIndex, in turn: inout ReplicationTurn) {
        let peer = lanes[index].peer
        switch item {
        case .record: preconditionFailure("records are admitted in batches")
        case .start(let vector, let epoch):
            lanes[index].epoch = epoch
            peersVersion += 1
            lanes[index].known = vector
            lanes[index].registryTarget.reported(vector, at: turn.now)
            lanes[index].replayTarget.reported(vector, at: turn.now)
            lanes[index].startPush(from: vector, of: own, tail: tail)
            sendClock(on: index, in: &turn)
            pullRecords(in: &turn)
        case .absent(let run): skip(run, on: index, in: &turn)
        case .vector(let vector):
            if lanes[index].knownAfterInterest < interestAfterStall { lanes[index].registryTarget.reopen() }
            lanes[index].knownAfterInterest = lanes[index].told.confirmedInterest
            lanes[index].known = vector
            lanes[index].registryTarget.reported(vector, at: turn.now)
            lanes[index].replayTarget.reported(vector, at: turn.now)
            pullRecords(in: &turn)
        case .pull(let origin, let after):
            lanes[index].reads.pull(origin, after: after, limit: settings.maximumWaitingPulls)
        case .pulled(let origin):
            lanes[index].registryTarget.pulled(origin, held: turn.ledger.vector)
            lanes[index].replayTarget.pulled(origin, held: turn.ledger.vector)
            let hasEnded = pulls.finished(
                origin, by: peer, pause: settings.vectorInterval, timeout: settings.pullTimeout, at: turn.now)
            if hasEnded { pullRecords(in: &turn) }
        case .pulse(let digest, let interest, let presence):
            lanes[index].compareAnnouncements(
                interest: interest, presence: presence, interval: settings.vectorInterval, at: turn.now)
            if !lanes[index].digests.compare(digest, with: self.digest(at: turn.now), at: turn.now) {
                lanes[index].told.announceVector(interval: settings.vectorInterval, at: turn.now)
            }
        case .interest(let base, let version, let added, let removed):
            lanes[index].queueInterest(base: base, version: version, added: added, removed: removed)
            advanceInterest(on: index, in: &turn)
        case .interestConfirmed(let version, let highWatermarks):
            applyHighWatermarks(highWatermarks, on: index, in: &turn)
            lanes[index].told.confirmed(interest: version)
            interests.confirmed(version, by: peer)
        case .subscribers(let counts): subscribers.merge(counts, from: peer)
        case .highWatermarks(let marks):
            for mark in marks { noteGap(mark.memoryPartition, through: mark.offset, nil, on: index, in: &turn) }
        case .fetch(let memoryPartition, let after):
            guard memoryPartition.partition.origin == own else { return }
            lanes[index].reads.fetch(memoryPartition, after: after)
        case .lost(let memoryPartition, let offsets): gaps.lost(memoryPartition, offsets, of: peer, in: &turn)
        case .fetched(let memoryPartition):
            if gaps.fetched(memoryPartition, from: peer, in: &turn) { fetchNext(from: peer, in: &turn) }
        // Ignore presence updates from a peer that was declared dead. This node has already removed that peer's
        // clients. If it added them again now, they would stay forever.
        case .presence(let base, let changes):
            guard living.contains(peer) else { return }
            let shifts = presence.merge(changes, base: base, from: peer, topics: turn.ledger.topicEntry)
            report(shifts, in: &turn)
        case .presenceSet(let version, let isFirst, let isLast, let entries):
            guard living.contains(peer) else { return }
            let shifts = presence.merge(
                entries, version: version, isFirst: isFirst, isLast: isLast, from: peer, topics: turn.ledger.topicEntry)
            report(shifts, in: &turn)
        case .peerMessage(let loop, let bytes): turn.effects.append(.peerMessage(loop: loop, bytes, from: peer))
        case .repair(let run): lanes[index].reads.repair(run)
        case .repaired(let run): repairs.answered(run, by: peer)
        case .clock(let time): turn.ledger.learn(time, of: peer)
        case .shortOfMemory(let severity): memoryReports.received(severity, from: peer, in: &turn)
        case .probe(let probe): sendUnsequenced([.probeEcho(probe)], on: index, in: &turn)
        case .probeEcho(let probe):
            let frames = lanes[index].window.framesLost(accordingTo: probe, at: turn.now)
            sendCopies(of: frames, on: index, in: &turn)
        case .receiving: lanes[index].peerIsReceiving(at: turn.now)
        case .deferSync: break  // `applyItems` has already applied this flag to the frame's records.
        }
    }

    /// Sends this node's current time to the peer. The peer must receive the time before it receives any record that
    /// this node has timestamped.
    private mutating func sendClock(on index: LaneIndex, in turn: inout ReplicationTurn) {
        guard lanes[index].version >= WireVersions.clocks,
            lanes[index].acceptsItems(settings)
        else { return }
        _ = lanes[index].told.markClockSentIfDue(at: turn.now)
        lanes[index].append(.clock(turn.ledger.wall))
    }

    // MARK: Memory topics

    /// Asks a peer for the messages of `memoryPartition` that have not arrived here. `offset` is the last offset that
    /// is known to exist.
    private mutating func noteGap(
        _ memoryPartition: MemoryPartition, through offset: UInt64, _ record: Record?, on index: LaneIndex,
        in turn: inout ReplicationTurn
    ) {
        guard gaps.note(memoryPartition, through: offset, record, of: lanes[index].run, in: &turn) else { return }
        fetchNext(from: lanes[index].peer, in: &turn)
    }

    /// When a peer confirms this node's subscription filters, it also sends the latest offset in each topic. This
    /// method processes those offsets.
    ///
    /// If an offset shows that this node is missing messages, there are two cases:
    ///
    /// - The peer was already forwarding the topic. The messages were lost, so this node requests them.
    /// - The peer has just started to forward the topic. The messages are older than this node's subscription, and are
    ///   not needed.
    private mutating func applyHighWatermarks(
        _ marks: [HighWatermark], on index: LaneIndex, in turn: inout ReplicationTurn
    ) {
        var fresh: [HighWatermark] = []
        for mark in marks {
            if interests.hasForwarded(mark.topic, by: lanes[index].peer) {
                noteGap(mark.memoryPartition, through: mark.offset, nil, on: index, in: &turn)
            } else {
                fresh.append(mark)
            }
        }
        turn.ledger.raise(fresh)
    }

    /// Asks a peer to resend messages that it published to a memory topic, but that this node has missed. Each call
    /// asks for only one partition: the next one that has a gap.
    mutating func fetchNext(from peer: NodeID, in turn: inout ReplicationTurn) {
        guard let index = index(of: peer), lanes[index].isReachable,
            lanes[index].acceptsItems(settings),
            let fetch = gaps.nextFetch(from: peer, in: &turn)
        else { return }
        counters.fetches += 1
        lanes[index].append(.fetch(fetch.memoryPartition, after: fetch.after))
    }

    /// Works on the queued changes of a peer's interest (its subscribed filters).
    mutating func advanceInterest(on index: LaneIndex, in turn: inout ReplicationTurn) {
        let topics = publishedTopics
        lanes[index].advanceInterest(topics: topics, settings: settings, in: &turn)
    }
}

extension Record {
    /// The partition that the record belongs to; nil if the record is not from a memory topic.
    fileprivate var memoryPartition: MemoryPartition? {
        guard position == 0, let message else { return nil }
        return MemoryPartition(topic: message.topic, partition: partition(of: message))
    }
}
