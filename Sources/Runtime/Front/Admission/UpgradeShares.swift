import Model

/// Divides the node's rate of WebSocket upgrades, so that a few addresses cannot lock the others out.
///
/// An address is *busy* once it has used 1% of the rate in the current second. Beyond that, all busy addresses
/// together get at most three quarters of the rate and of the burst.
package struct UpgradeShares: Sendable {
    private var nodeLimiter: UpgradeRateLimiter
    private var busyLimiter: UpgradeRateLimiter
    private let busyThreshold: Int
    /// The accepted upgrades of each address in the current second. The rate limit bounds the number of entries.
    private var counts: [NetworkAddress: Int] = [:]
    private var secondEnd: MonotonicTime

    package init(burst: Int, perSecond: Int, at now: MonotonicTime) {
        nodeLimiter = UpgradeRateLimiter(burst: burst, perSecond: perSecond, at: now)
        busyLimiter = UpgradeRateLimiter(burst: burst - burst / 4, perSecond: perSecond - perSecond / 4, at: now)
        busyThreshold = max(1, perSecond / 100)
        secondEnd = now
    }

    /// Returns nil if the upgrade is allowed, otherwise the delay after which the client may retry.
    ///
    /// - Parameter address: nil if the client's address is unknown or exempt. Only the node's limit applies then.
    package mutating func admit(
        from address: NetworkAddress?, at now: MonotonicTime, random: inout some RandomNumberGenerator
    ) -> Duration? {
        if now >= secondEnd {
            counts = [:]
            secondEnd = now + .seconds(1)
        }
        guard let address else { return nodeLimiter.admit(at: now, random: &random) }
        let count: Int = counts[address] ?? 0
        if count >= busyThreshold, let delay = busyLimiter.admit(at: now, random: &random) { return delay }
        if let delay = nodeLimiter.admit(at: now, random: &random) { return delay }
        counts[address] = count + 1
        return nil
    }
}
