import Broker
import Dialects
import Logging
import Model
import NIOCore
import NIOPosix
import NIOSSL

/// Everything in a node that serves clients: the event loops, the listeners, and HTTP.
package struct Front: Sendable {
    /// The handles through which other threads call the event loops, ordered by loop index.
    package let ports: [FrontPort]
    private let shared: FrontShared
    private let authentication: InUse<Authentication>
    private let security: InUse<NIOSSLContext?>
    /// Refuses new HTTP requests while the node is stopping.
    package let gate: FrontGate

    /// Starts the event loops. Connections are accepted only after ``listen(on:security:servesHTTP:)``.
    package static func start(
        group: MultiThreadedEventLoopGroup, settings: FrontSettings, shardSettings: ShardSettings,
        access: AccessPolicy, services: any NodeServices, authentication: Authentication, logger: Logger
    ) async throws -> Front {
        var ports: [FrontPort] = []
        var lackingRings = 0
        let webhookClients = try WebhookDriver.clients(for: settings.pusherApps)
        let exchange = FrameExchange(loops: Array(group.makeIterator()).count)
        for (index, eventLoop) in group.makeIterator().enumerated() {
            let (port, lacksRing) = try await eventLoop.submit {
                let port = try FrontPort.start(
                    loop: index, on: eventLoop, settings: settings, shardSettings: shardSettings, access: access,
                    services: services, authentication: authentication, exchange: exchange, logger: logger)
                if index == 0, !webhookClients.isEmpty, let loop = port.confined {
                    loop.webhooks = WebhookDriver(webhookClients, on: loop, logger: logger)
                }
                return (port, port.confined?.directSender.hasRing != true)
            }.get()
            ports.append(port)
            if lacksRing { lackingRings += 1 }
        }
        let wantsRings = settings.output.sendBatching.wantsRing
        if settings.output.sendBatching == .automatic {
            logger.info(
                wantsRings
                    ? "a message is sent to many sockets with one system call, because this is faster here"
                    : "a message is sent to each socket with its own system call, because io_uring is not faster here")
        }
        if wantsRings, lackingRings > 0 {
            logger.notice(
                "io_uring is not available: a message is sent to each socket with its own system call",
                metadata: ["loops": "\(lackingRings)"])
        }
        let byLoop = Dictionary(uniqueKeysWithValues: ports.map { (ObjectIdentifier($0.eventLoop), $0) })
        let inUse = InUse(authentication)
        let logins = LoginService(authentication: inUse, memoryLimit: settings.memoryLimit, clock: settings.clock)
        for port in ports { port.run { $0.logins = logins } }
        let gate = FrontGate()
        let drain = OperatorDrain(ports: ports)
        let collectors = StatusCollectors(fronts: ports, services: services, drain: drain)
        let admission = AdmissionControl(settings: settings)
        let serving = HTTPServing(
            rest: RESTEndpoint(
                fronts: byLoop, settings: settings, authentication: inUse, services: services,
                logins: logins, gate: gate, drain: drain, collectors: collectors),
            operations: OperationsEndpoint(collectors: collectors, services: services, drain: drain),
            pages: PagesEndpoint(), settings: settings,
            authentication: inUse, gate: gate, admission: admission, logger: logger)
        let identity = services.identity
        let limits = SessionLimits(
            messageBytes: shardSettings.messageBytes, subscriptions: shardSettings.connections.subscriptions)
        var conversation = ConversationContext(
            node: identity.name, cluster: identity.cluster, limits: limits, mqtt: settings.mqtt,
            collectedBytes: settings.collectedBytes
        ) {
            settings.clock().wall
        }
        conversation.graphQL = settings.graphQL
        conversation.centrifugo = CentrifugoAuthentication(settings.centrifugo, node: inUse)
        conversation.pusher = PusherApps(settings.pusherApps) { [first = ports[0]] event in
            first.run { $0.webhooks?.run { $0.enqueue(event, at: $1.monotonic, into: &$2) } }
        }
        let shared = FrontShared(
            conversation: conversation,
            http: serving.takeover(), admission: admission,
            receiveBudget: ReceiveBudget.make(memoryLimit: settings.memoryLimit))
        return Front(ports: ports, shared: shared, authentication: inUse, security: InUse(nil), gate: gate)
    }

    /// Accepts connections on an address, with or without TLS.
    package func listen(
        on hostPort: HostPort, security: NIOSSLContext? = nil, servesHTTP: Bool = true
    ) async throws -> FrontListener {
        let listener = try await bind(hostPort, security: security, servesHTTP: servesHTTP)
        try await listener.startAccepting()
        return listener
    }

    /// Reserves an address. Connections are accepted only after ``FrontListener/startAccepting()``.
    ///
    /// - Parameters:
    ///   - socket: an existing listening socket for this address, to use instead of a new socket.
    ///   - servesHTTP: false for a port that is only for MQTT.
    func bind(
        _ hostPort: HostPort, taking socket: NIOBSDSocket.Handle? = nil, security: NIOSSLContext? = nil,
        servesHTTP: Bool = true
    ) async throws -> FrontListener {
        if let security { self.security.replace(security) }
        let service = ListenerService(
            shared: shared, security: security == nil ? nil : self.security, servesHTTP: servesHTTP)
        return try await FrontListener.bind(hostPort, socket: socket, fronts: ports, service: service)
    }

    /// Replaces the certificate for new connections. Open connections are not affected.
    package func setSecurity(_ context: NIOSSLContext) { security.replace(context) }

    /// Replaces the keys, users and rules that authenticate new connections. Open sessions are not affected.
    ///
    /// - Returns: the previous value.
    @discardableResult
    package func setAuthentication(_ authentication: Authentication) -> Authentication {
        let before = self.authentication.value
        self.authentication.replace(authentication)
        for port in ports { port.setAuthentication(authentication) }
        return before
    }

    /// The number of connections that the HTTP handlers are currently serving.
    package var httpConnections: Int { shared.http.servedCount }

    /// Tells all clients to reconnect to one of `nodes`, and closes their connections with code 1012. Each client is
    /// moved at a random time within `window`.
    ///
    /// From now on, new upgrades and requests are refused with 503. Requests for monitoring are still answered.
    package func drain(within window: Duration, nodes: [String]) async {
        gate.close()
        for port in ports { await port.drain(within: window, nodes: nodes) }
    }

    /// Pauses the queue groups of all loops and saves their progress. Returns true if no message is in flight.
    package func pauseGroups() async -> Bool {
        var isIdle = true
        for port in ports { isIdle = await port.pauseGroups() && isIdle }
        return isIdle
    }

    /// Whether any loop is still encoding the final state of closed consumers.
    func isSavingClosedConsumers() async -> Bool {
        for port in ports where await port.isSavingClosedConsumers() { return true }
        return false
    }

    /// Accepts clients again after a drain was cancelled.
    package func reopen() {
        gate.close(false)
        for port in ports { port.reopen() }
    }

    /// Number of connected clients.
    package func clientCount() async -> Int {
        var count = 0
        for port in ports { count += await port.figures().connections }
        return count
    }

    /// Closes all connections, cancels timers and releases the loops' state. The caller must shut down the event loop
    /// group.
    package func stop() async {
        for port in ports { await port.stop() }
        await shared.http.finished()
    }
}
