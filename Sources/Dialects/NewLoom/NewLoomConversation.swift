import Broker
import JSON
import Model

/// One client's conversation in NewLoom's WebSocket API, at `/ws/chat/` or `/ws/streams/`.
///
/// Each chat or stream is a topic: the chat with id 7 is `chat/7`, and the stream with id 7 is `streams/7`. A client is
/// automatically subscribed to all chats or streams that it may read, including future ones. The node queues the
/// client's messages until that subscription is active.
///
/// If a chat does not exist, sending a message to it creates it, provided that the user has that right. A typing
/// indicator for such a chat is ignored. Messages of type `message` and `status` are stored, but typing indicators are
/// not. A stored `status` message has the event name `status`.
///
/// NewLoom's documentation leaves some details open. Roost handles them as follows:
/// - A `status` message has a `chat_id`.
/// - A message that was published through another API may have any payload. Its `content` is the payload's `content` or
///   `text` field, or else the whole payload.
/// - If the publisher is anonymous, `user` is the payload's `name` field.
/// - Other events are `{"type":"event","event","chat_id","data"}`. Lost messages are reported with `{"type":"gap",…}`.
/// - An error's `message` is a fixed phrase and the reason, such as `Authentication failed: <reason>`.
/// - A client with an invalid token is accepted, receives a `connection_error`, and is disconnected (1008).
package final class NewLoomConversation: TranslatingDialect {
    package static let name = "NewLoom"

    package enum Endpoint: Sendable {
        case chat
        case streams

        /// The first level of the topic names.
        var level: String {
            switch self {
            case .chat: "chat"
            case .streams: "streams"
            }
        }

        /// The name of the JSON field that holds the id of a chat or stream.
        var idKey: StaticString {
            switch self {
            case .chat: "chat_id"
            case .streams: "stream_id"
            }
        }
    }

    /// The maximum number of requests that can be queued while the subscription is not active yet.
    static let heldLimit = 1_000
    /// The maximum total size of the queued requests: 4 MiB.
    static let heldByteLimit = 4 << 20

    package let encoding: EventEncoding
    private let endpoint: Endpoint
    /// Whether the subscription is active.
    private var isLive = false
    /// Requests queued until the subscription is active.
    private var held: [Request] = []
    private var heldRequestBytes = 0
    /// Requests to send to the broker once the current reply has been handled.
    private var requestsToSend: [Request] = []
    /// The publish commands that wait for a reply, by request number.
    private var messages: [UInt32: Command.Publish] = [:]
    /// The size of the payloads in `messages`.
    private var messageBytes = 0
    private var lastNumber: UInt32 = 0

    package init(_ endpoint: Endpoint) {
        self.endpoint = endpoint
        encoding = EventEncoding(id: endpoint == .chat ? 20 : 21) { item in
            endpoint == .chat ? NewLoomEvents.chat(item) : NewLoomEvents.stream(item)
        }
    }

    package var heldBytes: Int { heldRequestBytes + messageBytes }

    package var authenticationGate: AuthenticationGate? { nil }

    package var explainsRefusals: Bool { true }

    package func initialRequests() -> [Request] {
        guard let filter = try? TopicFilter("\(endpoint.level)/+") else {
            preconditionFailure("the endpoint's topic filter is invalid")
        }
        let subscribe = Command.Subscribe(filters: [filter], presence: endpoint == .chat ? .typing : .none)
        return [
            Request(reference: RequestReference(id: nil, method: Self.subscription), command: .subscribe(subscribe))
        ]
    }

    private static let subscription = "begin"
    private static let creation = "create"

    package func requests(for text: [UInt8]) -> [Request] {
        let request: Request
        do throws(Refusal) {
            request = try read(text)
        } catch {
            return [Request(reference: RequestReference(id: nil, method: ""), command: .refuse(error))]
        }
        guard !isLive else { return [request] }
        switch request.command {
        case .ping, .close: return [request]
        default: break
        }
        guard held.count < Self.heldLimit, heldRequestBytes + text.count <= Self.heldByteLimit else {
            return [Request(reference: request.reference, command: .refuse(.rateLimited))]
        }
        held.append(request)
        heldRequestBytes += text.count
        return []
    }

    package func requestsAfterReply() -> [Request] {
        defer { requestsToSend = [] }
        return requestsToSend
    }

    private func setMessage(_ publish: Command.Publish?, for number: UInt32) {
        messageBytes += (publish?.payload.count ?? 0) - (messages[number]?.payload.count ?? 0)
        messages[number] = publish
    }

    private func read(_ text: [UInt8]) throws(Refusal) -> Request {
        let message = try NewLoomMessage(text, endpoint)
        switch message.content {
        case .message(let topic, let payload):
            lastNumber &+= 1
            let publish = Command.Publish(topic: topic, payload: payload)
            setMessage(publish, for: lastNumber)
            return Request(
                reference: RequestReference(id: nil, method: "message", batch: lastNumber), command: .publish(publish))
        case .status(let topic, let payload):
            let publish = Command.Publish(topic: topic, payload: payload, event: "status", acknowledgement: .none)
            return Request(
                reference: RequestReference(id: nil, method: "status", wantsReply: false), command: .publish(publish))
        case .typing(let topic, let isTyping, let id):
            return Request(
                reference: RequestReference(id: nil, method: "typing", wantsReply: false),
                command: .typing(topic, isTyping: isTyping, state: id))
        case .heartbeat: return Request(reference: RequestReference(id: nil, method: "heartbeat"), command: .ping)
        case .disconnect:
            return Request(
                reference: RequestReference(id: nil, method: "disconnect"), command: .close(code: 1000, reason: ""))
        }
    }

    package func encode(_ reply: Reply, to reference: RequestReference) -> [[UInt8]] {
        if reference.method == Self.subscription, !isLive {
            isLive = true
            requestsToSend += held
            held = []
            heldRequestBytes = 0
        }
        switch reply {
        case .pong: return [NewLoomReplies.heartbeat]
        case .refused(let refusal): return refused(refusal, reference)
        default:
            if reference.method != Self.creation, let number = reference.batch { setMessage(nil, for: number) }
            return []
        }
    }

    package func needsReconnect(after refusal: Refusal, of reference: RequestReference) -> Bool {
        refusal.isBriefOverload && reference.method == Self.subscription
    }

    private func refused(_ refusal: Refusal, _ reference: RequestReference) -> [[UInt8]] {
        let error = [NewLoomReplies.error(refusal)]
        if case .topicUnknown = refusal, reference.method == "typing" { return [] }
        guard let number = reference.batch else { return error }
        if reference.method == Self.creation {
            // Another client has just created the topic.
            if case .topicExists = refusal { return [] }
            setMessage(nil, for: number)
            return error
        }
        // If `messages` has no entry, the client already got an error for this message, so send no second one. This can
        // happen when the topic is missing. The code below then sends two requests: create the topic, and publish
        // again. If the first request fails, so does the second.
        guard let publish = messages[number] else { return [] }
        guard case .topicUnknown(let topic) = refusal, reference.method == "message" else {
            setMessage(nil, for: number)
            return error
        }
        requestsToSend += [
            Request(
                reference: RequestReference(id: nil, method: Self.creation, batch: number),
                command: .createTopic(Command.CreateTopic(name: topic))),
            Request(
                reference: RequestReference(id: nil, method: "message again", batch: number), command: .publish(publish)
            ),
        ]
        return []
    }

    package func encode(_ notice: Notice) -> [UInt8]? {
        switch notice {
        case .opened, .cursor, .presence, .presenceCount, .request, .work, .consumer, .figures, .figuresEnded,
            .instruction:
            nil
        case .event(let item): encoding.encode(item)
        case .gap(let topic, let gap): NewLoomReplies.gap(topic, gap, endpoint)
        case .subscriptionEnded(let topic, let refusal): NewLoomReplies.error(refusal, about: topic, endpoint)
        case .typing(let event): NewLoomEvents.typing(event)
        case .refused(let refusal): NewLoomReplies.error(refusal)
        case .tokenExpiring(let time): NewLoomReplies.expiring(time)
        case .draining(let delay, _): NewLoomReplies.draining(delay)
        }
    }
}
