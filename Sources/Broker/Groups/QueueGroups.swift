import Model

/// Dispatches messages to the members of queue groups, for one event loop.
///
/// A message is dispatched by the node on which it was published. That node gives the message to one member of each
/// group. The member can be connected to any node. If the dispatching node dies, a live node takes over its remaining
/// messages. On each node, each group is handled by one event loop.
///
/// If a group uses acknowledgements, its progress is stored in the topic `$groups`. A group without acknowledgements
/// exists only while it has members.
package struct QueueGroups {
    private let settings: ShardSettings
    private let location: ShardLocation
    private var dispatchers: [GroupKey: GroupDispatcher] = [:]
    /// The groups in `dispatchers`, by topic.
    private var keysOfTopics: [TopicName: ArrivalList<GroupKey>] = [:]
    private var members: GroupMembers
    /// The contents of `$groups`.
    private var records: GroupRecords
    private var reader: GroupRecordReader
    private var shares: GroupShares
    private var budget: GroupBudget
    /// The nodes that are alive, but that this node cannot reach. Group members on those nodes get no messages.
    private var unreachable: Set<NodeID> = []
    /// The group of each in-flight message, keyed by delivery number.
    private var groupsOfDeliveries: [UInt64: GroupKey] = [:]
    private var rounds: GroupRounds
    private var deadLetters: DeadLetterQueue
    /// Acknowledgements to send again, because they did not reach the node that dispatched the message.
    private var acknowledgementsToResend: [(id: DeliveryID, session: String)] = []
    /// Whether dispatching to groups with acknowledgements is paused, because the node is about to stop.
    private var isPaused = false
    /// How many messages the groups have skipped, because the topic no longer had them.
    private(set) var skippedCount: UInt64 = 0

    package init(settings: ShardSettings, location: ShardLocation) {
        self.settings = settings
        self.location = location
        members = GroupMembers(home: location.origin.node)
        shares = GroupShares(own: location.origin, settings: settings)
        records = GroupRecords(settings: settings, origin: location.origin)
        reader = GroupRecordReader(settings: settings)
        budget = GroupBudget(settings: settings.groups)
        rounds = GroupRounds(settings: settings.groups)
        deadLetters = DeadLetterQueue(settings: settings.groups)
    }

    /// True if this loop has no groups to dispatch messages for. The caller can then skip all messages except those of
    /// the topic `$groups`.
    package var isEmpty: Bool { keysOfTopics.isEmpty }

    /// How many groups have a record in `$groups`. Only groups that use acknowledgements have one.
    package var knownCount: Int { records.count }

    /// The total size of the messages that the groups keep in memory.
    package var loadedBytes: Int { budget.loadedBytes }

    /// Describes at most `limit` of this loop's groups. If `topic` is set, describes only the groups of that topic.
    func summaries(of topic: TopicName?, limit: Int, _ topics: Topics, at time: WallTime) -> [GroupSummary] {
        let keys =
            if let topic {
                Array((keysOfTopics[topic] ?? ArrivalList()).prefix(limit))
            } else {
                Array(dispatchers.keys.prefix(limit))
            }
        return keys.compactMap { key in
            let count = members[key]?.count ?? 0
            guard let state = topics[key.topic], !records.isExpired(key, hasMembers: count > 0, at: time, topics) else {
                return nil
            }
            return GroupSummary(key, members: count, record: records[key], topic: state)
        }
    }

    /// Starts loading the saved progress of all groups from `$groups`.
    package mutating func loadProgress(_ ledger: any Ledger, _ topics: inout Topics, _ turn: inout Turn) {
        rounds.schedule(at: shares.scheduleFirstAssignment(at: turn.now.monotonic), &turn)
        if topics.index(of: GroupRecord.topic) == nil { return recordsAreRead(ledger, &topics, &turn) }
        reader.readNext(topics, &turn)
    }

    // MARK: Members

    /// Handles a group member that joined, left or changed, on any node.
    package mutating func memberChanged(_ event: PresenceEvent, _ topics: inout Topics, _ turn: inout Turn) {
        let announcement = event.what == .left ? nil : GroupMemberAnnouncement(event)
        if let announcement, members.group(of: event.key) == announcement.key {
            // A new timeout applies only to later deliveries, not to messages already in flight.
            let (key, session) = (announcement.key, announcement.address.session)
            members.setAckTimeout(announcement.ackTimeout, of: session, in: key)
            dispatchers[key]?.setAckTimeout(announcement.ackTimeout, of: session)
            return
        }
        if let key = members.remove(event.key) { removeMember(event.key.connection, of: key, &topics, &turn) }
        guard let announcement, announcement.key.loop(of: location.loops) == location.loop else { return }
        let key = announcement.key
        let member = GroupMember(
            address: announcement.address, user: event.entry.user, ackTimeout: announcement.ackTimeout)
        members.insert(member, of: key, announcedAs: event.key)
        if dispatchers[key] == nil {
            // A group with acknowledgements is not started here. It starts when its record arrives in `$groups`.
            guard !key.acknowledges else { return }
            startWithoutRecord(key, topics)
        } else {
            dispatchers[existing: key].addMember(member)
            dispatchers[existing: key].position.memberJoined(after: topics.deliveredThrough)
        }
        // A group with acknowledgements expires unless it is saved to `$groups` regularly. The next save may be due now
        // that a member has joined, so set a timer to check.
        if key.acknowledges { rounds.scheduleRetry(&turn) }
        dispatch(key, &topics, &turn)
    }

    private mutating func removeMember(
        _ session: String, of key: GroupKey, _ topics: inout Topics, _ turn: inout Turn
    ) {
        guard dispatchers[key] != nil else { return }
        for (number, flight) in dispatchers[existing: key].removeMember(session) {
            removeInFlight(number, flight, &turn)
            redeliver(flight.work, of: key, because: "the member left without acknowledging it", &turn)
        }
        if members[key] == nil, !key.acknowledges { return drop(key, &topics, &turn) }
        dispatch(key, &topics, &turn)
    }

    /// Starts a group whose members do not acknowledge messages. Such a group has no stored position, so it gets only
    /// the messages that are published from now on.
    private mutating func startWithoutRecord(_ key: GroupKey, _ topics: Topics) {
        guard let state = topics[key.topic] else { return }
        dispatchers[key] = GroupDispatcher(
            key: key, generation: state.definition.generation, isOnMemoryTopic: state.definition.durability == .memory,
            readThrough: state.heads,
            members: members[key] ?? LoadBalancer(home: location.origin.node))
        keysOfTopics[key.topic].append(key)
    }

    /// Starts the queue groups of a new topic. A new topic can already have groups, because their members and records
    /// can come from another node than the topic's definition.
    package mutating func topicCreated(_ topic: TopicName, _ topics: inout Topics, _ turn: inout Turn) {
        if topic == GroupRecord.topic, topics[topic]?.heads.isEmpty == false {
            // Records that arrived before the definition of `$groups` itself are only in the log.
            reader = GroupRecordReader(settings: settings, through: topics.deliveredThrough)
            reader.readNext(topics, &turn)
        }
        if reader.isFinished {
            for key in records.keys(of: topic) { start(key, &topics, &turn) }
        }
        for key in members.keys(of: topic) where !key.acknowledges && dispatchers[key] == nil {
            startWithoutRecord(key, topics)
        }
    }

    /// Removes the groups of a deleted topic.
    package mutating func topicEnded(_ topic: TopicName, _ topics: inout Topics, _ turn: inout Turn) {
        for key in keysOfTopics[topic] ?? ArrivalList() { drop(key, &topics, &turn) }
        records.removeAll(of: topic, through: topics[topic]?.definition.generation ?? .max)
    }

    private mutating func drop(_ key: GroupKey, _ topics: inout Topics, _ turn: inout Turn) {
        guard let dispatcher = dispatchers.removeValue(forKey: key) else { return }
        for (number, flight) in dispatcher.inFlight { removeInFlight(number, flight, &turn) }
        rounds.remove(key)
        deadLetters.endStall(of: key)
        budget.remove(key)
        dispatcher.position.releaseTopic(&topics)
        keysOfTopics[key.topic].remove(key)
    }

    // MARK: Enqueuing messages

    /// Enqueues a message for the groups of its topic. A group that is full or has no members stops following the live
    /// stream, and reads the message from the log later.
    package mutating func offer(_ item: Sequenced, _ message: Message, _ topics: inout Topics, _ turn: inout Turn) {
        guard let keys = keysOfTopics[message.topic] else { return }
        turn.countUpdates(keys.count)
        for key in keys where dispatchers[existing: key].position.isCaughtUp {
            // If the group has no members or its queue is full, do not queue the message. The group reads it from the
            // log later.
            if dispatchers[existing: key].members.isEmpty || isFull(key) {
                dispatchers[existing: key].position.fallBehind(after: item.sequence - 1, &topics)
            } else {
                enqueue(item, message, of: key, &turn)
                dispatch(key, &topics, &turn)
            }
        }
    }

    private func allowance(of key: GroupKey) -> GroupBudget.Allowance {
        budget.allowance(of: dispatchers[existing: key].account)
    }

    /// Whether a group's queue is full. Pass 2 for `share` to ask whether it is half full.
    private func isFull(_ key: GroupKey, share: Int = 1) -> Bool {
        dispatchers[existing: key].isFull((allowance(of: key).waiting, settings.groups.waitingBytes), share: share)
    }

    private mutating func enqueue(_ item: Sequenced, _ message: Message, of key: GroupKey, _ turn: inout Turn) {
        let partition = item.record.partition(of: message)
        guard message.generation == dispatchers[existing: key].generation,
            dispatchers[existing: key].position.advance(to: message.offset, of: partition)
        else { return }
        guard shares.includes(partition, of: key) else { return }
        noteProgress(of: key, &turn)
        // Skip table rows. Groups do not enforce per-row read permissions, so a row could leak to a member or to the
        // dead-letter topic.
        guard message.row == nil, !item.isLost, !item.isSilent || item.isEarlierCopy,
            !dispatchers[existing: key].position.skips(message.offset, of: partition),
            !key.acknowledges || !records.isSettled(message.offset, of: partition, key)
        else { return }
        dispatchers[existing: key].append(
            GroupDispatcher.Work(item: item, partition: partition, offset: message.offset))
    }

    /// Reads more messages from the log if the group has room for them. Returns to the live stream if the group has
    /// caught up.
    private mutating func continueReading(_ key: GroupKey, _ topics: inout Topics, _ turn: inout Turn) {
        guard let dispatcher = dispatchers[key], dispatcher.position.needsRead,
            !dispatcher.members.isEmpty, !isFull(key, share: 2),
            let topic = topics.index(of: key.topic)
        else { return }
        let state = topics[topic]
        if dispatcher.position.after < state.lastSequence, !state.isCovered(by: dispatcher.position.readThrough) {
            let allowed = allowance(of: key)
            // Take the unread messages from the in-memory buffer `recent`. Read them from the log instead if the buffer
            // no longer has them all, or if the group's allowance was reduced and they do not fit.
            let position = dispatcher.position
            guard let recent = state.recent.after(position.after, allowedAfter: position.bufferedAfter),
                !allowed.isReduced || recent.count <= allowed.waiting
            else {
                guard let id = beginRead(for: key, &turn) else { return }
                let mode = dispatchers[existing: key].position.beginRead(id, through: topics.deliveredThrough)
                return turn.emit(
                    .read(
                        id,
                        TopicRead(
                            topic: key.topic, generation: dispatcher.generation, mode: mode,
                            messageLimit: allowed.waiting, byteLimit: settings.reads.pageBytes, isForGroup: true)))
            }
            for item in recent {
                if let message = item.record.message { enqueue(item, message, of: key, &turn) }
            }
        }
        dispatchers[existing: key].position.catchUp(&topics)
        dispatch(key, &topics, &turn)
    }

    /// Handles a page that a group has read from the log.
    package mutating func page(
        _ id: ReadID, _ key: GroupKey, _ result: Result<TopicPage, Refusal>, _ topics: inout Topics, _ turn: inout Turn
    ) {
        // End the read last, so that this group's next read queues behind the groups that are already waiting.
        defer {
            budget.endRead(id)
            resumeReaders(&topics, &turn)
        }
        if let reload = dispatchers[key]?.reload, reload.id == id {
            return endReload(reload, of: key, result, &topics, &turn)
        }
        guard dispatchers[key]?.position.endRead(id) == true else { return }
        guard case .success(let page) = result else { return retryRead(of: key, &turn) }
        for gap in page.gaps where gap.from <= gap.to && shares.includes(gap.partition, of: key) {
            // Clamp the size of the gap. Its offsets can come from a peer, and huge values would overflow the counter.
            skippedCount += UInt64(UInt32(clamping: gap.to - gap.from)) + 1
        }
        for item in page.messages {
            if let message = item.record.message { enqueue(item, message, of: key, &turn) }
        }
        dispatchers[existing: key].position.advance(past: page)
        noteProgress(of: key, &turn)
        dispatch(key, &topics, &turn)
    }

    /// Retries a failed read in the next round of scheduled work, which runs after `retryDelay` at the latest.
    private mutating func retryRead(of key: GroupKey, _ turn: inout Turn) {
        rounds.deferDispatch(of: key)
        rounds.scheduleRetry(&turn)
    }

    // MARK: Limiting memory

    /// Records a group's current memory use in `budget`. If a limit is exceeded, makes groups drop messages from memory
    /// until the event loop is within its limits again.
    private mutating func limitMemory(after key: GroupKey, _ topics: inout Topics, _ turn: inout Turn) {
        guard dispatchers[key] != nil else { return }
        dispatchers[existing: key].freeSpareCapacity()
        let account = dispatchers[existing: key].account
        budget.setEntryCount(
            dispatchers[existing: key].entryCount, of: key, isIdle: dispatchers[existing: key].members.isEmpty,
            chargedTo: account)
        budget.setLoadedBytes(
            dispatchers[existing: key].loadedBytes, of: key,
            isOnMemoryTopic: dispatchers[existing: key].isOnMemoryTopic, chargedTo: account)
        while let idle = budget.nextToForget(of: account) { forgetEntries(of: idle, &topics, &turn) }
        unloadExcess()
    }

    /// Lowers the limit on loaded messages while the node is short of memory, and frees the excess.
    mutating func setShortOfMemory(_ isShort: Bool) {
        budget.shortageLimit = isShort ? settings.groupBytesInShortage.messages : nil
        unloadExcess()
    }

    private mutating func unloadExcess() {
        while let holder = budget.nextToUnload() { dispatchers[holder]?.unload() }
    }

    /// Frees memory by dropping the queued messages of a group that has no members. The group goes back to its saved
    /// progress, as after a restart, and later reads the messages again. Their counts of delivery attempts are reset.
    private mutating func forgetEntries(of key: GroupKey, _ topics: inout Topics, _ turn: inout Turn) {
        guard dispatchers[key] != nil, let record = records[key] else { return }
        // Keep the latest acknowledgements for the next record.
        let settled = settledOffsets(of: key, since: record)
        dispatchers[existing: key].lateAcknowledgements = settled
        noteProgress(of: key, &turn)
        dispatchers[existing: key].dropWaiting { _ in true }
        dispatchers[existing: key].freeSpareCapacity()
        rewind(key, partitions(of: key, topics), &topics)
        // A member may join before the group's progress is saved again. That member must not get messages that the
        // group has finished with. So skip the settled messages, and those that are about to become dead letters.
        var skipped = settled
        for work in deadLetters.letters(of: key) {
            skipped.insert(after: work.offset - 1, through: work.offset, of: work.partition)
        }
        dispatchers[existing: key].position.skipOnly(skipped)
    }

    /// Reads a message back from the log after its content was dropped from memory. Also reads the messages that follow
    /// it. Does nothing if the group already has such a read in progress.
    private mutating func reload(_ work: GroupDispatcher.Work, of key: GroupKey, _ topics: Topics, _ turn: inout Turn) {
        guard dispatchers[existing: key].reload == nil, let id = beginRead(for: key, &turn) else { return }
        let reload = GroupReload(
            id: id, partition: work.partition, first: work.offset, through: topics.deliveredThrough)
        dispatchers[existing: key].reload = reload
        let share = budget.fairShare(isOnMemoryTopic: dispatchers[existing: key].isOnMemoryTopic)
        let read = reload.read(
            of: key.topic, lastUnloaded: dispatchers[existing: key].lastUnloadedOffset(of: work.partition),
            within: (settings.groups.waiting, min(settings.reads.pageBytes, share)))
        turn.emit(.read(id, read))
    }

    private mutating func endReload(
        _ reload: GroupReload, of key: GroupKey, _ result: Result<TopicPage, Refusal>, _ topics: inout Topics,
        _ turn: inout Turn
    ) {
        dispatchers[existing: key].reload = nil
        guard case .success(let page) = result, let offsets = reload.offsets(coveredBy: page) else {
            return retryRead(of: key, &turn)
        }
        let countBefore = dispatchers[existing: key].entryCount
        let letters = dispatchers[existing: key].reload(from: page, of: reload.partition, covering: offsets)
        skippedCount += UInt64(clamping: countBefore - dispatchers[existing: key].entryCount - letters.count)
        for work in letters { queueDeadLetter(work, of: key, &turn) }
        noteProgress(of: key, &turn)
        dispatch(key, &topics, &turn)
    }

    /// Registers a read for a group. If too many reads are running, returns nil and continues the group later.
    private mutating func beginRead(for key: GroupKey, _ turn: inout Turn) -> ReadID? {
        let id = budget.beginRead(for: key, &turn)
        if id == nil { scheduleReaders(&turn) }
        return id
    }

    /// Sets a timer to resume the groups that are waiting for their turn to read the log. Without the timer, they would
    /// have to wait until one of the running reads finishes.
    private mutating func scheduleReaders(_ turn: inout Turn) {
        guard let time = budget.nextReaderTime(at: turn.now.monotonic) else { return }
        rounds.schedule(at: max(time, turn.now.monotonic + .milliseconds(1)), &turn)
    }

    /// Resumes the groups that are waiting to read the log. Stops when it reaches the work limit, `workPerTurn`.
    private mutating func resumeReaders(_ topics: inout Topics, _ turn: inout Turn) {
        budget.releaseSlowReads(at: turn.now.monotonic)
        let workLimit = turn.servedReceivers + Self.workPerTurn
        while turn.servedReceivers < workLimit, let key = budget.nextReader() { dispatch(key, &topics, &turn) }
        scheduleReaders(&turn)
    }

    // MARK: Dispatching messages

    /// Sends waiting messages to members until no member has room.
    private mutating func dispatch(_ key: GroupKey, _ topics: inout Topics, _ turn: inout Turn) {
        guard dispatchers[key] != nil else { return }
        turn.countUpdates(1)
        // Enforce the memory limit only after dispatching. Otherwise, the messages that the group has just read could
        // be dropped from memory before they are sent.
        defer { limitMemory(after: key, &topics, &turn) }
        if !dispatchers[existing: key].exhausted.isEmpty, let limit = deadLetters.allowance(of: key) {
            let letters = dispatchers[existing: key].removeLoadedExhausted(atMost: limit)
            for work in letters { queueDeadLetter(work, of: key, &turn) }
            if letters.count < limit, let work = dispatchers[existing: key].exhausted.first {
                reload(work, of: key, topics, &turn)
            }
        }
        // Stop dispatching while too many dead letters are waiting to be written. This keeps that queue bounded.
        guard !deadLetters.isFull, !(isPaused && key.acknowledges) else {
            rounds.deferDispatch(of: key)
            return
        }
        guard deadLetters.admitDispatch(of: key, exhaustedCount: dispatchers[existing: key].exhausted.count) else {
            return
        }
        dispatchers[existing: key].growWindows(at: turn.now.monotonic, settings.groups)
        while let work = dispatchers[existing: key].next() {
            if let expiry = work.message?.expiry, expiry <= turn.now.wall {
                noteProgress(of: key, &turn)
                continue
            }
            let limits = (messages: allowance(of: key).window, bytes: settings.groups.windowBytes)
            guard
                let address = dispatchers[existing: key].chooseMember(for: work, within: limits, avoiding: unreachable)
            else {
                dispatchers[existing: key].requeue(work)
                rounds.wake(key, at: dispatchers[existing: key].nextWake, &turn)
                break
            }
            guard let item = work.item else {
                dispatchers[existing: key].requeue(work)
                reload(work, of: key, topics, &turn)
                break
            }
            sendToMember(work, item, of: key, to: address, &turn)
        }
        continueReading(key, &topics, &turn)
    }

    private mutating func sendToMember(
        _ work: GroupDispatcher.Work, _ item: Sequenced, of key: GroupKey, to address: ConnectionAddress,
        _ turn: inout Turn
    ) {
        turn.countReceivers(1, of: item.record)
        let number = turn.nextNumber()
        var given = work
        given.attempts += 1
        let deadline = turn.now.monotonic + dispatchers[existing: key].members[address.session]!.ackTimeout
        dispatchers[existing: key].markInFlight(given, to: address, as: number, until: deadline)
        groupsOfDeliveries[number] = key
        turn.expire(.flight(number), at: deadline)
        let peerMessage = GroupDelivery(
            id: DeliveryID(origin: location.origin, loop: location.loop, number: number),
            connection: address.connection,
            session: address.session, key: key, attempt: given.attempts, item: item)
        send(.work(peerMessage), to: address, in: key, &turn)
    }

    /// Sends a message to a member's event loop. The messages for one member stay in order.
    private func send(_ message: PeerMessage, to address: ConnectionAddress, in key: GroupKey, _ turn: inout Turn) {
        let traffic: ClientTraffic? = dispatchers[key]?.members[address.session]?.account.traffic
        turn.emit(.peerMessage(message, to: address.node, loop: address.loop, traffic: traffic))
    }

    /// Handles a member's acknowledgement of a message. If the group does not use acknowledgements, the server itself
    /// acknowledges each message on delivery.
    package mutating func acknowledged(_ id: DeliveryID, by session: String, _ topics: inout Topics, _ turn: inout Turn)
    {
        guard let (key, work) = revoke(id, from: session, &turn) else { return }
        dispatchers[existing: key].acknowledged(by: session)
        if work.isHandedOver {
            dispatchers[existing: key].lateAcknowledgements.insert(
                after: work.offset - 1, through: work.offset, of: work.partition)
        }
        noteProgress(of: key, &turn)
        dispatch(key, &topics, &turn)
    }

    /// Handles a message that could not be delivered to the chosen member. That member is paused briefly, and the
    /// message is dispatched again. The failed delivery does not count as an attempt.
    package mutating func declined(_ id: DeliveryID, by session: String, _ topics: inout Topics, _ turn: inout Turn) {
        guard let (key, given) = revoke(id, from: session, &turn) else { return }
        var work = given
        work.attempts -= 1
        dispatchers[existing: key].putBackDeclined(work)
        dispatchers[existing: key].pause(session, at: turn.now.monotonic, settings.groups)
        dispatch(key, &topics, &turn)
    }

    private mutating func revoke(
        _ id: DeliveryID, from session: String, _ turn: inout Turn
    ) -> (key: GroupKey, work: GroupDispatcher.Work)? {
        guard id.origin == location.origin, let key = groupsOfDeliveries[id.number],
            let flight = dispatchers[key]?.revoke(id.number, from: session)
        else { return nil }
        removeInFlight(id.number, flight, &turn)
        return (key, flight.work)
    }

    /// Forgets that a message is in flight, and cancels its timeout.
    private mutating func removeInFlight(
        _ number: UInt64, _ flight: GroupDispatcher.InFlightMessage, _ turn: inout Turn
    ) {
        groupsOfDeliveries[number] = nil
        turn.cancel(.flight(number), at: flight.deadline)
    }

    /// Handles a message whose acknowledgement has timed out.
    package mutating func ackTimeoutExpired(_ number: UInt64, _ topics: inout Topics, _ turn: inout Turn) {
        guard let key = groupsOfDeliveries[number], let address = dispatchers[key]?.inFlight[number]?.address,
            let flight = dispatchers[key]?.revoke(number, from: address.session)
        else { return }
        removeInFlight(number, flight, &turn)
        let id = DeliveryID(origin: location.origin, loop: location.loop, number: number)
        send(.ackTimedOut(id, from: address.connection, session: address.session), to: address, in: key, &turn)
        redeliver(flight.work, of: key, because: "it was not acknowledged in time", &turn)
        dispatch(key, &topics, &turn)
    }

    /// Retries a message that its member did not acknowledge. After the last attempt the message becomes a dead letter.
    /// A group without acknowledgements never retries.
    private mutating func redeliver(
        _ work: GroupDispatcher.Work, of key: GroupKey, because reason: String, _ turn: inout Turn
    ) {
        // Skip the retry if the message has already been acknowledged or abandoned. For example, while this node was
        // cut off from the cluster, another node may have dispatched the message and received the acknowledgement.
        guard key.acknowledges, !work.isHandedOver, !records.isSettled(work.offset, of: work.partition, key) else {
            return noteProgress(of: key, &turn)
        }
        var work = work
        work.lastFailure = reason
        if work.attempts < settings.groups.attempts {
            dispatchers[existing: key].putBack(work)
        } else if work.item == nil {
            dispatchers[existing: key].appendExhausted(work)
        } else {
            queueDeadLetter(work, of: key, &turn)
        }
    }

    /// Queues a message for the dead-letter topic. The group counts the message as done only once it is written there.
    private mutating func queueDeadLetter(_ work: GroupDispatcher.Work, of key: GroupKey, _ turn: inout Turn) {
        deadLetters.append(work, of: key)
        rounds.schedule(at: turn.now.monotonic, &turn)
    }

    /// Schedules an acknowledgement to be sent again, because it did not reach the dispatching node. Does nothing if
    /// that node is gone.
    package mutating func resendAcknowledgement(_ id: DeliveryID, from session: String, _ turn: inout Turn) {
        guard acknowledgementsToResend.count < settings.groups.acknowledgementRetries, shares.hasSeenLately(id.origin)
        else { return }
        acknowledgementsToResend.append((id, session))
        rounds.scheduleRetry(&turn)
    }

    // MARK: Rounds

    private mutating func noteProgress(of key: GroupKey, _ turn: inout Turn) {
        guard key.acknowledges, dispatchers[key] != nil else { return }
        rounds.markUnsaved(key, &turn)
    }

    /// Returns whether a round of scheduled work is due: takeovers, dead letters, progress records and retries.
    ///
    /// If so, the shard calls these methods in order, and writes any records and dead letters that they return:
    ///
    /// 1. ``recordsToWriteBeforeTakeover(at:)``
    /// 2. ``takeOver(_:_:)``
    /// 3. ``drainDeadLetters()``
    /// 4. ``recordsToWrite(_:_:)``
    /// 5. ``rereadSkippedRecords(_:_:_:)``
    /// 6. ``endRound(_:_:)``
    package mutating func beginRound(at now: MonotonicTime) -> Bool { rounds.beginRound(at: now) }

    /// Limits the work of dispatching waiting messages in one call of `endRound`. The work is measured in deliveries
    /// (see `Turn.servedReceivers`).
    private static let workPerTurn = 1_024

    /// Dispatches waiting messages, up to the work limit of one turn, and schedules the next round.
    package mutating func endRound(_ topics: inout Topics, _ turn: inout Turn) {
        resumeReaders(&topics, &turn)
        rounds.deferDispatch(of: deadLetters.beginRetries(at: turn.now.monotonic))
        rounds.queueDeferred()
        let workLimit = turn.servedReceivers + Self.workPerTurn
        while turn.servedReceivers < workLimit, let key = rounds.nextDue() { dispatch(key, &topics, &turn) }
        var next = min(shares.dueAt, deadLetters.retryAt, records.roomCheckAt)
        if !deadLetters.isEmpty || reader.isStopped {
            next = min(next, turn.now.monotonic + settings.groups.retryDelay)
        }
        if !dispatchers.isEmpty { next = min(next, records.renewalsAt) }
        rounds.endRound(nextWorkAt: next, &turn)
    }

    /// Removes and returns the dead letters that this round should write. If a write fails, the caller must put the
    /// dead letter back with ``keepDeadLetter(_:of:)``.
    mutating func drainDeadLetters() -> [DeadLetterQueue.Letter] { deadLetters.drain() }

    /// Schedules another round after a short break, if dead letters remain.
    mutating func continueDeadLetters(_ turn: inout Turn) {
        if !deadLetters.isEmpty { rounds.schedule(at: turn.now.monotonic + .milliseconds(1), &turn) }
    }

    mutating func keepDeadLetter(_ work: GroupDispatcher.Work, of key: GroupKey) { deadLetters.append(work, of: key) }

    /// Called when the node cannot store a dead letter. Returns the letter to its group, and marks the group as
    /// stalled. The letter must leave the shared ``DeadLetterQueue``: if that queue filled up, all groups would stop.
    mutating func deadLetterRefused(_ work: GroupDispatcher.Work, of key: GroupKey, _ turn: inout Turn) {
        guard dispatchers[key] != nil else { return }
        dispatchers[existing: key].appendExhausted(work)
        deadLetters.stall(key, at: turn.now.monotonic)
        // Queue the group for the next dispatch round, which also counts the dead letter towards the group's memory.
        rounds.deferDispatch(of: key)
    }

    /// Whether the group must wait before it tries to write a dead letter, because a recent attempt was refused.
    func isWaitingToRetry(_ key: GroupKey) -> Bool { deadLetters.isWaitingToRetry(key) }

    package mutating func deadLetterWritten(of key: GroupKey, _ turn: inout Turn) {
        noteProgress(of: key, &turn)
        if deadLetters.endStall(of: key) { rounds.deferDispatch(of: key) }
    }

    /// Whether this loop dispatches messages to a group.
    package func contains(_ key: GroupKey) -> Bool { dispatchers[key] != nil }

    // MARK: Stopping

    /// Whether any message that this loop dispatched is still unacknowledged.
    package var hasMessagesInFlight: Bool { !groupsOfDeliveries.isEmpty }

    /// Pauses the groups that use acknowledgements: they get no more messages. Also schedules an immediate write of
    /// their progress.
    package mutating func pause(_ turn: inout Turn) {
        isPaused = true
        rounds.saveNow(&turn)
    }

    /// Dispatches messages again after ``pause(_:)``.
    package mutating func resume(_ turn: inout Turn) {
        isPaused = false
        rounds.schedule(at: turn.now.monotonic, &turn)
    }

    // MARK: Nodes that join and leave

    /// Updates the set of live peers, and schedules a reassignment of the partitions.
    ///
    /// - Parameters:
    ///   - runs: the id and current epoch of each live peer.
    ///   - ignoringIfUnchanged: pass true to skip the reassignment when the set is the same as before.
    package mutating func peersChanged(_ runs: Set<Origin>, ignoringIfUnchanged: Bool, _ turn: inout Turn) {
        if let time = shares.update(runs, ignoringIfUnchanged: ignoringIfUnchanged, at: turn.now.monotonic) {
            rounds.schedule(at: time, &turn)
        }
    }

    /// Whether this node has decided, at least once since startup, which partitions it dispatches.
    package var hasAssignedPartitions: Bool { shares.assignedAmong != nil }

    /// Records which nodes this node cannot reach, although they are not considered dead. Group members on those nodes
    /// get no messages.
    package mutating func reachChanged(_ nodes: Set<NodeID>, hasRecovered: Bool, _ turn: inout Turn) {
        unreachable = nodes
        guard hasRecovered else { return }
        // Some nodes are reachable again, so their group members can take queued messages.
        rounds.deferDispatch(of: dispatchers.keys)
        rounds.schedule(at: turn.now.monotonic, &turn)
    }

    /// Reassigns partitions among the nodes, if it is time to do so. This node may take over partitions from stopped
    /// nodes, or hand partitions over to peers. Also resends lost acknowledgements.
    ///
    /// - Returns: the peers that count as alive, or nil if the assignment is unchanged. All other peers have stopped,
    ///   so the caller must forget the unacknowledged deliveries that came from them.
    package mutating func takeOver(_ topics: inout Topics, _ turn: inout Turn) -> Set<Origin>? {
        let living = shares.dueAt <= turn.now.monotonic ? rebalance(&topics, &turn) : nil
        for (id, session) in acknowledgementsToResend {
            turn.emit(.peerMessage(.deliveryAcknowledged(id, from: session), to: id.origin.node, loop: id.loop))
        }
        acknowledgementsToResend = []
        return living
    }

    private mutating func rebalance(_ topics: inout Topics, _ turn: inout Turn) -> Set<Origin>? {
        var given: [GroupKey: Set<Partition>] = [:]
        for key in dispatchers.keys where key.acknowledges {
            given[key] = Set(partitions(of: key, topics).filter { shares.included($0, of: key) })
        }
        let returned = shares.reassign(at: turn.now.monotonic)
        if shares.dueAt < .distantFuture { rounds.schedule(at: shares.dueAt, &turn) }
        guard let returned else { return nil }
        for (key, before) in given.sorted(by: { $0.key < $1.key }) {
            let own = Set(partitions(of: key, topics).filter { shares.includes($0, of: key) })
            // This node takes over the partitions of a peer that seems dead. But the peer may have come back for a
            // moment. While the peer was back, this node skipped the messages in those partitions. Read the partitions
            // again, so that the skipped messages are not lost.
            let stale = before.filter { returned.contains($0.origin) }
            dispatchers[existing: key].handOver(before.subtracting(own).union(stale))
            rewind(key, own.subtracting(before.subtracting(stale)), &topics)
            rounds.deferDispatch(of: key)
        }
        return shares.assignedAmong
    }

    private func partitions(of key: GroupKey, _ topics: Topics) -> Set<Partition> {
        guard let dispatcher = dispatchers[key] else { return [] }
        var found = Set(dispatcher.position.readThrough.offsets.keys)
        if let state = topics[key.topic] { found.formUnion(state.heads.offsets.keys) }
        return found
    }

    /// Rewinds the group to its saved progress in the given partitions. This is needed, for example, when this node
    /// takes the partitions over from another node.
    private mutating func rewind(_ key: GroupKey, _ partitions: Set<Partition>, _ topics: inout Topics) {
        guard let record = records[key] else { return }
        dispatchers[existing: key].position.rewind(partitions, to: record.floor, &topics)
    }

    // MARK: Records

    /// Handles one page of the topic `$groups`, which stores the state of the queue groups. The node reads this topic
    /// page by page at startup. Records that are published meanwhile are applied as soon as they arrive.
    package mutating func recordsPage(
        _ id: ReadID, _ result: Result<TopicPage, Refusal>, _ ledger: any Ledger, _ topics: inout Topics,
        _ turn: inout Turn
    ) {
        guard reader.endRead(id), !reader.isFinished else { return }
        guard case .success(let page) = result else {
            guard topics.index(of: GroupRecord.topic) != nil else { return recordsAreRead(ledger, &topics, &turn) }
            return rounds.scheduleRetry(&turn)
        }
        for item in page.messages {
            if let message = item.record.message { merge(item, message, ledger, &topics, &turn) }
        }
        reader.advance(past: page)
        if page.more { return reader.readNext(topics, &turn) }
        if reader.isWaitingForLog { return rounds.scheduleRetry(&turn) }
        recordsAreRead(ledger, &topics, &turn)
    }

    private mutating func recordsAreRead(_ ledger: any Ledger, _ topics: inout Topics, _ turn: inout Turn) {
        reader.markAtEnd()
        forgetUnused(ledger, &topics, &turn)
        for key in records.keys { start(key, &topics, &turn) }
        scheduleRoomCheck(&turn)
    }

    /// Reads the records that were skipped for lack of room, if a check is due and there is room now.
    mutating func rereadSkippedRecords(_ ledger: any Ledger, _ topics: inout Topics, _ turn: inout Turn) {
        guard records.startRoomCheck(at: turn.now.monotonic), reader.isFinished,
            topics.index(of: GroupRecord.topic) != nil
        else { return }
        forgetUnused(ledger, &topics, &turn)
        guard let after = records.startRereading() else { return scheduleRoomCheck(&turn) }
        reader = GroupRecordReader(settings: settings, after: after, through: topics.deliveredThrough)
        reader.readNext(topics, &turn)
    }

    /// Sets a timer for skipped records. No event reports new room: groups expire silently, and a topic can be deleted
    /// before this loop has heard of it.
    private mutating func scheduleRoomCheck(_ turn: inout Turn) {
        guard reader.isFinished, let time = records.scheduleRoomCheck(at: turn.now.monotonic) else { return }
        rounds.schedule(at: time, &turn)
    }

    /// Merges a record from `$groups` into the state of its group.
    mutating func merge(
        _ item: Sequenced, _ message: Message, _ ledger: any Ledger, _ topics: inout Topics, _ turn: inout Turn
    ) {
        // New records push old records out of `$groups`. This node counts the new records so that it can rewrite the
        // old ones before they are dropped. Records for deleted topics take up room too, so count them as well.
        if records.countArrival() { rounds.schedule(at: turn.now.monotonic, &turn) }
        guard let record = GroupRecord(message.payload) else { return }
        let key = record.key
        // If the topic's definition has not arrived yet, keep the record. `topicCreated` then starts the group.
        guard !record.isOfDeletedTopic(topics, ledger) else { return }
        let hasMembers = members[key] != nil
        let change = records.merge(record, from: item, hasMembers: hasMembers, topics, at: turn.now.monotonic)
        scheduleRoomCheck(&turn)
        switch change {
        case .none: break
        case .expired: drop(key, &topics, &turn)
        case .created:
            drop(key, &topics, &turn)
            if reader.isFinished { start(key, &topics, &turn) }
        case .merged(let before, let after):
            guard dispatchers[key] != nil, item.record.origin != location.origin else { return }
            // Do not dispatch messages that were already acknowledged or abandoned on another node.
            dispatchers[existing: key].dropWaiting { after.isSettled($0.offset, of: $0.partition) }
            let earlier = before.start.offsets.keys.filter { after.start[$0] < before.start[$0] }
            let own = Set(earlier.filter { shares.includes($0, of: key) })
            dispatchers[existing: key].position.moveStart(of: own, from: before.floor, to: after.floor, &topics)
            continueReading(key, &topics, &turn)
        }
    }

    /// Starts the dispatcher of a group whose members acknowledge messages. It continues from the group's saved
    /// progress.
    private mutating func start(_ key: GroupKey, _ topics: inout Topics, _ turn: inout Turn) {
        guard dispatchers[key] == nil, key.loop(of: location.loops) == location.loop, let record = records[key],
            topics[key.topic]?.definition.generation == record.generation
        else { return }
        // Resume from the group's saved progress.
        var readThrough = record.start
        for (partition, offset) in record.done.offsets { readThrough.advance(partition, to: offset) }
        dispatchers[key] = GroupDispatcher(
            key: key, generation: record.generation,
            isOnMemoryTopic: topics[key.topic]?.definition.durability == .memory, readThrough: readThrough,
            members: members[key] ?? LoadBalancer(home: location.origin.node))
        keysOfTopics[key.topic].append(key)
        if let time = records.scheduleRenewals(at: turn.now.monotonic) { rounds.schedule(at: time, &turn) }
        dispatchers[existing: key].position.fallBehind(after: 0, &topics)
        continueReading(key, &topics, &turn)
    }

    /// Returns the progress records that are due to be written. If the write fails, the caller must call
    /// ``recordsNotWritten(_:)``.
    ///
    /// Also retries a failed read of `$groups`.
    mutating func recordsToWrite(_ topics: inout Topics, _ turn: inout Turn) -> [GroupRecord] {
        let now = turn.now.monotonic
        if records.startScheduledRenewals(at: now), !dispatchers.isEmpty, let next = records.scheduleRenewals(at: now) {
            rounds.schedule(at: next, &turn)
        }
        for key in records.dueRenewals(of: dispatchers.keys, members, topics, at: turn.now)
        where !dispatchers[existing: key].isRefreshDue {
            dispatchers[existing: key].isRefreshDue = true
            noteProgress(of: key, &turn)
        }
        let changes = rounds.isSaveDue(at: now) ? changedRecords() : []
        if reader.isStopped { reader.readNext(topics, &turn) }
        return changes
    }

    /// Returns the groups' unsaved progress if partitions are about to be reassigned; otherwise returns nothing. The
    /// caller must write these records before it calls ``takeOver(_:_:)``. That method may hand partitions over to
    /// other nodes, and this node then forgets its progress in those partitions.
    mutating func recordsToWriteBeforeTakeover(at now: MonotonicTime) -> [GroupRecord] {
        shares.dueAt <= now ? changedRecords() : []
    }

    private mutating func changedRecords() -> [GroupRecord] {
        rounds.drainUnsaved().compactMap { key in
            guard let before = records[key] else { return nil }
            var record = before
            record.markDone(settledOffsets(of: key, since: before))
            dispatchers[existing: key].lateAcknowledgements = OffsetRanges()
            guard record != before || dispatchers[existing: key].isRefreshDue else { return nil }
            dispatchers[existing: key].isRefreshDue = false
            return record
        }
    }

    /// Returns the offsets of the settled (acknowledged or abandoned) messages to save in a group's record. Covers the
    /// partitions that this node dispatches, plus late acknowledgements in any partition.
    private func settledOffsets(of key: GroupKey, since record: GroupRecord) -> OffsetRanges {
        dispatchers[existing: key].settled(after: record.floor, except: deadLetters.letters(of: key)) {
            shares.includes($0, of: key) && !shares.hasReturned($0.origin)
        }
    }

    /// Schedules a retry after progress records could not be written to disk.
    package mutating func recordsNotWritten(_ turn: inout Turn) {
        for key in dispatchers.keys where key.acknowledges { noteProgress(of: key, &turn) }
    }

    // MARK: Creating and forgetting groups

    /// A group that uses acknowledgements must be stored in `$groups` before a member can join it. Returns the record
    /// to write, or nil if `$groups` already has a recent record of the group.
    ///
    /// - Parameters:
    ///   - user: the user who creates the group, if it is new.
    ///   - start: where a new group starts.
    mutating func recordToJoin(
        _ key: GroupKey, generation: UInt32, user: String, start: Cursor, _ topics: inout Topics, _ turn: inout Turn
    ) -> GroupRecord? {
        if records.isExpired(key, hasMembers: members[key] != nil, at: turn.now.wall, topics) {
            drop(key, &topics, &turn)
            records.remove(key)
        }
        guard let group = group(key, generation: generation) else {
            return GroupRecord(key: key, generation: generation, user: user, start: start)
        }
        return records.needsRenewal(group, at: turn.now.wall, topics) ? group.record : nil
    }

    /// Looks up the stored state of a group that uses acknowledgements.
    func group(_ key: GroupKey, generation: UInt32) -> KnownGroup? { records.group(key, generation: generation) }

    /// Whether the group's record shows that another node has deleted this generation of the topic.
    func isSuperseded(_ key: GroupKey, generation: UInt32) -> Bool { (records[key]?.generation ?? 0) > generation }

    /// The user who created a group; empty if that user is anonymous or unknown.
    func creator(of key: GroupKey) -> String { records[key]?.user ?? "" }

    /// Returns a refusal if creating this group would exceed a limit on the number of groups. An existing group is
    /// never refused.
    ///
    /// - Parameter deliveredThrough: the local sequence number of the last record that this event loop has received.
    ///   The groups with earlier records are no longer pending after this call.
    package mutating func refusal(
        of key: GroupKey, to user: String, isManager: Bool, isAdmin: Bool, deliveredThrough: UInt64
    ) -> Refusal? {
        records.removePending(through: deliveredThrough)
        return records.refusal(of: key, to: user, isManager: isManager, isAdmin: isAdmin)
    }

    /// Notes that this event loop has written a group's record, with a local sequence number. A new group counts
    /// towards the limits from now on.
    package mutating func addPending(_ key: GroupKey, of user: String, sequence: UInt64) {
        records.addPending(key, of: user, sequence: sequence)
    }

    /// Removes expired groups to make room for others, at most once a second.
    package mutating func forgetUnused(_ ledger: any Ledger, _ topics: inout Topics, _ turn: inout Turn) {
        for key in records.removeExpired(members, topics, ledger, at: turn.now) { drop(key, &topics, &turn) }
    }
}
