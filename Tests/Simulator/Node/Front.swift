import Broker
import Dialects
import Journal
import Model

/// The event loops of a process, with the connections of its clients.
package final class Front {
    /// The Pusher app of every node. Each channel has the same name as its topic.
    static let pusherApp: PusherApp = {
        var settings = PusherApp.Settings.development
        settings.isWellKnown = false
        return PusherApp(settings)
    }()

    private(set) var loops: [VirtualLoop] = []
    private var sessionCount = 0
    private unowned let process: VirtualProcess

    init(process: VirtualProcess) {
        self.process = process
        loops = (0..<process.node.settings.loops).map { VirtualLoop(process: process, index: $0) }
    }

    func wake(_ loop: Int) { loops[loop].wake() }

    func stored(through sequence: UInt64) { for loop in loops { loop.stored(through: sequence) } }

    func replicated(through sequence: UInt64) { for loop in loops { loop.replicated(through: sequence) } }

    func interestConfirmed(loop: Int, id: UInt64) { loops[loop].interestConfirmed(id) }

    func presenceChanged(_ events: [PresenceEvent]) { for loop in loops { loop.presenceChanged(events) } }

    func start() { for loop in loops { loop.start() } }

    func peersChanged(_ peers: LivingPeers) { for loop in loops { loop.peersChanged(peers) } }

    func deliver(_ peerMessage: PeerMessage, loop: Int) { loops[loop].deliver(peerMessage) }

    func lost(_ peerMessage: PeerMessage, loop: Int) { loops[loop].lost(peerMessage) }

    /// Accepts a client's connection on one of the event loops.
    ///
    /// - Parameters:
    /// - address: the path and query of the endpoint.
    /// - expiry: when the client's token expires.
    func accept(
        _ client: any VirtualPeer, at address: String = "/live", until expiry: WallTime? = nil
    ) -> VirtualConnection {
        sessionCount += 1
        let principal = Principal(user: "somebody", roles: ["user"], expiry: expiry)
        let dialect = conversation(at: address)
        let loop = sessionCount % loops.count
        var session = "\(process.boot)-\(loop)-session-\(sessionCount)"
        if dialect is PusherConversation {
            // A socket id can only be made from a session name in the format of a real node.
            let prefix = process.boot.low % SessionName.prefixes.upperBound
            session = SessionName(prefix: prefix, number: UInt64(sessionCount)).text
        }
        // Without a principal, the client must authenticate in its own protocol.
        var admitted: Principal?
        if case .success(let chosen) = dialect.principal(given: .success(principal)) { admitted = chosen }
        return loops[loop].open(client, session: session, as: admitted, speaking: dialect)
    }

    private func conversation(at address: String) -> any Dialect {
        let parts = address.split(separator: "?", maxSplits: 1).map(String.init)
        let query = parts.count == 2 ? parts[1] : ""
        let time = process.node.wall
        var context = ConversationContext(node: "node-\(process.node.index)", cluster: "virtual") { time }
        context.pusher = PusherApps([Self.pusherApp])
        context.centrifugo = VirtualAuthority()
        if let open = DialectTable.stream(forPath: parts[0]) {
            let items = Dictionary(
                uniqueKeysWithValues: query.split(separator: "&").map { item in
                    let pair = item.split(separator: "=", maxSplits: 1).map(String.init)
                    return (pair[0], pair[1])
                })
            let request = StreamRequest(query: { items[$0] }, lastEventID: nil, time: time, retryAfter: .seconds(1))
            guard case .success(let stream) = open(context, request) else {
                preconditionFailure("\(address) is a stream")
            }
            return stream
        }
        guard let endpoint = DialectTable.endpoint(atPath: parts[0], query: query) else {
            preconditionFailure("\(address) is an endpoint")
        }
        context.subprotocol = endpoint.subprotocols.first
        return endpoint.open(context)
    }

    func end() { for loop in loops { loop.end() } }
}

/// Verifies Centrifugo's tokens. In the simulation, such a token is the value of its claim `exp`.
private final class VirtualAuthority: CentrifugoAuthority {
    let settings = CentrifugoSettings()

    func claims(of token: String, isForSubscription: Bool) throws(Refusal) -> [UInt8]? {
        let channel = isForSubscription ? "open" : ""
        return Array(#"{"sub":"somebody","channel":"\#(channel)","exp":\#(token)}"#.utf8)
    }

    func principal(user: String, claims: [UInt8]?, at now: WallTime) throws(Refusal) -> Principal {
        Principal(user: user, roles: ["user"])
    }
}

/// The client at the other end of a connection.
protocol VirtualPeer: AnyObject {
    /// Called when a text arrives.
    func received(_ text: [UInt8], on connection: VirtualConnection)
    /// Called when the connection is closed.
    func disconnected(from connection: VirtualConnection)
}
