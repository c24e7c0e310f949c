import Broker
import Clustering
import Journal
import Logging
import Model
import NIOCore
import NIOPosix
import Synchronization

/// The core of a node: the log, the sequencer, the control plane and the links to peers. It does not include the code
/// that serves clients.
package final class Engine: Sendable {
    package let identity: NodeIdentity
    let settings: EngineSettings
    let logger: Logger
    let ledger: SharedLedger
    let log: LogThread
    let queries: QueryService
    let control: ControlDriver
    let membership: MembershipDriver
    package let bus: NanomsgBus
    package let gossip: GossipSocket
    let logMonitor: LogMonitor
    let backups: Backups
    private let audit: AuditLog
    private let recent = Mutex(RecentFigures())
    private let lock: DirectoryLock
    let notify: @Sendable (EngineEvent) -> Void
    private let group: MultiThreadedEventLoopGroup
    private let nextInterest = Atomic<UInt64>(1)
    /// The event loops that serve clients.
    let loops = ClientLoops()
    let usage: ProcessUsage
    private let counting: Mutex<Task<Void, Never>?>
    let isStopping = Atomic<Bool>(false)
    /// How the node currently authenticates its clients; nil until it is known. Each schedule runs with the rights of
    /// the user who created it, and loses those that this user loses.
    let authentication = InUse<Authentication?>(nil)
    private let runner = Mutex<ScheduleRunner?>(nil)

    /// Opens the data directory and the log, and starts the log thread, the control plane and the links to peers.
    ///
    /// If the node was removed from its cluster, its old data is moved aside and it starts as a new node.
    ///
    /// - Parameter notify: called for events that the engine cannot handle itself.
    package init(
        settings: EngineSettings, logger: Logger, notify: @escaping @Sendable (EngineEvent) -> Void
    ) async throws {
        self.settings = settings
        self.logger = logger
        self.notify = notify
        lock = try DirectoryLock(directory: settings.directory)
        // Opening the log can take a long time. A separate thread keeps the caller free for signals and health checks.
        let (storage, run, opened, recovered) = try await NIOThreadPool.singleton.runIfActive {
            try Self.open(settings, logger)
        }
        identity = NodeIdentity(id: run.node, name: settings.name, cluster: settings.cluster)
        let boot = Boot.random(using: systemLinkRandom)

        usage = ProcessUsage(at: settings.clock().monotonic)
        let queues = LogAndControlQueues()
        let clock = settings.clock
        ledger = SharedLedger(
            sequencer: Sequencer(
                start: SequencerStart(origin: run.origin, recovered: recovered), settings: settings.sequencer),
            loops: settings.loops,
            clock: { clock().wall }, queues: queues, mailboxLimit: settings.backlogBytes, recovered: recovered)
        var diskLogger = logger
        diskLogger[metadataKey: "directory"] = "\(settings.directory)"
        logMonitor = LogMonitor(ledger: ledger, loops: loops, logger: diskLogger)
        log = LogThread(
            log: opened, storage: storage, settings: settings.logThread, clocks: clock, observer: logMonitor)
        backups = Backups(log: log, storage: storage, identity: identity, epoch: run.epoch, clock: clock)
        audit = AuditLog(ledger: ledger, node: settings.name, clock: { clock().wall }, logger: logger)
        group = MultiThreadedEventLoopGroup(numberOfThreads: 1)
        queries = QueryService(
            settings: settings.queries,
            source: QuerySource(log: log, storage: storage) { [ledger] in ledger.read { $0.sequence } },
            timers: group.next(), logger: logger)
        var replication = ReplicationSettings()
        replication.replicas = settings.replicas
        replication.minimumMembers = settings.join.isEmpty ? 1 : 2
        replication.unsyncedBytes = settings.unsyncedBytes
        replication.versions = settings.versions
        replication.frameLimit = BusSettings().frameLimit
        let local = try LocalMember(
            id: run.node, name: settings.name, boot: boot, epochMilliseconds: UInt64(run.epoch.start.milliseconds),
            gossip: settings.advertisedGossip, bus: settings.advertisedBus, fronts: settings.advertisedFronts,
            wireVersion: settings.versions.highest)
        let alone = Membership(
            local: local, settings: settings.membership, random: RandomSource(seed: systemLinkRandom()),
            at: clock().monotonic)
        let plane = ControlPlane(
            membership: alone,
            replication: Replication(
                settings: replication, own: run.origin, vector: recovered.vector, sequence: recovered.lastSequence,
                members: max(1, recovered.registry.members.keys.count { $0 != run.node } + 1)))
        control = ControlDriver(
            loop: group.next(), plane: plane, ledger: PeerLedger(shared: ledger) { [log] in log.skip($0) },
            clock: clock, logger: logger, byteLimit: settings.backlogBytes)
        membership = MembershipDriver(alone, control: control, clock: clock)
        queues.connect(log: log, control: control)
        logMonitor.connect(control: control)

        let link = LinkIdentity(
            node: run.node, boot: boot, cluster: settings.cluster, messageLimit: settings.messageLimit,
            advertised: settings.advertisedBus, versions: settings.versions)
        let busSettings = BusSettings(descriptors: raiseDescriptorLimit())
        bus = try NanomsgBus(identity: link, keys: settings.keys, listen: settings.bus, settings: busSettings) {
            [control] events in
            control.applyOrPost(events.compactMap(ControlPlane.Input.init))
        }
        do {
            gossip = try GossipSocket(identity: link, keys: settings.keys, listen: settings.gossip) {
                [membership, logger] events in
                for case .refused(let hostPort, let reason) in events {
                    logger.warning(
                        "refused a node that wants to join: \(reason.remedy)", metadata: ["address": "\(hostPort)"])
                }
                membership.apply(events)
            }
        } catch {
            bus.close()
            throw error
        }
        counting = Mutex(nil)
        membership.start(gossip)
        control.start(self)
        log.enableRepairs()
        let now = clock().wall
        ledger.sequence(from: nil) { sequencer, batch in sequencer.introduce(name: settings.name, at: now, into: &batch)
        }
        startReportingCounts()
        let runner = ScheduleRunner(engine: self)
        self.runner.withLock { $0 = runner }
    }

    /// Opens the data directory and its log. If the node was removed from its cluster, moves the old data aside and
    /// starts empty.
    private static func open(
        _ settings: EngineSettings, _ logger: Logger
    ) throws -> (DirectoryStorage, IdentityFile, Log, Recovered) {
        var random = SystemRandomNumberGenerator()
        let storage = try DirectoryStorage(path: settings.directory)
        let run = try IdentityFile.advanceEpoch(in: storage, at: settings.clock().wall, random: &random)
        var logSettings = settings.log
        logSettings.salt = BatchSalt(randomBits: random.next())
        let (opened, recovered) = try Log.open(storage, settings: logSettings, at: settings.clock().wall)
        report(recovered, logger: logger)
        guard let departure = recovered.registry.departed[run.node] else { return (storage, run, opened, recovered) }
        let folder = try SetAside.perform(in: settings.directory, run)
        let empty = try DirectoryStorage(path: settings.directory)
        let next = try IdentityFile.advanceEpoch(in: empty, at: settings.clock().wall, random: &random)
        let (log, nothing) = try Log.open(empty, settings: logSettings, at: settings.clock().wall)
        report(departure, of: run.node, now: next.node, folder, logger: logger)
        return (empty, next, log, nothing)
    }

    /// Starts to move the messages that the node keeps in memory closer together. See ``FragmentationWatch``.
    func defragment() {
        log.defragment()
        control.defragment()
    }

    /// Joins the cluster, and then starts to run schedules.
    ///
    /// This node contacts the nodes in the `join` setting. It waits until they have sent their topics, members,
    /// schedules and messages (see ``StartupWait``). The wait ends early if `isOver` returns true.
    ///
    /// An empty node never gives up on its first peer. To its clients, every topic would look missing, and every name
    /// free. They could take the name of a private topic, and read its messages as they arrive.
    ///
    /// - Parameter whenAlone: called once if the node is empty and no peer has answered in the usual time.
    package func join(unless isOver: () -> Bool, whenAlone: () -> Void) async throws {
        let wasEmpty = !hasMetOtherMembers && ledger.read { $0.registry.publicCount == 0 }
        if !settings.join.isEmpty {
            membership.update { membership, now, effects in membership.join(settings.join, at: now, into: &effects) }
        }
        defer { runner.withLock { $0?.start() } }
        let hasSeeds = settings.join.contains { $0 != settings.gossip && $0 != settings.advertisedGossip }
        guard hasSeeds || ledger.read({ $0.registry.members.count > 1 }) else { return }
        let began = settings.clock().monotonic
        var wait = StartupWait(at: began)
        var lastWarning = began
        var hasReportedBeingAlone = false
        while !isOver() {
            var lag = try await control.inspect { [ledger] plane, _ in
                let (vector, members) = ledger.read { ($0.vector, Array($0.registry.members.keys)) }
                return plane.startupLag(held: vector, members: members)
            }
            // A node with a full disk can fetch nothing. It must start anyway, so that clients can delete topics.
            if case .fetching = lag, ledger.isDiskFull { lag = .connecting }
            if case .replaying = lag, ledger.isDiskFull { lag = .incomplete }
            let now = settings.clock().monotonic
            if !wait.continues(with: lag, at: now) {
                guard wasEmpty, !hasTopicsOfAPeer(given: lag) else { return report(lag) }
                if !exchange(&hasReportedBeingAlone, with: true) {
                    logger.warning(
                        """
                        this node is empty, and serves no clients until it has reached a node in "join"; to run a \
                        single node, remove that setting
                        """)
                    whenAlone()
                }
            }
            if !lag.awaitedPeers.isEmpty, now - lastWarning >= Self.waitWarningInterval {
                lastWarning = now
                try await reportWait(for: lag.awaitedPeers)
            }
            // If joining the cluster takes long, start the scheduler without waiting for the join to finish. The peers
            // already expect this node to run some of the schedules. If it runs them more than `misfireWindow` late,
            // their messages are skipped.
            if now - began >= Scheduler.misfireWindow / 2 { runner.withLock { $0?.start() } }
            try await Task.sleep(for: .milliseconds(10))
        }
    }

    private var hasMetOtherMembers: Bool { ledger.read { $0.registry.members.count + $0.registry.departed.count > 1 } }

    private func hasTopicsOfAPeer(given lag: StartupLag) -> Bool {
        switch lag {
        case .noPeer, .fetching: false
        // One peer is unreachable, but another may have sent its topics.
        case .connecting, .incomplete: hasMetOtherMembers
        case .replaying, .unknownPeers, .caughtUp: true
        }
    }

    /// How often a starting node logs why it still waits.
    private static let waitWarningInterval = Duration.seconds(15)

    /// Logs which peers the starting node waits for, and why it cannot store their records, if that is the case.
    private func reportWait(for peers: [NodeID]) async throws {
        let names: [String] = try await control.inspect { plane, _ in
            peers.map { plane.membership.member($0)?.name ?? $0.description }
        }
        var metadata: Logger.Metadata = ["peers": .string(names.joined(separator: ","))]
        if let reason = ledger.notAcceptingReason { metadata["reason"] = .string(reason) }
        logger.warning("the node serves no clients until it has caught up with its connected peers", metadata: metadata)
    }

    /// Called when the starting node stops waiting for the topics from its peers. Logs a message if no node in `join`
    /// has answered, or if a living peer has not sent its topics or messages in time.
    private func report(_ lag: StartupLag) {
        switch lag {
        case .noPeer where !settings.join.isEmpty:
            logger.notice(
                "none of the nodes in \"join\" has answered yet; the node keeps trying",
                metadata: ["join": "\(settings.join.map(\.description).joined(separator: ","))"])
        case .connecting, .fetching:
            logger.warning("a peer has not sent its topics in time: the node serves clients with those that it knows")
        case .replaying, .incomplete:
            logger.warning("the messages that the node has missed stopped arriving: it serves clients without them")
        case .noPeer, .unknownPeers, .caughtUp: break
        }
    }

    /// Makes ``unreadiness()`` report that the node is stopping.
    package func announceStop() { isStopping.store(true, ordering: .relaxed) }

    /// Stops the engine. First waits up to `timeout` for peers to receive everything that was sent to them.
    package func stop(timeout: Duration) async {
        counting.withLock { $0?.cancel() }
        // Release the schedule runner to break the reference cycle between it and the engine.
        runner.withLock { runner in
            runner?.stop()
            runner = nil
        }
        audit.update(isLast: true)
        membership.update { membership, now, effects in membership.announceAway(at: now, into: &effects) }
        let deadline = settings.clock().monotonic + timeout
        while settings.clock().monotonic < deadline {
            guard let isBusy = try? await control.inspect({ plane, now in plane.hasUnreceivedFrames(at: now) }), isBusy
            else { break }
            do { try await Task.sleep(for: .milliseconds(20)) } catch { break }
        }
        bus.close()
        do { try await membership.stop() } catch {
            logger.warning("the timer of the membership did not stop cleanly", metadata: ["error": "\(error)"])
        }
        gossip.close()
        if await !queries.close() { logger.warning("some queries did not end in time and are aborted") }
        log.close()
        lock.release()
        await control.end()
    }

    /// Ends the control loop's thread. Call it after ``stop(timeout:)``, when the front has stopped too. Until then, a
    /// client can start a query, whose timers run on that thread.
    package func shutDownLoop() async {
        do { try await group.shutdownGracefully() } catch {
            logger.warning("the control loop did not stop cleanly", metadata: ["error": "\(error)"])
        }
    }

    package func record(_ entry: AuditEntry) { audit.record(entry) }

    package var recentFigures: [RecentFigures.Sample] { recent.withLock { $0.samples } }

    func allocateInterestID() -> UInt64 { nextInterest.add(1, ordering: .relaxed).oldValue }

    /// Starts a task that runs once per second. It reports subscriber counts when they are due, updates the audit log,
    /// and updates the statistics for the last hour.
    private func startReportingCounts() {
        counting.withLock {
            $0 = Task { [weak self] in
                var deviation: Int64 = 0
                var secondsUntilReport = 1
                while !Task.isCancelled {
                    do { try await Task.sleep(for: .seconds(1)) } catch { return }
                    guard let self else { return }
                    self.reportJump(from: &deviation)
                    self.audit.update()
                    secondsUntilReport -= 1
                    if secondsUntilReport <= 0 { secondsUntilReport = await self.reportSubscriberCounts() }
                    await self.updateRecentFigures()
                }
            }
        }
    }

    /// Passes the subscriber counts to the control plane. Returns the number of seconds until the next report.
    private func reportSubscriberCounts() async -> Int {
        var counts: [TopicName: UInt64] = [:]
        for port in loops.all {
            counts.merge(await port.subscriberCounts()) { $0 + $1 }
        }
        let report = SubscriberCountReport(counts)
        control.post(.subscribers(report.counts))
        return report.interval
    }

    private func updateRecentFigures() async {
        let now = settings.clock()
        guard recent.withLock({ $0.isDue(at: now.monotonic) }) else { return }
        await forgetManyDeletedNames()
        let sum = await FrontFigures.sum(of: loops.all)
        let published = ledger.read { $0.sequence }
        recent.withLock {
            $0.add(published: published, delivered: sum.shard[.delivered], connections: sum.connections, at: now)
        }
    }

    /// Logs a warning when the system clock jumps. Logs a notice when the node's time agrees with the system clock
    /// again. That can take 10 minutes, because the node ignores a jump for that long.
    private func reportJump(from known: inout Int64) {
        let deviation = SystemCalendar.shared.deviation
        defer { known = deviation }
        if deviation != 0, abs(deviation - known) > Calendar.tolerance.milliseconds {
            logger.warning(
                "the system clock has jumped: the node ignores the jump and adopts the new time after 10 minutes",
                metadata: ["seconds": "\(deviation / 1_000)"])
        } else if deviation == 0, known != 0 {
            logger.notice("the node uses the system clock again")
        }
    }

    private static func report(
        _ departure: Registry.Departure, of former: NodeID, now node: NodeID, _ folder: String, logger: Logger
    ) {
        logger.warning(
            "this node was removed from its cluster: its old data is set aside, and it starts empty with a new id",
            metadata: [
                "former": "\(former)", "node": "\(node)", "removed-by": "\(departure.stamp.origin.node)",
                "user": "\(departure.record.user)", "set-aside": "\(folder)",
            ])
    }

    private static func report(_ recovered: Recovered, logger: Logger) {
        logger.info(
            "log opened", metadata: ["records": "\(recovered.records)", "sequence": "\(recovered.lastSequence)"])
        if let cut = recovered.truncated {
            logger.notice("removed an incomplete write from the end of the log", metadata: ["location": "\(cut)"])
        }
        for file in recovered.damagedFiles {
            logger.error("skipped a checkpoint that could not be read", metadata: ["file": "\(file)"])
        }
    }
}
