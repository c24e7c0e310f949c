import Broker
import Clustering
import Dispatch
import Logging
import Model
import NIOCore
import Synchronization

/// What the control plane can ask the rest of the node to do.
package protocol ControlPlaneHost: AnyObject, Sendable {
    var bus: NanomsgBus { get }
    /// Tells the membership protocol that an operator has removed these nodes.
    func removeMembers(_ nodes: Set<NodeID>)
    /// Reads records from the log, to send them to a peer. The reply is nil if the log cannot be read.
    func read(_ read: JournalRead, reply: @escaping @Sendable (JournalChunk?) -> Void)
    /// Reads messages of an in-memory topic from its ring buffer, to send them to a peer.
    func readRing(_ read: RingRead, reply: @escaping @Sendable (RingChunk) -> Void)
    /// Repairs the local log with records that were fetched from peers.
    func restore(_ records: [Record])
    /// Tells the log how a repair ended. `run` is the range of damaged records that this node requested from its peers.
    func resolve(_ run: AbsentRange, _ outcome: RepairOutcome)
    /// Reports that the records up to this local sequence number are replicated. Publishers that are waiting for a
    /// `replicated` ack for these records now get it.
    func reportReplicated(through sequence: UInt64)
    /// Passes presence events to every client event loop: a user joined, left, changed state, or started or stopped
    /// typing.
    func reportPresence(_ events: [PresenceEvent])
    /// Tells every client event loop which peers are alive, including the ones that this node cannot reach.
    func reportPeers(_ peers: LivingPeers)
    /// Passes a message from another node to the local event loop with the index `loop`.
    ///
    /// If `peer` is nil, this is an undeliverable message that is being returned to the loop that sent it.
    func deliver(_ bytes: [UInt8], to loop: Int, from peer: NodeID?)
    /// Reports the oldest wire format version among the live members of the cluster.
    func reportLowestWireVersion(_ version: UInt8)
    /// Reports the worst shortage of memory among the peers; nil if there is none.
    func reportPeerShortage(_ severity: ShortageSeverity?)
    /// Reports that another running process uses this node's id.
    func reportConflict()
    /// Reports that an operator removed this node from the cluster.
    func reportRemoval()
}

/// Runs the control plane on its own event loop, and performs the I/O that it requests.
///
/// A separate loop keeps the node responsive to its peers while the client loops are busy. While the loop is idle, the
/// thread that receives frames may run the control plane instead (see ``applyOrPost(_:)``).
package final class ControlDriver: Sendable {
    private let loop: any EventLoop
    private let inbox: Mutex<Inbox>
    /// When more than this many bytes of records are queued, the node refuses writes.
    private let recordByteLimit: Int
    private let confirmations = Mutex<[UInt64: @Sendable () -> Void]>([:])
    /// The control plane can hold this lock for seconds, so only the control loop may block on it. Other threads must
    /// use `withLockIfAvailable`.
    private let core: Mutex<Core>
    /// Set by ``end()``. Later requests are refused, because a stopped event loop would drop them and leave the caller
    /// waiting forever.
    private let hasEnded = Mutex(false)
    /// The monotonic time from which the node is fenced, in nanoseconds.
    private let fenceTime = Atomic<Int64>(.max)
    private let clock: @Sendable () -> Now

    /// ``applyOrPost(_:)`` processes batches of up to this many bytes on the caller's thread (64 KiB).
    package static let directReceiveLimit = 64 << 10

    private struct Inbox {
        private var inputs: [ControlPlane.Input] = []
        /// The records that have arrived since `inputs` was last appended to. They will be added to `inputs` as a
        /// single element, so that peers get them in one frame.
        private var records: [Sequenced] = []
        /// The newest disk sync since `inputs` was last appended to. It will be added to `inputs` after `records`.
        private var syncedThrough: UInt64?
        /// The local sequence number of the newest change to the registry, until a queued sync covers it.
        private var registryChange: UInt64?
        /// Whether a thread is processing the inbox or is about to.
        var isWakeRequested = false
        /// Whether this node has a replication connection to any peer.
        var hasLanes = false
        /// Whether the inbox holds a report of a disk sync that was not urgent enough to wake the control loop.
        var hasQuietSync = false
        /// The approximate size, in bytes, of the records in the inbox.
        var recordBytes = 0
        /// The size of the records that have left the inbox since `hasSendBacklog` was updated.
        var drainedRecordBytes = 0
        /// A copy of ``Replication/needsBackpressure``.
        var hasSendBacklog = false
        /// A copy of ``NetworkRoom/bytes``.
        var networkRoom = Int.max
        /// The size of the other inputs.
        var backlog: ControlBacklog
        /// When the loop last began to process the inbox.
        var lastRun: MonotonicTime

        /// When more than this many bytes of records are queued (1 MiB), the control loop is woken.
        static let quietByteLimit = 1 << 20
        /// When more than this many bytes of records are queued or being processed (2 MiB), heavy publishers wait.
        static let backpressureBytes = 2 * quietByteLimit
        /// A sync wakes the control loop if this many records are queued. The wakeup then costs little per record,
        /// while a large batch would delay the acks on a node with one core.
        static let quietSyncRecords = 64

        init(at now: MonotonicTime, byteLimit: Int) {
            lastRun = now
            backlog = ControlBacklog(limit: byteLimit)
        }

        var isEmpty: Bool { inputs.isEmpty && records.isEmpty && syncedThrough == nil }

        /// The size of the records that `hasSendBacklog` and `networkRoom` do not include yet.
        var newRecordBytes: Int { recordBytes + drainedRecordBytes }

        mutating func append(sequenced batch: [Sequenced]) {
            if records.isEmpty { records = batch } else { records += batch }
            for index in batch.indices where batch[index].record.slot == .system {
                registryChange = batch[index].sequence
            }
        }

        /// Adds the report of a disk sync. Returns whether it is urgent.
        mutating func append(syncedThrough sequence: UInt64) -> Bool {
            syncedThrough = max(syncedThrough ?? 0, sequence)
            let isUrgent = hasLanes || registryChange != nil || records.count >= Self.quietSyncRecords
            if let change = registryChange, change <= sequence { registryChange = nil }
            if !isUrgent { hasQuietSync = true }
            return isUrgent
        }

        mutating func append(_ more: [ControlPlane.Input]) {
            if !records.isEmpty { inputs.append(.sequenced(exchange(&records, with: []))) }
            if let sequence = syncedThrough.take() { inputs.append(.synced(through: sequence)) }
            if inputs.isEmpty { inputs = more } else { inputs += more }
        }

        /// Removes and returns all inputs.
        mutating func drain() -> [ControlPlane.Input] {
            append([])
            backlog.startProcessing()
            drainedRecordBytes += recordBytes
            (hasQuietSync, recordBytes) = (false, 0)
            return exchange(&inputs, with: [])
        }

        /// Removes and returns the records, but only if no other input is queued before them.
        mutating func drainRecords() -> [Sequenced] {
            guard inputs.isEmpty else { return [] }
            drainedRecordBytes += exchange(&recordBytes, with: 0)
            return exchange(&records, with: [])
        }

        /// Returns true if the caller must wake the control loop: the input is urgent, and no wakeup is pending yet.
        /// The wakeup then counts as pending.
        mutating func requestWake(if isUrgent: Bool = true) -> Bool {
            guard isUrgent, !isWakeRequested else { return false }
            isWakeRequested = true
            return true
        }
    }

    /// The control plane and its related state. This is a class, because Swift may copy a whole struct just to read one
    /// of its properties.
    private final class Core {
        var plane: ControlPlane
        let ledger: PeerLedger
        var host: (any ControlPlaneHost)?
        var timer: Scheduled<Void>?
        var timerAt = MonotonicTime.distantFuture
        var effects: [ControlPlane.Effect] = []
        let clock: @Sendable () -> Now
        let logger: Logger

        init(plane: ControlPlane, ledger: PeerLedger, clock: @escaping @Sendable () -> Now, logger: Logger) {
            self.plane = plane
            self.ledger = ledger
            self.clock = clock
            self.logger = logger
        }

        func apply(_ inputs: [ControlPlane.Input], at now: MonotonicTime) {
            ProcessHeap.setThreadCache(isOff: ledger.isShortOfMemory)
            for input in inputs { plane.apply(input, at: now, ledger: ledger, into: &effects) }
        }

        func defragment() { RecordCopier.withCopying { plane.defragment(using: $0) } }

        func drainEffects() -> [ControlPlane.Effect] {
            defer { effects = [] }
            return effects
        }
    }

    /// - Parameter byteLimit: the limit for queued records, and for each kind of input in ``ControlBacklog``.
    package init(
        loop: any EventLoop, plane: sending ControlPlane, ledger: PeerLedger, clock: @escaping @Sendable () -> Now,
        logger: Logger, byteLimit: Int = 64 << 20
    ) {
        self.loop = loop
        self.clock = clock
        recordByteLimit = byteLimit
        inbox = Mutex(Inbox(at: clock().monotonic, byteLimit: byteLimit))
        core = Mutex(Core(plane: plane, ledger: ledger, clock: clock, logger: logger))
    }

    /// Sets the host and processes the inputs that are queued already.
    package func start(_ host: any ControlPlaneHost) {
        loop.execute {
            self.core.withLock { core in
                core.host = host
                self.drain(core)
            }
        }
    }

    /// When the loop last began to process its inputs.
    var lastRun: MonotonicTime { inbox.withLock { $0.lastRun } }

    /// Whether the loop keeps up with new records. Writes must be refused while it does not.
    var hasRoom: Bool { inbox.withLock { $0.recordBytes } <= recordByteLimit }

    /// Whether records pile up in the inbox, or on their way to the peers.
    var hasRecordBacklog: Bool {
        inbox.withLock { $0.hasSendBacklog || $0.newRecordBytes > min(Inbox.backpressureBytes, $0.networkRoom) }
    }

    /// Whether the records exceed the ``NetworkRoom``.
    var isNetworkSaturated: Bool { inbox.withLock { $0.newRecordBytes > $0.networkRoom } }

    /// Whether the control plane is stalled, or the registry has not caught up since a stall.
    var isFenced: Bool {
        let time = fenceTime.load(ordering: .acquiring)
        return time != .max && clock().monotonic.nanoseconds >= time
    }

    /// Whether too many inputs of this kind wait for the loop.
    func isFull(_ kind: ControlBacklog.Kind) -> Bool { inbox.withLock { $0.backlog.isFull(kind) } }

    /// Enqueues the envelope of a message to a peer. Returns false if there is no room for it.
    func send(_ message: PeerMessage, in envelope: Envelope) -> Bool {
        let (isAdmitted, mustWake) = inbox.withLock { inbox -> (Bool, Bool) in
            guard inbox.backlog.admit(message, byteCount: envelope.bytes.capacity) else { return (false, false) }
            inbox.append([.peerMessage(envelope)])
            return (true, inbox.requestWake())
        }
        if mustWake { wake() }
        return isAdmitted
    }

    /// Enqueues an input and wakes the loop. Can be called from any thread.
    package func post(_ input: ControlPlane.Input) { post([input]) }

    package func post(_ inputs: [ControlPlane.Input]) {
        if enqueue(inputs) { wake() }
    }

    /// Passes inputs from the bus to the control plane.
    ///
    /// Waking the control loop costs more than processing a few frames. So if the control plane has nothing else to do,
    /// this method processes a small batch of frames on the calling thread. Otherwise it works like `post`.
    package func applyOrPost(_ inputs: [ControlPlane.Input]) {
        guard Self.isSmallBatchOfFrames(inputs), core.withLockIfAvailable({ applyIfIdle(inputs, $0) }) == true else {
            return post(inputs)
        }
    }

    private static func isSmallBatchOfFrames(_ inputs: [ControlPlane.Input]) -> Bool {
        var bytes = 0
        for input in inputs {
            guard case .frame(let frame, _, _) = input else { return false }
            bytes += frame.count
        }
        return bytes > 0 && bytes <= directReceiveLimit
    }

    /// Processes frames from peers, unless earlier inputs are queued or a timer is due. Returns whether it processed
    /// them.
    ///
    /// It also processes any new records, but leaves all other inputs to the control loop. Even so, the call can take a
    /// while: one acknowledgement can make this node send a whole window of records.
    private func applyIfIdle(_ frames: [ControlPlane.Input], _ core: Core) -> Bool {
        let now = core.clock().monotonic
        // Applying the frames can add records to the inbox, which could wake the control loop. This method processes
        // those records itself, so prevent the wakeup by marking it as already pending.
        guard core.host != nil, now < core.timerAt, inbox.withLock({ $0.requestWake(if: $0.hasLanes && $0.isEmpty) })
        else { return false }
        core.apply(frames, at: now)
        let (records, hasOtherInput) = inbox.withLock { inbox in
            let records = inbox.drainRecords()
            inbox.isWakeRequested = !inbox.isEmpty
            return (records, inbox.isWakeRequested)
        }
        if !records.isEmpty { core.apply([.sequenced(records)], at: now) }
        let deadline = core.plane.nextDeadline(after: now)
        perform(core)
        schedule(deadline, after: now, core)
        shareLaneState(core)
        if hasOtherInput { wake() }
        return true
    }

    /// Enqueues inputs without waking the loop. Returns whether the caller must call ``wake()``.
    ///
    /// Inputs that their source repeats may be dropped (``ControlBacklog``).
    package func enqueue(_ inputs: [ControlPlane.Input]) -> Bool {
        inbox.withLock { inbox in
            var admitted: [ControlPlane.Input] = []
            for input in inputs where inbox.backlog.admit(input) { admitted.append(input) }
            inbox.append(admitted)
            return inbox.requestWake()
        }
    }

    /// Adds sequenced records to the control loop's inbox. This method never wakes the loop. If it returns true, the
    /// caller must call ``wake()``.
    ///
    /// While no peer is connected, records are not urgent. They wait in the inbox until 1 MiB is queued, or until
    /// another input wakes the loop.
    ///
    /// - Parameter bytes: approximate size of the batch in memory.
    package func enqueue(sequenced batch: [Sequenced], bytes: Int) -> Bool {
        inbox.withLock { inbox in
            inbox.append(sequenced: batch)
            inbox.recordBytes += bytes
            return inbox.requestWake(if: inbox.hasLanes || inbox.recordBytes > Inbox.quietByteLimit)
        }
    }

    /// Tells the control loop that all records up to a local sequence number are on disk.
    ///
    /// The loop is woken only if a peer is connected, the registry has changed, or many records are queued. Otherwise
    /// the loop finds out the next time it wakes, for example after a call to ``wakeForPendingSync()``.
    package func synced(through sequence: UInt64) {
        let mustWake = inbox.withLock { inbox in
            let isUrgent = inbox.append(syncedThrough: sequence)
            return inbox.requestWake(if: isUrgent)
        }
        if mustWake { wake() }
    }

    /// Wakes the control loop if the log has finished a disk sync that the loop has not handled yet. Call this when a
    /// client starts to wait for replication.
    package func wakeForPendingSync() {
        if inbox.withLock({ $0.requestWake(if: $0.hasQuietSync) }) { wake() }
    }

    package func wake() { execute { self.core.withLock { self.drain($0) } } }

    /// Tells the other nodes which topic filters an event loop has subscribed to or unsubscribed from. Calls
    /// `confirmed` when every reachable member has acknowledged the change.
    package func interested(
        loop: Int, id: UInt64, added: [TopicFilter], removed: [TopicFilter], confirmed: @escaping @Sendable () -> Void
    ) {
        awaitConfirmation(id, confirmed)
        post(.interested([InterestChange(loop: loop, id: id, added: added, removed: removed)]))
    }

    /// Calls `confirmed` when every reachable member has acknowledged the subscription and presence changes that were
    /// announced so far.
    package func confirmAnnouncements(loop: Int, id: UInt64, confirmed: @escaping @Sendable () -> Void) {
        awaitConfirmation(id, confirmed)
        post(.confirmAnnouncements(loop: loop, id: id))
    }

    /// Keeps a callback until the confirmation `id` arrives.
    ///
    /// If more than `PendingConfirmations.limit` requests are pending, the control plane silently forgets some of them.
    /// To avoid leaking callbacks, this method drops the callback for `id - limit`. This works because the ids are
    /// consecutive.
    private func awaitConfirmation(_ id: UInt64, _ confirmed: @escaping @Sendable () -> Void) {
        confirmations.withLock {
            $0[id] = confirmed
            $0[id &- UInt64(PendingConfirmations.limit)] = nil
        }
    }

    /// Runs `body` on the control loop, after all queued inputs.
    ///
    /// - Throws: `EventLoopError.shutdown` after ``end()``.
    package func inspect<Result: Sendable>(
        _ body: @escaping @Sendable (ControlPlane, MonotonicTime) -> Result
    ) async throws -> Result {
        try await withCheckedThrowingContinuation { continuation in
            ask({ body($0, self.clock().monotonic) }) { result in
                guard let result else { return continuation.resume(throwing: EventLoopError.shutdown) }
                continuation.resume(returning: result)
            }
        }
    }

    /// Moves the records that are kept for peers to new memory. See ``FragmentationWatch``.
    func defragment() { execute { self.core.withLock { $0.defragment() } } }

    /// Answers the pending `inspect` and `ask` calls, and refuses later ones. Call it before the event loop shuts
    /// down. Other threads may still post inputs afterwards, but these are ignored.
    package func end() async {
        guard !hasEnded.withLock({ exchange(&$0, with: true) }) else { return }
        await withCheckedContinuation { continuation in
            loop.execute {
                self.core.withLock { core in
                    core.timer.take()?.cancel()
                    core.host = nil
                }
                continuation.resume()
            }
        }
    }

    /// Schedules `task` on the control loop. Returns false instead after ``end()``, because an event loop that has shut
    /// down drops its tasks and reports an error.
    @discardableResult
    private func execute(_ task: @escaping @Sendable () -> Void) -> Bool {
        hasEnded.withLock { hasEnded in
            if !hasEnded { loop.execute(task) }
            return !hasEnded
        }
    }

    /// Runs `body` on the control loop, after all queued inputs. `answer` receives the result, or nil if ``end()`` was
    /// already called.
    ///
    /// The control plane stays locked until `answer` returns, so that no later effect overtakes the answer. For
    /// example, a member list must reach a client before newer presence events. `answer` must not block.
    package func ask<Answer: Sendable>(
        _ body: @escaping @Sendable (ControlPlane) -> Answer, answer: @escaping @Sendable (Answer?) -> Void
    ) {
        let isQueued = execute {
            self.core.withLock { core in
                self.drain(core)
                answer(body(core.plane))
            }
        }
        if !isQueued { answer(nil) }
    }

    private func drain(_ core: Core) {
        guard core.host != nil else { return }
        let now = core.clock().monotonic
        // Process the inbox twice, because the first pass can refill it: handling a peer's frame may queue the frame's
        // records there. The second pass picks them up without another wakeup.
        for isFirstPass in [true, false] {
            let inputs = inbox.withLock { inbox in
                inbox.isWakeRequested = isFirstPass
                inbox.lastRun = now
                return inbox.drain()
            }
            core.apply(Self.merged(inputs), at: now)
        }
        inbox.withLock { $0.backlog.finishProcessing() }
        var deadline = core.plane.nextDeadline(after: now)
        if deadline <= now {
            core.apply([.tick], at: now)
            deadline = core.plane.nextDeadline(after: now)
        }
        perform(core)
        let end = clock().monotonic
        fenceTime.store(core.plane.renewLease(from: now, at: end).nanoseconds, ordering: .releasing)
        schedule(deadline, after: now, core)
        shareLaneState(core)
    }

    /// Copies the state of the lanes (the replication connections) to the inbox, where other threads can read it.
    ///
    /// While there are lanes, new records in the inbox wake this driver at once. If the inbox already holds inputs,
    /// this method wakes the driver.
    private func shareLaneState(_ core: Core) {
        let hasLanes = core.plane.hasLanes()
        let hasSendBacklog = core.plane.needsBackpressure()
        let networkRoom = core.plane.networkRoom()
        let isLate = inbox.withLock { inbox in
            inbox.hasLanes = hasLanes
            inbox.hasSendBacklog = hasSendBacklog
            inbox.networkRoom = networkRoom
            inbox.drainedRecordBytes = 0
            return inbox.requestWake(if: hasLanes && !inbox.isEmpty)
        }
        if isLate { wake() }
    }

    /// Merges consecutive subscription changes into one input, and does the same for presence changes. This saves work
    /// when a client subscribes to thousands of topics at once.
    ///
    /// Requests for confirmation move behind the merged changes. Each new responder or group member makes such a
    /// request, so they would otherwise keep the changes apart, and each change would get a frame of its own.
    private static func merged(_ inputs: [ControlPlane.Input]) -> [ControlPlane.Input] {
        guard inputs.count > 1 else { return inputs }
        var merged: [ControlPlane.Input] = []
        var interests: [InterestChange] = []
        var presences: [PresenceChange] = []
        var confirmations: [ControlPlane.Input] = []
        func appendCollected() {
            if !interests.isEmpty { merged.append(.interested(interests)) }
            if !presences.isEmpty { merged.append(.presence(presences)) }
            if !confirmations.isEmpty { merged += confirmations }
            (interests, presences, confirmations) = ([], [], [])
        }
        for input in inputs {
            switch input {
            case .interested(let more): interests += more
            case .presence(let more): presences += more
            case .confirmAnnouncements: confirmations.append(input)
            default:
                appendCollected()
                merged.append(input)
            }
        }
        appendCollected()
        return merged
    }

    private func schedule(_ deadline: MonotonicTime, after now: MonotonicTime, _ core: Core) {
        guard deadline < core.timerAt || core.timerAt <= now else { return }
        core.timer?.cancel()
        core.timerAt = deadline
        guard deadline < .distantFuture else { return }
        let wait = max(1_000_000, (deadline - now).nanoseconds)
        core.timer = loop.scheduleTask(in: .nanoseconds(wait)) {
            self.core.withLock { core in
                core.timerAt = .distantFuture
                self.drain(core)
            }
        }
    }

    private func perform(_ core: Core) {
        guard let host = core.host else { return }
        var frames: [(NodeID, [UInt8])] = []
        for effect in core.drainEffects() {
            switch effect {
            case .removeMembers(let nodes): host.removeMembers(nodes)
            case .connect(let node, let hostPort): host.bus.connect(node, at: hostPort)
            case .disconnect(let node): host.bus.disconnect(node)
            case .memberChanged(let member, let before):
                report(member, from: before, core)
                let versions = core.plane.members.filter(\.state.isLiving).map(\.wireVersion)
                host.reportLowestWireVersion(versions.min() ?? WireVersions.spoken.highest)
            case .isolated(let seeds):
                core.logger.warning(
                    """
                    no other node has answered yet: check that a node runs at one of these addresses, that its gossip \
                    port (UDP) is reachable, and that both nodes have the same cluster key and cluster name
                    """, metadata: ["join": "\(seeds.map(\.description).joined(separator: ", "))"])
            case .conflict: host.reportConflict()
            case .presence(let events): host.reportPresence(events)
            case .peers(let peers): host.reportPeers(peers)
            case .removed: host.reportRemoval()
            case .replication(.send(let peer, let frame)):
                if frame.count > host.bus.frameLimit { refused(frame.count, for: peer, core) }
                frames.append((peer, frame))
            case .replication(.read(let purpose, let read)):
                host.read(read) { chunk in
                    self.post(chunk.map { .chunk($0, for: purpose) } ?? .unreadable(purpose))
                }
            case .replication(.readRing(let peer, let boot, let read)):
                host.readRing(read) { self.post(.ring($0, for: peer, boot: boot)) }
            case .replication(.repair(let records)): host.restore(records)
            case .replication(.resolve(let run, let outcome)): host.resolve(run, outcome)
            case .replication(.replicated(let sequence)): host.reportReplicated(through: sequence)
            case .replication(.interestConfirmed(_, let id)):
                let confirmed = confirmations.withLock { $0.removeValue(forKey: id) }
                confirmed?()
            case .replication(.peerMessage(let loop, let bytes, let peer)): host.deliver(bytes, to: loop, from: peer)
            case .replication(.peerMessageReturned(let envelope)):
                host.deliver(envelope.bytes, to: envelope.sender, from: nil)
            case .replication(.presence): preconditionFailure("presence is handled by the control plane")
            case .replication(.reconnect(let peer)): host.bus.reconnect(peer)
            case .replication(.laneDown(let peer)):
                let member = core.plane.membership.member(peer)
                core.logger.warning(
                    """
                    a member is alive, but this node cannot exchange messages with it: check that each of the two \
                    nodes can reach the bus port (TCP) of the other
                    """,
                    metadata: [
                        "peer": "\(peer)", "name": "\(member?.name ?? "unknown")",
                        "bus": "\(member.map { "\($0.bus)" } ?? "unknown")",
                        "ownBus": "\(core.plane.membership.local.bus)",
                    ])
            case .replication(.laneUp(let peer)):
                let name = core.plane.membership.member(peer)?.name ?? "unknown"
                core.logger.notice(
                    "messages are exchanged with the member again", metadata: ["peer": "\(peer)", "name": "\(name)"])
            case .replication(.peersShortOfMemory(let peers, let severity)):
                host.reportPeerShortage(peers.isEmpty ? nil : severity)
                reportShortOfMemory(peers, severity, core)
            case .replication(.outdated(let peer, let version)):
                core.logger.error(
                    "a peer is too old to read the next record: replication to it has stopped until it is upgraded",
                    metadata: ["peer": "\(peer)", "version": "\(version)"])
            case .replication(.free(let garbage)): DispatchQueue.global(qos: .utility).async { garbage.free() }
            case .replication(.oversized(let peer, let bytes)): refused(bytes, for: peer, core)
            case .replication(.malformed(let error, let peer)), .malformed(let error, let peer):
                core.logger.warning(
                    "a frame from a peer could not be parsed", metadata: ["peer": "\(peer)", "error": "\(error)"])
            }
        }
        if !frames.isEmpty { host.bus.send(frames) }
    }

    private func reportShortOfMemory(_ peers: [NodeID], _ severity: ShortageSeverity, _ core: Core) {
        guard !peers.isEmpty else { return core.logger.notice("no other node reports a shortage of memory") }
        let names: [String] = peers.map { core.plane.membership.member($0)?.name ?? $0.description }
        core.logger.warning(
            """
            another node is above limits.memory-bytes: this node limits what each user adds; delete data, give the \
            nodes more memory, or restart that node if it uses much more than the others
            """,
            metadata: ["names": "\(names.joined(separator: ","))", "severity": "\(severity)"])
    }

    private func refused(_ bytes: Int, for peer: NodeID, _ core: Core) {
        let name = core.plane.membership.member(peer)?.name ?? "unknown"
        core.logger.error(
            "an item is too large for the bus and was not sent to a peer",
            metadata: ["peer": "\(peer)", "name": "\(name)", "bytes": "\(bytes)"])
    }

    private func report(_ member: Member, from before: MemberState?, _ core: Core) {
        core.logger.info(
            "member changed",
            metadata: [
                "node": "\(member.id)", "name": "\(member.name)", "state": "\(member.state)",
                "before": "\(before.map { "\($0)" } ?? "unknown")", "incarnation": "\(member.incarnation)",
            ])
    }
}
