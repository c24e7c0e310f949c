import Model

/// Decides what a session may do with a topic, and which messages it may see.
///
/// ``AccessPolicy`` holds the rules. This class applies them to the current sessions and topics.
package final class Authorizer {
    private let context: ShardContext
    private var audiences = AudienceCache()

    package init(context: ShardContext) { self.context = context }

    /// Returns nil if the command may run. Returns a refusal if the client is not authenticated, its token has expired,
    /// or too many of its requests are pending.
    func admit(_ command: Command, _ sessionIndex: SessionIndex, at now: Now) -> Refusal? {
        switch command {
        case .ping, .close, .refuse, .assume: return nil
        case .authenticate:
            // An unauthenticated client can have only one token checked at a time.
            let limit =
                context.sessions[sessionIndex].isUnauthenticated ? 1 : context.settings.connections.pendingRequests
            return context.sessions[sessionIndex].pendingCount < limit ? nil : .rateLimited
        default: return admitRequest(sessionIndex, at: now)
        }
    }

    /// Returns a refusal if the session is not authenticated or its token has expired. Also returns one if the session
    /// has reached the limit on the number or total size of its pending requests.
    func admitRequest(_ sessionIndex: SessionIndex, at now: Now) -> Refusal? {
        if context.sessions[sessionIndex].pendingCount >= context.settings.connections.pendingRequests {
            return .rateLimited
        }
        if context.sessions[sessionIndex].pendingBytes >= context.settings.connections.pendingBytes {
            return .rateLimited
        }
        if context.sessions[sessionIndex].isUnauthenticated { return .authenticationRequired }
        if let expiry = context.sessions.principal(ifOpen: sessionIndex)?.expiry, expiry <= now.wall {
            return .authenticationExpired
        }
        return nil
    }

    /// Returns the reason why the session may not read a topic; nil if it may.
    package func readRefusal(_ sessionIndex: SessionIndex, _ topic: TopicIndex) -> Refusal? {
        guard let principal = context.sessions.principal(ifOpen: sessionIndex),
            let own = context.topics[ifKnown: topic]?.definition
        else { return nil }
        // Only a system topic can take its permissions from another topic. Skip `readDefinition` for all other topics,
        // because calling it copies the table of topics.
        let definition = own.name.isSystem ? context.topics.readDefinition(for: own) : own
        return context.access.refusal(of: .read, on: own.name, definition, for: principal)
    }

    /// Checks that the session may still read a topic. Returns nil if it may, and the refusal otherwise.
    ///
    /// - Parameter generation: the generation that the topic must have; nil to accept any. Use it to detect that the
    ///   topic was deleted and created again.
    package func readRefusal(_ sessionIndex: SessionIndex, _ name: TopicName, generation: UInt32?) -> Refusal? {
        guard let topic = context.topics.index(of: name),
            generation == nil || context.topics[topic].definition.generation == generation
        else { return .topicUnknown(name) }
        return readRefusal(sessionIndex, topic)
    }

    /// Returns the fetched data if the session may still read the topic, and a refusal otherwise.
    ///
    /// The permission was already checked when the session asked for the data. But another thread fetches the data
    /// later. By then, the session may have lost its permission, and the topic may have new messages.
    package func permitted<Value>(
        _ result: Result<Value, Refusal>, of name: TopicName, generation: UInt32?, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) -> Result<Value, Refusal> {
        context.applyTopicChanges(&turn)
        guard let refusal = readRefusal(sessionIndex, name, generation: generation) else { return result }
        return .failure(refusal)
    }

    /// Returns the reason why the session may not consume from a topic; nil if it may. Consuming means joining a queue
    /// group or answering requests.
    func consumeRefusal(_ sessionIndex: SessionIndex, _ topic: TopicIndex) -> Refusal? {
        guard let session = context.sessions[ifOpen: sessionIndex], let state = context.topics[ifKnown: topic] else {
            return nil
        }
        // Only admins may consume schedule reports. A queue group gives any message to any member, without checking who
        // may read it. A member who is not an admin could therefore receive reports that it is not allowed to see.
        if state.name.text == ScheduleReport.topic, !context.access.isAdmin(session.principal) {
            return .permissionDenied(action: AccessAction.consume.rawValue, topic: state.name.text)
        }
        return context.access.refusal(
            of: .consume, on: state.name, context.topics.readDefinition(of: state), for: session.principal)
    }

    /// Returns the reason why the session may not answer a topic's requests; nil if it may. For a system topic (`$…`),
    /// the session needs the `manage` permission, because only operator tools should answer those requests.
    func answerRefusal(_ sessionIndex: SessionIndex, _ topic: TopicIndex) -> Refusal? {
        guard let session = context.sessions[ifOpen: sessionIndex], let state = context.topics[ifKnown: topic],
            state.name.isSystem
        else { return consumeRefusal(sessionIndex, topic) }
        return context.access.refusal(of: .manage, on: state.name, state.definition, for: session.principal)
    }

    /// Returns the reason why the session may no longer receive a topic's messages; nil if it still may.
    func followRefusal(_ sessionIndex: SessionIndex, _ topic: TopicIndex) -> Refusal? {
        if let refusal = readRefusal(sessionIndex, topic) { return refusal }
        guard let name = context.topics[ifKnown: topic]?.name,
            let subscription = context.sessions[ifOpen: sessionIndex]?.subscriptions[TopicFilter(name)]
        else { return nil }
        if subscription.isMember, let refusal = memberRefusal(sessionIndex, topic, acknowledges: false) {
            return refusal
        }
        return subscription.responds ? answerRefusal(sessionIndex, topic) : nil
    }

    /// Checks whether the session is allowed to be in a queue group on this topic. Returns nil if it is, and a refusal
    /// otherwise.
    ///
    /// Call this again after every asynchronous step, because the topic may have been changed or replaced meanwhile.
    func memberRefusal(_ sessionIndex: SessionIndex, _ topic: TopicIndex, acknowledges: Bool) -> Refusal? {
        if let refusal = consumeRefusal(sessionIndex, topic) { return refusal }
        guard let definition = context.topics[ifKnown: topic]?.definition else { return nil }
        let name = definition.name
        guard definition.kind == .stream else {
            return .notSupported("topic \"\(name)\" is a table: \"group\" works only with streams")
        }
        guard acknowledges else { return nil }
        if definition.durability == .memory {
            return .notSupported(
                "topic \"\(name)\" is kept in memory, so its messages cannot be redelivered: "
                    + "use \"group\" without \"ack\"")
        }
        guard !name.isSystem else {
            return .notSupported("topic \"\(name)\" is a system topic: use \"group\" without \"ack\"")
        }
        guard name.deadLetters != nil else {
            return .notSupported(
                "the topic name has \(name.text.utf8.count) bytes; with \"group\" and \"ack\" it may have at most "
                    + "\(TopicName.maximumLengthWithDeadLetters), because dead letters go to "
                    + "\"\(TopicName.deadLetterPrefix)\" followed by the name")
        }
        return nil
    }

    /// Returns the named topic, if it exists and the session may read it.
    func readable(_ name: TopicName, _ sessionIndex: SessionIndex) -> TopicIndex? {
        guard let topic = context.topics.index(of: name), readRefusal(sessionIndex, topic) == nil else { return nil }
        return topic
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
            turn.refuse(refusal, context.sessions[sessionIndex].connection, reference)
            return nil
        }
    }

    /// Returns the topic if the session may manage it. Otherwise, refuses the request and records the attempt in the
    /// audit log.
    func authorize(
        _ action: AuditedAction, _ name: TopicName, _ reference: RequestReference, _ sessionIndex: SessionIndex,
        _ turn: inout Turn
    ) -> TopicIndex? {
        // Catch up with the log first: another event loop or node may just have changed who manages the topic.
        context.deliverPending(&turn)
        switch find(name, toDo: .manage, sessionIndex, &turn) {
        case .success(let topic): return topic
        case .failure(let refusal):
            context.refuse(action, refusal, reference, sessionIndex, &turn)
            return nil
        }
    }

    /// Returns the topic if it exists and the session has the permission for this action.
    private func find(_ name: TopicName, toDo action: AccessAction, _ sessionIndex: SessionIndex, _ turn: inout Turn)
        -> Result<TopicIndex, Refusal>
    {
        let principal = context.sessions[sessionIndex].principal
        guard let topic = context.find(name, &turn), let state = context.topics[ifKnown: topic] else {
            return .failure(refusalOfMissing(name, action, for: principal))
        }
        let definition = action == .read ? context.topics.readDefinition(of: state) : state.definition
        return context.access.refusal(of: action, on: name, definition, for: principal).map { .failure($0) }
            ?? .success(topic)
    }

    /// Whether a session is waiting for a topic to be created and still has permission to read that topic.
    func isWaiting(_ sessionIndex: SessionIndex, for name: TopicName) -> Bool {
        context.subscriptions.waiting(for: name).contains(context.sessions[sessionIndex].connection)
            && context.access.refusal(of: .read, on: name, nil, for: context.sessions[sessionIndex].principal) == nil
    }

    /// Returns false if the message has expired, its topic was deleted, or the session may not read that topic.
    /// Also returns false in a table. It can have a retained message if a stream of the same name was merged into it.
    func mayReceive(_ retained: RetainedMessage, at now: WallTime, _ sessionIndex: SessionIndex) -> Bool {
        guard let topic = readable(retained.message.topic, sessionIndex) else { return false }
        let definition: TopicDefinition = context.topics[topic].definition
        return definition.kind == .stream && definition.generation == retained.message.generation
            && retained.message.expiry.map { $0 > now } ?? true
    }

    /// Returns a closure that tells whether a group member may receive the topic's messages.
    func mayShare(_ topic: TopicIndex) -> (Principal) -> Bool {
        guard context.topics[topic].isShareable else { return { _ in false } }
        let (name, definition) = (context.topics[topic].name, context.topics.readDefinition(of: context.topics[topic]))
        return { [policy = context.access] in policy.refusal(of: .consume, on: name, definition, for: $0) == nil }
    }

    /// The refusal for an action on a topic that does not exist.
    func refusalOfMissing(_ name: TopicName, _ action: AccessAction, for principal: Principal) -> Refusal {
        let denial = standIn(for: name, principal).flatMap {
            context.access.refusal(of: action, on: name, $0, for: principal)
        }
        return denial ?? context.access.refusalOfMissing(name, action, for: principal)
    }

    /// Predicts the definition that a topic will have once it is created. The caller uses the predicted permission mask
    /// to decide whether a client may subscribe before then.
    ///
    /// Returns nil if no prediction is possible. In that case, the caller checks only the client's roles.
    func expectedDefinition(of name: TopicName, for principal: Principal) -> TopicDefinition? {
        standIn(for: name, principal) ?? context.access.expectedDefinition(of: name, for: principal)
    }

    /// Refuses content for the topic `name` that is probably meant for its ``Command/Publish/twin``, which may have
    /// fewer readers. The twin counts only if the client may use it, so the refusal reveals no hidden topic.
    func twinRefusal(_ twin: TopicName?, of name: TopicName, _ action: AccessAction, _ sessionIndex: SessionIndex)
        -> Refusal?
    {
        guard let twin else { return nil }
        let principal = context.sessions[sessionIndex].principal
        let definition = context.topics[twin]?.definition ?? expectedDefinition(of: twin, for: principal)
        guard context.access.refusal(of: action, on: twin, definition, for: principal) == nil,
            takesPrecedence(twin, over: name)
        else { return nil }
        return .invalidMessage(
            "in this protocol, the name means the topic \"\(name)\", not the private topic or table "
                + "\"\(twin)\": use another protocol, or a name in Unicode NFC without %")
    }

    /// Only a twin that can have secrets counts: a private topic, or a table, whose rows can be private. The owner and
    /// age of the topic `name` do not matter: an attacker can create it first, even in the publisher's name.
    private func takesPrecedence(_ twin: TopicName, over name: TopicName) -> Bool {
        if context.access.protects(twin, butNot: name) { return true }
        guard let definition = context.topics[twin]?.definition else { return false }
        return definition.settings.permission.isPrivate || definition.kind == .table
    }

    /// Returns a substitute definition for checking permissions on a topic that does not exist yet; nil if there is no
    /// substitute.
    ///
    /// - A dead-letter topic uses the definition of its source topic.
    /// - A topic that is reserved for an application (``TopicReservation``) uses the definition that it will have once
    ///   the application creates it.
    func standIn(for name: TopicName, _ principal: Principal) -> TopicDefinition? {
        let source = name.deadLetterSource
        if let source, let definition = context.topics[source]?.definition { return definition }
        return context.access.expectedChannel(
            source ?? name, for: principal, nodeDefault: context.settings.defaultPermission)
    }

    /// Decides whether a session may see a message. Only two kinds of messages can be hidden: table rows, and reports
    /// about schedules.
    func visibility(of item: Sequenced, _ message: Message, _ sessionIndex: SessionIndex) -> RowVisibility {
        var reportReaders: ScheduleReport.Readers?
        return visibility(of: item, message, sessionIndex, &reportReaders)
    }

    /// Decides whether a session may see a message that is being sent to many sessions.
    ///
    /// If the message is a report about a schedule, `reportReaders` caches who may read it. Pass the same variable for
    /// every session, so that the report is parsed only once.
    func visibility(
        of item: Sequenced, _ message: Message, _ sessionIndex: SessionIndex,
        _ reportReaders: inout ScheduleReport.Readers?
    ) -> RowVisibility {
        if message.isScheduleReport {
            let principal = context.sessions[sessionIndex].principal
            if context.access.isAdmin(principal) { return .shown(ReadPermit()) }
            let known = reportReaders ?? readers(ofReport: message, publishedAt: item.record.time)
            reportReaders = known
            return isReportReadable(message, known, by: principal) ? .shown(ReadPermit()) : .hidden
        }
        guard let row = message.row, let readers = row.readers else { return .shown(ReadPermit()) }
        let principal = context.sessions[sessionIndex].principal
        if readers.include(principal) || context.access.isAdmin(principal) { return .shown(ReadPermit()) }
        return (item.replacedReaders ?? row.former).include(principal) ? .ended : .hidden
    }

    /// Whether a user who is not an admin may read a report about a schedule. One of these must be true:
    /// - The user created the schedule, and has not lost any rights since then.
    /// - The user may read every message in the schedule's topics. For a query, this is enough only for the
    ///   anonymous user who created it.
    private func isReportReadable(_ message: Message, _ readers: ScheduleReport.Readers, by principal: Principal)
        -> Bool
    {
        guard let audience = readers.audience else { return false }
        // Compare bytes, because two names that differ only in their Unicode spelling are different users.
        let isOwner = audience.owner?.utf8.elementsEqual(principal.user.utf8) == true
        let isCreator =
            isOwner && !principal.isForeign && ScheduleReport.hasRights(ofRun: message, for: audience, principal)
        if isCreator, !principal.isAnonymous { return true }
        // A query's SQL and parameters are private. Whoever can write its topics could work them out from its results.
        if ScheduleReport.isOfQuery(message), !isCreator { return false }
        guard let streams = readers.streams, let topics = audience.topics else { return false }
        return zip(topics, streams).allSatisfy {
            context.access.refusal(of: .read, on: $0, $1, for: principal) == nil
        }
    }

    /// Determines who may read a report about a schedule. Parses the report, and looks up the topics that it mentions.
    private func readers(ofReport message: Message, publishedAt time: HybridTime) -> ScheduleReport.Readers {
        guard let audience = audiences.audience(of: message) else {
            return ScheduleReport.Readers(audience: nil, streams: nil)
        }
        // Only its owner sees the report of a query. The topics' permissions matter only if that owner is anonymous.
        guard !ScheduleReport.isOfQuery(message) || audience.owner?.isEmpty == true, let topics = audience.topics else {
            return ScheduleReport.Readers(audience: audience, streams: nil)
        }
        let current = topics.compactMap { context.topics[$0] }
        let definitions = current.map { context.topics.readDefinition(of: $0) }
        // Check that no topic was deleted and created again since the report was published. The permissions of a new
        // topic must not decide who sees a report about the old topic, which may have been private.
        let areSameTopics =
            current.count == topics.count
            && ScheduleReport.isAbout(current.map(\.definition), message, publishedAt: time)
        // A schedule's report could reveal details of the messages that the schedule has read. So a user may see the
        // report only if the user may see all messages in the schedule's topics. Read permission is normally enough for
        // that. Tables and `$schedules` are exceptions, because they can hide individual messages from a reader.
        // So can a stream that was merged with a table, because it keeps the table's private rows.
        let hideNothing = definitions.allSatisfy { $0.kind == .stream } && current.allSatisfy { !$0.isRestricted }
        return ScheduleReport.Readers(audience: audience, streams: areSameTopics && hideNothing ? definitions : nil)
    }

    /// Returns the delete event that a client receives when it loses read access to a row.
    static func ending(_ item: Sequenced, _ message: Message) -> Sequenced {
        let record = item.record
        // Omit the writer's session id. The client is not allowed to read the row's new version, so it must not learn
        // who wrote that version.
        let source = message.source == Message.databaseSource ? message.source : ""
        let end = Message(
            topic: message.topic, generation: message.generation, offset: message.offset,
            event: RowEvent.delete.rawValue, key: message.key, publisher: "", source: source, messageID: nil,
            expiry: nil, payload: Message.null, row: message.row)
        // Keep `replacedReaders`, so that checking this event again gives the same result.
        return Sequenced(
            sequence: item.sequence, record: record.with(.message(end)), replacedReaders: item.replacedReaders)
    }

    /// Like ``ending(_:_:)``, but returns nil if the selectors reject the delete event. They never see the row itself.
    static func ending(_ item: Sequenced, _ message: Message, ifSelectedBy selectors: [Selector]?) -> Sequenced? {
        let end = ending(item, message)
        var selected = SelectedMessage(end.record.message!)
        return selected.passes(selectors, ReadPermit()) ? end : nil
    }

    /// Returns a copy of `page` with only the messages that the session may read.
    func readable(_ page: TopicPage, rowsOnly: Bool, _ sessionIndex: SessionIndex) -> TopicPage {
        var page = page
        page.messages.removeAll { item in
            guard let message = item.record.message else { return true }
            return !isReadable(item, message, sessionIndex) || (rowsOnly && (message.row == nil || message.isRowEnd))
        }
        return page
    }

    /// Returns a topic's description as the session may see it. If some users may not read all of the topic's messages,
    /// the description shows 0 messages and 0 bytes. Admins and users who may monitor the node see the real values.
    func readable(_ description: TopicDescription, _ sessionIndex: SessionIndex) -> TopicDescription {
        guard description.statistics.isRestricted || description.definition.name.text == ScheduleReport.topic,
            context.access.monitoringRefusal(for: context.sessions[sessionIndex].principal) != nil,
            !context.access.isAdmin(context.sessions[sessionIndex].principal)
        else { return description }
        return TopicDescription(
            definition: description.definition, statistics: TopicStatistics(messages: 0, bytes: 0),
            subscribers: description.subscribers, heads: description.heads)
    }

    func isReadable(_ item: Sequenced, _ message: Message, _ sessionIndex: SessionIndex) -> Bool {
        if case .shown = visibility(of: item, message, sessionIndex) { true } else { false }
    }
}

/// Proof that a subscriber of a topic may read one of its messages. Use it only for that subscriber and message.
///
/// Selectors cannot run without a permit. Discarding their result would not be enough: the work that they take depends
/// on the message, so a client could use it to test guesses about a hidden message.
package struct ReadPermit {
    fileprivate init() {}

    /// Returns nil if the message can be hidden from some readers of its topic. Ask the ``Authorizer`` in that case.
    package init?(ifPublic message: Message) {
        guard message.row?.readers == nil, !message.isScheduleReport else { return nil }
    }
}

/// What a session sees of a new version of a row.
enum RowVisibility {
    case shown(ReadPermit)
    /// The session was allowed to read an earlier version of the row, but may not read this version. The client is told
    /// that the row was deleted.
    case ended
    case hidden

    /// Nil unless the session may read the message.
    var permit: ReadPermit? {
        if case .shown(let permit) = self { permit } else { nil }
    }
}

extension Message {
    fileprivate var isScheduleReport: Bool { topic.isSystem && topic.text == ScheduleReport.topic }

    /// The `source` value of rows that are copied from a database. For other rows, `source` is the id of the session
    /// that wrote them.
    static let databaseSource = "database"
}
