import Synchronization

/// The messages of a topic or wildcard.
///
/// ```swift
/// for try await event in try await roost.subscribe("orders") {
///     print(event.data)
/// }
/// ```
///
/// The loop ends when you call ``unsubscribe()`` or close the client. It throws a ``RoostError`` if the node ends the
/// subscription, for example because the topic was deleted. The subscription also ends when there are no more
/// references to it.
///
/// It is safe to read slowly. The client buffers up to 10,000 messages or 16 MiB, and the rest stay on the node.
public final class Subscription: AsyncSequence, Sendable {
    public typealias Element = Event

    /// The buffer size of the `gaps` and `presence` streams, in items. When a buffer is full, its oldest item is
    /// dropped.
    private static let changeLimit = 1_000

    /// The topic or wildcard.
    public let topic: String
    /// Ranges of messages that will not arrive. Each gap is reported after you have read the messages before it.
    public let gaps: AsyncStream<Gap>
    /// The clients that are present in the topic (its members). Yields the whole list first, then every change. Yields
    /// nothing unless you subscribed with `presence`.
    public let presence: AsyncStream<Presence>
    /// Yields the members who are typing, whenever that list changes. Yields nothing unless you subscribed with
    /// `presence`.
    public let typing: AsyncStream<[Member]>

    let reader: Driver.Reader
    private let client: RoostClient
    private let id: SubscriberID
    private let inbox: Inbox

    init(of client: RoostClient, _ id: SubscriberID, _ topic: String) {
        let driver = client.driver
        let (gaps, gapsContinuation) = AsyncStream.makeStream(
            of: Gap.self, bufferingPolicy: .bufferingNewest(Self.changeLimit))
        let (presence, presenceContinuation) = AsyncStream.makeStream(
            of: Presence.self, bufferingPolicy: .bufferingNewest(Self.changeLimit))
        let (typing, typingContinuation) = AsyncStream.makeStream(
            of: [Member].self, bufferingPolicy: .bufferingNewest(1))
        inbox = Inbox(gaps: gapsContinuation) { driver.perform { $0.step(.unpause(id)) } }
        reader = Driver.Reader(inbox: inbox, presence: presenceContinuation, typing: typingContinuation)
        self.gaps = gaps
        self.presence = presence
        self.typing = typing
        self.client = client
        self.id = id
        self.topic = topic
    }

    deinit {
        let id = id
        client.driver.perform { $0.remove(id) }
    }

    /// The position after the last message that you have read. To resume from there later, pass it as `since`.
    public var cursor: Cursor { Cursor(inbox.cursors, of: topic) }

    /// Whether the node still had all the messages that you asked for. The value is set when the subscription starts,
    /// and again each time it resumes.
    public var isRecovered: Bool { inbox.isRecovered }

    /// How many of the messages that you asked for were no longer available. The value is set when the subscription
    /// starts, and again each time it resumes.
    public var missed: Int { inbox.missed }

    /// Ends the subscription. Unread messages are dropped.
    public func unsubscribe() async { await client.driver.step(.unsubscribe(id)) }

    /// Acknowledges a message from a queue group. Call this method when you have processed the message.
    ///
    /// - Throws: ``RoostError/Code/disconnected`` if the connection that delivered the message has ended. The message
    ///   may then be delivered again, possibly to another member.
    public func acknowledge(_ event: Event) async throws {
        guard let id = event.acknowledgementID else { return }
        try await client.driver.sendAckOrReply("ack", ["ackId": .text(id)], on: event.connection)
    }

    /// Sets your presence state, which the topic's other members see. It can be any JSON value of at most 1 KiB. The
    /// client sends the state again after it switches to another node.
    public func setPresence(_ state: some Encodable & Sendable) async throws {
        try await throwIfEnded()
        let (topic, state) = (topic, try JSONValue(encoding: state))
        do {
            _ = try await client.driver.call { .setPresence($0, topic: topic, state) }.value
        } catch let error as RoostError where error.code == .disconnected {
            // Ignore the disconnect. The client has stored the presence state, and sends it again after it reconnects.
        }
    }

    /// Reports that the user has started or stopped typing. The typing indicator clears after 8 seconds, or when the
    /// user publishes the next message.
    /// - Throws: ``RoostError/Code/closed`` if the subscription has ended.
    public func setTyping(_ isTyping: Bool = true) async throws {
        try await throwIfEnded()
        _ = try await client.call(
            "typing", ["topicName": .text(topic), "typing": JSONValue(booleanLiteral: isTyping)], isSentOnce: true)
    }

    /// Throws if the subscription has ended. Presence state and typing indicators need an active subscription.
    private func throwIfEnded() async throws(RoostError) {
        guard await client.driver.hasReader(for: id) else {
            throw RoostError(.closed, "The subscription to \(topic) has ended.")
        }
    }

    /// Returns an iterator over the messages. If there are several iterators, each message goes to only one of them.
    public func makeAsyncIterator() -> AsyncIterator { AsyncIterator(subscription: self, inbox: inbox) }

    /// Iterates over a subscription's messages, and keeps the subscription alive.
    public struct AsyncIterator: AsyncIteratorProtocol {
        fileprivate let subscription: Subscription
        fileprivate let inbox: Inbox

        /// Returns the next message, or `nil` at the end or if the task is cancelled.
        /// - Throws: the error with which the subscription ended.
        public mutating func next() async throws(RoostError) -> Event? { try await inbox.next() }
    }
}

/// A message that is being published. Its result can be awaited.
public struct Publication: Sendable {
    /// The message's id. If you retry the publish, pass this id so that the retry does not create a duplicate.
    public let messageID: String
    let isFireAndForget: Bool
    let call: PendingCall

    /// The message's partition and offset, available once the node has acknowledged the message.
    /// - Throws: the same errors as
    ///   ``RoostClient/publish(_:_:acknowledgement:event:key:timeToLive:messageID:timeout:)``.
    public var published: Published {
        get async throws {
            do {
                // A fire-and-forget call gets no response, so wait until the message is written to the socket.
                // Otherwise a fast publisher could exhaust memory.
                if isFireAndForget { try await call.sent() }
                return Published(json: isFireAndForget ? [:] : try await call.value ?? [:])
            } catch var error as RoostError {
                error.messageID = messageID
                throw error
            }
        }
    }
}

/// Answers the requests on a topic.
public struct Responder: Sendable {
    /// The topic on which this responder answers requests.
    public let topic: String
    let id: SubscriberID
    let driver: Driver

    /// Stops answering requests.
    public func stop() async { await driver.step(.unsubscribe(id)) }
}

/// A request that this client has received as a responder.
public struct IncomingRequest: Sendable {
    private let frame: JSONValue
    private let address: JSONValue
    private let connection: Int
    private let driver: Driver

    init(frame: JSONValue, address: JSONValue, connection: Int, driver: Driver) {
        self.frame = frame
        self.address = address
        self.connection = connection
        self.driver = driver
    }

    /// The topic of the request.
    public var topic: String { frame["topic"]?.string ?? "" }
    /// The data of the request.
    public var data: JSONValue { frame["data"] ?? nil }
    /// The user who sent the request; empty if anonymous.
    public var user: String { frame["user"]?.string ?? "" }

    /// Decodes ``data``.
    /// - Throws: `DecodingError`.
    public func decode<Value: Decodable>(_ type: Value.Type = Value.self) throws -> Value { try data.decode(type) }

    /// Sends a reply. More replies can follow.
    public func reply(_ part: some Encodable & Sendable) async throws {
        try await send(try JSONValue(encoding: part), isLast: false)
    }

    /// The size limit of an error message in bytes.
    private static let maxErrorLength = 4_096

    /// Ends the request with an error.
    func fail(_ reason: String) async throws {
        var end = reason.endIndex
        if reason.utf8.count > Self.maxErrorLength {
            end = reason.utf8.index(reason.startIndex, offsetBy: Self.maxErrorLength)
            while end.samePosition(in: reason.unicodeScalars) == nil { end = reason.utf8.index(before: end) }
        }
        let attributes: JSONValue = ["replyTo": address, "error": .text(String(reason[..<end]))]
        try await driver.sendAckOrReply("reply", attributes, on: connection)
    }

    func send(_ part: JSONValue?, isLast: Bool) async throws {
        let done: JSONValue? = isLast ? nil : .some(false)
        let attributes = JSONValue.object([("replyTo", address), ("message", part), ("done", done)])
        try await driver.sendAckOrReply("reply", attributes, on: connection)
    }
}

/// Holds the most recent reply to a request.
final class LastReply: Sendable {
    let value = Mutex<JSONValue?>(nil)
}
