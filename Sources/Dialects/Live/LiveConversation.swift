import Broker
import JSON
import Model

/// One client's conversation in the JSON protocol at `/live`: requests are `{"id"?, "method", "attributes"}`.
///
/// The protocol's reference page describes the messages. Some details are easy to miss:
/// - Methods such as `get-topic`, `destroy-topic` and `publish` accept up to 100 topics and send one response for each.
///   `create-topic` accepts only one topic.
/// - If the node ends a subscription (the topic is deleted, or the client may no longer read it), it sends
///   `{"type":"unsubscribed","topic","error","code"}`.
/// - Errors that belong to no request, such as an exceeded rate limit, are `{"type":"error","error","code"}`.
/// - If the client must still authenticate, the node's first message has `authenticateWithinMs`. The client must send
///   `auth` first, and wait for the response before it sends other requests.
/// - If the node cannot read a message's method, `method` is `""` in the response.
/// - In a batch, every request gets a response, so `ack: none` is treated as `ack: accepted`. If a request names
///   several topics, the batch's reply contains one response for each topic.
/// - The URL can hold the client's first `subscribe` (``LiveURL``).
/// - An anonymous user's name is `""`.
package final class LiveConversation: TranslatingDialect {
    package static let name = "Live"

    /// How events are encoded. A client chooses with the query parameter `encoding`.
    package enum Variant: String, Sendable {
        /// The message as the publisher sent it.
        case plain
        /// The message as a base64 string, for clients that were written for the Daptin server.
        case base64
        /// Like `plain`, but events omit `id`, `timestamp` and `source`. They also omit `event` if it has the default
        /// value.
        case compact
    }

    package var encoding: EventEncoding {
        switch variant {
        case .plain: Self.plainEvents
        case .base64: Self.base64Events
        case .compact: Self.compactEvents
        }
    }

    // Store only the node instead of the whole `ConversationContext`, to keep idle connections small.
    private let node: ConversationContext.Node
    private let variant: Variant
    private var batches = LiveBatches()
    /// The topic of the last publish. Most clients publish to one topic many times, so its name is validated and hashed
    /// only once.
    private var lastTopic: TopicName?

    package init(_ context: ConversationContext, query: String) {
        node = context.node
        variant = DialectTable.parameter("encoding", of: query).flatMap { Variant(rawValue: String($0)) } ?? .plain
    }

    private static let plainEvents = EventEncoding(id: 1) { LiveEvents.text($0, .plain) }
    private static let base64Events = EventEncoding(id: 2) { LiveEvents.text($0, .base64) }
    private static let compactEvents = EventEncoding(id: 4) { LiveEvents.text($0, .compact) }

    package var heldBytes: Int { batches.heldBytes }

    package func confirmationSize(
        listing cursors: [(topic: TopicName, cursor: Cursor)], for reference: RequestReference
    ) -> Int {
        listedSize(of: cursors)
    }

    package var authenticationGate: AuthenticationGate? { Self.gate }

    private static let gate = AuthenticationGate(key: "method", allowed: ["auth", "ping"])

    package func request(inURL parameter: (String) -> String?, isAuthenticated: Bool) -> Request? {
        LiveURL.request(topics: parameter("topics"), since: parameter("since"), isAuthenticated: isAuthenticated)
    }

    package func requests(for text: [UInt8]) -> [Request] {
        var requests: [Request] = []
        forEachRequest(in: text) { requests.append($0) }
        return requests
    }

    package func forEachRequest(in text: [UInt8], _ body: (consuming Request) -> Void) {
        let isParsed = LiveMessage.withFields(in: text) { top, fields in
            refusingOnError(body) { (method, id) throws(Refusal) in
                let message = try LiveMessage(top, method: &method, id: &id)
                guard message.isPublish, let topic = try singleTopic(in: fields) else {
                    return try forEachRequest(in: message, body)
                }
                let attributes = LiveAttributes(view: message.attributes)
                let publish = try LiveCommands.publish(fields, of: attributes, to: topic, hasID: id != nil)
                body(message.request(for: .publish(publish)))
            }
        }
        guard !isParsed else { return }
        refusingOnError(body) { (method, id) throws(Refusal) in
            try forEachRequest(in: try LiveMessage(text: text, method: &method, id: &id), body)
        }
    }

    /// Runs `parse`. If `parse` throws, calls `body` with a `.refuse` request. That request carries the method and the
    /// id, if `parse` read them before it failed.
    @inline(__always)
    private func refusingOnError(
        _ body: (consuming Request) -> Void,
        parse: (_ method: inout String, _ id: inout [UInt8]?) throws(Refusal) -> Void
    ) {
        var method = ""
        var id: [UInt8]?
        do throws(Refusal) { try parse(&method, &id) } catch {
            body(Request(reference: RequestReference(id: id, method: method), command: .refuse(error)))
        }
    }

    /// Calls `body` only if the whole message is valid.
    private func forEachRequest(in message: LiveMessage, _ body: (consuming Request) -> Void) throws(Refusal) {
        guard message.method != "batch" else {
            for request in try openBatch(message) { body(request) }
            return
        }
        let commands = try LiveCommands.commands(in: message)
        try Self.checkCopies(Self.copiedBytes(in: commands))
        for command in commands { body(message.request(for: command)) }
    }

    /// Returns the topic of a publish if `topicName` names exactly one; nil otherwise.
    ///
    /// - Parameter fields: the values of ``LiveCommands/publishKeys``.
    private func singleTopic(in fields: JSONFields) throws(Refusal) -> TopicName? {
        guard let name = fields[0], fields[1] == nil, fields[2] == nil else { return nil }
        if let lastTopic, name.isUnescapedString(lastTopic.text) { return lastTopic }
        guard let text = LiveAttributes.singleTopic(name, nil, nil) else { return nil }
        let topic = try LiveAttributes.topic(text)
        lastTopic = topic
        return topic
    }

    package func encode(_ reply: Reply, to reference: RequestReference) -> [[UInt8]] {
        text(of: reply, to: reference).map { [$0] } ?? []
    }

    package func forEachText(of reply: Reply, to reference: RequestReference, _ body: ([UInt8]) -> Void) {
        if let text = text(of: reply, to: reference) { body(text) }
    }

    /// Returns nil if the reply belongs to a batch that still waits for other replies.
    private func text(of reply: Reply, to reference: RequestReference) -> [UInt8]? {
        // Replies never use the `compact` encoding, because `compact` omits message ids. Clients need these ids to page
        // through history.
        let text = LiveReplies.text(reply, to: reference, variant == .compact ? .plain : variant)
        guard let number = reference.batch, reply.isLast else { return text }
        return batches.addResponse(text, to: number, byteLimit: node.collectedBytes)
    }

    package func encode(_ notice: Notice) -> [UInt8]? {
        if case .opened(let session, let principal, let limit) = notice {
            return LiveNotices.opened(session, principal, on: node, authenticateWithin: limit, variant)
        }
        return LiveNotices.text(notice, variant)
    }

    package func parts(of notice: Notice) -> EventParts? {
        switch notice {
        case .event(let item): EventParts(item, body: encoding)
        case .work(let work): LiveEvents.parts(work.item, variant) { LiveGroups.writeFields(of: work, to: &$0) }
        case .consumer(.delivery(let delivery)):
            LiveEvents.parts(delivery.item, variant) { LiveConsumers.writeFields(of: delivery, to: &$0) }
        default: nil
        }
    }

    /// Parses the requests in a batch. Each gets a number that identifies its responses.
    private func openBatch(_ message: LiveMessage) throws(Refusal) -> [Request] {
        let items = try batches.items(of: message)
        if items.isEmpty {
            throw .invalidMessage("\"messages\" is empty; it must hold 1 to \(LiveBatches.limit) requests")
        }
        var parsed: [(method: String, id: [UInt8]?, commands: [Command])] = []
        var responses = 0
        for item in items {
            let commands: [Command]
            var (method, id): (String, [UInt8]?) = ("", nil)
            do throws(Refusal) {
                let request = try LiveMessage(item, method: &method, id: &id)
                if request.method == "batch" { throw .invalidMessage("a batch cannot contain another batch") }
                commands = try LiveCommands.commands(in: request)
            } catch {
                commands = [.refuse(error)]
            }
            // Check inside the loop, so that an oversized batch is refused before all of it has been parsed.
            responses += commands.reduce(0) { $0 + $1.replyCount }
            guard responses <= LiveBatches.responseLimit else {
                throw .invalidMessage("the batch asks for more than \(LiveBatches.responseLimit) responses")
            }
            parsed.append((method, id, commands))
        }
        try Self.checkCopies(parsed.reduce(0) { $0 + Self.copiedBytes(in: $1.commands) })
        let flat = parsed.flatMap { each in each.commands.map { (each.method, each.id, $0.acknowledged) } }
        let numbers = batches.register(
            RequestReference(id: message.id, method: "batch"), replies: flat.map { $0.2.replyCount })
        return zip(flat, numbers).map { each, number in
            Request(reference: RequestReference(id: each.1, method: each.0, batch: number), command: each.2)
        }
    }

    /// The maximum number of bytes that the broker may copy for one frame. For example, publishing to three topics
    /// makes two extra copies of the payload. The limit exists because other clients must wait while the broker makes
    /// the copies.
    private static let copyLimit = 4 << 20
    /// How much each non-ASCII byte of a message's event name, key or id counts towards ``copyLimit``.
    fileprivate static let nonASCIIByteCost = 16

    /// If a request sends its data to several topics, each topic after the first needs a copy. Returns the total size
    /// of these copies in bytes. `commands` has one command per topic.
    private static func copiedBytes(in commands: [Command]) -> Int {
        commands.count > 1 ? (commands.count - 1) * commands[0].contentSize : 0
    }

    private static func checkCopies(_ bytes: Int) throws(Refusal) {
        guard bytes > copyLimit else { return }
        throw .invalidMessage(
            "the copies for additional topics count as \(bytes) bytes; one frame may cause at most \(copyLimit): "
                + "split the topics among several frames")
    }
}

extension Command {
    /// The size of the data that the command sends to its topic, in bytes.
    fileprivate var contentSize: Int {
        switch self {
        case .publish(let publish):
            publish.payload.count + publish.headers.byteCount + publish.readerBytes
                + Self.cost(ofName: publish.event) + Self.cost(ofName: publish.key)
                + Self.cost(ofName: publish.messageID)
        case .row(_, let key): Self.cost(ofName: key)
        case .request(let ask): ask.payload.count
        case .setPresence(_, let state): state.count
        default: 0
        }
    }

    /// What a name adds to the size of a copy. The broker normalizes the name for each copy, which is slow unless the
    /// name is ASCII.
    private static func cost(ofName name: String?) -> Int {
        LiveConversation.nonASCIIByteCost * (name?.utf8.count { $0 >= 0x80 } ?? 0)
    }

    /// A copy of this command that always gets a reply: in a publish, `ack: none` becomes `ack: accepted`.
    fileprivate var acknowledged: Command {
        guard case .publish(var publish) = self, publish.acknowledgement == .none else { return self }
        publish.acknowledgement = .accepted
        return .publish(publish)
    }
}
