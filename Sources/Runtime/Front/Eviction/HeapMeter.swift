import Broker
import Model

/// Tracks how much one event loop really allocates, so that its memory checks need not rely on estimates. Only that
/// loop may use the meter.
///
/// The meter reads the allocator's counters for the loop's thread, which costs two loads. Memory that another thread
/// frees still counts as growth. So growth alone closes no connection: the ``BufferGuard`` must find a shortage too.
package final class HeapMeter: GrowthMeter {
    /// The addresses of two counters: the bytes that a thread has ever allocated, and those that it has ever freed.
    package typealias Counters = (allocated: UnsafePointer<UInt64>, freed: UnsafePointer<UInt64>)

    /// In a critical shortage, the loop gets one *allowance* of this many bytes in each `allowanceInterval`. That is
    /// slow enough for the ``MemoryGuard`` to keep up.
    private static let allowanceBytes = BufferGuard.measuringInterval
    private static let allowanceInterval: Duration = .milliseconds(250)

    private let counters: Counters?
    private let canSpare: (Int) -> Bool
    private let timeIfCritical: () -> MonotonicTime?
    private var nextAllowance = MonotonicTime.zero
    // Swift's exclusivity checks are off, because every read from a socket uses these properties. Accesses never
    // overlap.
    /// The total growth of all steps that have ended, in bytes.
    @exclusivity(unchecked) private var countedBytes = 0
    /// The lowest known ``balance`` since ``isMeasurementDue()`` last returned true.
    @exclusivity(unchecked) private var lowestBalance = 0
    /// The lowest known ``balance`` since the current allowance began.
    @exclusivity(unchecked) private var allowanceStart = 0

    /// - Parameters:
    ///   - counters: if nil, the meter never sees any growth.
    ///   - canSpare: returns whether a connection may keep the bytes that one step took. Small steps do not call it.
    ///   - timeIfCritical: returns the current time if the node is critically short of memory; nil otherwise. Called
    ///     only when an allowance is used up.
    package init(
        counters: Counters?, canSpare: @escaping (Int) -> Bool, timeIfCritical: @escaping () -> MonotonicTime? = { nil }
    ) {
        self.counters = counters
        self.canSpare = canSpare
        self.timeIfCritical = timeIfCritical
        lowestBalance = balance
        allowanceStart = lowestBalance
    }

    /// Allocated minus freed bytes. Only the difference between two values has a meaning.
    private var balance: Int {
        guard let counters else { return 0 }
        return Int(truncatingIfNeeded: counters.allocated.pointee &- counters.freed.pointee)
    }

    /// Returns true each time the heap has grown by ``BufferGuard/measuringInterval``, inside or outside of steps.
    package func isMeasurementDue() -> Bool {
        let current = balance
        let growth = current &- lowestBalance
        let isDue = growth >= BufferGuard.measuringInterval
        if isDue || growth < 0 { lowestBalance = current }
        return isDue
    }

    package func allowsGrowth() -> Bool {
        let current = balance
        let growth = current &- allowanceStart
        if growth < 0 { allowanceStart = current }
        return growth < Self.allowanceBytes || renewAllowance()
    }

    @inline(never)
    private func renewAllowance() -> Bool {
        if let now = timeIfCritical() {
            guard now >= nextAllowance else { return false }
            nextAllowance = now + Self.allowanceInterval
        }
        allowanceStart = balance
        return true
    }

    package func beginStep() -> Int { balance &- countedBytes }

    /// The bytes that the loop has kept since ``beginStep()`` returned `mark`, except in steps that have ended.
    func growth(since mark: Int) -> Int { balance &- countedBytes &- mark }

    package func endStep(_ mark: Int) -> Bool {
        let growth = balance &- countedBytes &- mark
        countedBytes &+= growth
        return growth < EvictionOrder.largeBytes || canSpare(growth)
    }

    package func endSharedStep(_ mark: Int) { countedBytes = balance &- mark }
}
