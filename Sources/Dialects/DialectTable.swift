import Broker
import Model

/// What a protocol handler knows about its node and its connection.
package struct ConversationContext: Sendable {
    /// Information about the node, shared by all its connections.
    package let node: Node
    /// The WebSocket subprotocol chosen in the handshake; `nil` for none.
    package var subprotocol: String?
    /// Whether the web page that sent the request may use the node without a token. This depends on the `Origin` and
    /// `Host` headers. Always true if the request cannot come from a browser.
    package var isOriginAllowed = true
    private var shared: Boxed<Shared>

    /// The part of the context that is the same for all connections. Every new connection copies the context, so this
    /// part is boxed to keep the copy cheap.
    private struct Shared: Sendable {
        let clock: @Sendable () -> WallTime
        var pusher = PusherApps.none
        var graphQL = GraphQLLimits()
        var centrifugo: (any CentrifugoAuthority)?
    }

    /// Returns the current time, for protocols that put a timestamp into every message.
    package var clock: @Sendable () -> WallTime { shared.value.clock }

    package var pusher: PusherApps {
        get { shared.value.pusher }
        set { shared.value.pusher = newValue }
    }

    /// The limits of one GraphQL request.
    package var graphQL: GraphQLLimits {
        get { shared.value.graphQL }
        set { shared.value.graphQL = newValue }
    }

    package var centrifugo: (any CentrifugoAuthority)? {
        get { shared.value.centrifugo }
        set { shared.value.centrifugo = newValue }
    }

    /// The default of `collectedBytes`: 16 MiB.
    package static let defaultCollectedBytes = 16 << 20

    /// - Parameters:
    ///   - limits: the limits to announce to clients; `nil` to announce none.
    ///   - collectedBytes: how many bytes of results a connection may collect, in order to send them as one response.
    package init(
        node: String, cluster: String, limits: SessionLimits? = nil, mqtt: MQTTSettings = MQTTSettings(),
        collectedBytes: Int = defaultCollectedBytes, clock: @escaping @Sendable () -> WallTime
    ) {
        self.node = Node(
            name: node, cluster: cluster, limits: limits, mqtt: mqtt, collectedBytes: collectedBytes, started: clock())
        shared = Boxed(Shared(clock: clock))
    }

    /// The node that serves the connection.
    package final class Node: Sendable {
        /// The node's configured name.
        package let name: String
        package let cluster: String
        let limits: SessionLimits?
        let mqtt: MQTTSettings
        let collectedBytes: Int
        /// When the node began to serve clients.
        let started: WallTime
        /// How the node describes itself to each client of `/live`. It is encoded only once.
        let liveFields: [UInt8]

        init(
            name: String, cluster: String, limits: SessionLimits?, mqtt: MQTTSettings, collectedBytes: Int,
            started: WallTime
        ) {
            self.name = name
            self.cluster = cluster
            self.limits = limits
            self.mqtt = mqtt
            self.collectedBytes = collectedBytes
            self.started = started
            liveFields = LiveNotices.fields(ofNode: name, cluster: cluster, limits: limits)
        }
    }
}

/// The limits that the node announces to its clients.
package struct SessionLimits: Sendable {
    /// The size limit of a message.
    let messageBytes: Int
    let subscriptions: Int

    package init(messageBytes: Int, subscriptions: Int) {
        self.messageBytes = messageBytes
        self.subscriptions = subscriptions
    }
}

/// A WebSocket endpoint.
package struct WebSocketEndpoint: Sendable {
    /// The subprotocols that the endpoint supports. The handshake picks the first supported one in the client's list.
    package let subprotocols: [String]
    /// Creates the protocol handler for a new connection.
    package let open: @Sendable (ConversationContext) -> any Dialect

    package init(subprotocols: [String] = [], open: @escaping @Sendable (ConversationContext) -> any Dialect) {
        self.subprotocols = subprotocols
        self.open = open
    }
}

/// All WebSocket and stream endpoints, and their protocols.
package enum DialectTable {
    /// Returns the WebSocket endpoint at a path, or `nil` if there is none.
    ///
    /// - Parameters:
    ///   - path: the request's path, such as `/live`.
    ///   - query: the query string without `?`, not decoded; empty for none.
    ///   - testEndpoints: whether to include endpoints that only conformance suites use.
    package static func endpoint(atPath path: String, query: String, testEndpoints: Bool = false) -> WebSocketEndpoint?
    {
        switch path {
        case "/live": WebSocketEndpoint { LiveConversation($0, query: query) }
        case "/mqtt": WebSocketEndpoint(subprotocols: MQTTConversation.subprotocols) { MQTTConversation($0) }
        case "/ws": WebSocketEndpoint { SQLatteConversation($0) }
        case "/ws/chat", "/ws/chat/": WebSocketEndpoint { _ in NewLoomConversation(.chat) }
        case "/ws/streams", "/ws/streams/": WebSocketEndpoint { _ in NewLoomConversation(.streams) }
        case "/graphql/ws":
            WebSocketEndpoint(subprotocols: [GraphQLConversation.subprotocol]) { GraphQLConversation($0) }
        case "/connection/websocket":
            WebSocketEndpoint(subprotocols: CentrifugoConversation.subprotocols) {
                CentrifugoConversation($0, query: query)
            }
        case "/api/v1/stream": WebSocketEndpoint { RustyDBConversation($0) }
        case "/api/v1/metrics/stream": WebSocketEndpoint { RustyDBConversation($0, follows: .figures) }
        case let path where RustyDBWatchConversation.collection(in: path) != nil:
            WebSocketEndpoint { RustyDBWatchConversation($0, path: path, query: query) }
        case let path
        where isPath(path, "/environment/*/proxy/api/ws/v2/sql/execute")
            || isPath(path, "/api/v1/environments/*/proxy/api/ws/v2/sql/execute"):
            WebSocketEndpoint { _ in LensesConversation() }
        case let path where PusherConversation.key(in: path) != nil:
            WebSocketEndpoint { PusherConversation($0, path: path, query: query) }
        case "/echo" where testEndpoints: WebSocketEndpoint { _ in EchoConversation() }
        default: nil
        }
    }

    /// Whether a connection's first bytes look like MQTT rather than HTTP. MQTT begins with a binary header of two
    /// bytes, whereas an HTTP request begins with text.
    package static func beginsSocket(_ bytes: UnsafeRawBufferPointer) -> Bool {
        bytes.prefix(2).contains { !(0x20..<0x7F).contains($0) && !"\r\n".utf8.contains($0) }
    }

    /// Creates the protocol handler for a plain TCP connection, which is always MQTT. If `refusal` is set, the handler
    /// only tells the client why it is refused.
    package static func socket(_ context: ConversationContext, refusal: Refusal?) -> any Dialect {
        MQTTConversation(context, refusal: refusal)
    }

    /// Creates the protocol handler for an HTTP event stream, or refuses the request.
    package typealias StreamOpening =
        @Sendable (ConversationContext, StreamRequest) -> Result<any StreamDialect, Refusal>

    /// Returns the function that opens the event stream for a `GET` request to this path, or `nil` if the path has no
    /// stream.
    package static func stream(forPath path: String) -> StreamOpening? {
        switch path {
        case "/events": { EventStreamConversation.open($0, $1) }
        case "/connection/uni_sse": { CentrifugoConversation.open($0, $1) }
        default: nil
        }
    }

    /// Whether a path matches a pattern, in which `*` stands for one non-empty segment.
    static func isPath(_ path: String, _ pattern: String) -> Bool {
        let slash = UInt8(ascii: "/")
        let wanted = pattern.utf8.split(separator: slash, omittingEmptySubsequences: false)
        // Limit the splitting, because a client can send a path with thousands of segments. One extra segment already
        // shows that the path does not match.
        let found = path.utf8.split(separator: slash, maxSplits: wanted.count, omittingEmptySubsequences: false)
        guard found.count == wanted.count else { return false }
        return zip(found, wanted).allSatisfy { $1.elementsEqual("*".utf8) ? !$0.isEmpty : $0.elementsEqual($1) }
    }

    /// Returns the value of a query parameter without percent-decoding it, or `nil` if it is missing.
    static func parameter(_ name: String, of query: String) -> Substring? {
        guard !query.isEmpty else { return nil }
        var query = query
        // Search the bytes. A query can hold a long token, and splitting it into characters is many times slower.
        return query.withUTF8 { bytes -> Substring? in
            var rest = bytes[...]
            while !rest.isEmpty {
                let pair = rest.prefix { $0 != UInt8(ascii: "&") }
                rest = rest.dropFirst(pair.count + 1)
                let key = pair.prefix { $0 != UInt8(ascii: "=") }
                guard key.elementsEqual(name.utf8) else { continue }
                let value = UnsafeBufferPointer(rebasing: pair[key.endIndex...].dropFirst())
                return String(decoding: value, as: UTF8.self)[...]
            }
            return nil
        }
    }
}
