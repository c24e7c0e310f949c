import Journal
import Logging
import Model

/// Keeps a node below its memory limit by closing the connections that use the most memory. Redis calls this *client
/// eviction*.
///
/// Each connection has limits of its own, but thousands of connections can together use more memory than the machine
/// has. So the guard measures the memory of the whole process. If the process is over the limit, the guard estimates
/// how much each connection uses, and chooses which ones to close (``EvictionOrder``). Adding up the estimates would
/// not give the memory of the process: connections share large messages, so the sum would be too high.
///
/// Topics and rows can use more memory than ``MemoryShares`` predicts, for example if topic names are unusually long.
/// Closing connections does not free that memory. The guard then makes the node refuse new topics and rows. As a
/// last resort, the node refuses new messages too (``MemoryPressure``).
///
/// The guard has its own thread, so it keeps working while Swift's cooperative thread pool is busy. It also keeps
/// working while an event loop is blocked (``EvictionRound``).
package struct MemoryGuard: Sendable {
    /// The ways to measure the memory of the process, in bytes. Tests replace them.
    package struct Gauge: Sendable {
        fileprivate let resident: @Sendable () -> Int
        fileprivate let inUse: @Sendable () -> Int
        fileprivate let includesSockets: Bool

        /// - Parameters:
        ///   - resident: a fast function that returns the resident memory.
        ///   - inUse: returns the resident memory minus the allocator's unused memory. This function may be slow.
        ///   - includesSockets: whether both include the kernel's socket buffers. If so, the guard may reset sockets,
        ///     and kill the workers of queries.
        package init(
            resident: @escaping @Sendable () -> Int, inUse: @escaping @Sendable () -> Int, includesSockets: Bool = false
        ) {
            (self.resident, self.inUse, self.includesSockets) = (resident, inUse, includesSockets)
        }

        /// Measures this process, including the kernel's memory for its sockets.
        package static let process = Gauge(
            resident: { Int(clamping: ProcessUsage.memory) + SocketMemory.baseTotal + SocketMemory.recentBuffers() },
            inUse: { MemoryGuard.trimHeap() + SocketMemory.baseTotal + SocketMemory.measureBuffers() },
            includesSockets: true)
    }

    /// The fastest expected growth of memory use, in bytes per millisecond (about 2 GB/s).
    private static let growthRate = 2 << 20
    /// The shortest and the longest time between two measurements of memory use.
    private static let intervals: ClosedRange<Duration> = .milliseconds(50) ... .seconds(2)

    private let mailbox = DiskMailbox<LoopSurvey.Event>()
    private let thread: LinkThread
    private let socketsStop = DiskMailbox<Void>()
    /// Runs the ``SocketEviction``; nil if the gauge ignores sockets.
    private let socketsThread: LinkThread?

    /// Starts to watch the memory.
    ///
    /// - Parameters:
    ///   - limit: the memory limit of the process in bytes.
    ///   - lastResortTime: if the memory use stays critical for this long, the guard closes all connections.
    ///   - defragment: called when much of the heap is unused. It must not block.
    ///   - drainSuspendedUsers: returns the users who have been suspended since the last call. The guard logs them.
    ///   - setShortage: called when closing connections has not brought the node below its limit in time, and whenever
    ///     the severity changes. Called with nil when the node has been below the limit for 5 s.
    ///   - setPressure: called whenever the node must refuse more writes, or may accept more.
    package init(
        limit: Int, ports: [FrontPort], gauge: Gauge = .process, lastResortTime: Duration = .seconds(8),
        logger: Logger,
        defragment: @escaping @Sendable () -> Void = {},
        drainSuspendedUsers: @escaping @Sendable () -> [String] = { [] },
        setShortage: @escaping @Sendable (ShortageSeverity?) -> Void = { _ in },
        setPressure: @escaping @Sendable (MemoryPressure) -> Void
    ) {
        thread = LinkThread(name: "roost-memory") { [mailbox] in
            var watch = MemoryWatch(
                limit: limit, loops: LoopSurvey(ports: ports, mailbox: mailbox), gauge: gauge,
                lastResortTime: lastResortTime, logger: logger, setShortage: setShortage, setPressure: setPressure)
            watch.run(defragment: defragment, drainSuspendedUsers: drainSuspendedUsers)
        }
        socketsThread = gauge.includesSockets ? Self.watchSockets(limit, ports, logger, until: socketsStop) : nil
    }

    private static func watchSockets(
        _ limit: Int, _ ports: [FrontPort], _ logger: Logger, until stop: DiskMailbox<Void>
    ) -> LinkThread {
        LinkThread(name: "roost-sockets") {
            // The metrics add up all loops, so any loop can count the resets.
            let eviction = SocketEviction(limit: limit, logger: logger) { count in
                ports.first?.run { $0.counters[.evicted] += UInt64(count) }
            }
            eviction.run(until: stop)
        }
    }

    /// How long a thread may sleep before the memory use can have grown by `byteCount`.
    ///
    /// - Parameter shortest: nil for the usual minimum of 50 ms.
    static func pause(beforeFilling byteCount: Int, atLeast shortest: Duration? = nil) -> Duration {
        min(max(.milliseconds(byteCount / growthRate), shortest ?? intervals.lowerBound), intervals.upperBound)
    }

    /// Ends the guard's threads. Call it once, before the event loops stop. It does not wait for any event loop.
    package func stop() {
        mailbox.put(.stop)
        socketsStop.put(())
        thread.join()
        socketsThread?.join()
    }

    /// Returns free heap pages to the operating system.
    ///
    /// - Returns: the number of bytes still in use. Free pages that the allocator keeps are not counted, because the
    ///   node can reuse them.
    private static func trimHeap() -> Int {
        ProcessHeap.releaseFreePages()
        return min(Int(clamping: ProcessUsage.memory), ProcessHeap.activeBytes())
    }
}

/// The work and the state of the ``MemoryGuard``'s thread.
private struct MemoryWatch {
    private static let warningInterval: Duration = .seconds(60)
    /// How long memory use may stay at the critical level before the node refuses messages. During this time, the guard
    /// tries to free memory by closing connections. The node also waits this long before it tells its peers.
    private static let evictionTime: Duration = .seconds(1)
    /// How long the node must be below its limit before a shortage ends. The measures of a shortage free memory, so
    /// ending them at once would start the next shortage.
    private static let recoveryTime: Duration = .seconds(5)
    private static let overestimateLimit = 1_024

    private let limit: Int
    private let gauge: MemoryGuard.Gauge
    private let lastResortTime: Duration
    private let logger: Logger
    private let setShortage: (ShortageSeverity?) -> Void
    private let setPressure: (MemoryPressure) -> Void
    private var loops: LoopSurvey
    private var emergency: MemoryEmergency
    /// Decides when to close connections regardless of their estimates: once at critical pressure, and then only after
    /// further growth. So a node that merely stays full of topics does not keep closing connections.
    private var lastResort: MemoryEmergency
    /// The current round of choosing connections to close, if it is still waiting for an event loop's memory estimates.
    private var openRound: EvictionRound?
    /// The memory use at which the last complete round closed connections; nil if it closed none.
    private var usedAtLastEviction: Int?
    /// By what factor the estimates seem too high. A shared message counts for every connection that holds it, but is
    /// freed only with the last one.
    private var overestimate = 1
    private var nextWarning = MonotonicTime.zero
    /// Since when the memory use has been above ``MemoryEmergency/criticalLevel``; nil if it is lower.
    private var criticalSince: MonotonicTime?
    /// The value of `criticalSince` when the guard last closed all connections. It does so once in each such period.
    private var lastClearedPeriod: MonotonicTime?
    private var pressure = MemoryPressure.normal {
        didSet { if pressure != oldValue { setPressure(pressure) } }
    }
    /// Since when the memory use has been above the limit; nil if it is not.
    private var aboveLimitSince: MonotonicTime?
    /// When the shortage ends, unless the memory use is above the limit again before then.
    private var shortageEnd = MonotonicTime.zero
    private var severityWatch: SeverityWatch
    /// How short of memory the node is; nil if it has enough.
    private var shortage: ShortageSeverity? {
        didSet { if shortage != oldValue { setShortage(shortage) } }
    }

    init(
        limit: Int, loops: LoopSurvey, gauge: MemoryGuard.Gauge, lastResortTime: Duration, logger: Logger,
        setShortage: @escaping (ShortageSeverity?) -> Void, setPressure: @escaping (MemoryPressure) -> Void
    ) {
        self.limit = limit
        self.loops = loops
        self.gauge = gauge
        self.lastResortTime = lastResortTime
        self.logger = logger
        self.setShortage = setShortage
        self.setPressure = setPressure
        emergency = MemoryEmergency(limit: limit)
        lastResort = emergency
        severityWatch = SeverityWatch(limit: limit)
    }

    /// Watches the memory until the guard is stopped.
    mutating func run(defragment: () -> Void, drainSuspendedUsers: () -> [String]) {
        var fragmentation = FragmentationWatch(limit: limit)
        while !loops.isStopped {
            let resident = gauge.resident()
            if fragmentation.isDue(resident: resident, at: LinkClock.now(), unusedBytes: ProcessHeap.unusedBytes) {
                defragment()
            }
            let total = resident + (gauge.includesSockets ? Self.limitWorkers(of: limit) : 0)
            var pause = MemoryGuard.pause(beforeFilling: limit - total)
            let relieve: () -> Void = { [limit] in _ = Self.limitWorkers(of: limit) }
            loops.whileWaiting = total > limit && gauge.includesSockets ? relieve : nil
            if resident <= limit {
                emergency = MemoryEmergency(limit: limit)
                endShortage()
            } else {
                let start = LinkClock.now()
                // If no connection can be closed, memory use may stay high, and the expensive `reduceMemory()` runs
                // again and again. Sleep at least ten times as long as the call took, to limit its CPU use.
                if !reduceMemory() { pause = max(pause, (LinkClock.now() - start) * 10) }
            }
            for user in drainSuspendedUsers() { warnAboutSuspending(user) }
            loops.sleep(for: pause)
        }
    }

    /// Kills the workers of queries while they and the node together exceed ``MemoryEmergency/ceiling``. Returns the
    /// memory of the remaining workers in bytes.
    private static func limitWorkers(of limit: Int) -> Int {
        let ceiling = MemoryEmergency(limit: limit).ceiling
        return RunningWorkers.shrink(toFit: ceiling - Int(clamping: ProcessUsage.memory) - SocketMemory.lastTotal)
    }

    private mutating func endShortage() {
        openRound = nil
        loops.discardAnswers()
        criticalSince = nil
        usedAtLastEviction = nil
        lastResort = MemoryEmergency(limit: limit)
        pressure = .normal
        aboveLimitSince = nil
        updateSeverity(used: 0, closable: 0)
        if LinkClock.now() >= shortageEnd { shortage = nil }
    }

    private mutating func updateSeverity(used: Int, closable: Int) {
        severityWatch.record(used: used, closable: closable, at: LinkClock.now())
        if shortage != nil { shortage = severityWatch.severity }
    }

    /// Updates `pressure`, which decides which writes the node refuses. Called while the node is over its memory limit.
    ///
    /// - Parameter mayEvict: true if the node might still free enough memory by closing connections.
    private mutating func updatePressure(used: Int, mayEvict: Bool) {
        let now = LinkClock.now()
        // The peers must hear of a shortage even if a client keeps opening connections for the guard to close.
        let since = aboveLimitSince ?? now
        aboveLimitSince = since
        shortageEnd = now + Self.recoveryTime
        if !mayEvict || now - since >= Self.evictionTime { shortage = severityWatch.severity }
        criticalSince = used > emergency.criticalLevel ? criticalSince ?? now : nil
        guard let criticalSince else {
            if !mayEvict || pressure == .critical { pressure = .high }
            return
        }
        guard pressure != .critical, !mayEvict || now - criticalSince >= Self.evictionTime else { return }
        pressure = .critical
        logger.error(
            "the node is far above limits.memory-bytes: it refuses new messages; delete topics or give it more memory",
            metadata: ["used": "\(used)", "limit": "\(limit)"])
    }

    /// Doubles `overestimate` if the last round freed less than a quarter of the excess, and the node is still far
    /// above its limit. Otherwise, the guard trusts the estimates again.
    private mutating func updateOverestimate(used: Int) {
        if let earlier = usedAtLastEviction, used > emergency.threshold, earlier - used < (earlier - limit) / 4 {
            overestimate = min(2 * overestimate, Self.overestimateLimit)
        } else {
            overestimate = 1
        }
    }

    /// Closes the connections that use the most memory, if the node is above its limit.
    ///
    /// - Returns: true if it has closed connections, or still waits for the answer of an event loop.
    private mutating func reduceMemory() -> Bool {
        var used = gauge.inUse()
        var round =
            openRound
            ?? EvictionRound(
                loopCount: loops.count, limit: limit, used: used, isEmergency: emergency.isReached(at: used))
        guard used > limit else {
            endShortage()
            return false
        }
        updatePressure(used: used, mayEvict: true)
        lastResort.record(used)
        if openRound == nil {
            loops.discardAnswers()
        } else if !round.hasGrown(to: used), !round.missingLoops.contains(where: loops.isIdle) {
            // Some loops are still too busy to send their memory estimates. Memory use has barely grown, so keep
            // waiting for them. Asking for new estimates would only slow down the other loops.
            return true
        }
        round.add(loops.estimate())
        // Memory may have been freed during the wait for the estimates. Do not free it twice.
        used = min(used, gauge.resident())
        guard used > limit else {
            endShortage()
            return true
        }
        updatePressure(used: used, mayEvict: true)
        openRound = round.isComplete ? nil : round
        if round.isComplete { updateOverestimate(used: used) }
        var chosen = round.choose(used: used, overestimate: overestimate)
        if round.isComplete {
            updateSeverity(used: used, closable: chosen.isEmpty ? 0 : round.connectionBytes)
            usedAtLastEviction = chosen.isEmpty ? nil : used
            if chosen.isEmpty { updatePressure(used: used, mayEvict: false) }
            if let since = criticalSince, since != lastClearedPeriod, LinkClock.now() - since >= lastResortTime {
                lastClearedPeriod = since
                if closeAll(round.allEntries, used: used) { return true }
            } else if pressure == .critical, lastResort.isReached(at: used) {
                let ids = Set(chosen.map(\.candidate.id))
                chosen += round.chooseByCount().filter { !ids.contains($0.candidate.id) }
            }
        }
        if let first = chosen.first {
            warnAboutClosing(chosen.count, startingWith: first.candidate.memory)
            loops.evict(chosen)
            return true
        }
        guard round.isComplete else { return true }
        warnAboutRefusing(used: used)
        return false
    }

    /// Closes all connections, because the node has refused all messages for too long. Any choice of connections could
    /// miss those that hold the memory: their owner can open more of the kind that is chosen first.
    ///
    /// - Returns: false if there are none.
    private mutating func closeAll(_ connections: [EvictionRound.Entry], used: Int) -> Bool {
        guard !connections.isEmpty else { return false }
        logger.error(
            "the node has stayed far above limits.memory-bytes: as a last resort, it closes all connections",
            metadata: ["connections": "\(connections.count)", "used": "\(used)", "limit": "\(limit)"])
        loops.evict(connections)
        return true
    }

    private func warnAboutClosing(_ count: Int, startingWith first: ConnectionMemory) {
        var metadata: Logger.Metadata = ["connections": "\(count)", "limit": "\(limit)"]
        if case .user(let user) = first.owner { metadata["user"] = "\(user)" }
        if let address = first.address { metadata["address"] = "\(address)" }
        logger.warning(
            "the node is above limits.memory-bytes: it closes the connections that use the most memory",
            metadata: metadata)
    }

    private func warnAboutSuspending(_ user: String) {
        logger.warning(
            "a node is far above limits.memory-bytes: until it recovers, this node refuses the changes of a busy user",
            metadata: ["user": user.isEmpty ? "(anonymous)" : "\(user)"])
    }

    private mutating func warnAboutRefusing(used: Int) {
        let now = LinkClock.now()
        guard now >= nextWarning else { return }
        nextWarning = now + Self.warningInterval
        logger.warning(
            """
            the node is above limits.memory-bytes, but its connections use little: it refuses new topics and table \
            rows; give it more memory
            """,
            metadata: ["used": "\(used)", "limit": "\(limit)"])
    }
}
