/// Counts how many subscriptions were updated because topics changed. The shard postpones requests when a count is too
/// high.
package struct SubscriptionUpdates {
    /// The updates during the current batch of requests.
    package private(set) var inBatch = 0
    /// The updates since the loop last served its sockets, not counting the current batch.
    package private(set) var sincePause = 0

    package init() {}

    package mutating func batchStarted() { inBatch = 0 }

    package mutating func add(_ count: Int) { inBatch += count }

    package mutating func batchEnded() { sincePause += inBatch }

    package mutating func loopPaused() { sincePause = 0 }
}
