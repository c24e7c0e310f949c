import Clustering
import Journal
import Model

/// The log thread of a node: appends after a delay, syncs in groups and answers reads.
package final class VirtualDisk {
    private unowned let world: World
    private unowned let node: VirtualNode
    private let storage: MemoryStorage
    package private(set) var log: Log
    private var pending: [Sequenced] = []
    private var parked: [(read: TopicRead, reply: (TopicPage) -> Void)] = []
    private var heldUp: [(read: TopicRead, reply: (TopicPage) -> Void)] = []
    private var heldUpVersion: UInt64 = 0
    private var isAppendScheduled = false
    private var isRetryScheduled = false
    /// Called with new damage in the log, and the records to request from peers.
    var onDamage: (FoundDamage) -> Void = { _ in }
    private var isStopped = false
    private(set) var isStalled = false
    /// Called when everything up to a local sequence number is synced, and so would survive a power failure.
    var onDurable: (UInt64) -> Void = { _ in }
    /// Whether records are reported as stored before they are synced. This is a deliberate bug, to test the checks.
    var acknowledgesBeforeSync = false
    /// Called when the disk starts or stops refusing records.
    var onStalled: (Bool) -> Void = { _ in }
    /// The time until a failed append is tried again.
    private static let retryInterval: Duration = .milliseconds(500)

    init(world: World, node: VirtualNode, log: Log) {
        self.world = world
        self.node = node
        storage = node.storage
        self.log = log
    }

    /// Stops all work, because the process has ended.
    func stop() { isStopped = true }

    /// Appends pending records and closes the log, like the real log thread at shutdown.
    func close() {
        do {
            try log.append(pending)
            try log.close()
        } catch StorageError.full {} catch { preconditionFailure("the log could not be closed: \(error)") }
    }

    func append(_ batch: [Sequenced]) {
        pending += batch
        scheduleAppend(after: duration(\.appendDelay))
    }

    func skip(_ run: AbsentRange) { log.skip(run) }

    /// Starts repairing damage.
    func enableRepairs() {
        if log.isShortOfSpace { stall() }
        do {
            let found = try log.enableRepairs()
            if !found.isEmpty { onDamage(found) }
        } catch { preconditionFailure("damage could not be looked at: \(error)") }
    }

    /// Checks the next part of the closed segments.
    package func scrub() {
        do { _ = try log.scrub() } catch { preconditionFailure("a scrub failed: \(error)") }
        examine()
    }

    /// Adds records that a peer returned.
    func repair(_ records: [Record]) { log.repair(records) }

    /// Stores the peers' answer about a range of missing records, and writes the repairs to the log.
    func resolve(_ run: AbsentRange, _ outcome: RepairOutcome) {
        log.resolve(run, outcome)
        writeRepairs()
    }

    private func writeRepairs() {
        do {
            while try log.writeRepairs() != nil {}
        } catch StorageError.full {} catch { preconditionFailure("repairs could not be written: \(error)") }
        reportDurable()
        answerParked()
    }

    private func examine() {
        guard log.hasSuspects else { return }
        do {
            let found = try log.examineSuspects()
            if !found.isEmpty { onDamage(found) }
        } catch { preconditionFailure("damage could not be looked at: \(error)") }
        answerParked()
    }

    /// Reads the records of one origin (the process that wrote them) after a delay.
    func scan(_ scan: JournalRead, reply: @escaping (JournalChunk) -> Void) {
        later(duration(\.readTime)) { disk in
            do { reply(try disk.log.scan(scan)) } catch { preconditionFailure("a scan failed: \(error)") }
            disk.examine()
        }
    }

    /// Reads a memory topic's records after a delay.
    func ring(_ read: RingRead, reply: @escaping (RingChunk) -> Void) {
        later(duration(\.readTime)) { disk in reply(disk.log.ring(read)) }
    }

    /// Reads a topic after a delay. The read first waits until the records that it depends on are appended.
    func read(_ read: TopicRead, reply: @escaping (TopicPage) -> Void) {
        later(duration(\.readTime)) { disk in
            disk.parked.append((read, reply))
            disk.answerParked()
        }
    }

    /// Runs a compaction.
    func compact(at wall: WallTime) {
        compacting { log throws(StorageError) in
            guard let ticket = try log.beginCompaction(at: wall).ticket else { return }
            // In the real node, another thread does the compaction work (the ticket) while the log is in use. To
            // simulate both extremes, do the work either before or after the delay, at random.
            let outcome = world.randomChance(0.5) ? ticket.perform(on: storage) : nil
            later(duration(\.syncTime)) { disk in
                disk.compacting { log throws(StorageError) in
                    _ = try log.completeCompaction(outcome ?? ticket.perform(on: disk.storage))
                }
            }
        }
    }

    private func compacting(_ body: (inout Log) throws(StorageError) -> Void) {
        do { try body(&log) } catch StorageError.full {} catch {
            preconditionFailure("log maintenance failed: \(error)")
        }
        examine()
        writeRepairs()
        reportDurable()
    }

    /// Gives checks and scenarios direct access to the log.
    func withLog<Result>(_ body: (inout Log) throws -> Result) rethrows -> Result { try body(&log) }

    /// A random duration under the current conditions, multiplied by the disk's slowness.
    private func duration(_ range: (Conditions) -> ClosedRange<Duration>) -> Duration {
        let normal = world.randomDuration(range(world.network.conditions))
        return node.slowness == 1 ? normal : normal * node.slowness
    }

    private func later(_ delay: Duration, _ body: @escaping (VirtualDisk) -> Void) {
        world.after(delay) { [weak self] in
            guard let self, !isStopped else { return }
            body(self)
        }
    }

    private func scheduleAppend(after delay: Duration) {
        guard !isAppendScheduled else { return }
        isAppendScheduled = true
        later(delay) { $0.write() }
    }

    private func write() {
        isAppendScheduled = false
        guard !pending.isEmpty else { return }
        do {
            if isStalled, pending.contains(where: \.record.makesRoom) {
                try log.appendWithReserve(pending)
            } else {
                try log.append(pending)
            }
        } catch {
            return stall()
        }
        pending = []
        if log.isShortOfSpace { stall() } else { recover() }
        answerParked()
        reportDurable()
        startSync()
    }

    /// Refuses records until an append succeeds. Runs a compaction before each attempt, like the real log thread.
    private func stall() {
        if !isStalled { onStalled(true) }
        isStalled = true
        guard !isRetryScheduled else { return }
        isRetryScheduled = true
        later(Self.retryInterval) { disk in
            disk.isRetryScheduled = false
            disk.compact(at: disk.node.wall)
            if disk.pending.isEmpty {
                if disk.log.isShortOfSpace { disk.stall() } else { disk.recover() }
            } else {
                disk.write()
            }
        }
    }

    private func recover() {
        if isStalled { onStalled(false) }
        isStalled = false
    }

    private func startSync() {
        guard let ticket = log.nextSync() else { return }
        // A sync may or may not include data that is appended while it runs.
        let isEarly = world.randomChance(0.5)
        if isEarly { perform(ticket) }
        later(duration(\.syncTime)) { disk in
            if !isEarly { disk.perform(ticket) }
            disk.log.synced(ticket)
            disk.reportDurable()
            disk.startSync()
        }
    }

    private var reportedDurable: UInt64 = 0

    private func reportDurable() {
        let through = acknowledgesBeforeSync ? log.appendedThrough : log.durableThrough
        guard through > reportedDurable else { return }
        reportedDurable = through
        onDurable(reportedDurable)
    }

    private func perform(_ ticket: SyncTicket) {
        do { try ticket.perform(on: storage) } catch { preconditionFailure("a sync failed: \(error)") }
    }

    private func answerParked() {
        var waiting: [(read: TopicRead, reply: (TopicPage) -> Void)] = []
        var all = parked
        parked = []
        if log.repairVersion != heldUpVersion {
            heldUpVersion = log.repairVersion
            all += heldUp
            heldUp = []
        }
        for (read, reply) in all {
            do {
                if let page = try log.read(read, at: node.wall) {
                    reply(page)
                } else if log.isAhead(read) {
                    waiting.append((read, reply))
                } else {
                    heldUp.append((read, reply))
                }
            } catch {
                preconditionFailure("a read failed: \(error)")
            }
        }
        parked = waiting + parked
        examine()
    }
}
