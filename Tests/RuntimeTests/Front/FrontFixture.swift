import Broker
import Logging
import Model
import NIOCore
import NIOPosix
import Runtime
import let Simulator.testTimeout
import Synchronization
import Testing

/// A front (the part of a node that serves client connections) on its own port. Its node sequences records in memory
/// and has no log.
struct FrontFixture {
    let front: Front
    let listener: FrontListener
    let group: MultiThreadedEventLoopGroup
    let node: LoneNode

    static func run(
        settings: FrontSettings = FrontSettings(), shardSettings: ShardSettings = ShardSettings(),
        anonymous: String? = AccessPolicy.admin, mail: EndlessMail? = nil, loops: Int = 1,
        _ body: (FrontFixture) async throws -> Void
    ) async throws {
        var settings = settings
        settings.waitForBusyClients()
        let group = MultiThreadedEventLoopGroup(numberOfThreads: loops)
        let key = TokenKey.secret(Array("0123456789abcdef0123456789abcdef".utf8))
        let node = LoneNode(mail: mail)
        let front = try await Front.start(
            group: group, settings: settings, shardSettings: shardSettings, access: .standard,
            services: node,
            authentication: Authentication(
                verifier: TokenVerifier(keys: [key]), minter: TokenMinter(key: key), users: UserFile(),
                anonymousRole: anonymous),
            logger: Logger(label: "test") { _ in SwiftLogNoOpLogHandler() })
        let listener = try await front.listen(on: HostPort(host: "127.0.0.1", port: 0))
        let fixture = FrontFixture(front: front, listener: listener, group: group, node: node)
        do {
            try await body(fixture)
        } catch {
            await fixture.end()
            throw error
        }
        await fixture.end()
    }

    private func end() async {
        await listener.close()
        await front.stop()
        do { try await group.shutdownGracefully() } catch { Issue.record(error) }
    }

    /// A token with all permissions.
    func token() async -> String {
        let key = TokenKey.secret(Array("0123456789abcdef0123456789abcdef".utf8))
        let principal = Principal(user: "op", roles: [AccessPolicy.admin])
        return TokenMinter(key: key).token(for: principal, at: systemClock().wall)
    }

    /// Connects and runs `body` with the connection.
    func connect(_ body: (RawConnection) async throws -> Void) async throws {
        let channel = try await ClientBootstrap(group: MultiThreadedEventLoopGroup.singleton)
            .connect(host: listener.hostPort.host, port: Int(listener.hostPort.port)) { channel in
                channel.eventLoop.makeCompletedFuture {
                    try channel.syncOptions?.setOption(.allowRemoteHalfClosure, value: true)
                    return try NIOAsyncChannel<ByteBuffer, ByteBuffer>(
                        wrappingChannelSynchronously: channel, configuration: .init(isOutboundHalfClosureEnabled: true))
                }
            }
        // If the front never answers, the test must fail and not hang.
        let deadline = channel.channel.eventLoop.scheduleTask(in: .nanoseconds(testTimeout.nanoseconds)) {
            Issue.record("no answer within \(testTimeout)")
            channel.channel.close(promise: nil)
        }
        defer { deadline.cancel() }
        try await channel.executeThenClose { inbound, outbound in
            try await body(RawConnection(inbound: inbound.makeAsyncIterator(), outbound: outbound))
        }
    }
}

/// Waits until `condition` is true. Fails the test if that takes too long.
func waitUntil(_ condition: () async throws -> Bool) async throws {
    let deadline = ContinuousClock.now + testTimeout
    while try await !condition() {
        try #require(ContinuousClock.now < deadline)
        try await Task.sleep(for: .milliseconds(5))
    }
}

extension FrontSettings {
    /// Extends the timeouts for silent clients, so that none expires on a busy machine. Timeouts that the test has set
    /// itself stay unchanged.
    fileprivate mutating func waitForBusyClients() {
        let (usual, long) = (FrontSettings(), Duration.seconds(3_600))
        if timeouts.head == usual.timeouts.head { timeouts.head = long }
        if timeouts.idle == usual.timeouts.idle { timeouts.idle = long }
        if timeouts.pingInterval == usual.timeouts.pingInterval {
            (timeouts.pingInterval, timeouts.pong) = (long, long)
        }
    }
}

/// A client connection that sends and receives raw bytes.
final class RawConnection {
    private var inbound: NIOAsyncChannelInboundStream<ByteBuffer>.AsyncIterator
    private let outbound: NIOAsyncChannelOutboundWriter<ByteBuffer>
    private var held: [UInt8] = []

    init(
        inbound: NIOAsyncChannelInboundStream<ByteBuffer>.AsyncIterator,
        outbound: NIOAsyncChannelOutboundWriter<ByteBuffer>
    ) {
        self.inbound = inbound
        self.outbound = outbound
    }

    func send(_ bytes: [UInt8]) async throws { try await outbound.write(ByteBuffer(bytes: bytes)) }

    func send(_ text: String) async throws { try await send(Array(text.utf8)) }

    /// Closes the client's side of the connection.
    func finish() { outbound.finish() }

    /// Reads until `enough` returns a value, and keeps the remaining bytes. Returns nil if the connection ends first.
    func read<Result>(_ enough: (inout [UInt8]) throws -> Result?) async throws -> Result? {
        while true {
            if let result = try enough(&held) { return result }
            guard let part = try await inbound.next() else { return nil }
            held.append(contentsOf: part.readableBytesView)
        }
    }

    /// Reads until the connection ends.
    func rest() async throws -> String {
        while let part = try await inbound.next() { held.append(contentsOf: part.readableBytesView) }
        defer { held = [] }
        return String(decoding: held, as: UTF8.self)
    }
}

/// A node in which each event loop has a ledger to itself.
final class LoneNode: NodeServices {
    let identity = NodeIdentity(id: NodeID(rawValue: 1), name: "lone", cluster: "test")
    private let mail: EndlessMail?
    private let entries = Mutex<[AuditEntry]>([])
    /// The reads of the topic `slow`, which never get an answer. `checks` counts the uses of ``hasParkedReads``.
    let slowReads = Mutex<(count: Int, checks: Int, areParked: Bool)>((0, 0, false))
    /// Yields once for each cancelled query that begins with `SELECT 'endless'`. Such a query never answers.
    let (cancelledQueries, endlessQueries) = AsyncStream.makeStream(of: Void.self)

    init(mail: EndlessMail? = nil) {
        self.mail = mail
    }

    func register(_ port: FrontPort, loop: Int) -> LoopStart { LoopStart(ledger: LoneLedger(mail: mail)) }

    func replicasAreAwaited() {}

    func read(
        _ read: TopicRead, cancellation: ReadCancellation?,
        reply: @escaping @Sendable (Result<TopicPage, Refusal>) -> Void
    ) {
        guard read.topic.text == "slow" else { return reply(.failure(.notSupported("no log here"))) }
        slowReads.withLock { $0.count += 1 }
    }

    var hasParkedReads: Bool {
        slowReads.withLock {
            $0.checks += 1
            return $0.areParked
        }
    }

    func describe(_ topics: [TopicDefinition], reply: @escaping @Sendable (Result<[TopicDescription], Refusal>) -> Void)
    {
        let empty = TopicStatistics(messages: 0, bytes: 0)
        reply(
            .success(
                topics.map { TopicDescription(definition: $0, statistics: empty, subscribers: 0, heads: Cursor()) }))
    }

    func schedules(of user: String?) -> [Schedule] { [] }

    func schedule(_ id: String) -> Schedule? { nil }

    func addSchedule(_ schedule: Schedule) async -> Result<Schedule, Refusal> { .failure(.scheduleLimit(.ofCluster)) }

    func removeSchedule(_ id: String) async -> Result<Void, Refusal> { .failure(.scheduleUnknown(id)) }

    func query(
        _ task: QueryTask, for owner: QuotaOwner, deliver: @escaping @Sendable (Result<QueryChunk, Refusal>) -> Void
    ) -> any QueryHandle {
        guard task.query.sql.hasPrefix("SELECT 'endless'") else {
            deliver(.failure(.notSupported("no log here")))
            return NoQuery()
        }
        return EndlessQuery(ends: endlessQueries)
    }

    func announceInterest(
        loop: Int, added: [TopicFilter], removed: [TopicFilter], confirmed: @escaping @Sendable () -> Void
    ) { confirmed() }

    func announce(_ changes: [PresenceChange]) {}

    func confirmAnnouncements(loop: Int, confirmed: @escaping @Sendable () -> Void) { confirmed() }

    func send(_ peerMessage: PeerMessage, to node: NodeID, loop: Int, from sender: Int, as traffic: ClientTraffic?) {}

    func afterSending(_ done: @escaping @Sendable () -> Void) { done() }

    func presence(
        of topic: TopicName, limit: Int, reply: @escaping @Sendable (Result<PresenceList, Refusal>) -> Void
    ) { reply(.success(PresenceList(members: [], count: 0))) }

    func report(reply: @escaping @Sendable (Result<StatusReport, Refusal>) -> Void) {
        let figures = NodeFigures(
            node: identity.name, cpu: 1, memory: 2, connections: 3, subscriptions: 4, messagesIn: 5, messagesOut: 6,
            topics: 7)
        let view = ClusterSummary(node: identity.name, cluster: identity.cluster, digest: "7", members: [])
        reply(.success(StatusReport(figures: figures, cluster: view)))
    }

    func clusterStatus() async -> ClusterStatus {
        ClusterStatus(identity: identity, members: [], vector: VersionVector(), digest: 7)
    }

    func record(_ entry: AuditEntry) { entries.withLock { $0.append(entry) } }

    /// The recorded actions of users.
    var recorded: [AuditEntry] { entries.withLock { $0 } }

    func beginBackup() async -> Result<BackupDescription, Refusal> { .failure(.notSupported("no log is behind it")) }

    func readBackup(
        _ id: String, file: String, at position: Int, count: Int
    ) async -> Result<[UInt8], Refusal> { .failure(.notSupported("no log is behind it")) }

    func endBackup(_ id: String) async -> Bool { false }

    func unreadiness() async -> String? { "the disk is gone" }

    func leave(user: String) async -> Result<RemovedMember, Refusal> {
        .failure(.memberNeeded("\(user) asks the only member to leave"))
    }

    func forget(_ member: String, isForced: Bool, user: String) async -> Result<RemovedMember, Refusal> {
        guard member == "gone" else { return .failure(.memberUnknown(member)) }
        return .success(RemovedMember(id: NodeID(rawValue: 9), name: member, members: 1))
    }

    func forgetDeletedNames(user: String) async -> Result<Int, Refusal> { .success(2) }

    var recentFigures: [RecentFigures.Sample] {
        var figures = RecentFigures()
        for step in 0...1 {
            let now = Now(
                monotonic: .zero + .seconds(10 * step),
                wall: WallTime(milliseconds: 1_800_000_000_000 + Int64(step) * 10_000))
            figures.add(published: UInt64(step) * 25, delivered: UInt64(step) * 1_000, connections: 3, at: now)
        }
        return figures.samples
    }

    func replaceSchedule(_ id: String, by schedule: Schedule) async -> Result<Schedule, Refusal> {
        .failure(.scheduleUnknown(id))
    }

    func metrics() async -> [Metric] { [Metric("roost_lone", .gauge, help: "Alone.", 1)] }
}

private struct EndlessQuery: QueryHandle {
    let ends: AsyncStream<Void>.Continuation

    func resume() {}
    func cancel() { ends.yield() }
}

private struct NoQuery: QueryHandle {
    func resume() {}
    func cancel() {}
}

/// An endless flow of records from other loops, as if they published faster than this loop can deliver.
final class EndlessMail: Sendable {
    private let flows = Atomic<Bool>(false)
    private let slices = Atomic<Int>(0)
    private let stalls = Atomic<Bool>(false)

    /// While this is true, the loop stays behind: it gets no records, unless it takes all of them at once.
    var isStalled: Bool {
        get { stalls.load(ordering: .sequentiallyConsistent) }
        set { stalls.store(newValue, ordering: .sequentiallyConsistent) }
    }

    func begin() { flows.store(true, ordering: .sequentiallyConsistent) }

    func end() { flows.store(false, ordering: .sequentiallyConsistent) }

    /// How often the loop has taken records from the flow.
    var sliceCount: Int { slices.load(ordering: .sequentiallyConsistent) }

    func flowsOn() -> Bool {
        guard flows.load(ordering: .sequentiallyConsistent) else { return false }
        slices.add(1, ordering: .sequentiallyConsistent)
        return true
    }
}

/// Sequences records for one loop, without a lock. Topics are created on their first use.
private final class LoneLedger: Ledger {
    private let mail: EndlessMail?
    let origin = Origin(node: NodeID(rawValue: 1), epoch: Epoch(rawValue: 1))
    private var registry = Registry()
    private var mailbox: [Sequenced] = []
    private var sequence: UInt64 = 0
    private var offsets: [TopicName: UInt64] = [:]

    init(mail: EndlessMail?) {
        self.mail = mail
    }

    func drainMailbox(atMost count: Int) -> (batch: [Sequenced], hasMore: Bool) {
        if mail?.isStalled == true { return ([], true) }
        guard let mail, mail.flowsOn() else { return (drainMailbox(), false) }
        for _ in 0..<count { _ = append(.member(MemberRecord(node: NodeID(rawValue: 2), name: "other"))) }
        return (drainMailbox(), true)
    }

    private func append(_ body: Record.Body, _ transition: TopicTransition? = nil) -> Record {
        sequence += 1
        let record = Record(
            origin: origin, slot: .system, position: sequence, time: HybridTime(milliseconds: 1_000 + sequence),
            seen: 0,
            body: body)
        mailbox.append(Sequenced(sequence: sequence, record: record, transition: transition))
        return record
    }

    func topicEntry(_ name: TopicName) -> TopicEntry? { registry.entry(name) }

    func publish(_ drafts: [Draft]) -> [Result<Receipt, Refusal>] {
        drafts.map { draft in
            let offset = offsets[draft.topic, default: 0] + 1
            offsets[draft.topic] = offset
            let message = Message(
                topic: draft.topic, generation: 1, offset: offset, event: draft.event, key: draft.key,
                publisher: draft.publisher, source: draft.source, messageID: draft.messageID, expiry: nil,
                payload: draft.payload)
            let record = append(.message(message))
            return .success(
                Receipt(
                    partition: record.partition(of: message), offset: offset, time: record.time, sequence: sequence,
                    isRepeat: false))
        }
    }

    func createTopic(_ topic: TopicCreation) -> Result<TopicWrite, Refusal> {
        let change = TopicChange.created(
            topic.name, generation: 1, kind: topic.kind, durability: topic.durability, owner: topic.owner,
            groups: topic.groups, settings: topic.settings)
        let stamp = Stamp(time: HybridTime(milliseconds: 1_001 + sequence), origin: origin)
        let transition = registry.merge(change, stamp: stamp)
        _ = append(.topic(change), transition)
        guard let definition = registry.topic(topic.name) else { return .failure(.internal("not merged")) }
        return .success(TopicWrite(definition: definition, sequence: 0))
    }

    func changeTopic(
        _ name: TopicName, retention: Retention?, permission: PermissionMask?, authorizedBy known: TopicDefinition?,
        isByOwnerOrAdmin: Bool
    ) -> Result<TopicWrite, Refusal> {
        .failure(.notSupported("not here"))
    }

    func destroyTopic(_ name: TopicName, authorizedBy known: TopicDefinition?) -> Result<TopicWrite, Refusal> {
        .failure(.notSupported("not here"))
    }

    func definition(of name: TopicName) -> TopicDefinition? { registry.topic(name) }

    var lastSequence: UInt64 { sequence }

    var lastTopicChange: UInt64 { mailbox.last { $0.transition != nil }?.sequence ?? 0 }

    func drainMailbox() -> [Sequenced] {
        defer { mailbox = [] }
        return mailbox
    }

    func heads(of topics: [TopicName]) -> (heads: [Cursor], sequence: UInt64, batch: [Sequenced]) {
        let heads = topics.map { topic in
            offsets[topic].map { Cursor([Partition(origin: origin, generation: 1): $0]) } ?? Cursor()
        }
        return (heads, sequence, drainMailbox())
    }
}
