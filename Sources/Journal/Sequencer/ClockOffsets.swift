import Model

/// How far this node's clock is ahead of the other members' clocks.
///
/// A message's time comes from the clock of the node where it was published. If this node's clock were an hour ahead,
/// all messages from other nodes would seem an hour old. The offsets correct this.
struct ClockOffsets: Sendable {
    private let own: Origin
    /// For each node that has reported its clock: this node's time minus that node's time, in milliseconds.
    private var offsets: [NodeID: Int64] = [:]

    init(own: Origin) {
        self.own = own
    }

    /// Records how far another node's clock differs from ours. `clock` is that node's time, and `wall` is ours.
    mutating func learn(_ clock: WallTime, of node: NodeID, at wall: WallTime) {
        offsets[node] = wall.milliseconds.subtractingWithSaturation(clock.milliseconds)
    }

    /// Converts a timestamp from the clock of the node `origin` to this node's clock.
    ///
    /// If the clock offset of `origin` is not known yet, the method uses the known offset that is closest to zero.
    func localTime(of time: HybridTime, from origin: Origin) -> HybridTime {
        if origin == own { return time }
        let offset = offsets[origin.node] ?? offsets.values.min { $0.magnitude < $1.magnitude } ?? 0
        let local = time.wall.milliseconds.addingWithSaturation(offset)
        return HybridTime(milliseconds: UInt64(clamping: local), counter: UInt16(truncatingIfNeeded: time.rawValue))
    }
}
