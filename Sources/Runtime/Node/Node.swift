import Broker
import Foundation
import Journal
import Logging
import Model
import NIOCore
import NIOPosix
import NIOSSL
import UnixSignals

/// Why a node did not start or had to stop.
package struct NodeFailure: Error, CustomStringConvertible {
    /// A message for the operator: what is wrong, and how to fix it.
    package let sentence: String
    package let cause: Cause

    package enum Cause: Sendable {
        /// A setting is wrong, or it refers to a missing or invalid file.
        case configuration
        /// Another process uses one of the node's ports. A later start may succeed.
        case portInUse
        case other

        /// Classifies an error at startup.
        init(of error: any Error) {
            switch error {
            case is AccessFileError, is SecurityFailure: self = .configuration
            case let error as IOError where error.errnoCode == EADDRINUSE: self = .portInUse
            case BusError.listen(_, code: EADDRINUSE), GossipError.listen(_, code: EADDRINUSE): self = .portInUse
            default: self = .other
            }
        }
    }

    package init(_ sentence: String, cause: Cause = .other) {
        self.sentence = sentence
        self.cause = cause
    }

    package var description: String { sentence }
}

/// Runs a complete node. It only connects the ``Engine`` (storage and cluster) to the ``Front`` (client connections),
/// and has no logic of its own.
package enum Node {
    /// How long a stopping node waits for its outgoing data to reach its peers.
    static let timeout: Duration = .seconds(3)

    /// Runs a node until SIGTERM, SIGINT or a fatal failure.
    ///
    /// Prints `ready node=… listen=…` on standard output once the node has tried to join its cluster and accepts
    /// clients. If an operator removes the node from the cluster, it restarts as a new node and prints the line again.
    /// On SIGHUP, the node calls `reread` and applies the settings that can change at runtime.
    package static func run(
        _ configuration: NodeConfiguration,
        reread: @escaping @Sendable () throws(ConfigurationError) -> NodeConfiguration
    ) async throws {
        ProcessHeap.configure()
        LogOutput.install(configuration)
        let logger = Logger(label: "roost")
        let signals = await UnixSignalsSequence(trapping: .sigterm, .sigint, .sighup)
        let (events, eventSink) = AsyncStream.makeStream(of: NodeEvent.self)
        let start = StartPhase()
        let listening = Task {
            for await signal in signals {
                guard signal != .sighup else {
                    eventSink.yield(.reload)
                    continue
                }
                start.requestStop(logger)
                eventSink.yield(.stop(reason: nil))
            }
        }
        defer { listening.cancel() }
        var iterator = events.makeAsyncIterator()
        while try await runOnce(configuration, reread: reread, &iterator, eventSink, start, logger) == .removed {
            logger.notice("restarting as a new node")
        }
    }

    /// Runs the node until it stops or is removed from the cluster. After a removal, call this again to start a node
    /// with a new id.
    private static func runOnce(
        _ configuration: NodeConfiguration,
        reread: @escaping @Sendable () throws(ConfigurationError) -> NodeConfiguration,
        _ events: inout AsyncStream<NodeEvent>.Iterator, _ eventSink: AsyncStream<NodeEvent>.Continuation,
        _ start: StartPhase,
        _ logger: Logger
    ) async throws -> Outcome {
        start.markStarting()
        var endpoint = await StartingEndpoint.open(on: configuration.listen)
        let authentication: Authentication
        let engine: Engine
        do {
            authentication = try Authentication.load(configuration)
            engine = try await Engine(settings: try EngineSettings(configuration), logger: logger) { event in
                switch event {
                case .failed(let reason):
                    start.abandon()
                    eventSink.yield(.stop(reason: reason))
                case .removed:
                    start.abandon()
                    eventSink.yield(.removed)
                case .asksToLeave(let user, let reply): eventSink.yield(.leave(user: user, reply))
                }
            }
        } catch {
            await endpoint?.close()
            throw failure(error, configuration)
        }
        // From here on, a signal stops the node cleanly instead of ending the process at once. A clean stop makes the
        // next start faster.
        start.end()
        engine.authentication.replace(authentication)
        let group = MultiThreadedEventLoopGroup(numberOfThreads: configuration.loops)
        let settings = frontSettings(configuration, logger)
        reserveDescriptors(settings.admission.connectionLimit)
        var listeners: [FrontListener] = []
        let mqttListeners: [FrontListener]
        let front: Front
        var memoryGuard: MemoryGuard?
        do {
            front = try await Front.start(
                group: group, settings: settings, shardSettings: ShardSettings(configuration),
                access: configuration.access, services: engine, authentication: authentication, logger: logger)
            let socket = try await endpoint?.duplicateSocket()
            listeners.append(try await front.bind(configuration.listen, taking: socket))
            if let hostPort = configuration.tlsListen {
                guard let settings = configuration.security else {
                    preconditionFailure("a configuration with tls-listen has a certificate and a key")
                }
                listeners.append(try await front.bind(hostPort, security: try NIOSSLContext(settings)))
            }
            mqttListeners = try await bindMQTTPorts(front, configuration, logger)
            warn(configuration, logger)
            // Start watching memory before joining the cluster. Joining can take minutes, and the data that arrives
            // from peers during that time could fill the memory.
            memoryGuard = configuration.limits.memoryBytes.map { [ports = front.ports, engine] limit in
                MemoryGuard(
                    limit: limit, ports: ports, logger: logger, defragment: { engine.defragment() },
                    drainSuspendedUsers: { engine.ledger.drainSuspendedUsers() },
                    setShortage: { severity in
                        engine.ledger.setShortage(severity)
                        for port in ports { port.setShortOfMemory(severity != nil) }
                    },
                    setPressure: { engine.ledger.setMemoryPressure($0) })
            }
            // Join only after all ports are bound. Otherwise a node that fails to start could become a cluster member.
            // The first node of a new cluster must not block `systemctl start`, or the second might never be started.
            try await engine.join(unless: { start.isStopRequested }, whenAlone: { notifySystemdOfReadiness(logger) })
            await endpoint?.close()
            endpoint = nil
            if !start.isStopRequested {
                for listener in listeners + mqttListeners { try await listener.startAccepting() }
            }
        } catch {
            memoryGuard?.stop()
            await endpoint?.close()
            await engine.stop(timeout: .zero)
            await engine.shutDownLoop()
            throw failure(error, configuration)
        }
        let listenAddresses = zip(["listen", "tls-listen"], listeners).map { "\($0)=\($1.hostPort)" }.joined(
            separator: " ")
        FileHandle.standardOutput.writeOrDrop(Data("ready node=\(configuration.nodeName) \(listenAddresses)\n".utf8))
        notifySystemdOfReadiness(logger)

        let reload = Reload(
            started: configuration, reread: reread, front: front, services: engine,
            access: InUse(configuration.access), authenticationOfSchedules: engine.authentication, logger: logger)
        var outcome: Outcome?
        while outcome == nil {
            switch await events.next() {
            case .reload: await reload.run()
            case .stop(let why): outcome = why.map { .failed($0) } ?? .stopped
            case .removed: outcome = .removed
            case .leave(let user, let reply):
                if await leave(front, engine, configuration, user: user, reply) { outcome = .left }
            case nil: outcome = .stopped
            }
        }
        memoryGuard?.stop()
        let stop = NodeStop(
            front: front, engine: engine, listeners: listeners + mqttListeners, group: group, logger: logger)
        await stop.run(outcome ?? .stopped, window: configuration.drainWindow)
        if case .failed(let reason) = outcome { throw NodeFailure(reason) }
        return outcome ?? .stopped
    }

    /// Opens the MQTT-only ports. Skips a default port that is unavailable, as happens when several nodes run on one
    /// machine.
    private static func bindMQTTPorts(
        _ front: Front, _ configuration: NodeConfiguration, _ logger: Logger
    ) async throws -> [FrontListener] {
        var listeners: [FrontListener] = []
        for wanted in configuration.mqtt.listeners {
            let security = try (wanted.isSecure ? configuration.security : nil).map { try NIOSSLContext($0) }
            let metadata: Logger.Metadata = ["address": "\(wanted.address)"]
            do {
                listeners.append(try await front.bind(wanted.address, security: security, servesHTTP: false))
                logger.info("listening for MQTT", metadata: metadata)
            } catch  where wanted.isDefault {
                logger.info(
                    "the default MQTT port is unavailable: MQTT clients can use the main port", metadata: metadata)
            } catch {
                throw NodeFailure(
                    "\(wanted.address) cannot be used (\(error)): choose another address with \(wanted.key.flag)",
                    cause: NodeFailure.Cause(of: error))
            }
        }
        return listeners
    }

    /// An event for the main loop of the node.
    private enum NodeEvent {
        case reload
        /// `reason` is nil unless the node failed.
        case stop(reason: String?)
        case removed
        case leave(user: String, @Sendable (Result<RemovedMember, Refusal>) -> Void)
    }

    /// Why a node stopped running.
    enum Outcome: Equatable {
        case stopped
        case failed(String)
        /// An operator removed the node. Its data is moved aside, and a new node starts in its place.
        case removed
        /// The node left the cluster at an operator's request, after the other members had copied its data.
        case left
    }

    /// The settings for client connections. Lowers the connection limit if the process cannot open enough files for it.
    private static func frontSettings(_ configuration: NodeConfiguration, _ logger: Logger) -> FrontSettings {
        var settings = FrontSettings(configuration)
        settings.drainWindow = configuration.drainWindow
        let descriptors = raiseDescriptorLimit()
        settings.fit(descriptors: descriptors)
        if settings.admission.connectionLimit < configuration.limits.connections {
            logger.notice(
                "fewer connections are possible than limits.connections: the system allows too few open files",
                metadata: ["connections": "\(settings.admission.connectionLimit)", "files": "\(descriptors)"])
        }
        return settings
    }

    /// Moves the clients to other nodes, hands over the data and leaves the cluster. Returns false if that failed; the
    /// node then continues as before.
    private static func leave(
        _ front: Front, _ engine: Engine, _ configuration: NodeConfiguration, user: String,
        _ reply: @Sendable (Result<RemovedMember, Refusal>) -> Void
    ) async -> Bool {
        engine.logger.notice("this node is leaving the cluster at an operator's request", metadata: ["user": "\(user)"])
        await NodeStop.drain(front, engine, window: configuration.drainWindow)
        if let refusal = await engine.handOver() {
            engine.logger.warning(
                "this node could not leave and remains a member", metadata: ["reason": "\(refusal.sentence)"])
            engine.cancelHandOver()
            front.reopen()
            reply(.failure(refusal))
            return false
        }
        reply(await engine.recordDeparture(user: user))
        engine.logger.notice("this node has left the cluster; its data remains in the data directory")
        return true
    }

    private static func warn(_ configuration: NodeConfiguration, _ logger: Logger) {
        #if UNOPTIMIZED || DEBUG
            logger.warning("this program was built without optimization and is many times slower: do not measure it")
        #endif
        if configuration.testEndpoints {
            logger.warning(
                "test-endpoints is on: /echo returns everything that it receives; never use this in production",
                metadata: ["listen": "\(configuration.listen)"])
        }
        if !WorkerProcess.canBeConfined {
            logger.warning(
                "this system has no seccomp filters: through a bug in SQLite, a query could read this node's files")
        }
        for path in configuration.secretFiles where isReadableByEveryone(path) {
            logger.warning(
                "every user of this machine can read a secret file: run chmod 600 on it",
                metadata: ["file": "\(path)"])
        }
        guard configuration.isOpenToAll, let role = configuration.anonymousRole else { return }
        logger.warning(
            "no authentication is configured: everybody who reaches this node has the role \(role); tokens are ignored",
            metadata: ["listen": "\(configuration.listen)"])
    }

    private static func failure(_ error: any Error, _ configuration: NodeConfiguration) -> NodeFailure {
        if let failure = error as? NodeFailure { return failure }
        return NodeFailure(explained(error, configuration), cause: NodeFailure.Cause(of: error))
    }

    /// Describes an error at startup, with advice for the operator where possible.
    private static func explained(_ error: any Error, _ configuration: NodeConfiguration) -> String {
        if let error = error as? IOError, error.errnoCode == EADDRINUSE {
            let listenAddress =
                configuration.tlsListen.map { "\(configuration.listen) or \($0)" } ?? "\(configuration.listen)"
            return "\(listenAddress) is in use by another process: choose another address with --listen"
        }
        if let error = error as? BusError { return "\(error) (choose another address with --bus)" }
        if error is StorageError || error is LogError {
            return "the data directory \(configuration.dataDirectory) cannot be used: \(error)"
        }
        if let error = error as? GossipError { return "\(error) (choose another address with --gossip)" }
        return "\(error)"
    }
}
