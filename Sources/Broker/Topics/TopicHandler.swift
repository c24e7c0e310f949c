import Model

/// Creates, changes, deletes, lists and describes topics for clients.
///
/// This handler does not apply a change itself. It writes a record of the change to the ledger. ``TopicUpdater``
/// applies the change when that record is delivered.
package final class TopicHandler {
    private let context: ShardContext
    private let authorizer: Authorizer
    private let acknowledger: Acknowledger
    private let reads: ReadScheduler
    private let retained: RetainedHandler

    /// The maximum length of a new topic's `owner` in bytes. Every user's name fits, because the name comes from a
    /// token, and a whole token has at most this length.
    private static let ownerLimit = 16_384

    package init(
        context: ShardContext, authorizer: Authorizer, acknowledger: Acknowledger, reads: ReadScheduler,
        retained: RetainedHandler
    ) {
        self.context = context
        self.authorizer = authorizer
        self.acknowledger = acknowledger
        self.reads = reads
        self.retained = retained
    }

    func createTopic(
        _ create: Command.CreateTopic, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        if create.replacesTopic { return replaceTopic(create.name, reference, sessionIndex, &turn) }
        if create.isFirstUse { return createForLaterPublish(create.name, reference, sessionIndex, &turn) }
        let session = context.sessions[sessionIndex]
        // Check the length first, because normalizing a long name is slow.
        if let length = create.owner?.utf8.count, length > Self.ownerLimit {
            let refusal = Refusal.invalidMessage("\"owner\" has \(length) bytes; the limit is \(Self.ownerLimit)")
            return turn.refuse(refusal, session.connection, reference)
        }
        let rule = context.access.rule(for: create.name)
        let action = AuditedAction(.createTopic, on: create.name.text, create.kind == .table ? "a table" : "")
        let reservation = context.access.reservation(of: create.name, for: session.principal)
        let defaultOwner = rule?.owner ?? reservation?.owner ?? session.principal.user
        // Choose the user groups for the topic's permissions. If the creator is an admin, use all groups that the admin
        // belongs to, even if another user will own the topic.
        let isAdmin = context.access.isAdmin(session.principal)
        var groups = session.principal.groups(forTopicOf: isAdmin ? session.principal.user : defaultOwner)
        // A reserved topic belongs to its application's group. If the creator chooses a private mask, the topic gets
        // the creator's groups instead, unless the channel needs a signature.
        let choosesPrivacy = create.permission?.isPrivate == true && (isAdmin || defaultOwner == session.principal.user)
        if let reservation, reservation.needsSignature || !choosesPrivacy { groups = [reservation.owner] }
        var creation = TopicCreation(
            name: create.name, kind: create.kind, durability: create.durability,
            owner: create.owner?.composed ?? defaultOwner,
            groups: groups,
            settings: TopicSettings(
                retention: create.retention == .unlimited && create.kind == .stream
                    ? rule?.retention ?? context.settings.defaultRetention : create.retention,
                permission: create.permission ?? defaultPermission(rule, reservation, groups: groups)))
        creation.mayWidenAccess =
            create.permission != nil
            && context.access.maskChangeRefusal(of: creation.preview, for: session.principal) == nil
        creation.isByAdmin = isAdmin
        if let refusal = creationRefusal(create, creation.preview, defaultOwner: defaultOwner, session.principal) {
            return context.refuse(action, refusal, reference, sessionIndex, &turn)
        }
        if !isAdmin, let refusal = context.access.unclearRuleRefusal(for: create.name) {
            return context.refuse(action, refusal, reference, sessionIndex, &turn)
        }
        let result = write(creation, by: session.principal)
        auditAndAcknowledge(action, result, reference, sessionIndex, &turn) { .topicCreated($0) }
    }

    private func createForLaterPublish(
        _ name: TopicName, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let connection = context.sessions[sessionIndex].connection
        let principal = context.sessions[sessionIndex].principal
        guard context.access.rule(for: name)?.isCreatedOnUse == true else {
            return turn.refuse(.topicUnknown(name), connection, reference)
        }
        guard context.find(name, &turn) == nil else { return turn.refuse(.topicExists(name), connection, reference) }
        do throws(Refusal) {
            let creation = try creationOnFirstUse(name, toDo: .write, defaults: nil, by: principal)
            let created = try write(creation, by: principal).get()
            turn.answer(.topicCreated(created.definition), connection, reference)
        } catch {
            turn.refuse(error, connection, reference)
        }
        context.deliverPending(&turn)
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
        if let topic = context.find(name, &turn) { return topic }
        let principal = context.sessions[sessionIndex].principal
        let result = write(try creationOnFirstUse(name, toDo: action, defaults: defaults, by: principal), by: principal)
        // Look for the topic even if the creation failed. Another event loop may have created it first.
        if context.find(name, &turn) == nil, context.isOutdated(name) { context.deliverUrgently(&turn) }
        if let topic = context.topics.index(of: name) { return topic }
        if context.isOutdated(name) { throw .loopIsBehind }
        if case .failure(let refusal) = result { throw refusal }
        throw .topicUnknown(name)
    }

    /// Creates a topic if the session may do so.
    ///
    /// - Parameter channel: the options of a subscription, which can give the session extra rights on the topic.
    /// - Returns: false if the topic exists but this event loop has not learned about it yet. Otherwise true, even if
    ///   the topic could not be created.
    func createOnFirstUse(
        _ name: TopicName, toDo action: AccessAction, _ defaults: TopicDefaults?, grant channel: ChannelOptions?,
        _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) -> Bool {
        guard authorizer.admitRequest(sessionIndex, at: turn.now) == nil else { return true }
        var principal = context.sessions[sessionIndex].principal
        if let grant = channel?.grant { principal.grants[name] = grant.isEmpty ? nil : grant }
        guard let creation = try? creationOnFirstUse(name, toDo: action, defaults: defaults, by: principal) else {
            return true
        }
        _ = write(creation, by: principal)
        return context.find(name, &turn) != nil || !context.isOutdated(name)
    }

    /// Decides the owner and settings of a topic that is created automatically on first use.
    ///
    /// - Throws: a refusal if the client may not create the topic in this way.
    private func creationOnFirstUse(
        _ name: TopicName, toDo action: AccessAction, defaults: TopicDefaults?, by principal: Principal
    ) throws(Refusal) -> TopicCreation {
        let rule = context.access.rule(for: name)
        guard !name.isSystem || principal.hasGrant(to: .create, name), defaults != nil || rule?.isCreatedOnUse == true,
            context.access.refusal(of: .create, on: name, nil, for: principal) == nil,
            context.access.refusal(of: action, on: name, authorizer.standIn(for: name, principal), for: principal)
                == nil
        else { throw authorizer.refusalOfMissing(name, action, for: principal) }
        if let refusal = context.access.unclearRuleRefusal(for: name) { throw refusal }
        // Some clients may create topics only because their protocol handler gives them that right (a delegated right).
        // They must not use up the cluster's topic limit, so they are refused once half of the limit is reached. A
        // topic is still allowed if its owner has only a few topics.
        let isDelegated = !principal.delegatedRights.isEmpty && !principal.hasGrant(to: .create, name)
        let reservation = context.access.reservation(of: name, for: principal)
        let owner = rule?.owner ?? reservation?.owner ?? defaults?.owner ?? principal.user
        let limit = context.settings.topics.limit / (isDelegated ? 2 : 1)
        if let refusal = capacityRefusal(limit: limit, owner: owner, principal) { throw refusal }
        var retention = rule?.retention ?? defaults?.retention
        if retention == nil, context.settings.defaultRetention == .unlimited { retention = defaults?.fallbackRetention }
        let groups = reservation.map { [$0.owner] } ?? principal.groups(forTopicOf: owner)
        let creation = TopicCreation(
            name: name, kind: .stream, durability: rule?.durability ?? defaults?.durability ?? .disk, owner: owner,
            groups: groups,
            settings: TopicSettings(
                retention: retention ?? context.settings.defaultRetention,
                permission: defaultPermission(rule, reservation, groups: groups, channel: defaults?.permission)))
        // Do not create a topic whose permission mask would deny the action to its own creator.
        if let refusal = context.access.refusal(of: action, on: name, creation.preview, for: principal) {
            throw refusal
        }
        return creation
    }

    private func write(_ creation: TopicCreation, by principal: Principal) -> Result<TopicWrite, Refusal> {
        if let refusal = chargeDiskShare(.creations, for: creation.preview, by: principal) { return .failure(refusal) }
        return context.ledger.createTopic(creation)
    }

    /// Counts the creation or change of a topic against the user's share of the disk. Returns a refusal if the share is
    /// used up. Deletions need no share, because each one follows a creation.
    private func chargeDiskShare(
        _ purpose: DiskAccount.Purpose, for topic: TopicDefinition, by principal: Principal
    ) -> Refusal? {
        let bytes = topic.groups.reduce(topic.name.text.utf8.count + topic.owner.utf8.count) { $0 + $1.utf8.count }
        return context.ledger.admitWrite(ofBytes: bytes, for: purpose, by: principal)
    }

    /// The mask of a new topic whose creator chooses none.
    ///
    /// - Parameter channel: the mask that the creator's protocol gives to its channels; nil if it has none.
    private func defaultPermission(
        _ rule: TopicRule?, _ reservation: TopicReservation?, groups: [String], channel: PermissionMask? = nil
    ) -> PermissionMask {
        let nodeDefault = context.settings.defaultPermission
        let usual =
            reservation?.privatePermission ?? channel ?? reservation?.permission(nodeDefault: nodeDefault)
            ?? nodeDefault
        return rule?.permission(replacing: usual, groups: groups, nodeDefault: nodeDefault) ?? usual
    }

    func destroyTopic(
        _ name: TopicName, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let action = AuditedAction(.deleteTopic, on: name.text)
        guard let topic = authorizer.authorize(action, name, reference, sessionIndex, &turn) else { return }
        let result = context.ledger.destroyTopic(name, authorizedBy: context.topics[topic].definition)
        if case .success = result { deleteDerivedData(of: name) }
        auditAndAcknowledge(action, result, reference, sessionIndex, &turn) { .topicDestroyed($0.name) }
    }

    private func replaceTopic(
        _ name: TopicName, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let action = AuditedAction(.deleteTopic, on: name.text, "replaced with an empty topic")
        guard let topic = authorizer.authorize(action, name, reference, sessionIndex, &turn) else { return }
        // The new topic gets its permissions from this node's copy of the old topic. If this node cannot reach a
        // majority of the cluster, that copy may be out of date. Replacing the topic could then turn a private topic
        // into a public one.
        guard context.peers.reachable.count + 1 > context.ledger.memberCount / 2 else {
            let refusal = Refusal.unavailable("this node cannot reach a majority of the cluster: try another")
            return context.refuse(action, refusal, reference, sessionIndex, &turn)
        }
        let definition = context.topics[topic].definition
        if let refusal = chargeDiskShare(.creations, for: definition, by: context.sessions[sessionIndex].principal) {
            return context.refuse(action, refusal, reference, sessionIndex, &turn)
        }
        let result = context.ledger.replaceTopic(definition)
        if case .success = result { deleteDerivedData(of: name) }
        auditAndAcknowledge(action, result, reference, sessionIndex, &turn) { .topicCreated($0) }
    }

    /// Deletes the dead letters and the retained message of a deleted topic.
    private func deleteDerivedData(of name: TopicName) {
        if let letters = name.deadLetters { _ = context.ledger.destroyTopic(letters) }
        retained.deleteRetained(of: name)
    }

    func changeTopic(
        _ name: TopicName, _ retention: Retention?, _ permission: PermissionMask?, _ reference: RequestReference,
        _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let action = AuditedAction(changing: name, retention, permission)
        guard let topic = authorizer.authorize(action, name, reference, sessionIndex, &turn) else { return }
        if retention ?? .unlimited != .unlimited, context.topics[topic].definition.kind == .table {
            return turn.refuse(Self.tableRetention, context.sessions[sessionIndex].connection, reference)
        }
        if let refusal = retention.flatMap(Self.retentionRefusal) {
            return turn.refuse(refusal, context.sessions[sessionIndex].connection, reference)
        }
        let (definition, principal) = (context.topics[topic].definition, context.sessions[sessionIndex].principal)
        if permission != nil, let refusal = context.access.maskChangeRefusal(of: definition, for: principal) {
            return context.refuse(action, refusal, reference, sessionIndex, &turn)
        }
        if let refusal = chargeDiskShare(.settings, for: definition, by: principal) {
            return context.refuse(action, refusal, reference, sessionIndex, &turn)
        }
        let isOwner = principal.user == definition.owner && !principal.isAnonymous && !principal.isForeign
        let result = context.ledger.changeTopic(
            name, retention: retention, permission: permission, authorizedBy: definition,
            isByOwnerOrAdmin: isOwner || context.access.isAdmin(principal))
        // A request that removes rights fails unless every live peer confirms it. Any private mask counts as such, even
        // if it removes nothing on this node: a peer may have missed an earlier change, and still have a public mask.
        let removesRights = permission?.isPrivate ?? false
        auditAndAcknowledge(action, result, removesRights: removesRights, reference, sessionIndex, &turn) {
            .topicChanged($0)
        }
    }

    func listTopics(
        _ list: Command.ListTopics, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        let session = context.sessions[sessionIndex]
        guard (1...context.settings.topics.listed).contains(list.limit) else {
            let refusal = Refusal.invalidMessage(
                "\"limit\" is \(list.limit); it must be 1 to \(context.settings.topics.listed)")
            return turn.refuse(refusal, session.connection, reference)
        }
        context.sessions[sessionIndex].deferReply()
        let listing = TopicListing(list: list, reference: reference, last: list.after)
        let bytes = reference.pendingBytes + (list.filter?.pendingBytes ?? 0)
        context.sessions[sessionIndex].reads.enqueue(.list(listing), bytes: bytes)
        reads.startReads(sessionIndex, &turn)
    }

    /// The approximate memory needed to encode one topic of a list, in bytes.
    private static let listedTopicBytes = 1_024

    /// Continues to list topics. It scans only a limited number of names at a time, so that other sessions can run.
    ///
    /// Every listing is charged for all names, and pauses as often as a scan of all names would. A client can see the
    /// pauses in the order of its replies. If they depended on the names that were really scanned, the client could
    /// count the hidden names after any text, and so find each name by binary search.
    ///
    /// - Returns: whether the listing is finished.
    private func continueListing(with listing: inout TopicListing, _ sessionIndex: SessionIndex, _ turn: inout Turn)
        -> Bool
    {
        let (limit, total) = (context.settings.topics.namesPerTurn, context.topics.names.count)
        guard context.sessions[sessionIndex].reads.namesChecked < limit else { return false }
        if listing.hasMore == nil { scanNames(for: &listing, limit: limit, sessionIndex) }
        let charge = min(limit, max(0, total - listing.chargedNames))
        listing.chargedNames += charge
        context.sessions[sessionIndex].reads.countCheckedNames(charge)
        guard let more = listing.hasMore, listing.chargedNames >= total else { return false }
        let connection = context.sessions[sessionIndex].connection
        context.sessions.completeDeferredReply(of: connection)
        guard context.canAffordReply(ofBytes: listing.found.count * Self.listedTopicBytes) else {
            turn.refuse(.shortOfMemory, connection, listing.reference)
            return true
        }
        turn.answer(.topics(listing.found, more: more), connection, listing.reference)
        return true
    }

    /// Checks up to `limit` more names, and adds the matching topics that the session may read to the listing.
    private func scanNames(for listing: inout TopicListing, limit: Int, _ sessionIndex: SessionIndex) {
        let list = listing.list
        var (count, more, isPaused) = (0, false, false)
        var (last, found) = (listing.last, listing.found)
        context.topics.names.forEach(from: TopicName.Position(last)) { name in
            guard name != last else { return true }
            isPaused = count == limit
            if isPaused { return false }
            count += 1
            if list.filter?.matches(name) ?? true, let topic = context.topics.index(of: name),
                let definition = context.topics[ifKnown: topic]?.definition,
                authorizer.readRefusal(sessionIndex, topic) == nil
            {
                more = found.count == list.limit
                if more { return false }
                found.append(definition)
            }
            last = name
            return true
        }
        (listing.last, listing.found) = (last, found)
        if !isPaused { listing.hasMore = more }
    }

    func describeTopic(
        _ name: TopicName, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        guard let topic = authorizer.authorize(.read, name, reference, sessionIndex, &turn) else { return }
        let (connection, definition) = (context.sessions[sessionIndex].connection, context.topics[topic].definition)
        let id = turn.newRead(for: .describe(connection, reference, name, generation: definition.generation))
        context.sessions[sessionIndex].deferReply()
        turn.emit(.describe(id, definition))
    }

    func topicPermission(
        _ name: TopicName, _ reference: RequestReference, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) {
        guard let topic = authorizer.authorize(.read, name, reference, sessionIndex, &turn) else { return }
        turn.answer(.permission(context.topics[topic].definition), context.sessions[sessionIndex].connection, reference)
    }

    private func creationRefusal(
        _ create: Command.CreateTopic, _ preview: TopicDefinition, defaultOwner: String, _ principal: Principal
    ) -> Refusal? {
        if let refusal = context.access.refusal(of: .create, on: create.name, nil, for: principal) { return refusal }
        if !context.access.isAdmin(principal), defaultOwner != principal.user,
            let refusal = refusalOfCreatingForOther(create, preview, principal)
        {
            // Some clients always try to create their topic, and expect the error `topicExists` if it is already there.
            // But that error reveals the topic. So a client gets it only if the client may read or write the topic.
            guard let existing = context.topics[create.name]?.definition else { return refusal }
            let mayUse = [AccessAction.read, .write].contains {
                context.access.refusal(of: $0, on: create.name, existing, for: principal) == nil
            }
            return mayUse ? .topicExists(create.name) : refusal
        }
        if preview.owner != defaultOwner, !context.access.isAdmin(principal) {
            return .permissionDenied(action: "set another owner", topic: create.name.text)
        }
        if context.topics.index(of: create.name) == nil {
            if !context.access.isAdmin(principal) {
                if let refusal = capacityRefusal(limit: context.settings.topics.limit, owner: preview.owner, principal)
                {
                    return refusal
                }
            } else if topicCount >= context.settings.topics.ceiling, !create.name.isTopLevelSystem {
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

    /// Checks a request to create a topic when the configuration makes another user the topic's owner.
    ///
    /// The client needs permission to publish to the topic. It must not choose any settings: the topic is a stream with
    /// the configured settings.
    private func refusalOfCreatingForOther(
        _ create: Command.CreateTopic, _ preview: TopicDefinition, _ principal: Principal
    ) -> Refusal? {
        guard create.kind == .stream, create.durability == .disk, create.retention == .unlimited,
            create.permission == nil
        else {
            return .permissionDenied(
                action: "choose another owner's settings (give only the name, or ask an admin)", topic: create.name.text
            )
        }
        return context.access.refusal(of: .write, on: create.name, preview, for: principal)
    }

    /// Returns a refusal if the cluster has no room for another topic; otherwise nil.
    ///
    /// `limit` is a soft limit. Admins, and users who own only a few topics, may exceed it by a margin (the *reserve*).
    private func capacityRefusal(limit: Int, owner: String, _ principal: Principal) -> Refusal? {
        let count = topicCount
        guard count >= limit else { return nil }
        // The node may have new topics that this loop has not heard of yet. To be safe, assume that they belong to
        // `owner`.
        let unknown = count - context.topics.count
        let own = context.access.isAdmin(principal) ? 0 : context.topics.countsOfOwners[owner, default: 0] + unknown
        let extra = reserve(beyond: context.settings.topics.limit, forUserWith: own)
        if extra > 0, count < context.settings.topics.limit + extra { return nil }
        return tooManyTopics
    }

    /// The number of topics that count towards the limits. This is the higher of two counts: this event loop's and the
    /// node's (`ledger.topicCount`). They can differ because the loop learns of topic changes later.
    private var topicCount: Int { max(context.topics.count, context.ledger.topicCount) }

    private var tooManyTopics: Refusal {
        let needsMemory =
            topicCount >= context.settings.topics.ceiling
            || context.settings.topics.limit < ShardSettings().topics.limit
        return .unavailable(
            "the cluster has \(topicCount) topics and cannot create more: delete unused topics"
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
        let connection = context.sessions[sessionIndex].connection
        switch result {
        case .failure(let refusal): context.refuse(action, refusal, reference, sessionIndex, &turn)
        case .success(let write):
            // Record the action now, and not when the reply is sent. The topic changes even if the client disconnects
            // before the reply.
            context.record(action, sessionIndex, &turn)
            context.sessions[sessionIndex].noteWrite(write.sequence)
            context.sessions[sessionIndex].deferReply()
            let pending = TopicConfirmations.Write(
                reply: reply(write.definition), topic: write, connection: connection, reference: reference,
                removesRights: removesRights)
            if !context.topics.confirmations.delays(pending, context.peers) {
                acknowledge(pending, &turn)
            } else {
                // This loop has not applied the write yet, so `topics` still holds the previous definition.
                let replaced = context.topics[write.definition.name]?.definition
                context.topics.confirmations.append(pending, replacing: replaced, &turn)
            }
        }
        // Apply pending records even if the request failed. It may have failed because of a topic change that this loop
        // has not applied yet.
        context.deliverPending(&turn)
    }

    /// Sends the replies to clients whose topic changes were waiting for the other nodes to confirm them.
    func confirmTopicWrites(_ turn: inout Turn) {
        let confirmed = context.topics.confirmations.advance(
            on: context.location.loop, context.peers, context.ledger, &turn)
        if !confirmed.isEmpty { context.deliverPending(&turn) }
        for write in confirmed {
            let actual = context.ledger.definition(of: write.topic.definition.name)
            if let refusal = context.topics.confirmations.complete(write, actual: actual) {
                guard let sessionIndex = context.sessions.index(of: write.connection) else { continue }
                context.sessions[sessionIndex].completeDeferredReply()
                turn.refuse(refusal, write.connection, write.reference)
            } else {
                acknowledge(write, &turn)
            }
        }
    }

    private func acknowledge(_ write: TopicConfirmations.Write, _ turn: inout Turn) {
        acknowledger.awaitDurability(
            .stored, write.topic.sequence, .reply(write.reply), write.connection, write.reference, &turn)
    }

    /// Handles the result of a `.describe` effect: the statistics of a topic.
    func described(_ id: ReadID, _ result: Result<TopicDescription, Refusal>, _ turn: inout Turn) {
        guard case .describe(let connection, let reference, let name, let generation) = turn.removePendingRead(of: id),
            let sessionIndex = context.sessions.index(of: connection)
        else { return }
        context.sessions.completeDeferredReply(of: connection)
        switch authorizer.permitted(result, of: name, generation: generation, sessionIndex, &turn) {
        case .success(let description):
            turn.answer(.topic(authorizer.readable(description, sessionIndex)), connection, reference)
        case .failure(let refusal): turn.refuse(refusal, connection, reference)
        }
    }

    /// Continues a queued listing. Returns false if the listing must pause, in which case it is queued again.
    func resume(_ listing: TopicListing, _ sessionIndex: SessionIndex, _ turn: inout Turn) -> Bool {
        var listing = listing
        if continueListing(with: &listing, sessionIndex, &turn) { return true }
        context.sessions[sessionIndex].reads.requeue(.list(listing))
        turn.schedule(.listing(context.sessions[sessionIndex].connection), at: turn.now.monotonic)
        return false
    }
}
