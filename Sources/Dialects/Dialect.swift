import Broker
import Model

/// The protocol handler of one client connection, also called a conversation.
///
/// The handler receives the client's messages, and the broker's replies and notices. It turns each of them into steps
/// that the connection carries out. The handler is used only on the connection's event loop.
///
/// Most protocols simply translate each client message to requests, and each reply to text. They conform to
/// ``TranslatingDialect``.
package protocol Dialect: AnyObject {
    /// The protocol's name in lists of connections and in traces.
    static var name: String { get }

    /// This handler as a ``TranslatingDialect``; nil if it is not one. It replaces a cast with `as?`, which is slow.
    var translator: (any TranslatingDialect)? { get }

    /// The format in which this connection receives events. Each message is encoded only once per format, and
    /// connections share the result.
    ///
    /// A connection can open more than one session. This format applies only to the first. Each of the others has its
    /// own ``BranchForm``.
    var encoding: EventEncoding { get }

    /// Decides which messages a client may send before it authenticates. If `nil`, the node does not wait for an
    /// authentication message. It accepts or refuses the client based on the upgrade request alone.
    var authenticationGate: AuthenticationGate? { get }

    /// How a client with invalid credentials is refused. If true, the client gets an error in the protocol's own
    /// format, and is then disconnected (1008). If false, the upgrade request fails with an HTTP status.
    var explainsRefusals: Bool { get }

    /// Returns the identity under which the session starts, or the reason to refuse the client. A protocol with its own
    /// credentials can override `verdict`.
    ///
    /// - Parameter verdict: the result of checking the upgrade request's token, cookie and origin.
    func principal(given verdict: Result<Principal, Refusal>) -> Result<Principal, Refusal>

    /// Translates the node's WebSocket close code to the code that this protocol's clients expect. For example, a node
    /// that is shutting down closes its connections with 1012, but Centrifugo clients expect 3001.
    func closeCode(for code: UInt16, reason: String) -> UInt16

    /// Returns the requests to run automatically once the client is authenticated. For example, some endpoints
    /// subscribe the client without being asked.
    func initialRequests() -> [Request]

    /// Returns the request that the client has put into the URL of its WebSocket upgrade; nil for none. It runs before
    /// the client's messages, and must get a reply.
    ///
    /// - Parameter parameter: returns the percent-decoded value of a query parameter, or nil if it is missing.
    func request(inURL parameter: (String) -> String?, isAuthenticated: Bool) -> Request?

    /// The size limit of a client's message in bytes. `nil` means the node's limit.
    var messageLimit: Int? { get }

    /// Whether even a short message can be expensive to process. If so, the connection yields to other connections
    /// after every message. It also delays ``stepsAfterYield()`` while the client has too many unread replies.
    /// Default: false.
    var hasCostlyMessages: Bool { get }

    /// Whether this protocol handler keeps its own list of the client's subscriptions. Default: false.
    ///
    /// If true, the handler is told at once about lost messages and ended subscriptions, even if earlier events are
    /// still queued for a slow client. If such a notice waited in the queue, the client could subscribe again in the
    /// meantime. The handler would then apply the notice to the new subscription by mistake.
    var tracksSubscriptions: Bool { get }

    /// The approximate size in bytes of the requests and replies that this handler holds. A node that is short of
    /// memory uses this size to choose which connections to close. The property has no default implementation, which
    /// forces every handler to report its memory.
    var heldBytes: Int { get }

    /// The part of ``heldBytes`` that one delivery can double, such as a table of positions. In a shortage, the node
    /// reads it before each delivery, so it must take constant time. Default: 0.
    var deliveryStateBytes: Int { get }

    /// The approximate size in bytes of the list of topics that the handler will encode for the reply to a
    /// subscription. The node checks that it has the memory before it passes on the reply. Default: 0.
    func confirmationSize(listing cursors: [(topic: TopicName, cursor: Cursor)], for reference: RequestReference) -> Int

    /// Whether the handler has buffered client input that it has not translated yet. MQTT does this with the packets
    /// that follow CONNECT, until the client's session is open. Default: false.
    var hasBufferedInput: Bool { get }

    /// The size in bytes of a buffered message whose end has not arrived yet. Default: 0, for handlers that receive
    /// only whole messages.
    var unfinishedInputBytes: Int { get }

    /// Whether the node must close the connection with the code 1013 after refusing this request. Return true if the
    /// refusal is temporary but the client can retry only by reconnecting.
    func needsReconnect(after refusal: Refusal, of reference: RequestReference) -> Bool

    /// The size of all input that the adapter has buffered, in bytes. It includes ``unfinishedInputBytes``.
    var bufferedInputBytes: Int { get }

    /// The default rate limit in requests per second, used if the operator configured none. If a client exceeds the
    /// limit, the node reads from that client more slowly. `nil` means no limit.
    var requestsPerSecond: Int? { get }

    /// Returns the steps for a text message.
    ///
    /// For an invalid message, return a `.refuse` request or a step that reports the error. The message then counts
    /// towards the client's rate limit (see ``NoOpMessages``).
    func steps(for text: [UInt8]) -> [DialectStep]

    /// Returns the steps for a binary message. `nil` if the protocol has only text messages: the connection is then
    /// closed (1003).
    func steps(forBinary bytes: [UInt8]) -> [DialectStep]?

    /// Returns the steps for the broker's reply to a request from any of the connection's sessions.
    func steps(for reply: Reply, to reference: RequestReference) -> [DialectStep]

    /// Returns the steps for a notice: a message that the broker sends without being asked.
    ///
    /// - Parameter branch: which of the connection's additional sessions the notice is for; `nil` for its main session.
    func steps(for notice: Notice, on branch: BranchID?) -> [DialectStep]

    /// Encodes a message delivery as ``EventParts``. Returns nil, with no side effects, if the notice cannot be encoded
    /// this way.
    ///
    /// After a non-nil result, the message may already count as delivered. The caller must send the parts, and must not
    /// also pass the notice to ``steps(for:on:)``.
    ///
    /// The default implementation handles only ``Notice/event(_:)``, and encodes it with ``encoding``.
    func parts(of notice: Notice) -> EventParts?

    /// Whether the request takes a right away from the client. Such a request runs at once, ahead of the client's
    /// postponed requests. An `unsubscribe` also cancels postponed subscriptions to its topics, without a reply.
    func isRevocation(_ request: Request) -> Bool

    /// Called when the timer set by ``DialectStep/wake(after:)`` fires. Returns the steps to take.
    func stepsWhenDue() -> [DialectStep]

    /// Called each time the node postpones one of the client's publishes. The client's pings and pongs wait behind it,
    /// so the client must not time out.
    func publishWasPostponed()

    /// Does one piece of the work that ``DialectStep/yield`` announced, and returns the steps to take. If work remains,
    /// the last step is another `yield`.
    func stepsAfterYield() -> [DialectStep]

    /// Returns a binary message to send just before the node closes the connection; nil for none.
    func lastMessage(beforeClosingWith code: UInt16, reason: String) -> [UInt8]?

    /// Drops the input that the handler has buffered (``hasBufferedInput``).
    func discardBufferedInput()

    /// Returns the requests that must still run after the connection has closed. They get no replies. Any later
    /// call must return no requests.
    func finalRequests() -> [Request]

    /// Whether to close the connection after this reply. The WebSocket close code is 1000 (normal).
    func ends(after reply: Reply, to reference: RequestReference) -> Bool

    /// Whether replies to this request are sent as binary messages.
    func answersInBinary(_ reference: RequestReference) -> Bool
}

extension Dialect {
    package var name: String { Self.name }

    package var translator: (any TranslatingDialect)? { nil }

    package var messageLimit: Int? { nil }

    package var hasCostlyMessages: Bool { false }

    package var tracksSubscriptions: Bool { false }

    package var hasBufferedInput: Bool { false }

    package var unfinishedInputBytes: Int { 0 }

    package var deliveryStateBytes: Int { 0 }

    package var bufferedInputBytes: Int { 0 }

    package func needsReconnect(after refusal: Refusal, of reference: RequestReference) -> Bool { false }

    package var explainsRefusals: Bool { false }

    package func principal(given verdict: Result<Principal, Refusal>) -> Result<Principal, Refusal> { verdict }

    package func closeCode(for code: UInt16, reason: String) -> UInt16 { code }

    package func initialRequests() -> [Request] { [] }

    package func request(inURL parameter: (String) -> String?, isAuthenticated: Bool) -> Request? { nil }

    package var requestsPerSecond: Int? { nil }

    package func steps(forBinary bytes: [UInt8]) -> [DialectStep]? { nil }

    package func parts(of notice: Notice) -> EventParts? {
        guard case .event(let item) = notice, encoding != EventEncoding.none else { return nil }
        return EventParts(item, body: encoding)
    }

    package func stepsWhenDue() -> [DialectStep] { [] }

    package func publishWasPostponed() {}

    package func stepsAfterYield() -> [DialectStep] { [] }

    package func isRevocation(_ request: Request) -> Bool { false }

    package func lastMessage(beforeClosingWith code: UInt16, reason: String) -> [UInt8]? { nil }

    package func discardBufferedInput() {}

    package func finalRequests() -> [Request] { [] }

    package func confirmationSize(
        listing cursors: [(topic: TopicName, cursor: Cursor)], for reference: RequestReference
    ) -> Int { 0 }

    package func ends(after reply: Reply, to reference: RequestReference) -> Bool { false }

    package func answersInBinary(_ reference: RequestReference) -> Bool { false }
}

/// A protocol handler that streams events in one HTTP response. The client sends one request, and after that only
/// reads.
///
/// The body of a message is encoded once for all receivers (see ``Dialect/encoding``). Then ``ending(of:)`` adds the
/// part that differs for each receiver.
package protocol StreamDialect: Dialect {
    static var contentType: String { get }

    /// The first bytes of the response body.
    var opening: [UInt8] { get }

    /// Returns the client-specific bytes that follow the shared body of an event. Also marks the message as delivered
    /// to this client.
    func ending(of item: Sequenced) -> [UInt8]

    /// Bytes that clients ignore. They keep an idle connection open, and show whether it still works.
    var heartbeat: [UInt8] { get }

    /// Encodes the event that tells the client why the node is closing the connection. `code` and `reason` mean the
    /// same as in a WebSocket close frame.
    func closeEvent(code: UInt16, reason: String) -> [UInt8]
}

/// The data from an HTTP request that a ``StreamDialect`` needs to stream events to the client.
package struct StreamRequest: Sendable {
    /// Returns the percent-decoded value of a query parameter, or `nil` if it is missing.
    package let query: @Sendable (String) -> String?
    /// The value of the header `Last-Event-ID` or of the query parameter `lastEventId`. Polyfills of `EventSource` send
    /// the parameter instead of the header.
    package let lastEventID: String?
    /// When the node received the request.
    package let time: WallTime
    /// How long the client waits before it reconnects.
    package let retryAfter: Duration

    package init(
        query: @escaping @Sendable (String) -> String?, lastEventID: String?, time: WallTime, retryAfter: Duration
    ) {
        self.query = query
        self.lastEventID = lastEventID
        self.time = time
        self.retryAfter = retryAfter
    }
}
