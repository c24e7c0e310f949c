import Model

extension Replication {
    /// Sends the queued data to each peer, and then any acknowledgements that this node still owes. Finally, checks
    /// which records now count as replicated.
    mutating func flush(in turn: inout ReplicationTurn) {
        for index in lanes.indices {
            if !lanes[index].corrections.isEmpty {
                let records = syncedRecords
                lanes[index].advanceCorrections(records, ledger: turn.ledger)
            }
            let wasOutdated = lanes[index].push.isOutdated
            sendFrames(index, in: &turn)
            lanes[index].updateBacklog(in: tail, at: turn.now)
            if lanes[index].push.isOutdated, !wasOutdated {
                turn.effects.append(.outdated(lanes[index].peer, version: lanes[index].version))
            }
        }
        for index in lanes.indices {
            lanes[index].inbound.advance(to: turn.now)
            if lanes[index].inbound.owesAcknowledgement { sendUnsequenced([], on: index, in: &turn) }
        }
        updateNetworkRoom(at: turn.now)
        countReplicas(in: &turn)
    }

    /// Performs the periodic tasks of a lane (the connection to one peer).
    ///
    /// - Parameter digest: a hash that summarizes which records this node has on disk. It covers only records whose
    ///   writing process has exited or is unreachable. The peer compares it with its own hash to detect missing
    ///   records.
    mutating func advance(_ index: LaneIndex, digest: UInt64, in turn: inout ReplicationTurn) {
        let isPulseDue = lanes[index].markPulseSentIfDue(after: settings.pulseInterval, at: turn.now)
        let isIdle = lanes[index].isIdle(for: settings.stallInterval, at: turn.now) && lanes[index].room(settings) > 0
        lanes[index].window.shrinkIfLate(at: turn.now)
        resend(index, in: &turn)
        if lanes[index].needsConnection(after: settings.cycleInterval, at: turn.now) { reconnect(index, in: &turn) }
        if lanes[index].epoch != nil { lanes[index].told.announceSubscribers(subscribers.version) }
        sendHighWatermarks(on: index, ledger: turn.ledger)
        let isClockDue =
            lanes[index].version >= WireVersions.clocks
            && lanes[index].told.markClockSentIfDue(after: settings.clockInterval, at: turn.now)
        if isClockDue { sendUnsequenced([.clock(turn.ledger.wall)], on: index, in: &turn) }
        if turn.ledger.isShortOfMemory, lanes[index].version >= WireVersions.memoryShortages {
            let severity = lanes[index].version >= WireVersions.shortageSeverities ? turn.ledger.shortageSeverity : .low
            sendUnsequenced([.shortOfMemory(severity)], on: index, in: &turn)
        }
        let pulse = LaneItem.pulse(
            digest: digest, interest: lanes[index].interest.version, presence: presence.version(of: lanes[index].peer))
        if isIdle {
            // The connection is idle, so check that frames still reach the peer. Send the heartbeat in a numbered
            // frame, because the peer acknowledges only numbered frames.
            lanes[index].append(pulse)
        } else if isPulseDue {
            sendUnsequenced([pulse], on: index, in: &turn)
        }
        if isPulseDue, !lanes[index].isWritable { sendDeletions(on: index, in: &turn) }
    }

    /// Helps a peer whose disk may be full to free some space. See ``RecentDeletions``.
    private mutating func sendDeletions(on index: LaneIndex, in turn: inout ReplicationTurn) {
        guard lanes[index].isReachable, lanes[index].version >= WireVersions.earlyDeletions else { return }
        let peerSynced = lanes[index].window.ownDurable
        let copies = recentDeletions.nextCopies(
            after: &lanes[index].deletionCursor, peerSynced: peerSynced, synced: syncedRecords.through,
            ledger: turn.ledger)
        for items in copies { sendUnsequenced(items, on: index, in: &turn) }
    }

    /// Replaces a connection that has been silent for too long. The old connection would recover slowly because of
    /// TCP's retransmission backoff: after a network partition of one minute, it could stay idle for another minute.
    mutating func reconnect(_ index: LaneIndex, in turn: inout ReplicationTurn) {
        lanes[index].reconnected(at: turn.now)
        turn.effects.append(.reconnect(lanes[index].peer))
    }

    /// Sends frames to a peer while its window has room.
    private mutating func sendFrames(_ index: LaneIndex, in turn: inout ReplicationTurn) {
        let isStalled = lanes[index].window.isStalled(
            frames: settings.maximumStalledFrames, for: settings.stallInterval, at: turn.now)
        guard lanes[index].isReachable, !isStalled else { return }
        // A read starts only while the window has room, and the frames below may leave none.
        read(for: index, in: &turn)
        while lanes[index].room(settings) > 0 {
            addAnnouncements(to: index)
            var body = FrameBody(version: lanes[index].version, frameLimit: settings.frameLimit)
            lanes[index].fill(&body, from: tail, encoded: &encodedRecords, at: turn.now)
            for size in body.refused { turn.effects.append(.oversized(lanes[index].peer, bytes: size)) }
            guard !body.isEmpty else { break }
            let frame = lanes[index].enqueue(body, at: turn.now)
            counters.framesSent += 1
            send(frame.sequence, frame.body, on: index, in: &turn)
        }
        read(for: index, in: &turn)
    }

    /// Queues this node's pending announcements, such as presence changes, for a peer. If the queue is full, presence
    /// changes are left for later.
    private mutating func addAnnouncements(to index: LaneIndex) {
        lanes[index].queuePresence(presence, settings)
        guard lanes[index].told.isPending else { return }
        let items = lanes[index].told.drainItems(
            for: lanes[index].peer, vector: syncedRecords.vector, subscribers: subscribers.local)
        lanes[index].append(items)
        // Until the previous change of the filters is sent, later changes stay in `told`, which merges them.
        guard lanes[index].ownInterest.isEmpty, let change = lanes[index].told.drainInterest(interests) else { return }
        lanes[index].ownInterest.start(change)
    }

    /// Resends the unacknowledged frames if the peer has acknowledged nothing for `resendInterval`. If the peer has
    /// also stopped sending, resends only the oldest frame.
    ///
    /// On a slow network, needless copies would delay new frames until those are resent too. So if many bytes are in
    /// flight, this sends a ``LossProbe`` instead.
    private mutating func resend(_ index: LaneIndex, in turn: inout ReplicationTurn) {
        if lanes[index].version >= WireVersions.lossProbes, lanes[index].window.isCostlyToResend {
            guard let probe = lanes[index].window.nextProbe(after: settings.resendInterval, at: turn.now) else {
                return
            }
            return sendUnsequenced([.probe(probe)], on: index, in: &turn)
        }
        let isSilent = turn.now - lanes[index].lastHeard >= settings.stallInterval
        let frames = lanes[index].window.framesToResend(
            after: settings.resendInterval, isPeerSilent: isSilent, at: turn.now)
        sendCopies(of: frames, on: index, in: &turn)
    }

    mutating func sendCopies(
        of frames: [(sequence: UInt64, body: [UInt8])], on index: LaneIndex, in turn: inout ReplicationTurn
    ) {
        for frame in frames {
            counters.framesResent += 1
            send(frame.sequence, frame.body, on: index, in: &turn)
        }
    }

    /// Sends items and the current acknowledgements in an unnumbered frame, which is not resent if it is lost.
    ///
    /// The receiver may need the items together. So if they exceed the size limit of a frame, none of them is sent.
    mutating func sendUnsequenced(_ items: [LaneItem], on index: LaneIndex, in turn: inout ReplicationTurn) {
        var body = ByteWriter(reservingCapacity: items.isEmpty ? 0 : 512)
        for item in items { item.encode(into: &body, version: lanes[index].version) }
        guard body.bytes.count <= settings.frameLimit - LaneFrame.maximumHeaderBytes else { return }
        send(0, body.bytes, on: index, in: &turn)
    }

    private mutating func send(_ sequence: UInt64, _ body: [UInt8], on index: LaneIndex, in turn: inout ReplicationTurn)
    {
        let frame = lanes[index].frame(sequence, body, credit: credit(on: index, ledger: turn.ledger))
        precondition(frame.count <= settings.frameLimit, "the frame exceeds the size limit of the bus")
        turn.effects.append(.send(lanes[index].peer, frame))
    }

    /// Returns how many bytes a peer may send to this node. There are two special results:
    ///
    /// - 0: this node's disk accepts no records, or too many records are waiting to be synced.
    /// - ``LaneFrame/pauseCredit``: the disk keeps up, but too many records are waiting to be delivered.
    private func credit(on index: LaneIndex, ledger: any ReplicaLedger) -> UInt64 {
        guard isAccepting, lanes[index].inbound.unsyncedCount < settings.maximumUnsyncedFrames else { return 0 }
        let isShort = ledger.isShortOfMemory
        let limit = isShort ? settings.unsyncedBytesInShortage : settings.unsyncedBytes
        let window = isShort ? settings.windowBytesInShortage : settings.windowBytes
        let bytes = min(window, limit - syncedRecords.unsyncedBytes)
        guard bytes > 0 else { return 0 }
        guard ledger.hasRoom else { return LaneFrame.pauseCredit }
        // `pauseCredit` is a reserved value that tells the peer to pause. A real byte count must be larger than that.
        return max(UInt64(bytes), LaneFrame.pauseCredit + 1)
    }

    private mutating func sendHighWatermarks(on index: LaneIndex, ledger: any ReplicaLedger) {
        guard lanes[index].isReachable, lanes[index].interest.version > 0, lanes[index].acceptsItems(settings) else {
            return
        }
        let topics = publishedTopics
        let marks = lanes[index].drainHighWatermarks(topics: topics, ledger: ledger)
        for start in stride(from: 0, to: marks.count, by: LaneItem.maximumHighWatermarks) {
            let end = min(marks.count, start + LaneItem.maximumHighWatermarks)
            lanes[index].append(.highWatermarks(Array(marks[start..<end])))
        }
    }

    // MARK: Peer messages

    /// Sends a message from an event loop of this node to an event loop of a peer.
    ///
    /// Messages arrive in order and exactly once, as long as both processes are running and consider each other alive.
    /// Messages with ``Envelope/isHandover`` keep their order only among themselves, and so do those of each
    /// ``Envelope/user``. A message is dropped if it is still unsent at its ``Envelope/deadline``.
    ///
    /// If the message cannot be queued, a `peerMessageReturned` effect returns it to the sending loop. If the message
    /// is queued and the peer then stops responding, the message's ``ReturnPolicy`` decides whether it is returned or
    /// kept. A kept message is dropped if it is still unsent when the peer is declared dead, unless it has
    /// ``Envelope/outlastsOutage``. None of this applies to a message with ``Envelope/skipsQueue``, or to one with
    /// ``Envelope/isHandover`` while the peer cannot write.
    package mutating func route(_ envelope: Envelope, in turn: inout ReplicationTurn) {
        let fitsFrame: Bool =
            envelope.bytes.count <= FrameBody.itemLimit(frameLimit: settings.frameLimit) - Self.envelopeOverhead
        if envelope.skipsQueue || (envelope.isHandover && fitsFrame && isBlockedByDisk(envelope)) {
            guard let index = index(of: envelope.node), lanes[index].version >= envelope.needs else { return }
            return sendUnsequenced([.peerMessage(loop: envelope.loop, envelope.bytes)], on: index, in: &turn)
        }
        if let series = envelope.series, brokenSeries.contains(series) { return }
        let limit = queueLimit(for: envelope)
        guard let index = index(of: envelope.node), lanes[index].isReachable || envelope.outlastsOutage,
            lanes[index].version >= envelope.needs,
            !lanes[index].isSilent || envelope.returnPolicy == .never, fitsFrame,
            lanes[index].peerMessages.append(envelope, limit: limit)
        else {
            if let series = envelope.series { brokenSeries.insert(series) }
            // Otherwise a node that never returns would make all revocations fail.
            if envelope.outlastsOutage, isGone(envelope.node) { return }
            return turn.effects.append(.peerMessageReturned(envelope))
        }
        flush(in: &turn)
    }

    /// Sends the queued handover messages of a peer that has become unwritable. Otherwise later ones would overtake
    /// them, and they would take consumers away from their new holders when the peer recovers.
    mutating func rerouteHandovers(of index: LaneIndex, in turn: inout ReplicationTurn) {
        for envelope in lanes[index].peerMessages.remove(where: { $0.isHandover }) { route(envelope, in: &turn) }
    }

    /// Whether the receiver responds and could read the message, but grants no credit because it cannot write.
    private func isBlockedByDisk(_ envelope: Envelope) -> Bool {
        guard let index = index(of: envelope.node), !lanes[index].isWritable else { return false }
        return lanes[index].isReachable && !lanes[index].isSilent
            && lanes[index].version >= max(envelope.needs, WireVersions.barriers)
    }

    private func queueLimit(for envelope: Envelope) -> Int {
        if envelope.outlastsOutage, let lane = index(of: envelope.node),
            !lanes[lane].isReachable || lanes[lane].isGivenUp
        {
            return settings.outagePeerMessageBytes
        }
        if envelope.mayUseReserve { return settings.peerMessageBytes + settings.reservedPeerMessageBytes }
        return settings.peerMessageBytes + (envelope.isHandover ? settings.reservedPeerMessageBytes / 2 : 0)
    }

    /// Whether a peer is dead or removed, and nothing waits for it any more.
    private func isGone(_ peer: NodeID) -> Bool {
        guard !living.contains(peer) else { return false }
        guard let lane = index(of: peer) else { return true }
        return lanes[lane].isGivenUp
    }

    /// The maximum overhead of wrapping a peer message in an item, in bytes.
    private static let envelopeOverhead = 21

    /// Returns unconfirmed peer messages to the event loops that sent them, if the ``ReturnPolicy`` of the message
    /// allows it.
    mutating func returnUndeliverable(of index: LaneIndex, in turn: inout ReplicationTurn) {
        for envelope in lanes[index].returnUndeliverable() { turn.effects.append(.peerMessageReturned(envelope)) }
    }

    // MARK: Reads for peers

    /// Starts reading the next records to send to a peer, from the log and from ring buffers. Does nothing while
    /// records that were read earlier are still waiting to be sent.
    private mutating func read(for index: LaneIndex, in turn: inout ReplicationTurn) {
        guard !lanes[index].push.hasPrepared, lanes[index].room(settings) > 0 else { return }
        let (peer, boot, limit) = (lanes[index].peer, lanes[index].boot, settings.readBytes)
        if let read = lanes[index].push.nextRead(of: own, byteLimit: limit, at: turn.now) {
            turn.effects.append(.read(.push(peer, boot: boot), read))
        }
        if let read = lanes[index].reads.nextFetch(byteLimit: limit) {
            turn.effects.append(.readRing(peer, boot: boot, read))
        }
        if let read = lanes[index].reads.nextPull(byteLimit: limit) {
            turn.effects.append(.read(.pull(peer, boot: boot, read.origin), read))
        }
        if let read = lanes[index].reads.nextRepair(byteLimit: limit) {
            turn.effects.append(.read(.repair(peer, boot: boot), read))
        }
    }

    /// Queues a memory topic's messages for sending to `peer`. Call this when the messages have been read from the
    /// topic's ring buffer.
    package mutating func ring(_ chunk: RingChunk, for peer: NodeID, boot: Boot, in turn: inout ReplicationTurn) {
        guard let index = index(of: peer, boot), let items = lanes[index].reads.makeItems(chunk) else { return }
        lanes[index].push.append(items)
        flush(in: &turn)
    }

    /// Processes a part of the log that was read for a peer.
    package mutating func chunk(_ chunk: JournalChunk, for purpose: PeerReadPurpose, in turn: inout ReplicationTurn) {
        switch purpose {
        case .push(let peer, let boot):
            guard let index = index(of: peer, boot),
                lanes[index].push.prepare(
                    chunk, registry: { turn.ledger.registry }, tail: tail, pause: settings.damagedReadRetryDelay,
                    at: turn.now)
            else { break }
            if chunk.needsSnapshot { counters.snapshotsSent += 1 }
        case .pull(let peer, let boot, let origin):
            guard let index = index(of: peer, boot), let items = lanes[index].reads.makeItems(chunk, of: origin) else {
                return
            }
            if chunk.needsSnapshot {
                counters.snapshotsSent += 1
                lanes[index].push.append(snapshotOf: turn.ledger.registry)
            }
            lanes[index].push.append(items)
        case .repair(let peer, let boot):
            guard let index = index(of: peer, boot), let items = lanes[index].reads.makeRepairItems(chunk) else {
                return
            }
            lanes[index].push.append(items)
        }
        flush(in: &turn)
    }

    /// Notes that a read has failed. The read is retried later.
    package mutating func unreadable(_ purpose: PeerReadPurpose) {
        switch purpose {
        case .push(let peer, let boot):
            if let index = index(of: peer, boot) { lanes[index].push.readFailed() }
        case .pull(let peer, let boot, let origin):
            if let index = index(of: peer, boot) { lanes[index].reads.pullFailed(origin) }
        case .repair(let peer, let boot):
            if let index = index(of: peer, boot) { lanes[index].reads.repairFailed() }
        }
    }

    /// The lane to one process of a peer; nil if there is none.
    func index(of peer: NodeID, _ boot: Boot) -> LaneIndex? {
        index(of: peer).flatMap { lanes[$0].boot == boot ? $0 : nil }
    }
}
