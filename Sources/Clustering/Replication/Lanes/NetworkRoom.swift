import Model

/// Tracks how many more bytes of records a slow network can take without delaying the records behind them.
///
/// Records are replicated in order. So on a slow network, heavy publishers must wait before they publish: afterwards,
/// nobody can overtake their records.
package struct NetworkRoom {
    /// How long the room stays limited after the network was saturated. Without such evidence, a small
    /// ``CongestionWindow`` may only mean that this node has had little to send.
    private static let watchTime = Duration.seconds(60)

    /// The room in bytes. It is negative while the network is saturated, and `Int.max` if the network is not the limit.
    package private(set) var bytes = Int.max
    private var watchEnds = MonotonicTime.zero

    package init() {}

    /// Whether an update can change anything although there is no backlog.
    func needsUpdates(at now: MonotonicTime) -> Bool { bytes < .max || now < watchEnds }

    /// Sets ``bytes`` to the room of the fastest lanes that make a majority.
    ///
    /// - Parameters:
    ///   - rooms: the room of each lane that makes progress, in the same form as ``bytes``.
    ///   - peersNeeded: how many peers must have a record before it is `replicated`.
    ///   - hasBacklog: whether publishers wait for any peer (``SendBacklog``).
    package mutating func update(rooms: [Int], peersNeeded: Int, hasBacklog: Bool, at now: MonotonicTime) {
        let wasSaturated: Bool = exchange(&bytes, with: .max) < 0
        guard peersNeeded > 0, let room = rooms.sorted(by: >).dropFirst(peersNeeded - 1).first, room < .max else {
            return
        }
        // The saturation lasts as long as the backlog. Otherwise publishers would get their full shares back whenever
        // one peer has received a large record a little earlier than another.
        if room < 0 || (wasSaturated && hasBacklog) {
            (bytes, watchEnds) = (-1, now + Self.watchTime)
        } else if now < watchEnds {
            bytes = room
        }
    }
}
