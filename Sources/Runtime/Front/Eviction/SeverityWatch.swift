import Model

/// Derives the severity of a shortage from the node's memory use.
///
/// A rise can suspend users on all nodes, so a burst of connections must not cause one: the node can close those by
/// itself. But a client could hide other growth behind such bursts. So memory that stays in use counts in any case.
package struct SeverityWatch {
    /// After this time above a mark, it no longer matters what uses the memory.
    private static let graceTime: Duration = .seconds(3)
    /// How long a severity lasts after the last measurement that confirmed it.
    private static let recoveryTime: Duration = .seconds(5)

    private let bytesPerPercent: Int
    /// The memory that the node could not free at the previous measurement, in bytes.
    private var previousLasting = 0
    /// Since when the memory use has been above the mark of each severity.
    private var aboveSince: [ShortageSeverity: MonotonicTime] = [:]
    /// When each severity ends, unless it is confirmed again.
    private var expiries: [ShortageSeverity: MonotonicTime] = [:]

    /// - Parameter limit: the memory limit of the process in bytes.
    package init(limit: Int) { bytesPerPercent = max(limit / 100, 1) }

    /// The highest severity that has not ended yet.
    package var severity: ShortageSeverity { expiries.keys.max() ?? .low }

    /// Adds a measurement.
    ///
    /// - Parameters:
    ///   - used: the node's memory use in bytes.
    ///   - closable: how much of it the node may be able to free by closing connections.
    package mutating func record(used: Int, closable: Int, at now: MonotonicTime) {
        // In a single measurement, the memory of connections that have just closed can look like stored data.
        let lasting = min(used - closable, exchange(&previousLasting, with: used - closable))
        for severity in ShortageSeverity.allCases where severity > .low {
            let since: MonotonicTime? = exceeds(used, severity) ? aboveSince[severity] ?? now : nil
            aboveSince[severity] = since
            if exceeds(lasting, severity) || now - (since ?? now) >= Self.graceTime {
                expiries[severity] = now + Self.recoveryTime
            }
        }
        expiries = expiries.filter { $0.value > now }
    }

    private func exceeds(_ bytes: Int, _ severity: ShortageSeverity) -> Bool {
        bytes / bytesPerPercent >= severity.percentage
    }
}
