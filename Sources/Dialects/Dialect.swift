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

    /// How this conversation encodes events. A message is encoded only once for all conversations that have the same
    /// encoding. Branches (additional sessions on the connection) use their own ``BranchForm`` instead.
    var encoding: EventEncoding { get }

    /// The messages that a client may send before it authenticates, if its upgrade request had no token. `nil` if the
    /// upgrade request must include a token.
    var authenticationGate: AuthenticationGate? { get }

    /// How a client with invalid credentials is refused. If true, the client gets an error in the protocol's own
    /// format, and is then disconnected (1008). If false, the upgrade request fails with an HTTP status.
    var explainsRefusals: Bool { get }

    /// Returns the principal with which the session opens, or the reason to refuse the client. Protocols with their own
    /// credentials can override the node's decision.
    ///
    /// - Parameter verdict: the result of checking the upgrade request's token, cookie and origin.
    func principal(given verdict: Result<Principal, Refusal>) -> Result<Principal, Refusal>

    /// Translates the node's WebSocket close code to the code that this protocol's clients expect. For example, the
    /// node closes connections with 1012 when it is drained, and Centrifugo's protocol uses 3001 for that.
    func closeCode(for code: UInt16, reason: String) -> UInt16

    /// Returns the requests to run automatically once the client is authenticated. For example, some endpoints
    /// subscribe the client without being asked.
    func initialRequests() -> [Request]

    /// The size limit of a client's message in bytes. `nil` means the node's limit.
    var messageLimit: Int? { get }

    /// Whether a short message can keep ``steps(for:)`` busy for a long time. If so, the connection processes one
    /// message at a time, so that it can yield to other connections after each. Default: false.
    var hasCostlyMessages: Bool { get }

    /// Whether this protocol handler keeps its own list of the client's subscriptions. Default false.
    ///
    /// If true, notices about lost messages and ended subscriptions reach the handler at once, ahead of any events that
    /// are queued for a slow client. If a notice waited in that queue, the client could subscribe again in the
    /// meantime, and the handler would wrongly apply the notice to the new subscription.
    var tracksSubscriptions: Bool { get }

    /// Whether replies may be compressed. Default: false, because a reply can contain the messages of several users.
    /// Its compressed size would then reveal whether one user has guessed another user's text.
    var compressesReplies: Bool { get }

    /// The approximate size in bytes of the requests and replies that this handler holds. A node that is short of
    /// memory uses this size to choose which connections to close. Default: 0, for handlers that hold little.
    var heldBytes: Int { get }

    /// The default rate limit in requests per second, used if the operator configured none. If a client exceeds the
    /// limit, the node reads from that client more slowly. `nil` means no limit.
    var requestsPerSecond: Int? { get }

    /// Returns the steps for a text message. An invalid message results in a `.refuse` request, or in a step that
    /// reports the error. In both cases, the message counts towards the rate limit (see ``NoOpMessages``).
    func steps(for text: [UInt8]) -> [DialectStep]

    /// Returns the steps for a binary message. `nil` if the protocol has only text messages: the connection is then
    /// closed (1003).
    func steps(forBinary bytes: [UInt8]) -> [DialectStep]?

    /// Returns the steps for the broker's reply to a request. The request may have run in the connection's own session
    /// or in a branch (an additional session).
    func steps(for reply: Reply, to reference: RequestReference) -> [DialectStep]

    /// Returns the steps for a notice. A notice is a message from the broker that does not answer a request.
    ///
    /// - Parameter branch: the branch (additional session) that the notice is for; `nil` for the connection's own
    ///   session.
    func steps(for notice: Notice, on branch: BranchID?) -> [DialectStep]

    /// If the notice delivers a message, returns the event for the client, split into ``EventParts``.
    ///
    /// If the result is not nil, the handler may already have counted the message as delivered. The caller must then
    /// send the event, and must not pass the notice to ``steps(for:on:)``. If the result is nil, nothing has changed.
    ///
    /// The default implementation handles only ``Notice/event(_:)``. It encodes the body with ``encoding``, so the
    /// client gets the same bytes as from the broker's fan-out.
    func parts(of notice: Notice) -> EventParts?

    /// Returns the steps to take when the delay of the last ``DialectStep/wake(after:)`` has elapsed.
    func stepsWhenDue() -> [DialectStep]

    /// Returns a binary message to send just before the node closes the connection; nil for none.
    func lastMessage(beforeClosingWith code: UInt16, reason: String) -> [UInt8]?

    /// Returns the requests that must still run after the connection has closed. They get no replies.
    func finalRequests() -> [Request]

    /// Whether the connection is closed (1000) after this reply.
    func ends(after reply: Reply, to reference: RequestReference) -> Bool

    /// Whether replies to this request are sent as binary messages.
    func answersInBinary(_ reference: RequestReference) -> Bool
}

extension Dialect {
    package var name: String { Self.name }

    package var messageLimit: Int? { nil }

    package var hasCostlyMessages: Bool { false }

    package var tracksSubscriptions: Bool { false }

    package var compressesReplies: Bool { false }

    package var heldBytes: Int { 0 }

    package var explainsRefusals: Bool { false }

    package func principal(given verdict: Result<Principal, Refusal>) -> Result<Principal, Refusal> { verdict }

    package func closeCode(for code: UInt16, reason: String) -> UInt16 { code }

    package func initialRequests() -> [Request] { [] }

    package var requestsPerSecond: Int? { nil }

    package func steps(forBinary bytes: [UInt8]) -> [DialectStep]? { nil }

    package func parts(of notice: Notice) -> EventParts? {
        guard case .event(let item) = notice, encoding != EventEncoding.none else { return nil }
        return EventParts(item, body: encoding)
    }

    package func stepsWhenDue() -> [DialectStep] { [] }

    package func lastMessage(beforeClosingWith code: UInt16, reason: String) -> [UInt8]? { nil }

    package func finalRequests() -> [Request] { [] }

    package func ends(after reply: Reply, to reference: RequestReference) -> Bool { false }

    package func answersInBinary(_ reference: RequestReference) -> Bool { false }
}

/// A protocol handler that streams events in one HTTP response. The client sends one request, and after that only
/// reads.
///
/// ``Dialect/encoding`` encodes the body of a message once for all receivers. ``ending(of:)`` adds the part that
/// differs for each receiver.
package protocol StreamDialect: Dialect {
    static var contentType: String { get }

    /// The first bytes of the response body.
    var opening: [UInt8] { get }

    /// Returns the end of a message's event: the bytes that are specific to this client and follow the shared body.
    /// Also marks the message as delivered to this client.
    func ending(of item: Sequenced) -> [UInt8]

    /// Bytes that clients ignore. They keep an idle connection open, and show whether it still works.
    var heartbeat: [UInt8] { get }

    /// Returns the last event before the node closes the connection. The event carries the same code and reason as a
    /// WebSocket close frame.
    func closeEvent(code: UInt16, reason: String) -> [UInt8]
}

/// The parts of an HTTP request that a stream needs.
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
