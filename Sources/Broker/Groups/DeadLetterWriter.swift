import JSON
import Model

/// Writes dead letters to a dead-letter topic. A dead letter is a message that is still unacknowledged after the
/// maximum number of delivery attempts.
///
/// Everyone who may read the original topic may also read its dead letters.
final class DeadLetterWriter {
    enum Outcome {
        case written
        /// The caller should try again later.
        case failed
        /// The node cannot store the dead letter now, for example because the log's index is full. The problem may
        /// persist for a long time.
        case refused
        /// The message gets no dead letter.
        case dropped
    }

    private let context: ShardContext

    init(context: ShardContext) { self.context = context }

    /// Writes a message to the dead-letter topic after a group has stopped retrying it.
    ///
    /// - Parameter creator: the user who created the group, and whose share of the disk the dead letter uses.
    func write(_ work: GroupDispatcher.Work, of key: GroupKey, creator: String, _ turn: inout Turn) -> Outcome {
        // The dead-letter topic is named `$dead/` plus the original topic's name. If that name is too long, write no
        // dead letter; the message stays in the original topic. This can happen only if an older version of Roost
        // created the group. Newer versions check the length when a client joins.
        guard let wanted = (context.topics[key.topic]?.name ?? key.topic).deadLetters else { return .dropped }
        let found: TopicDefinition?
        do { found = try deadLetterTopic(wanted, of: key.topic, &turn) } catch { return .refused }
        guard let letters = found, let message = work.message else { return .failed }
        // The topic may have been deleted and created again. Readers of the new topic must not see this message.
        guard context.topics[key.topic]?.definition.generation == message.generation else { return .dropped }
        // `messageID` lets the broker detect a dead letter that is written twice, after a crash or a takeover by
        // another node.
        //
        // `generation` ties the dead letter to the current dead-letter topic. If another event loop is deleting and
        // recreating that topic right now, the letter must not end up in the new one.
        let draft = Draft(
            topic: letters.name, generation: letters.generation, event: "dead-letter", key: message.key, publisher: "",
            source: "",
            messageID: "\(key.name)/\(work.partition)/\(work.offset)".utf8.count <= context.settings.textBytes
                ? "\(key.name)/\(work.partition)/\(work.offset)" : nil, timeToLive: nil,
            payload: Self.letter(key, work, message), isAwaited: false,
            account: DiskAccount(.deadLetters, user: creator))
        switch context.ledger.publish([draft]).first {
        case .failure(.unavailable)?, .failure(.diskShareUsedUp)?: return .refused
        case .failure?: return .failed
        case .success?, nil: return .written
        }
    }

    /// Returns the dead-letter topic `name` for `topic`, and creates it if necessary. Returns nil if this event loop's
    /// information about either topic is out of date. Throws if the node refuses to create the dead-letter topic.
    private func deadLetterTopic(_ name: TopicName, of topic: TopicName, _ turn: inout Turn) throws(Refusal)
        -> TopicDefinition?
    {
        let letters = context.find(name, &turn).flatMap { context.topics[ifKnown: $0]?.definition }
        guard !context.isOutdated(name), let definition = context.topics[topic]?.definition else { return nil }
        if let letters {
            if letters.keepsDeadLetters(of: definition) { return adopt(letters, for: definition) }
            // This dead-letter topic belongs to an earlier topic with the same name. Older versions of Roost left the
            // dead-letter topic behind when they deleted a topic.
            _ = context.ledger.destroyTopic(name, authorizedBy: letters)
        }
        let creation = TopicCreation(
            name: name, kind: .stream, durability: .disk, owner: definition.owner, groups: definition.groups,
            settings: TopicSettings(retention: retention(of: name, source: definition), permission: .adminsOnly),
            source: definition)
        switch context.ledger.createTopic(creation) {
        case .success(let write): return write.definition
        case .failure(.topicExists):
            context.deliverPending(&turn)
            guard let letters = context.topics[name]?.definition, letters.keepsDeadLetters(of: definition) else {
                return nil
            }
            return adopt(letters, for: definition)
        case .failure(let refusal): throw refusal
        }
    }

    /// A dead-letter topic gets the retention of its source, unless a rule in the configuration sets another.
    private func retention(of name: TopicName, source: TopicDefinition) -> Retention {
        context.access.rule(for: name)?.retention ?? source.settings.retention
    }

    /// Corrects the retention of a dead-letter topic that was made for a topic that has lost a merge against `source`.
    private func adopt(_ letters: TopicDefinition, for source: TopicDefinition) -> TopicDefinition {
        // Another mask means that an admin may have chosen the settings.
        guard letters.owner != source.owner, letters.settings.permission == .adminsOnly else { return letters }
        let wanted = retention(of: letters.name, source: source)
        guard letters.settings.retention != wanted else { return letters }
        // A refusal must not hold up this dead letter. The next one tries again.
        _ = context.ledger.changeTopic(
            letters.name, retention: wanted, permission: nil, authorizedBy: letters, isByOwnerOrAdmin: true)
        return letters
    }

    private static func letter(_ key: GroupKey, _ work: GroupDispatcher.Work, _ message: Message) -> [UInt8] {
        var writer = JSONWriter(reservingCapacity: message.payload.count + 320)
        writer.beginObject()
        writer.key("reason")
        writer.string("delivered \(work.attempts) times; on the last attempt, \(work.lastFailure)")
        writer.key("attempts")
        writer.integer(Int64(work.attempts))
        for (name, value): (StaticString, String) in [
            ("group", key.name), ("topic", key.topic.text), ("partition", work.partition.description),
        ] {
            writer.key(name)
            writer.string(value)
        }
        writer.key("offset")
        writer.unsigned(work.offset)
        writer.key("event")
        writer.string(message.event)
        if !message.publisher.isEmpty {
            writer.key("user")
            writer.string(message.publisher)
        }
        writeContent(of: message, to: &writer)
        writer.endObject()
        return writer.bytes
    }

    /// The maximum size of a dead letter's data and headers after encoding, in bytes. The limit is needed because nodes
    /// send each other frames of at most 2 MiB, and JSON escaping can make a message six times longer.
    private static let contentLimit = 1_792 << 10

    /// Writes the message's content into a dead letter, in the first of these forms that is small enough:
    ///
    /// 1. The same format as in an event.
    /// 2. Base64.
    /// 3. No content. The dead letter then only refers to the message by its partition and offset.
    private static func writeContent(of message: Message, to writer: inout JSONWriter) {
        let headers = message.headersJSON
        let room = contentLimit - (headers?.count ?? 0)
        guard message.json.count > room else { return writer.content(of: message) }
        guard message.payload.count / 3 * 4 < room else {
            writer.key("omitted")
            return writer.bool(true)
        }
        writer.key("data")
        writer.string(base64Encode(message.payload))
        writer.key("encoding")
        writer.string("base64")
        guard let headers else { return }
        writer.key("headers")
        writer.raw(headers)
    }
}
