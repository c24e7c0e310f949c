import Model

/// Tracks the epochs of each node. An epoch lasts from a node's start until that process exits. Some time after an
/// epoch has ended and its messages are gone, the log removes the epoch from its indexes. The epoch is then called
/// *forgotten*.
package struct Epochs: Sendable {
    /// The newest known epoch of each node.
    private var newest: [NodeID: Epoch] = [:]
    /// The time of the newest record of each origin.
    package private(set) var lastTimes: [Origin: HybridTime] = [:]
    /// For each node, the newest epoch that has been removed from the log's indexes.
    package private(set) var forgotten: [NodeID: Epoch]

    package init(forgotten: [NodeID: Epoch] = [:]) {
        self.forgotten = forgotten
    }

    /// Updates the time of the origin's last record, and the newest epoch of the origin's node. Call it for every
    /// record.
    package mutating func observe(_ origin: Origin, at time: HybridTime) {
        if let index = lastTimes.index(forKey: origin) {
            if lastTimes.values[index] < time { lastTimes.values[index] = time }
            return
        }
        lastTimes[origin] = time
        if newest[origin.node].map({ $0 < origin.epoch }) ?? true { newest[origin.node] = origin.epoch }
    }

    /// Returns the epochs that have ended and have no record at or after `oldest`, in no particular order. An epoch has
    /// ended if its node has restarted and so begun a newer epoch.
    package func ended(before oldest: WallTime) -> [Origin] {
        lastTimes.filter { origin, time in
            time.wall.milliseconds < oldest.milliseconds && newest[origin.node].map { origin.epoch < $0 } ?? false
        }
        .map(\.key)
    }

    package mutating func forget(_ origin: Origin) {
        lastTimes[origin] = nil
        forgotten[origin.node] = max(forgotten[origin.node] ?? origin.epoch, origin.epoch)
    }
}
