import Model

/// Tracks the epochs of each node. An epoch is the lifetime of one process of the node. Some time after an epoch has
/// ended and its messages are gone, the log *forgets* it: it removes the epoch from its indexes.
package struct Epochs: Sendable {
    /// The newest known epoch of each node.
    private var newest: [NodeID: Epoch] = [:]
    /// The time of the newest record of each origin.
    package private(set) var lastTimes: [Origin: HybridTime] = [:]
    /// For each node, the newest epoch (process of the node) that the log has removed from its indexes.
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

    /// The ended epochs (past processes of nodes) whose last record is older than `oldest`, in no particular order. An
    /// epoch has ended if its node has started a newer epoch.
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
