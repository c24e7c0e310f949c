import Foundation
import NIOCore

/// A client for a cluster. If the current node fails, the client connects to another node, resumes all subscriptions,
/// and sends unacknowledged messages again.
///
/// ```swift
/// let roost = try RoostClient("ws://127.0.0.1:6336", "ws://127.0.0.1:6338")
/// try await roost.publish("orders", ["n": 1])
/// ```
///
/// The client connects immediately. While no node is reachable, calls wait. Calls throw a ``RoostError``, or
/// `CancellationError` if their task is cancelled. A cancelled call may still have been executed. The client stops when
/// you call ``close()``, or when there are no more references to it or its subscriptions.
public final class RoostClient: Sendable {
    /// The options of a client. The defaults are right for most applications.
    public struct Options: Sendable {
        /// The token that authenticates the client; `nil` for none.
        public var token: Token?
        /// Whether the client discovers the other nodes of the cluster. Disable this behind a load balancer.
        public var discoversNodes = true
        /// The timeout of calls, including the time to connect.
        public var timeout = Duration.seconds(30)
        /// The maximum number of pending calls. Further calls fail with ``RoostError/Code/outboxFull``.
        public var outboxLimit = 10_000
        /// The trusted certificate authorities for `wss`.
        public var trustedAuthorities = TrustedAuthorities.system

        /// Creates the default options.
        public init() {}
    }

    /// The default timeout of a publish. Nodes detect duplicate message ids for 5 minutes. The timeout is shorter, so
    /// that all retries fall within that time.
    public static let publishTimeout = Duration.seconds(240)
    /// Extra time that the client waits after a request's timeout has passed. This gives the node's own timeout error
    /// time to arrive.
    private static let requestGrace = Duration.seconds(5)
    /// The maximum number of notices buffered for a reader. When the buffer is full, the oldest notice is dropped.
    private static let noticeLimit = 1_000

    let driver: Driver

    /// Connects to one of several nodes.
    ///
    /// - Parameter nodes: addresses such as `ws://127.0.0.1:6336` or `wss://example.com/broker/`. `http` means `ws`.
    /// - Throws: ``RoostError/Code/invalidMessage`` if an address is invalid.
    public init(nodes: [String], options: Options = Options()) throws(RoostError) {
        var settings = Machine.Settings()
        settings.canRenewToken = options.token?.isProvider ?? false
        settings.timeout = options.timeout
        settings.outboxLimit = options.outboxLimit
        settings.discovers = options.discoversNodes
        driver = Driver(
            nodes: try Self.urls(nodes), settings: settings, token: options.token,
            authorities: options.trustedAuthorities)
        driver.perform { $0.step() }
    }

    /// Connects to one of several nodes, with the default options.
    ///
    /// - Throws: ``RoostError/Code/invalidMessage`` if an address is invalid.
    public convenience init(_ nodes: String...) throws(RoostError) { try self.init(nodes: nodes) }

    deinit { driver.perform { _ = $0.close() } }

    private static func urls(_ nodes: [String]) throws(RoostError) -> [NodeURL] {
        var urls: [NodeURL] = []
        for node in nodes {
            let url = try NodeURL(node)
            if !urls.contains(url) { urls.append(url) }
        }
        guard !urls.isEmpty else { throw RoostError(.invalidMessage, "A client needs the address of a node.") }
        return urls
    }

    /// Closes the client and its subscriptions. Pending calls fail with ``RoostError/Code/closed``.
    public func close() async {
        for end in await driver.close() { _ = try? await end.get() }
    }

    // MARK: The connection

    /// The current state.
    public var state: ConnectionState { get async { await driver.state } }

    /// The current state, followed by every state change. The stream ends when the client is closed.
    public var states: AsyncStream<ConnectionState> {
        stream { notice in if case .state(let state) = notice { state } else { nil } }
    }

    /// The current state, and everything that happens to the client from now on. The stream ends when the client is
    /// closed.
    ///
    /// At most 1,000 notices are buffered for a slow reader. The oldest are dropped.
    public var notices: AsyncStream<Notice> { stream { $0 } }

    private func stream<Element: Sendable>(
        _ select: @escaping @Sendable (Notice) -> Element?
    ) -> AsyncStream<Element> {
        let (stream, continuation) = AsyncStream.makeStream(
            of: Element.self, bufferingPolicy: .bufferingNewest(Self.noticeLimit))
        let number = driver.nextNumber()
        continuation.onTermination = { [driver] _ in driver.perform { $0.stopListening(number) } }
        driver.perform { driver in
            driver.listen(number) { notice in
                if let element = select(notice) { continuation.yield(element) }
                if case .state(.closed) = notice { continuation.finish() }
            }
        }
        return stream
    }

    /// Replaces the addresses. The current connection stays open.
    /// - Throws: ``RoostError/Code/invalidMessage`` if an address is invalid.
    public func setNodes(_ nodes: [String]) throws(RoostError) {
        let urls = try Self.urls(nodes)
        driver.perform { $0.step(.setNodes(urls)) }
    }

    /// Sets a new token. If the node had refused the previous token, the client reconnects.
    public func setToken(_ token: Token?) { driver.perform { $0.setToken(token) } }

    // MARK: Publishing

    /// Publishes a message. Sends it again with the same id until a node acknowledges it.
    ///
    /// - Parameters:
    ///   - acknowledgement: how durably the message must be stored before this method returns.
    ///   - event: the event's name. Default: `new-message`.
    ///   - key: the row's key, if the topic is a table.
    ///   - timeToLive: how long the message remains deliverable.
    ///   - messageID: your own id for the message. Set it if you might publish the message again after an error or a
    ///     restart, so that nodes can detect the duplicate.
    ///   - timeout: how long the client tries to publish. With a timeout above 5 minutes, the message may arrive twice.
    /// - Throws: a ``RoostError``. To retry, pass the error's ``RoostError/messageID`` as `messageID`.
    @discardableResult
    public func publish(
        _ topic: String, _ message: some Encodable & Sendable, acknowledgement: Acknowledgement = .accepted,
        event: String? = nil, key: String? = nil, timeToLive: Duration? = nil, messageID: String? = nil,
        timeout: Duration = publishTimeout
    ) async throws -> Published {
        let publication = try enqueue(
            topic, message, acknowledgement: acknowledgement, event: event, key: key, timeToLive: timeToLive,
            messageID: messageID, timeout: timeout)
        return try await publication.published
    }

    /// Publishes a message like ``publish(_:_:acknowledgement:event:key:timeToLive:messageID:timeout:)``, but returns
    /// before it is sent. Messages from one task are sent in order.
    ///
    /// - Throws: ``RoostError/Code/invalidMessage`` if the message cannot be encoded as JSON. Any other error is thrown
    ///   later, when you await ``Publication/published``.
    public func enqueue(
        _ topic: String, _ message: some Encodable & Sendable, acknowledgement: Acknowledgement = .accepted,
        event: String? = nil, key: String? = nil, timeToLive: Duration? = nil, messageID: String? = nil,
        timeout: Duration = publishTimeout
    ) throws(RoostError) -> Publication {
        let message = try JSONValue(encoding: message)
        let messageID = messageID ?? UUID().uuidString
        let attributes = JSONValue.object([
            ("topicName", .text(topic)), ("message", message), ("ack", .text(acknowledgement.rawValue)),
            ("messageId", .text(messageID)), ("event", event.map(JSONValue.text)), ("key", key.map(JSONValue.text)),
            ("ttl", timeToLive.map(JSONValue.milliseconds)),
        ])
        return enqueue(attributes, as: messageID, isFireAndForget: acknowledgement == .unacknowledged, timeout: timeout)
    }

    /// Publishes a message with raw attributes. They are passed unchanged to the protocol's `publish` method.
    package func enqueue(
        _ attributes: JSONValue, as messageID: String, isFireAndForget: Bool = false, timeout: Duration = publishTimeout
    ) -> Publication {
        let call = driver.request("publish", attributes, .init(isFireAndForget: isFireAndForget, timeout: timeout))
        return Publication(messageID: messageID, isFireAndForget: isFireAndForget, call: call)
    }

    // MARK: Subscribing

    /// Subscribes to a topic or a wildcard such as `orders/+` or `orders/#`. Returns when the subscription is active.
    ///
    /// - Parameters:
    ///   - since: where to start. By default, the subscription starts with new messages.
    ///   - filters: the values that a message's fields must have. The key `EventType` matches the event's name.
    ///   - presence: whether this client becomes a member of the topic and receives presence updates.
    ///   - timeout: how long to wait until the subscription is active. Default: ``Options/timeout``.
    public func subscribe(
        _ topic: String, since: Start? = nil, filters: [String: JSONValue] = [:], presence: Bool = false,
        timeout: Duration? = nil
    ) async throws -> Subscription {
        var options = SubscriptionOptions()
        options.since = since?.value
        options.filters = filters
        options.presence = presence
        options.timeout = timeout
        return try await addSubscription(topic, options)
    }

    /// Joins a queue group. Each message goes to one member of the group.
    ///
    /// Call ``Subscription/acknowledge(_:)`` when you have processed a message. A message that is not acknowledged in
    /// time goes to another member. A client can join only one group per topic, and cannot subscribe to that topic at
    /// the same time.
    ///
    /// - Parameters:
    ///   - acknowledges: whether messages must be acknowledged. If `false`, a message counts as processed as soon as
    ///     the node has sent it to a member.
    ///   - acknowledgementTimeout: how long you have to process a message. Default: 30 seconds.
    public func consume(
        _ topic: String, group: String, acknowledges: Bool = true, acknowledgementTimeout: Duration? = nil
    ) async throws -> Subscription {
        var options = SubscriptionOptions()
        options.group = group
        options.acknowledges = acknowledges
        options.acknowledgementTimeout = acknowledgementTimeout
        return try await addSubscription(topic, options)
    }

    private func addSubscription(_ topic: String, _ options: SubscriptionOptions) async throws -> Subscription {
        let id = SubscriberID(driver.nextNumber())
        let subscription = Subscription(of: self, id, topic)
        let reader = subscription.reader
        driver.perform { $0.add(reader, for: id) }
        do {
            _ = try await driver.call { .subscribe($0, id, topic: topic, options) }.value
        } catch {
            driver.perform { $0.remove(id) }
            throw error
        }
        return subscription
    }

    // MARK: Requests

    /// Sends a request to one of a topic's responders, and waits until the responder has finished. A responder can send
    /// several replies. The request is never sent twice.
    ///
    /// - Parameters:
    ///   - timeout: how long the responder may take.
    ///   - onReply: called for each reply, including the final one.
    /// - Returns: the final reply, or `nil` if the responder sent none.
    @discardableResult
    public func request(
        _ topic: String, _ message: some Encodable & Sendable, timeout: Duration = .seconds(30),
        onReply: @escaping @Sendable (JSONValue) -> Void = { _ in }
    ) async throws -> JSONValue? {
        let last = LastReply()
        try await request(topic, try JSONValue(encoding: message), timeout: timeout) { frame in
            guard let data = frame["data"] else { return }
            last.value.withLock { $0 = data }
            onReply(data)
        }
        return last.value.withLock { $0 }
    }

    /// Sends a request to one of a topic's responders. Calls `onFrame` for each reply frame.
    package func request(
        _ topic: String, _ message: JSONValue, timeout: Duration, onFrame: @escaping @Sendable (JSONValue) -> Void
    ) async throws {
        let attributes = JSONValue.object([
            ("topicName", .text(topic)), ("message", message), ("timeout", .milliseconds(timeout)),
        ])
        let options = Machine.RequestOptions(isSentOnce: true, timeout: timeout + Self.requestGrace)
        _ = try await driver.request("request", attributes, options, onReply: onFrame).value
    }

    /// Calls `answer` for each request on a topic, and sends its result as the reply. This continues until you call
    /// ``Responder/stop()`` or close the client.
    ///
    /// Return `nil` from `answer` if you have sent all replies with ``IncomingRequest/reply(_:)``. If `answer` throws,
    /// the request fails with ``RoostError/Code/responderFailed`` and the error's description.
    @discardableResult
    public func respond<Answer: Encodable & Sendable>(
        to topic: String, with answer: @escaping @Sendable (IncomingRequest) async throws -> Answer?
    ) async throws -> Responder {
        let options = SubscriptionOptions(respond: true)
        let id = SubscriberID(driver.nextNumber())
        let reader = Driver.Reader { request in try await answer(request).map { try JSONValue(encoding: $0) } }
        driver.perform { $0.add(reader, for: id) }
        let responder = Responder(topic: topic, id: id, driver: driver)
        do {
            _ = try await driver.call { .subscribe($0, id, topic: topic, options) }.value
        } catch {
            driver.perform { $0.remove(id) }
            throw error
        }
        return responder
    }

    // MARK: Topics

    /// Returns a page of stored messages. By default, these are the newest ones. Use `since` to page forward, or
    /// `before` to page backward.
    ///
    /// - Parameters:
    ///   - until: the latest message timestamp to include.
    ///   - before: an ``Event/id``. The page ends before this message.
    ///   - limit: the maximum number of messages, up to 1,000.
    public func history(
        _ topic: String, since: Start? = nil, until: Date? = nil, before: String? = nil, limit: Int = 100
    ) async throws -> Page {
        let response = try await call(
            "history",
            .object([
                ("topicName", .text(topic)), ("since", since?.value), ("until", until.map { .text($0.roostText) }),
                ("before", before.map(JSONValue.text)), ("limit", JSONValue(integerLiteral: Int64(limit))),
            ]))
        return Page(response)
    }

    /// Returns the clients that are present in a topic (its members), without joining the topic.
    public func presence(in topic: String) async throws -> Presence {
        let response = try await call("presence", ["topicName": .text(topic)])
        let members = response["members"]?.elements.map { Member($0.view) } ?? []
        return Presence(members: members, count: response["count"]?.integer ?? members.count)
    }

    /// Creates a topic.
    ///
    /// - Parameters:
    ///   - kind: `stream` or `table`.
    ///   - durability: `disk` or `memory`.
    ///   - permission: the permission bit mask (21 bits).
    public func createTopic(
        _ name: String, kind: String? = nil, durability: String? = nil, retention: Retention? = nil,
        permission: Int? = nil, owner: String? = nil
    ) async throws {
        let attributes = JSONValue.object([
            ("topicName", .text(name)), ("kind", kind.map(JSONValue.text)),
            ("durability", durability.map(JSONValue.text)), ("retention", retention?.value),
            ("permission", permission.map { JSONValue(integerLiteral: Int64($0)) }),
            ("owner", owner.map(JSONValue.text)),
        ])
        _ = try await call("create-topic", attributes, isSentOnce: true)
    }

    /// Deletes a topic and its messages.
    public func destroyTopic(_ name: String) async throws {
        _ = try await call("destroy-topic", ["topicName": .text(name)], isSentOnce: true)
    }

    /// Lists topics, sorted by name: `{"topics": […], "more": …}`.
    ///
    /// - Parameters:
    ///   - filter: a wildcard that the topics must match.
    ///   - limit: the maximum number of topics. Default: 1,000.
    ///   - after: a topic name. Only topics that sort after this name are listed.
    public func listTopics(
        filter: String? = nil, limit: Int? = nil, after: String? = nil
    ) async throws -> JSONValue {
        let limit = limit.map { JSONValue(integerLiteral: Int64($0)) }
        return try await call(
            "list-topic",
            .object([("filter", filter.map(JSONValue.text)), ("limit", limit), ("after", after.map(JSONValue.text))]))
    }

    /// Returns a topic's settings, and its message and subscriber counts.
    public func getTopic(_ name: String) async throws -> JSONValue {
        try await call("get-topic", ["topicName": .text(name)])
    }

    /// Returns how long the node takes to answer a ping.
    public func ping() async throws -> Duration {
        let clock = ContinuousClock()
        let start = clock.now
        _ = try await call("ping", isSentOnce: true)
        return clock.now - start
    }

    /// Calls any other method of the protocol, and returns the `data` of the response.
    ///
    /// - Parameters:
    ///   - isSentOnce: `true` if the call must not be sent again after a reconnect. If the connection ends before the
    ///     response arrives, such a call fails with ``RoostError/Code/disconnected``.
    ///   - timeout: the timeout of the call. Default: ``Options/timeout``.
    public func call(
        _ method: String, _ attributes: JSONValue = [:], isSentOnce: Bool = false, timeout: Duration? = nil
    ) async throws -> JSONValue {
        try await driver.request(method, attributes, .init(isSentOnce: isSentOnce, timeout: timeout)).value ?? nil
    }
}
