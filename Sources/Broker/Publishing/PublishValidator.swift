import Model

/// Checks a publish against the limits and the client's permissions.
package final class PublishValidator {
    private let context: ShardContext
    private let authorizer: Authorizer
    private let topicHandler: TopicHandler

    package init(context: ShardContext, authorizer: Authorizer, topicHandler: TopicHandler) {
        self.context = context
        self.authorizer = authorizer
        self.topicHandler = topicHandler
    }

    /// Returns the reason why a publish is refused; nil if it is accepted.
    ///
    /// - Parameter known: the message's topic, if the caller has looked it up already.
    package func check(
        _ publish: Command.Publish, to known: TopicIndex? = nil, _ sessionIndex: SessionIndex, _ turn: inout Turn
    ) -> Refusal? {
        if let refusal = authorizer.admitRequest(sessionIndex, at: turn.now) { return refusal }
        if let refusal = checkFormat(of: publish) { return refusal }
        if let refusal = authorizer.twinRefusal(publish.twin, of: publish.topic, .write, sessionIndex) {
            return refusal
        }
        let topic: TopicIndex
        if let known {
            topic = known
        } else if !publish.mayCreateTopic {
            guard let found = context.find(publish.topic, &turn) else {
                return authorizer.refusalOfMissing(publish.topic, .write, for: context.sessions[sessionIndex].principal)
            }
            topic = found
        } else {
            do throws(Refusal) {
                topic = try topicHandler.findOrCreate(
                    publish.topic, toDo: .write, defaults: publish.createsTopic, sessionIndex, &turn)
            } catch { return error }
        }
        let definition = context.topics[topic].definition
        if let refusal = context.access.refusal(
            of: .write, on: publish.topic, definition, for: context.sessions[sessionIndex].principal)
        {
            return refusal
        }
        if let time = publish.scheduledAt, !publish.trustsAnyTopic,
            definition.isUnsafeSuccessor(after: time, for: context.sessions[sessionIndex].principal.user)
        {
            // Name neither the owner nor the permissions: the schedule's owner may be allowed only to write.
            return .invalidMessage(
                "topic \"\(publish.topic)\" was deleted and created again, and may have other readers now: "
                    + "check its permissions, then replace the schedule (roost schedule change)")
        }
        // A table has dead letters only if it was merged with a stream. A retry hides who wrote the message, so it
        // could take over a private row unnoticed (see `DisplacedReaders`).
        if let letters = publish.deadLetterGeneration,
            definition.kind != .stream || !definition.isSource(ofDeadLetterGeneration: letters)
        {
            return .invalidMessage("topic \"\(publish.topic)\" has replaced the stream in which this message failed")
        }
        if publish.isFromDatabase, definition.kind == .stream {
            return .invalidMessage(
                "topic \"\(publish.topic)\" is a stream: \"source\": \"database\" works only with tables")
        }
        if case .changed(_?) = publish.readers, definition.kind == .stream {
            return .invalidMessage("topic \"\(publish.topic)\" is a stream: only rows of a table have \"readers\"")
        }
        if definition.durability == .memory, publish.acknowledgement.waits, !publish.acceptsMemoryTopic {
            return .notSupported(
                "topic \"\(publish.topic)\" is kept in memory: \"ack\" must be \"none\" or \"accepted\"")
        }
        return nil
    }

    /// Runs the checks that do not depend on the topic. Returns nil if the message passes them.
    func checkFormat(of publish: Command.Publish) -> Refusal? {
        guard publish.headers.count <= MessageMetadata.headerLimit else {
            return .invalidMessage(
                "the message has \(publish.headers.count) headers; it may have at most \(MessageMetadata.headerLimit)")
        }
        let size = publish.payload.count + publish.headers.byteCount
        guard size <= context.settings.messageBytes else {
            return .invalidMessage(
                "the message has \(size) bytes; it may have at most \(context.settings.messageBytes)")
        }
        if let refusal = context.checkLength(of: "event", publish.event) ?? context.checkLength(of: "key", publish.key)
            ?? context.checkLength(of: "messageId", publish.messageID)
            ?? context.checkLength(of: "except", publish.excludedSession)
        {
            return refusal
        }
        if let timeToLive = publish.timeToLive, timeToLive <= .zero {
            return .invalidMessage("\"ttl\" must be 1 millisecond or more")
        }
        return nil
    }

    /// Converts a client's publish request into a change to one table row. The returned `draft` includes the client's
    /// rights on the table, so that the sequencer can check these rights later.
    func draftRow(_ publish: Command.Publish, _ definition: TopicDefinition, _ principal: Principal) throws(Refusal)
        -> (message: RowMessage, draft: RowDraft)
    {
        let message = try RowMessage(publish)
        if let refusal = context.checkLength(of: "key", message.key) { throw refusal }
        // The row's current readers will not do: they may be outdated, or another user may have chosen them.
        if case .kept = publish.readers, context.access.requiresReaders(in: definition.name),
            message.payload != Message.null
        {
            let advice = publish.scheduledAt == nil ? "null makes the row public" : "give the schedule readers"
            throw .invalidMessage("table \"\(publish.topic)\" requires \"readers\" in every write (\(advice))")
        }
        // Reserved headers do not count, because some protocols add them to every message.
        if message.payload == Message.null, publish.headers.contains(where: { !$0.isReserved }),
            restrictsReaders(publish, in: definition)
        {
            throw .invalidMessage(
                "a deletion's headers go to the row's current readers: remove \"headers\", or set \"readers\" to null"
            )
        }
        var draft = RowDraft(
            readers: publish.readers, rights: context.access.rowRights(on: definition, for: principal),
            writer: context.access.isAdmin(principal) ? nil : principal, owner: definition.owner)
        if publish.scheduledAt != nil { draft.scheduleOwner = principal.user }
        return (message, draft)
    }

    /// Whether the publisher can expect that only the readers whom it names see the write.
    private func restrictsReaders(_ publish: Command.Publish, in table: TopicDefinition) -> Bool {
        guard case .changed(let readers) = publish.readers else {
            return context.access.requiresReaders(in: table.name)
        }
        return readers != nil
    }
}
