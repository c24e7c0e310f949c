import Model

extension Shard {
    func createTopic(
        _ create: Command.CreateTopic, _ reference: RequestReference, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) {
        if create.replacesTopic { return replaceTopic(create.name, reference, sessionIndex, &turn) }
        let session = sessions[sessionIndex]
        let rule = access.rule(for: create.name)
        let action = AuditedAction(.createTopic, on: create.name.text, create.kind == .table ? "a table" : "")
        let reservation = access.reservation(of: create.name, for: session.principal)
        let defaultOwner = rule?.owner ?? reservation?.owner ?? session.principal.user
        let groups =
            access.isAdmin(session.principal)
            ? session.principal.groups : session.principal.groups(forTopicOf: defaultOwner)
        let creation = TopicCreation(
            name: create.name, kind: create.kind, durability: create.durability, owner: create.owner ?? defaultOwner,
            groups: reservation.map { [$0.owner] } ?? groups,
            settings: TopicSettings(
                retention: create.retention == .unlimited && create.kind == .stream
                    ? rule?.retention ?? settings.defaultRetention : create.retention,
                permission: create.permission ?? rule?.permission ?? defaultPermission(under: reservation)))
        if let refusal = creationRefusal(create, creation.preview, defaultOwner: defaultOwner, session.principal) {
            return refuse(action, refusal, reference, sessionIndex, &turn)
        }
        let result = ledger.createTopic(creation)
        auditAndAcknowledge(action, result, reference, sessionIndex, &turn) { .topicCreated($0) }
    }

    /// Finds a topic, or creates it on first use.
    ///
    /// The topic is created only if the caller passes `defaults`, or if a matching topic rule allows creation on first
    /// use. The session must also have permission to create the topic and to perform `action`.
    ///
    /// - Throws: a refusal if the topic does not exist and was not created.
    func findOrCreate(
        _ name: TopicName, toDo action: AccessAction, defaults: TopicDefaults? = nil, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) throws(Refusal) -> TopicIndex {
        if let topic = find(name, &turn) { return topic }
        let result = ledger.createTopic(
            try creationOnFirstUse(name, toDo: action, defaults: defaults, by: sessions[sessionIndex].principal))
        // Look for the topic even after a failure. Another event loop may have created it first.
        if find(name, &turn) == nil, isOutdated(name) { deliverAll(&turn) }
        if let topic = topics.index(of: name) { return topic }
        if case .failure(let refusal) = result { throw refusal }
        throw .topicUnknown(name)
    }

    /// Creates the topics that a command would create on first use. Returns false if the command must wait until this
    /// loop has applied a creation. Call it again afterwards.
    ///
    /// A running command cannot wait. It would have to deliver all earlier records at once to see its new topic.
    func createTopicsOnFirstUse(by command: Command, _ sessionIndex: SessionIndex, _ turn: inout Turn) -> Bool {
        if let message = command.message {
            guard topics.index(of: message.topic) == nil, checkFormat(of: message) == nil else { return true }
            return createOnFirstUse(message.topic, toDo: .write, message.createsTopic, grant: nil, sessionIndex, &turn)
        }
        guard case .subscribe(let subscribe) = command else { return true }
        let action: AccessAction = subscribe.group != nil || subscribe.responds ? .consume : .read
        let channel = subscribe.channel
        if channel.waitsForTopic, action == .read { return true }
        for filter in subscribe.filters {
            guard let name = filter.exact, topics.index(of: name) == nil else { continue }
            guard !ledger.hasTopicChangeBacklog,
                createOnFirstUse(name, toDo: action, channel.topicDefaults, grant: channel, sessionIndex, &turn)
            else { return false }
        }
        return true
    }

    /// Creates a topic if the session may do so. Returns false if the topic exists, but this loop does not know it yet.
    ///
    /// - Parameter channel: the options of a subscription, which can give the session extra rights on the topic.
    private func createOnFirstUse(
        _ name: TopicName, toDo action: AccessAction, _ defaults: TopicDefaults?, grant channel: ChannelOptions?,
        _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) -> Bool {
        guard admitRequest(sessionIndex, at: turn.now) == nil else { return true }
        var principal = sessions[sessionIndex].principal
        if let grant = channel?.grant { principal.grants[name] = grant.isEmpty ? nil : grant }
        guard let creation = try? creationOnFirstUse(name, toDo: action, defaults: defaults, by: principal) else {
            return true
        }
        _ = ledger.createTopic(creation)
        return find(name, &turn) != nil || !isOutdated(name)
    }

    /// Returns the topic that a first use creates.
    ///
    /// - Throws: a refusal if this use may not create the topic.
    private func creationOnFirstUse(
        _ name: TopicName, toDo action: AccessAction, defaults: TopicDefaults?, by principal: Principal
    ) throws(Refusal) -> TopicCreation {
        let rule = access.rule(for: name)
        guard !name.isSystem || principal.hasGrant(to: .create, name), defaults != nil || rule?.isCreatedOnUse == true,
            access.refusal(of: .create, on: name, nil, for: principal) == nil,
            access.refusal(of: action, on: name, standIn(for: name, principal), for: principal) == nil
        else { throw refusalOfMissing(name, action, for: principal) }
        // A client with delegated rights is checked only by its protocol's own access rules, so it could create topics
        // with any names. To leave room for others, such a client gets a stricter topic limit: half the usual one.
        let isDelegated = !principal.delegatedRights.isEmpty && !principal.hasGrant(to: .create, name)
        let reservation = access.reservation(of: name, for: principal)
        let owner = rule?.owner ?? reservation?.owner ?? defaults?.owner ?? principal.user
        let limit = settings.topics / (isDelegated ? 2 : 1)
        if let refusal = capacityRefusal(limit: limit, owner: owner, principal) { throw refusal }
        var retention = rule?.retention ?? defaults?.retention
        if retention == nil, settings.defaultRetention == .unlimited { retention = defaults?.fallbackRetention }
        let creation = TopicCreation(
            name: name, kind: .stream, durability: rule?.durability ?? defaults?.durability ?? .disk,
            owner: owner, groups: reservation.map { [$0.owner] } ?? principal.groups(forTopicOf: owner),
            settings: TopicSettings(
                retention: retention ?? settings.defaultRetention,
                permission: rule?.permission ?? defaults?.permission ?? defaultPermission(under: reservation)))
        // Do not create a topic whose permission mask would deny the action to its own creator.
        if let refusal = access.refusal(of: action, on: name, creation.preview, for: principal) { throw refusal }
        return creation
    }

    private func defaultPermission(under reservation: TopicReservation?) -> PermissionMask {
        reservation?.permission(nodeDefault: settings.defaultPermission) ?? settings.defaultPermission
    }

    func destroyTopic(
        _ name: TopicName, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let action = AuditedAction(.deleteTopic, on: name.text)
        guard let topic = authorize(action, name, reference, sessionIndex, &turn) else { return }
        let result = ledger.destroyTopic(name, authorizedBy: topics[topic].definition)
        if case .success = result { deleteDerivedData(of: name) }
        auditAndAcknowledge(action, result, reference, sessionIndex, &turn) {
            .topicDestroyed($0.name)
        }
    }

    private func replaceTopic(
        _ name: TopicName, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let action = AuditedAction(.deleteTopic, on: name.text, "replaced with an empty topic")
        guard let topic = authorize(action, name, reference, sessionIndex, &turn) else { return }
        // Require a majority, because the new topic copies its permissions from this node's definition. If this node is
        // cut off, it may have missed a change that made the topic private. The copy would then undo that change
        // permanently.
        guard peers.reachable.count + 1 > ledger.memberCount / 2 else {
            let refusal = Refusal.unavailable("this node cannot reach a majority of the cluster: try another")
            return refuse(action, refusal, reference, sessionIndex, &turn)
        }
        let result = ledger.replaceTopic(topics[topic].definition)
        if case .success = result { deleteDerivedData(of: name) }
        auditAndAcknowledge(action, result, reference, sessionIndex, &turn) { .topicCreated($0) }
    }

    /// Deletes the dead letters and the retained message of a deleted topic.
    private func deleteDerivedData(of name: TopicName) {
        if let letters = name.deadLetters { _ = ledger.destroyTopic(letters) }
        deleteRetained(of: name)
    }

    func changeTopic(
        _ name: TopicName, _ retention: Retention?, _ permission: PermissionMask?, _ reference: RequestReference,
        _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let action = AuditedAction(changing: name, retention, permission)
        guard let topic = authorize(action, name, reference, sessionIndex, &turn) else {
            return
        }
        if retention ?? .unlimited != .unlimited, topics[topic].definition.kind == .table {
            return turn.refuse(Self.tableRetention, sessions[sessionIndex].connection, reference)
        }
        if let refusal = retention.flatMap(Self.retentionRefusal) {
            return turn.refuse(refusal, sessions[sessionIndex].connection, reference)
        }
        let (definition, principal) = (topics[topic].definition, sessions[sessionIndex].principal)
        let isOwner = principal.user == definition.owner && !principal.isAnonymous && !principal.isForeign
        let result = ledger.changeTopic(
            name, retention: retention, permission: permission, authorizedBy: definition,
            isByOwnerOrAdmin: isOwner || access.isAdmin(principal))
        // An unchanged mask counts as a removal, because the client may be repeating a removal that was not confirmed.
        let old = definition.settings.permission
        let removesRights = permission.map { $0 == old || !$0.covers(old) } ?? false
        auditAndAcknowledge(action, result, removesRights: removesRights, reference, sessionIndex, &turn) {
            .topicChanged($0)
        }
    }

    func listTopics(
        _ list: Command.ListTopics, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let session = sessions[sessionIndex]
        guard (1...settings.listedTopics).contains(list.limit) else {
            let refusal = Refusal.invalidMessage("\"limit\" is \(list.limit); it must be 1 to \(settings.listedTopics)")
            return turn.refuse(refusal, session.connection, reference)
        }
        sessions[sessionIndex].deferReply()
        let listing = TopicListing(list: list, reference: reference, last: list.after)
        let bytes = reference.pendingBytes + (list.filter?.pendingBytes ?? 0)
        sessions[sessionIndex].reads.enqueue(.list(listing), bytes: bytes)
        startReads(sessionIndex, &turn)
    }

    /// Continues to list topics. Returns false if the listing is not finished: the session has scanned as many names as
    /// it may at one time, and must pause to let other sessions run.
    func continueListing(with listing: inout TopicListing, _ sessionIndex: SessionIndex, _ turn: inout Turn)
        -> Bool
    {
        let (list, connection) = (listing.list, sessions[sessionIndex].connection)
        let limit = settings.namesPerTurn - sessions[sessionIndex].reads.namesChecked
        var (count, more) = (0, false)
        var (last, found) = (listing.last, listing.found)
        topics.names.forEach(from: last?.text ?? "") { name in
            guard name != last else { return true }
            guard count < limit else { return false }
            count += 1
            if list.filter?.matches(name) ?? true, let topic = topics.index(of: name),
                let definition = topics[ifKnown: topic]?.definition, readRefusal(sessionIndex, topic) == nil
            {
                more = found.count == list.limit
                if more { return false }
                found.append(definition)
            }
            last = name
            return true
        }
        sessions[sessionIndex].reads.countCheckedNames(count)
        (listing.last, listing.found) = (last, found)
        guard more || count < limit else { return false }
        sessions.completeDeferredReply(of: connection)
        turn.answer(.topics(found, more: more), connection, listing.reference)
        return true
    }

    func describeTopic(
        _ name: TopicName, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        guard let topic = authorize(.read, name, reference, sessionIndex, &turn) else {
            return
        }
        let (connection, definition) = (sessions[sessionIndex].connection, topics[topic].definition)
        let id = turn.newRead(for: .describe(connection, reference, name, generation: definition.generation))
        sessions[sessionIndex].deferReply()
        turn.emit(.describe(id, definition))
    }

    /// Handles the result of a `.describe` effect: the statistics of a topic.
    package func described(
        _ id: ReadID, _ result: Result<TopicDescription, Refusal>, into effects: inout [ShardEffect]
    ) {
        var turn = beginTurn(taking: &effects)
        defer { endTurn(&turn, into: &effects) }
        guard case .describe(let connection, let reference, let name, let generation) = turn.removePendingRead(of: id),
            let sessionIndex = sessions.index(of: connection)
        else { return }
        sessions.completeDeferredReply(of: connection)
        switch permitted(result, of: name, generation: generation, sessionIndex, &turn) {
        case .success(let description): turn.answer(.topic(readable(description, sessionIndex)), connection, reference)
        case .failure(let refusal): turn.refuse(refusal, connection, reference)
        }
    }

    func topicPermission(
        _ name: TopicName, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        guard let topic = authorize(.read, name, reference, sessionIndex, &turn) else {
            return
        }
        turn.answer(.permission(topics[topic].definition), sessions[sessionIndex].connection, reference)
    }

    func readHistory(
        _ history: Command.History, _ reference: RequestReference, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) {
        let connection = sessions[sessionIndex].connection
        guard (1...settings.historyMessages).contains(history.limit) else {
            let refusal = Refusal.invalidMessage(
                "\"limit\" is \(history.limit); it must be 1 to \(settings.historyMessages)")
            return turn.refuse(refusal, connection, reference)
        }
        guard history.before == nil || history.since == nil else {
            let refusal = Refusal.invalidMessage("use \"since\" (forward) or \"before\" (backward), not both")
            return turn.refuse(refusal, connection, reference)
        }
        guard
            let topic = authorize(.read, history.topic, reference, sessionIndex, &turn)
        else { return }
        if history.rowsOnly, topics[topic].definition.kind != .table {
            return turn.refuse(.notATable(history.topic), connection, reference)
        }
        let read = TopicRead(
            topic: history.topic, generation: topics[topic].definition.generation,
            mode: .history(since: history.since, until: history.until, before: history.before),
            messageLimit: history.limit, byteLimit: settings.historyBytes)
        let purpose = ReadPurpose.history(
            connection, reference, history.topic, generation: read.generation, rowsOnly: history.rowsOnly)
        answer(reference, by: read, for: purpose, sessionIndex, &turn)
    }

    /// Queues a read for a request. At most ``ShardSettings/catchUpsPerConnection`` reads run at once per connection.
    /// This bounds the memory used for replies if a client sends many requests or reads slowly.
    func answer(
        _ reference: RequestReference, by read: TopicRead, for purpose: ReadPurpose, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) {
        if let refusal = cursorsRefusal(adding: read.excessEntryCount, sessionIndex) {
            return turn.refuse(refusal, sessions[sessionIndex].connection, reference)
        }
        sessions[sessionIndex].pendingCursorEntries += read.excessEntryCount
        sessions[sessionIndex].deferReply()
        sessions[sessionIndex].reads.enqueue(
            .answer(reference, purpose, read), bytes: reference.pendingBytes + read.pendingBytes)
        startReads(sessionIndex, &turn)
    }

    /// Returns the topic if it exists and the session has the permission for this action. Otherwise, refuses the
    /// request.
    func authorize(
        _ action: AccessAction, _ name: TopicName, _ reference: RequestReference, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) -> TopicIndex? {
        switch find(name, toDo: action, sessionIndex, &turn) {
        case .success(let topic): return topic
        case .failure(let refusal):
            turn.refuse(refusal, sessions[sessionIndex].connection, reference)
            return nil
        }
    }

    /// Returns the topic if the session may manage it. Otherwise, refuses the request and records the attempt in the
    /// audit log.
    private func authorize(
        _ action: AuditedAction, _ name: TopicName, _ reference: RequestReference, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) -> TopicIndex? {
        // Apply the pending records first: another loop or a peer may just have changed who manages the topic.
        deliverPending(&turn)
        switch find(name, toDo: .manage, sessionIndex, &turn) {
        case .success(let topic): return topic
        case .failure(let refusal):
            refuse(action, refusal, reference, sessionIndex, &turn)
            return nil
        }
    }

    /// Returns the topic if it exists and the session has the permission for this action.
    private func find(
        _ name: TopicName, toDo action: AccessAction, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) -> Result<TopicIndex, Refusal> {
        let principal = sessions[sessionIndex].principal
        guard let topic = find(name, &turn), let state = topics[ifKnown: topic] else {
            return .failure(refusalOfMissing(name, action, for: principal))
        }
        let definition = action == .read ? topics.readDefinition(of: state) : state.definition
        return access.refusal(of: action, on: name, definition, for: principal).map { .failure($0) } ?? .success(topic)
    }

    private func creationRefusal(
        _ create: Command.CreateTopic, _ preview: TopicDefinition, defaultOwner: String, _ principal: Principal
    ) -> Refusal? {
        if let refusal = access.refusal(of: .create, on: create.name, nil, for: principal) { return refusal }
        if !access.isAdmin(principal), defaultOwner != principal.user,
            let refusal = refusalOfCreatingForOther(create, preview, principal)
        {
            // Some clients always try to create their topic, and expect `topicExists` if it is already there. Send that
            // error only to clients that may read or write the topic, because it reveals that the topic exists.
            guard let existing = topics[create.name]?.definition else { return refusal }
            let mayUse = [AccessAction.read, .write].contains {
                access.refusal(of: $0, on: create.name, existing, for: principal) == nil
            }
            return mayUse ? .topicExists(create.name) : refusal
        }
        if preview.owner != defaultOwner, !access.isAdmin(principal) {
            return .permissionDenied(action: "set another owner", topic: create.name.text)
        }
        if topics.index(of: create.name) == nil {
            if !access.isAdmin(principal) {
                if let refusal = capacityRefusal(limit: settings.topics, owner: preview.owner, principal) {
                    return refusal
                }
            } else if topics.count >= settings.topicCeiling, !create.name.isTopLevelSystem {
                return tooManyTopics
            }
        }
        guard create.kind == .table else { return Self.retentionRefusal(create.retention) }
        if create.durability == .memory {
            return .notSupported("a table is kept on disk: \"durability\" must be \"disk\"")
        }
        if create.retention != .unlimited { return Self.tableRetention }
        return nil
    }

    /// Checks a request to create a topic that, according to the configuration, belongs to another user. The client may
    /// create only the kind of topic that a first publish would create: a stream with the configured settings. The
    /// client must also be allowed to publish to that stream.
    private func refusalOfCreatingForOther(
        _ create: Command.CreateTopic, _ preview: TopicDefinition, _ principal: Principal
    ) -> Refusal? {
        guard create.kind == .stream, create.durability == .disk, create.retention == .unlimited,
            create.permission == nil
        else {
            return .permissionDenied(
                action: "choose another owner's settings (give only the name, or ask an admin)",
                topic: create.name.text)
        }
        return access.refusal(of: .write, on: create.name, preview, for: principal)
    }

    /// Returns a refusal if the cluster has no room for another topic; otherwise nil. Once the cluster has `limit`
    /// topics, a new topic is allowed only for admins, and for owners who have few topics.
    private func capacityRefusal(limit: Int, owner: String, _ principal: Principal) -> Refusal? {
        guard topics.count >= limit else { return nil }
        let own = access.isAdmin(principal) ? 0 : topics.countsOfOwners[owner, default: 0]
        let extra = reserve(beyond: settings.topics, forUserWith: own)
        if extra > 0, topics.count < settings.topics + extra { return nil }
        return tooManyTopics
    }

    private var tooManyTopics: Refusal {
        let needsMemory = topics.count >= settings.topicCeiling || settings.topics < ShardSettings().topics
        return .unavailable(
            "the cluster has \(topics.count) topics and cannot create more: delete unused topics"
                + (needsMemory ? ", or give the nodes more memory (limits.memory-bytes)" : ""))
    }

    /// Returns the reason why a retention is invalid; nil if it is valid. A limit of 0 is invalid, because it would
    /// drop every message at once.
    private static func retentionRefusal(_ retention: Retention) -> Refusal? {
        let limits = [("messages", retention.messages), ("bytes", retention.bytes), ("seconds", retention.seconds)]
        guard let wrong = limits.first(where: { $0.1 == 0 }) else { return nil }
        return .invalidMessage(
            "\"\(wrong.0)\" in \"retention\" is 0, which would keep nothing; "
                + "it must be 1 or more, or be left out for no limit")
    }

    private static let tableRetention = Refusal.notSupported(
        "a table keeps the newest version of each row, and nothing else: leave \"retention\" out")

    /// Records the action in the audit log. Sends the reply once the write is on disk and the peers have confirmed it.
    private func auditAndAcknowledge(
        _ action: AuditedAction, _ result: Result<TopicWrite, Refusal>, removesRights: Bool = false,
        _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn,
        reply: (TopicDefinition) -> Reply
    ) {
        let connection = sessions[sessionIndex].connection
        switch result {
        case .failure(let refusal): refuse(action, refusal, reference, sessionIndex, &turn)
        case .success(let write):
            // Record the action now, and not when the reply is sent. The topic changes even if the client disconnects
            // before the reply.
            record(action, sessionIndex, &turn)
            sessions[sessionIndex].noteWrite(write.sequence)
            sessions[sessionIndex].deferReply()
            let pending = TopicConfirmations.Write(
                reply: reply(write.definition), topic: write, connection: connection, reference: reference,
                removesRights: removesRights)
            if topics.confirmations.isEmpty, peers.reachable.isEmpty {
                acknowledge(pending, &turn)
            } else {
                // This loop has not applied the write yet, so `topics` still holds the previous definition.
                let replaced = topics[write.definition.name]?.definition
                topics.confirmations.append(pending, replacing: replaced, &turn)
            }
        }
        // Process the records in the mailbox even after a failure. The failure may be caused by a topic change that
        // this loop has not applied yet.
        deliverPending(&turn)
    }

    /// Answers the requests whose writes the peers have confirmed.
    func confirmTopicWrites(_ turn: inout Turn) {
        let confirmed = topics.confirmations.advance(on: location.loop, peers, ledger, &turn)
        if !confirmed.isEmpty { deliverPending(&turn) }
        for write in confirmed {
            let actual = ledger.definition(of: write.topic.definition.name)
            if let refusal = topics.confirmations.complete(write, actual: actual) {
                guard let sessionIndex = sessions.index(of: write.connection) else { continue }
                sessions[sessionIndex].completeDeferredReply()
                turn.refuse(refusal, write.connection, write.reference)
            } else {
                acknowledge(write, &turn)
            }
        }
    }

    private func acknowledge(_ write: TopicConfirmations.Write, _ turn: inout Turn) {
        awaitDurability(.stored, write.topic.sequence, .reply(write.reply), write.connection, write.reference, &turn)
    }
}
