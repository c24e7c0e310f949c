import Model

/// The index of a lane (a replication connection) in ``Lanes``. It is valid until a lane is added or removed.
struct LaneIndex: Strideable {
    fileprivate let rawValue: Int

    func advanced(by distance: Int) -> LaneIndex { LaneIndex(rawValue: rawValue + distance) }
    func distance(to other: LaneIndex) -> Int { other.rawValue - rawValue }
}

/// The lanes (replication connections) of a node, one for each peer, sorted by peer.
struct Lanes: RandomAccessCollection {
    typealias Indices = Range<LaneIndex>

    private var lanes: [Lane] = []

    var startIndex: LaneIndex { LaneIndex(rawValue: 0) }
    var endIndex: LaneIndex { LaneIndex(rawValue: lanes.count) }

    subscript(index: LaneIndex) -> Lane {
        _read { yield lanes[index.rawValue] }
        _modify { yield &lanes[index.rawValue] }
    }

    mutating func insert(_ lane: Lane, at index: LaneIndex) { lanes.insert(lane, at: index.rawValue) }

    mutating func remove(_ peers: Set<NodeID>) { lanes.removeAll { peers.contains($0.peer) } }
}
