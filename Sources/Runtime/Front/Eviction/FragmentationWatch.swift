import Model

/// Decides when the node defragments its heap. Redis calls this *active defragmentation*.
///
/// The allocator cannot free a page while one block in it is in use. If a client alternates messages with
/// subscriptions and then disconnects, each stored message keeps many times its size in use.
package struct FragmentationWatch {
    /// The shortest time between two measurements, which are slow.
    private static let interval: Duration = .seconds(2)
    /// How long `baseline` is valid. It can be too high, if new fragmentation has replaced the old one unnoticed.
    private static let baselineLifetime: Duration = .seconds(60)

    private let limit: Int
    /// The least unused memory since the last defragmentation. Another one would not free it.
    private var baseline = 0
    private var baselineExpiry = MonotonicTime.zero
    private var nextCheck = MonotonicTime.zero

    /// - Parameter limit: the memory limit of the process in bytes.
    package init(limit: Int) { self.limit = limit }

    /// Returns whether to start a defragmentation now.
    ///
    /// - Parameter unusedBytes: measures the free space in the pages that are in use.
    package mutating func isDue(resident: Int, at now: MonotonicTime, unusedBytes: () -> Int) -> Bool {
        guard resident > limit / 2 else {
            baseline = 0
            return false
        }
        guard now >= nextCheck else { return false }
        nextCheck = now + Self.interval
        if now >= baselineExpiry { baseline = 0 }
        let unused = unusedBytes()
        let hasGrown = unused > max(limit / 8, baseline + limit / 32)
        if hasGrown || unused < baseline { baseline = unused }
        if hasGrown { baselineExpiry = now + Self.baselineLifetime }
        return hasGrown
    }
}
