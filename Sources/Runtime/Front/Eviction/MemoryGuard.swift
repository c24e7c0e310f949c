import CMalloc
import Logging
import NIOCore

/// Keeps a node below its memory limit by closing the connections that use the most memory. Redis calls this *client
/// eviction*.
///
/// Each connection has limits of its own, but thousands of connections can together use more memory than the machine
/// has. So the guard measures the memory of the whole process. If the process is over the limit, the guard estimates
/// how much each connection uses, and chooses which ones to close (``EvictionOrder``). Adding up the estimates would
/// not give the memory of the process: connections share large messages, so the sum would be too high.
///
/// Topics and rows can use more memory than ``MemoryShares`` predicts, for example if topic names are unusually long.
/// Closing connections does not free that memory. The guard then makes the node refuse new topics and rows.
struct MemoryGuard: Sendable {
    /// The memory limit of the process in bytes.
    let limit: Int
    let ports: [FrontPort]
    let ledger: SharedLedger
    let logger: Logger

    /// The fastest expected growth of memory use, in bytes per millisecond (about 2 GB/s). It determines how long the
    /// guard can safely sleep between measurements.
    private static let growthRate = 2 << 20
    /// The shortest and the longest time between two measurements of memory use, in milliseconds.
    private static let intervals = 50...2_000
    private static let warningInterval: Duration = .seconds(60)

    /// Watches the memory until the task is cancelled.
    func run() async {
        var nextWarning = ContinuousClock.now
        var emergency = MemoryEmergency(limit: limit)
        while !Task.isCancelled {
            let resident = Int(clamping: ProcessUsage.memory)
            let interval = (limit - resident) / Self.growthRate
            var pause = Duration.milliseconds(min(max(interval, Self.intervals.lowerBound), Self.intervals.upperBound))
            if resident <= limit {
                emergency = MemoryEmergency(limit: limit)
                ledger.setShortOfMemory(false)
            } else {
                let start = ContinuousClock.now
                let used = Self.trimHeap()
                let isEmergency = emergency.isReached(at: used)
                let hasEvicted = used > limit ? await evict(used: used, isEmergency: isEmergency) : false
                if !hasEvicted { ledger.setShortOfMemory(used > limit) }
                // If no connection was closed, memory use may stay high and this expensive check will keep repeating.
                // Sleep long enough that the checks take at most a tenth of the time.
                if !hasEvicted { pause = max(pause, (ContinuousClock.now - start) * 10) }
                if used > limit, !hasEvicted, start >= nextWarning {
                    nextWarning = start + Self.warningInterval
                    logger.warning(
                        """
                        the node is above limits.memory-bytes, but its connections use little: it refuses new topics \
                        and table rows; give it more memory
                        """,
                        metadata: ["used": "\(used)", "limit": "\(limit)"])
                }
            }
            // If the task is cancelled, the sleep ends early and the `while` loop exits.
            try? await Task.sleep(for: pause)
        }
    }

    /// Returns free heap pages to the operating system.
    ///
    /// - Returns: the number of bytes still in use. Free memory that the allocator keeps is not counted, because the
    ///   node can reuse it.
    private static func trimHeap() -> Int {
        malloc_trim(0)
        return min(Int(clamping: ProcessUsage.memory), heapInUse())
    }

    /// The bytes that are allocated on the heap. Measuring them is slow.
    static func heapInUse() -> Int { roost_heap_in_use() }

    /// Closes the connections that use the most memory. Returns false if it has closed none.
    private func evict(used: Int, isEmergency: Bool) async -> Bool {
        var memory: [ConnectionMemory] = []
        var candidates: [(loop: Int, target: EvictionTarget)] = []
        for (loop, port) in ports.enumerated() {
            for candidate in await port.evictionCandidates() {
                memory.append(candidate.memory)
                candidates.append((loop, candidate.target))
            }
        }
        let chosen = EvictionOrder.choose(among: memory, used: used, limit: limit, isEmergency: isEmergency)
        guard let first = chosen.first.map({ memory[$0] }) else { return false }
        var metadata: Logger.Metadata = ["connections": "\(chosen.count)", "limit": "\(limit)"]
        if case .user(let user) = first.owner { metadata["user"] = "\(user)" }
        if let address = first.address { metadata["address"] = "\(address)" }
        logger.warning(
            "the node is above limits.memory-bytes: it closes the connections that use the most memory",
            metadata: metadata)
        await withDiscardingTaskGroup { group in
            for (loop, port) in ports.enumerated() {
                let targets = chosen.filter { candidates[$0].loop == loop }.map { candidates[$0].target }
                group.addTask { await port.evict(targets) }
            }
        }
        return true
    }
}
