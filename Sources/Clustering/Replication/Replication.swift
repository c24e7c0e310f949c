import Model

/// Replicates records between nodes. Normally, each node pushes the records that it wrote to every peer. If a node is
/// missing records and their author does not send them, the node asks another peer for them. This is called a *pull*.
///
/// This is a state machine without I/O. The caller reports what was sequenced, synced and received, and performs the
/// returned effects.
package struct Replication {
    let settings: ReplicationSettings
    let own: Origin
    var lanes = Lanes()
    var syncedRecords: SyncedRecords
    /// The newest records that this node has written.
    private(set) var tail: RecordTail
    private(set) var recentDeletions = RecentDeletions()
    var encodedRecords = EncodedRecords()
    package private(set) var publishedTopics = PublishedTopics()
    /// Whether this node started as a cluster of one, and no peer has connected since. To save memory, such a node
    /// keeps only a short `tail`, and does not add its messages to `publishedTopics`.
    private var isStandalone: Bool
    var pulls = RecordPulls()
    var repairs = RepairRequests()
    var interests = InterestAnnouncements()
    var gaps: MemoryGaps
    var presence: PresenceAnnouncements
    var subscribers = SubscriberCounts()
    var memoryReports = MemoryReports()
    var brokenSeries = BrokenSeries()
    private var replicated: ReplicatedCount
    package private(set) var networkRoom = NetworkRoom()
    private var endedRuns = EndedRunAgreement()
    /// The peers that the membership protocol considers alive.
    private(set) var living: Set<NodeID> = []
    /// The nodes that were removed from the cluster. This node has no connections to them.
    private(set) var departed: Set<NodeID> = []
    private var watch = LaneWatch()
    private var lastAdvance = MonotonicTime.zero
    private var lastPresenceRemoval = MonotonicTime.zero
    private var lastSnapshotStep = MonotonicTime.zero
    private var lastListingStep = MonotonicTime.zero
    /// When gaps or repairs were last checked.
    var lastCheckStep = MonotonicTime.zero
    /// When the periodic tasks last ran after a long pause.
    private var lastResume = MonotonicTime.zero
    private var fence = StallFence()
    /// The version of this node's interest that was announced after the last stall; 0 if there was no stall.
    private(set) var interestAfterStall: UInt64 = 0
    /// Incremented when ``livingPeers`` may have changed.
    package internal(set) var peersVersion: UInt64 = 0
    /// Whether the disk accepts records. If not, peers get no flow control credit and must stop sending.
    package var isAccepting = true
    package internal(set) var counters = ReplicationCounters()

    /// - Parameters:
    ///   - vector: which records the log contains at startup. All of these records are already on disk.
    ///   - sequence: the last local sequence number in the log at startup.
    package init(settings: ReplicationSettings, own: Origin, vector: VersionVector, sequence: UInt64, members: Int) {
        self.settings = settings
        self.own = own
        syncedRecords = SyncedRecords(vector, through: sequence)
        isStandalone = max(members, settings.minimumMembers) <= 1
        let tailBytes = isStandalone ? settings.standaloneTailBytes : settings.tailBytes
        tail = RecordTail(limit: tailBytes, coveredFrom: sequence + 1, positions: vector.positions(of: own))
        gaps = MemoryGaps(settings)
        presence = PresenceAnnouncements(node: own.node)
        replicated = ReplicatedCount(
            replicas: settings.replicas, minimumMembers: settings.minimumMembers, members: members)
    }

    // MARK: Peers

    /// Tells replication that a session with a peer has opened. If this node had an earlier session with the same peer
    /// process, replication keeps its state from that session.
    ///
    /// - Parameter version: the version of the wire format that both nodes use.
    package mutating func opened(
        _ peer: NodeID, boot: Boot, version: UInt8 = LaneFrame.formatVersion, in turn: inout ReplicationTurn
    ) {
        guard !departed.contains(peer) else { return }
        if isStandalone {
            isStandalone = false
            tail.limit = settings.tailBytes
            publishedTopics = PublishedTopics(allIn: turn.ledger.registry)
            listTopics(in: &turn)
        }
        let index = lanes.indices.first { lanes[$0].peer >= peer } ?? lanes.endIndex
        let isMet = index < lanes.endIndex && lanes[index].peer == peer
        if isMet, lanes[index].boot == boot { return }
        var lane = Lane(peer: peer, boot: boot, version: version, at: turn.now)
        lane.append(start: syncedRecords.vector, epoch: own.epoch)
        if isMet {
            returnUndeliverable(of: index, in: &turn)
            report(presence.drop(peer), in: &turn)
            lanes[index].dropInterest(in: &turn)
        }
        peersVersion += 1
        if isMet { lanes[index] = lane } else { lanes.insert(lane, at: index) }
        subscribers.forget(peer)
        pulls.end(from: peer)
        gaps.restartFetch(from: peer)
        repairs.forget(peer)
        flush(in: &turn)
    }

    /// Lists the next memory topics of a node that started alone.
    private mutating func listTopics(in turn: inout ReplicationTurn) {
        lastListingStep = turn.now
        publishedTopics.listNext(settings.interestScanTopics, ledger: turn.ledger)
    }

    /// Closes the connections to nodes that were removed from the cluster. Records that this node expected from those
    /// nodes are requested from other nodes.
    package mutating func depart(_ nodes: Set<NodeID>, in turn: inout ReplicationTurn) {
        guard !nodes.isSubset(of: departed) else { return }
        // First treat these nodes as dead, so that everything that depends on their connections is cleaned up.
        for node in nodes.sorted() { reachable(node, false, in: &turn) }
        departed.formUnion(nodes)
        peersVersion += 1
        lanes.remove(departed)
        for node in nodes {
            subscribers.forget(node)
            pulls.end(from: node)
            interests.forget(node)
            gaps.restartFetch(from: node)
            repairs.forget(node)
        }
        confirmAnnouncements(in: &turn)
        flush(in: &turn)
    }

    /// Tells replication whether the membership protocol considers a peer alive.
    package mutating func reachable(_ peer: NodeID, _ isReachable: Bool, in turn: inout ReplicationTurn) {
        if isReachable { living.insert(peer) } else { living.remove(peer) }
        peersVersion += 1
        guard let index = index(of: peer) else { return }
        if !isReachable {
            // The event loops must get their undeliverable messages back before they learn that the peer's clients are
            // gone. Keep these two calls in this order.
            returnUndeliverable(of: index, in: &turn)
            report(presence.drop(peer), in: &turn)
        }
        if isReachable, lanes[index].silence(at: turn.now) >= settings.stallInterval {
            reconnect(index, in: &turn)
        }
        guard lanes[index].isReachable != isReachable else { return }
        lanes[index].isReachable = isReachable
        if !isReachable {
            lanes[index].dropInterest(in: &turn)
            subscribers.forget(peer)
            for series in lanes[index].peerMessages.dropForOutage() { brokenSeries.insert(series) }
            pulls.end(from: peer)
        }
        confirmAnnouncements(in: &turn)
    }

    /// Notes whether a peer has announced that it stops.
    mutating func setAway(_ isAway: Bool, for peer: NodeID) {
        if let index = index(of: peer) { lanes[index].isAway = isAway }
    }

    // MARK: Stalls

    /// Notes that a run of the control plane, which began at `start`, has sent its frames. Returns the time from which
    /// the node must refuse writes, unless this method is called again.
    package mutating func renewLease(from start: MonotonicTime, at now: MonotonicTime) -> MonotonicTime {
        let hasPeers = !lanes.isEmpty
        if fence.renew(from: start, at: now, hasPeers: hasPeers) {
            // Old vectors may still be on their way. A lane keeps its items in order, so a vector is newer than the
            // stall if it follows the confirmation of this change.
            let change = interests.incrementVersion()
            interestAfterStall = interests.version
            for index in lanes.indices { lanes[index].told.announce(change) }
        }
        return fence.closingTime
    }

    private mutating func updateFence(in turn: inout ReplicationTurn) {
        guard fence.isCatchingUp else { return }
        let held = turn.ledger.vector
        var needs: [StallFence.Need] = []
        for lane in lanes {
            let hasReported = lane.knownAfterInterest >= interestAfterStall
            let isAhead = !lane.registryTarget.isReached(by: held)
            if hasReported, !isAhead { continue }
            if lane.isSilent {
                needs.append(.contact)
            } else {
                let canReport = isAccepting && lane.isWritable && !lane.push.isOutdated
                needs.append((isAhead && isAccepting) || canReport ? .registry : .blockedReport)
            }
        }
        fence.update(needs: needs, at: turn.now)
    }

    /// Whether to ask a peer for its vector after a stall. A peer sends its vector when it gets a wrong digest.
    private func needsVector(on index: LaneIndex) -> Bool {
        fence.isCatchingUp && lanes[index].told.confirmedInterest >= interestAfterStall
            && lanes[index].knownAfterInterest < interestAfterStall
    }

    // MARK: Records

    /// Tells replication about records that have just received their local sequence numbers. The batch can contain this
    /// node's own records and records from peers.
    package mutating func sequenced(_ batch: [Sequenced], in turn: inout ReplicationTurn) {
        syncedRecords.append(batch, at: turn.now)
        let (end, presenceVersion) = (tail.end, presence.version)
        // Loop over the indices for speed. `for item in batch` would copy each element, which costs a reference count
        // update on its record.
        for index in batch.indices {
            if batch[index].changesTopic, let transition = batch[index].transition {
                publishedTopics.apply(transition)
                hideRemovedMessages(transition, ledger: turn.ledger)
            }
            if batch[index].record.slot == .system {
                let shifts = presence.registryChanged(by: batch[index], topics: turn.ledger.topicEntry)
                report(shifts, in: &turn)
            }
            guard batch[index].record.origin == own else {
                if batch[index].isSilent { checkTopic(of: batch[index], ledger: turn.ledger) }
                continue
            }
            tail.append(batch[index])
            if batch[index].changesTopic, !isStandalone { recentDeletions.note(batch[index]) }
            if !isStandalone { publishedTopics.published(batch[index].record) }
        }
        for index in lanes.indices { lanes[index].updateInterestAnswer(for: batch, ledger: turn.ledger) }
        if tail.end > end || presence.version > presenceVersion { flush(in: &turn) }
    }

    /// When a topic's retention changes, keeps its messages in the `tail` from peers that connect later. Only the log
    /// knows which of them the old retention has removed.
    private mutating func hideRemovedMessages(_ transition: TopicTransition, ledger: any ReplicaLedger) {
        guard let old = transition.before?.settings.retention, let new = transition.after?.settings.retention,
            old != new, old != .unlimited
        else { return }
        let slot = Slot(of: transition.name)
        tail.requireLog(for: slot, through: ledger.vector[own, slot])
    }

    /// Checks whether a peer's message was hidden because the peer has missed that its topic was replaced.
    private mutating func checkTopic(of item: Sequenced, ledger: any ReplicaLedger) {
        guard let message = item.record.message, let index = index(of: item.record.origin.node),
            lanes[index].run == item.record.origin
        else { return }
        lanes[index].corrections.check(message, sequence: item.sequence, ledger: ledger)
    }

    /// Reports that everything up to a local sequence number is synced.
    package mutating func synced(through sequence: UInt64, in turn: inout ReplicationTurn) {
        syncedRecords.synced(through: sequence, at: turn.now)
        for index in lanes.indices { lanes[index].synced(through: syncedRecords.through, syncedRecords.vector) }
        flush(in: &turn)
    }

    // MARK: Announcements

    /// Applies changes to the topic filters that the event loops subscribe to, and announces the changes to the peers.
    /// Once the peers have confirmed a change, the event loop that made the change receives `interestConfirmed`.
    package mutating func interested(_ changes: [InterestChange], in turn: inout ReplicationTurn) {
        if let change = interests.apply(changes) {
            for index in lanes.indices { lanes[index].told.announce(change) }
        }
        flush(in: &turn)
        confirmAnnouncements(in: &turn)
    }

    /// Sets this node's subscriber count for each topic.
    package mutating func counted(subscribers counts: [TopicName: UInt64]) { subscribers.set(counts) }

    /// Announces presence changes of this node's clients.
    package mutating func announced(_ changes: [PresenceChange], in turn: inout ReplicationTurn) {
        let version = presence.version
        let shifts = presence.announce(changes, topics: turn.ledger.topicEntry)
        guard presence.version > version else { return }
        report(shifts, in: &turn)
        flush(in: &turn)
    }

    /// Requests a confirmation for the presence changes announced so far. Once every reachable node has received them,
    /// the event loop `loop` gets `interestConfirmed`.
    package mutating func confirmAnnouncements(loop: Int, id: UInt64, in turn: inout ReplicationTurn) {
        presence.awaitConfirmation(loop: loop, id: id)
        flush(in: &turn)
        confirmPresence(in: &turn)
    }

    /// Checks which announced changes have been confirmed by all reachable members. For each such change, notifies the
    /// event loop that announced it.
    mutating func confirmAnnouncements(in turn: inout ReplicationTurn) {
        confirmPresence(in: &turn)
        guard interests.hasUnconfirmed, !isLaneOpening else { return }
        let present = lanes.filter { $0.isReachable && $0.epoch != nil }
        for change in interests.removeConfirmed(through: present.map(\.told.confirmedInterest).min() ?? .max) {
            turn.effects.append(.interestConfirmed(loop: change.loop, id: change.id))
        }
    }

    private mutating func confirmPresence(in turn: inout ReplicationTurn) {
        guard presence.hasUnconfirmed, !isLaneOpening else { return }
        let present = lanes.filter {
            $0.isReachable && $0.epoch != nil && $0.version >= WireVersions.presence
        }
        for waiting in presence.removeConfirmed(through: present.map(\.told.receivedPresence).min() ?? .max) {
            turn.effects.append(.interestConfirmed(loop: waiting.loop, id: waiting.id))
        }
    }

    /// Whether this node is still opening a replication connection to a live peer. Connections that are reported as
    /// down are ignored.
    ///
    /// Until its connection is open, a peer cannot learn of changes to this node's subscriptions and presence. So while
    /// this property is true, those changes stay unconfirmed.
    private var isLaneOpening: Bool {
        living.contains { peer in
            index(of: peer).flatMap { lanes[$0].epoch } == nil && !departed.contains(peer) && !watch.isDown(peer)
        }
    }

    func report(_ shifts: [PresenceShift], in turn: inout ReplicationTurn) {
        if !shifts.isEmpty { turn.effects.append(.presence(shifts)) }
    }

    // MARK: Time

    /// Does what is due: sends heartbeats, resends frames, opens connections, and asks peers for missing records.
    package mutating func advance(in turn: inout ReplicationTurn) {
        let isShortTaskDue = nextShortTask <= turn.now
        if nextListingStep <= turn.now { listTopics(in: &turn) }
        for index in lanes.indices where lanes[index].nextInterestScan <= turn.now {
            advanceInterest(on: index, in: &turn)
        }
        if nextPresenceRemoval <= turn.now {
            lastPresenceRemoval = turn.now
            report(presence.removeStale(), in: &turn)
        }
        if nextSnapshotStep <= turn.now {
            lastSnapshotStep = turn.now
            for index in lanes.indices { lanes[index].push.resumeSnapshot() }
        }
        // The caller may have woken up only for a short task, such as sending a delayed acknowledgement. If the
        // periodic tasks below are not due yet, skip them.
        if isShortTaskDue, turn.now < nextPeriodicTasks {
            if nextCheckStep <= turn.now {
                checkGaps(of: gaps.partlyCheckedNodes, in: &turn)
                if repairs.isChecking { checkRepairs(in: &turn) }
            }
            return flush(in: &turn)
        }
        if turn.now - lastAdvance >= settings.silenceLimit { lastResume = turn.now }
        lastAdvance = turn.now
        let roster = turn.ledger.roster
        replicated.update(from: roster)
        publishedTopics.sortNext(settings.interestScanTopics)
        noteSilentLanes(in: &turn)
        let released = presence.advance(topics: turn.ledger.topicEntry)
        report(released, in: &turn)
        let digest = digest(at: turn.now)
        updateEndedRuns(digest, roster, at: turn.now)
        // Peers compare their hashes (`digest`) to see whether they have the same records. The hash covers only records
        // that are synced to disk. If the disk is stalled, this node may have unsynced records, so a matching hash
        // would mislead the peer. In that case, invert the hash to force a mismatch.
        let isStalled = syncedRecords.isStalled(for: settings.stallInterval, at: turn.now)
        for index in lanes.indices {
            let forcesMismatch = isStalled || needsVector(on: index)
            advance(index, digest: forcesMismatch ? ~digest : digest, in: &turn)
        }
        memoryReports.expire(in: &turn)
        updateFence(in: &turn)
        watchLanes(in: &turn)
        confirmAnnouncements(in: &turn)
        pulls.expire(after: settings.pullTimeout, at: turn.now)
        pullRecords(in: &turn)
        checkGaps(of: gaps.nodes, in: &turn)
        checkRepairs(in: &turn)
        flush(in: &turn)
    }

    /// Checks the next gaps in the memory topics of these peers, and starts the next fetches.
    private mutating func checkGaps(of nodes: [NodeID], in turn: inout ReplicationTurn) {
        lastCheckStep = turn.now
        for node in nodes {
            let run = index(of: node).flatMap { lanes[$0].isReachable ? lanes[$0].run : nil }
            counters.fetchesGivenUp += UInt64(gaps.advance(node, run: run, in: &turn))
            fetchNext(from: node, in: &turn)
        }
    }

    /// Checks whether each peer is responding, and whether it can store records. If a peer has stopped responding,
    /// returns the undelivered messages for that peer to the event loops that sent them. The loops can then choose
    /// another node.
    private mutating func noteSilentLanes(in turn: inout ReplicationTurn) {
        for index in lanes.indices {
            if lanes[index].isWritable != isWritable(lanes[index].peer) {
                lanes[index].isWritable.toggle()
                peersVersion += 1
                if !lanes[index].isWritable { rerouteHandovers(of: index, in: &turn) }
            }
            let silence = lanes[index].silence(at: turn.now)
            // After a stall of this node, the peer's frames may still be queued, so its silence proves nothing yet.
            let hasListened = lanes[index].isGivenUp || turn.now - lastResume >= settings.silenceLimit
            let limit = lanes[index].isAway ? settings.silenceLimit : StallFence.peerWait
            if lanes[index].isGivenUp != (hasListened && silence >= limit) {
                lanes[index].isGivenUp.toggle()
                lanes[index].registryTarget.reopen()
                peersVersion += 1
            }
            let isSilent = silence >= settings.silenceLimit
            guard lanes[index].isSilent != isSilent else { continue }
            lanes[index].isSilent = isSilent
            peersVersion += 1
            if isSilent { returnUndeliverable(of: index, in: &turn) }
        }
    }

    private mutating func updateEndedRuns(_ digest: UInt64, _ roster: Roster, at now: MonotonicTime) {
        let peers = lanes.filter { $0.isReachable && !$0.isSilent && !replicated.removed.contains($0.peer) }
        let members = Set(roster.members.keys).subtracting([own.node])
        let hasNews = endedRuns.compare(
            digest,
            with: peers.map {
                EndedRunAgreement.Peer(
                    node: $0.peer, canAgree: $0.version >= WireVersions.completeRuns && $0.epoch != nil,
                    agreement: $0.digests.agreement)
            },
            members: members, isAlone: members.isEmpty && settings.minimumMembers > 1,
            interval: settings.agreementInterval, at: now)
        if hasNews, endedRuns.update(lastEndedRuns, through: syncedRecords.through) { peersVersion += 1 }
    }

    /// For each node, its most recent epoch that has ended. An epoch lasts from a node's start to its next stop. An
    /// epoch counts only if at least one of its records has been synced to the local disk.
    private var lastEndedRuns: [NodeID: Epoch] {
        var runs: [NodeID: [Epoch]] = [:]
        for origin in syncedRecords.vector.origins { runs[origin.node, default: []].append(origin.epoch) }
        var ended: [NodeID: Epoch] = [:]
        for (node, epochs) in runs {
            if replicated.removed.contains(node) {
                ended[node] = epochs.last
            } else {
                // Each start of a node begins a new epoch, so all epochs before the current one have ended. If we do
                // not know which epoch is current, use the newest one that we have seen.
                let present = node == own.node ? own.epoch : index(of: node).flatMap { lanes[$0].epoch } ?? epochs.last!
                ended[node] = epochs.last { $0 < present }
            }
        }
        return ended
    }

    /// Emits `laneDown` for a living member that has exchanged no frames with this node for a long time. Emits `laneUp`
    /// when the connection recovers.
    private mutating func watchLanes(in turn: inout ReplicationTurn) {
        watch.keep(living)
        for peer in living.sorted() where !departed.contains(peer) {
            let isUp = index(of: peer).map { lanes[$0].silence(at: turn.now) < settings.cycleInterval } ?? false
            switch watch.observe(peer, isUp: isUp, limit: settings.outageInterval, at: turn.now) {
            case .down: turn.effects.append(.laneDown(peer))
            case .up: turn.effects.append(.laneUp(peer))
            case nil: break
            }
        }
    }

    /// Counts how many nodes have this node's records on disk. Emits the effect `replicated` if more records have now
    /// reached enough nodes.
    mutating func countReplicas(in turn: inout ReplicationTurn) {
        guard replicated.through < syncedRecords.through else { return }
        let peers = lanes.indices.map { (node: lanes[$0].peer, through: lanes[$0].window.ownDurable) }
        if let through = replicated.count(own: syncedRecords.through, peers: peers) {
            turn.effects.append(.replicated(through: through))
        }
    }

    // MARK: Status

    /// Returns the time at which the caller must next call ``advance(in:)``. Calling other methods does not replace
    /// that call.
    package func nextDeadline(after now: MonotonicTime) -> MonotonicTime {
        if hasLanes { return min(nextPeriodicTasks, nextShortTask) }
        return min(nextPresenceRemoval, nextCheckStep, memoryReports.nextDeadline)
    }

    private var nextPeriodicTasks: MonotonicTime { lastAdvance + settings.tickInterval }

    /// When the next short task is due. A short task sends a delayed acknowledgement, continues the search for topics
    /// that match a peer's wildcards, lists topics, continues a round of checks, resumes a snapshot, or removes
    /// presence entries that a peer no longer has.
    private var nextShortTask: MonotonicTime {
        lanes.indices.reduce(min(nextPresenceRemoval, nextSnapshotStep, nextListingStep, nextCheckStep)) {
            min($0, lanes[$1].inbound.nextDeadline, lanes[$1].nextInterestScan)
        }
    }

    private var nextListingStep: MonotonicTime {
        publishedTopics.isComplete ? .distantFuture : lastListingStep + settings.interestScanInterval
    }

    private var nextCheckStep: MonotonicTime {
        let isChecking = repairs.isChecking || !gaps.partlyCheckedNodes.isEmpty
        return isChecking ? lastCheckStep + settings.checkStepInterval : .distantFuture
    }

    private var nextSnapshotStep: MonotonicTime {
        let isPaused = lanes.indices.contains { lanes[$0].push.isSnapshotPaused }
        return isPaused ? lastSnapshotStep + settings.snapshotStepInterval : .distantFuture
    }

    private var nextPresenceRemoval: MonotonicTime {
        presence.hasStale ? lastPresenceRemoval + settings.presenceRemovalInterval : .distantFuture
    }

    /// Replaces each record that is kept for peers with the result of `duplicate`, which must be equal.
    mutating func defragment(using duplicate: (Record) -> Record) { tail.replaceRecords(using: duplicate) }

    /// Whether there is a lane (a replication connection) to any peer.
    package var hasLanes: Bool { !lanes.isEmpty }

    /// Whether heavy publishers should wait until peers have caught up (``SendBacklog``).
    package var needsBackpressure: Bool {
        let states = lanes.indices.lazy.map { [lanes] in lanes[$0].backlog.state }
        return SendBacklog.needsBackpressure(states, peersNeeded: replicated.peersNeeded)
    }

    /// Updates ``networkRoom``. Call it after the lanes have updated their backlogs.
    mutating func updateNetworkRoom(at now: MonotonicTime) {
        let (hasBacklog, peersNeeded) = (needsBackpressure, replicated.peersNeeded)
        guard hasBacklog || networkRoom.needsUpdates(at: now) else { return }
        let rooms: [Int] = lanes.indices.compactMap { lanes[$0].networkRoom(settings) }
        networkRoom.update(rooms: rooms, peersNeeded: peersNeeded, hasBacklog: hasBacklog, at: now)
    }

    /// How far this node has synced each writer's records to disk.
    package var durableVector: VersionVector { syncedRecords.vector }

    /// The last local sequence number that is synced.
    package var syncedThrough: UInt64 { syncedRecords.through }

    /// How many damaged ranges of the log are being requested from other nodes.
    package var repairRequestCount: Int { repairs.count }

    /// The status of the lane (the replication connection) to a peer; nil if there is none.
    package func lag(of peer: NodeID, at now: MonotonicTime) -> LaneStatus? {
        guard let index = index(of: peer) else { return nil }
        let window = lanes[index].window
        return LaneStatus(
            isConnected: lanes[index].silence(at: now) < settings.stallInterval, version: lanes[index].version,
            holdsTheSame: lanes[index].digests.lastEqual.map { now - $0 < settings.stallInterval } ?? false,
            lag: tail.lastSequence > window.ownDurable ? tail.lastSequence - window.ownDurable : 0,
            unreceivedBytes: window.unreceivedBytes)
    }

    /// What a starting node, which has the records in `held`, still needs from the peers that it has found.
    package func startupLag(held: VersionVector) -> StartupLag {
        var awaited: [NodeID] = []
        var unfinished = living
        for lane in lanes {
            if lane.epoch != nil, lane.registryTarget.isReached(by: held) {
                unfinished.remove(lane.peer)
            } else if !lane.isGivenUp {
                // Gossip has no say here, because a client can silence it with a flood.
                awaited.append(lane.peer)
            }
        }
        if !awaited.isEmpty { return .fetching(from: awaited) }
        var missing: UInt64 = 0
        for lane in lanes where !lane.isGivenUp {
            // Count only synced records as present, because a history read does not wait for the log to write others.
            let count = lane.replayTarget.countMissing(from: syncedRecords.vector)
            if count > 0 { awaited.append(lane.peer) }
            missing = missing.addingWithSaturation(count)
        }
        if !awaited.isEmpty { return .replaying(from: awaited, missing: missing) }
        guard unfinished.isEmpty else { return .connecting }
        if lanes.contains(where: { $0.replayTarget.countMissing(from: syncedRecords.vector) > 0 }) {
            return .incomplete
        }
        return living.isEmpty ? .noPeer : .caughtUp
    }

    /// Whether a node seems able to write records to its disk.
    ///
    /// Each frame from a peer states a credit: how much more data the peer accepts. If a peer keeps sending a credit of
    /// 0 for the duration `noCreditLimit`, this node assumes that the peer cannot write.
    func isWritable(_ node: NodeID) -> Bool {
        guard node != own.node else { return isAccepting }
        return index(of: node).map { lanes[$0].lastHeard - lanes[$0].lastCredit < settings.noCreditLimit } ?? true
    }

    /// The size in bytes of the memory-topic messages from this peer that arrived out of order. They are buffered until
    /// the earlier messages arrive.
    package func earlyBytes(of peer: NodeID) -> Int { gaps.earlyBytes(of: peer) }

    /// How many subscribers a topic has on reachable peers.
    package func remoteSubscribers(of topic: TopicName) -> UInt64 { subscribers.remote(topic) }

    /// The peers that are considered alive.
    package var livingPeers: LivingPeers {
        var stillHeard: [NodeID] = []
        for lane in lanes where !lane.isGivenUp {
            // A peer that has just started is not in `runs` until its epoch arrives, but it may already serve clients.
            if lane.epoch == nil || !living.contains(lane.peer) { stillHeard.append(lane.peer) }
        }
        return LivingPeers(
            runs: lanes.compactMap { $0.isReachable && living.contains($0.peer) ? $0.run : nil },
            unreachable: living.filter { peer in index(of: peer).map { lanes[$0].isSilent } ?? true }.sorted(),
            unwritable: lanes.compactMap { $0.isWritable ? nil : $0.peer }, stillHeard: stillHeard,
            ended: endedRuns.runs)
    }

    /// The clients that are present in a topic, across all nodes. The list is unsorted.
    package func members(of topic: TopicName) -> [(node: NodeID, connection: String, entry: PresenceEntry)] {
        presence.entries(of: PresenceScope(kind: .member, topic: topic))
    }

    /// The number of clients in a topic's presence list, counted across all nodes.
    package func memberCount(of topic: TopicName) -> Int {
        presence.count(of: PresenceScope(kind: .member, topic: topic))
    }

    /// How many presence entries this node holds: those of its own clients, and those of peers' clients.
    package var presenceCounts: (own: Int, peers: Int) { presence.counts }

    func index(of peer: NodeID) -> LaneIndex? {
        // Search the indices, because `firstIndex(where:)` would copy every element of `lanes`.
        lanes.indices.first { lanes[$0].peer == peer }
    }
}

/// The state of a lane (the replication connection to one peer), for operators.
package struct LaneStatus: Equatable, Sendable {
    /// Whether frames passed in both directions within the last ``ReplicationSettings/stallInterval``.
    package let isConnected: Bool
    /// The version of the wire format that both nodes use.
    package let version: UInt8
    /// Whether the peer and this node had synced the same records at a recent comparison. If so, neither needs to
    /// request records from the other.
    package let holdsTheSame: Bool
    /// How far behind the peer is in syncing this node's records to its disk. The value is a difference between two
    /// local sequence numbers.
    package let lag: UInt64
    package let unreceivedBytes: Int
}
