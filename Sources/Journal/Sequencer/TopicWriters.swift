import Model

/// The other origins whose topic changes this node holds: peers, and ended runs of any node.
///
/// Unlike the sequencer's vector, it has only positions that the log has too, so a peer can always catch up with them.
package struct TopicWriters: Sendable {
    private var latest: [Origin: (position: UInt64, time: HybridTime)] = [:]

    /// The most origins in ``positions(since:)``, so that they fit into a peer message. The oldest are left out.
    private static let limit = 1_024

    /// Notes that this node holds an origin's registry records up to `position`, and that none is newer than `time`.
    mutating func advance(_ origin: Origin, to position: UInt64, at time: HybridTime) {
        if position > 0 { latest[origin] = (position, time) }
    }

    /// For each origin that may have changed a topic since `oldest`, a registry position that covers its changes.
    package func positions(since oldest: WallTime) -> [Origin: UInt64] {
        var recent: [(stamp: Stamp, position: UInt64)] = []
        for (origin, last) in latest where last.time.wall >= oldest {
            recent.append((Stamp(time: last.time, origin: origin), last.position))
        }
        recent.sort { $0.stamp < $1.stamp }
        return Dictionary(uniqueKeysWithValues: recent.suffix(Self.limit).map { ($0.stamp.origin, $0.position) })
    }
}
