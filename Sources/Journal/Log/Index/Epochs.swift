import Model

/// Tracks the epochs of each node. An epoch lasts from one start of the node until the node stops.
///
/// The log eventually *forgets* an old epoch, which means that it removes the epoch from its indexes. This happens only
/// after all messages of that epoch have been dropped.
package struct Epochs: Sendable {
    /// The newest known epoch of each node.
    private var newest: [NodeID: Epoch] = [:]
    /// The time of each origin's newest record, without the latest update, which is in `current`. ``lastTimes``
    /// combines the two.
    private var storedTimes: [Origin: HybridTime] = [:]
    /// The writer (origin) of the last observed record, and the time of that writer's newest record. Consecutive
    /// records usually have the same writer, so this cache avoids most lookups in `storedTimes`.
    private var current: (origin: Origin, time: HybridTime)?
    /// For each node, the newest epoch that has been removed from the log's indexes.
    package private(set) var forgotten: [NodeID: Epoch]

    package init(forgotten: [NodeID: Epoch] = [:]) {
        self.forgotten = forgotten
    }

    /// For each node process (origin), the time of the newest record that it wrote.
    package var lastTimes: [Origin: HybridTime] {
        var times = storedTimes
        if let current { times[current.origin] = current.time }
        return times
    }

    /// Notes that `origin` wrote a record at `time`, and updates the newest known epoch of that node. Call it for every
    /// record.
    package mutating func observe(_ origin: Origin, at time: HybridTime) {
        if let current {
            guard current.origin != origin else { return self.current = (origin, max(current.time, time)) }
            storedTimes[current.origin] = current.time
        }
        current = (origin, max(storedTimes[origin] ?? time, time))
        if newest[origin.node].map({ $0 < origin.epoch }) ?? true { newest[origin.node] = origin.epoch }
    }

    /// Returns the ended epochs whose last record is older than `oldest`, in no particular order. An epoch counts as
    /// ended once the same node has started a newer one.
    package func ended(before oldest: WallTime) -> [Origin] {
        lastTimes.filter { origin, time in
            time.wall.milliseconds < oldest.milliseconds && newest[origin.node].map { origin.epoch < $0 } ?? false
        }
        .map(\.key)
    }

    package mutating func forget(_ origin: Origin) {
        storedTimes[origin] = nil
        if current?.origin == origin { current = nil }
        forgotten[origin.node] = max(forgotten[origin.node] ?? origin.epoch, origin.epoch)
    }
}
