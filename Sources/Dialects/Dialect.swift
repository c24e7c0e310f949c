import Broker
import Model

/// The protocol handler of one client connection. The handler is also called a conversation. Its inputs are the
/// client's messages, and the replies and notices of the broker. It turns each input into steps that the connection
/// carries out. It is used only on the connection's event loop.
///
/// Most protocols translate one to one (a message to requests, a reply to text) and conform to ``TranslatingDialect``.
package protocol Dialect: AnyObject {
    /// The protocol's name in lists of connections and in traces.
    static var name: String { get }

    /// How this conversation encodes events. Conversations with equal encodings receive the same bytes, which are
    /// encoded once. This encoding does not apply to branches (additional sessions on the connection), which each have
    /// a ``BranchForm``.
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

    /// Translates the WebSocket close code with which the node ends the connection, such as 1012 when the node is
    /// drained.
    func closeCode(for code: UInt16, reason: String) -> UInt16

    /// Requests that the conversation makes automatically once the client is authenticated, such as an endpoint's
    /// implicit subscription.
    func initialRequests() -> [Request]

    /// The size limit of a client's message in bytes. `nil` means the node's limit.
    var messageLimit: Int? { get }

    /// Whether this protocol handler keeps its own list of the client's subscriptions. Default false.
    ///
    /// If true, notices about lost messages and ended subscriptions reach the handler at once, ahead of any events that
    /// are queued for a slow client. Otherwise such a notice could arrive after the client has subscribed again, and
    /// the handler would apply it to the new subscription.
    var tracksSubscriptions: Bool { get }

    /// The default rate limit in requests per second, used if the operator configured none. If a client exceeds the
    /// limit, the node reads from that client more slowly. `nil` means no limit.
    var requestsPerSecond: Int? { get }

    /// Returns the steps for a text message. An invalid message results in a `.refuse` request, or in a step that
    /// reports the error. In both cases, the message counts towards the rate limit (see ``NoOpMessages``).
    func steps(for text: [UInt8]) -> [DialectStep]

    /// Returns the steps for a binary message. `nil` if the protocol has only text messages: the connection is then
    /// closed (1003).
    func steps(forBinary bytes: [UInt8]) -> [DialectStep]?

    /// Returns the steps for a reply. The request came from the connection or from one of its branches (additional
    /// sessions).
    func steps(for reply: Reply, to reference: RequestReference) -> [DialectStep]

    /// Returns the steps for a notice. A notice is a message from the broker that does not answer a request.
    ///
    /// - Parameter branch: the branch (additional session) that the notice is for; `nil` for the connection's own
    ///   session.
    func steps(for notice: Notice, on branch: BranchID?) -> [DialectStep]

    /// If the notice delivers a message, returns the event for the client, split into ``EventParts``. The caller must
    /// then send the event, and must not pass the notice to ``steps(for:on:)`` too. If the result is nil, the call has
    /// changed nothing.
    ///
    /// The default implementation returns parts only for ``Notice/event(_:)``. Their body is the message in
    /// ``encoding``, the same bytes that the broker's fan-out sends.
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

    package var tracksSubscriptions: Bool { false }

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

/// A conversation that streams events in one HTTP response. After its request, the client only reads.
///
/// ``Dialect/encoding`` encodes the body of a message once for all receivers. ``ending(of:)`` adds the part that
/// differs for each receiver.
package protocol StreamDialect: Dialect {
    static var contentType: String { get }

    /// The first bytes of the response body.
    var opening: [UInt8] { get }

    /// Returns the bytes that follow the shared body of a message, and records that the client has received the
    /// message.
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
    /// The header `Last-Event-ID`, or the query parameter `lastEventId`, which polyfills of `EventSource` send instead.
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
