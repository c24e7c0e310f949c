import Model

/// A request to other nodes for a range of records that this node's log has lost. It also tracks their answers.
struct RepairRequest {
    let run: AbsentRange
    /// The request's place in the order of all requests.
    let number: UInt64
    /// The positions that are still missing, in ascending order.
    private(set) var pieces: [Piece]
    /// When the request was added.
    let since: MonotonicTime
    /// Whether the missing records have been reported as temporarily unavailable. That happens when none of the nodes
    /// that may have them can be reached.
    var isUnavailable = false

    /// A range of missing records. `refused` lists the nodes that were asked for these records but do not have them.
    struct Piece: Equatable {
        var range: ClosedRange<UInt64>
        var refused: [NodeID] = []
    }

    init(_ run: AbsentRange, number: UInt64, since: MonotonicTime) {
        self.run = run
        self.number = number
        self.since = since
        pieces = [Piece(range: run.from...run.to)]
    }

    /// Notes that a record has arrived. Returns false if it was not missing.
    mutating func recovered(_ position: UInt64) -> Bool {
        guard let index = pieces.firstIndex(where: { $0.range.contains(position) }) else { return false }
        split(index, without: position...position)
        return true
    }

    /// Notes that a node has sent all the records that it holds in a range.
    mutating func answered(_ run: AbsentRange, by node: NodeID) {
        for index in pieces.indices.reversed() where pieces[index].range.overlaps(run.from...run.to) {
            guard !pieces[index].refused.contains(node) else { continue }
            let piece = pieces[index]
            let common = max(piece.range.lowerBound, run.from)...min(piece.range.upperBound, run.to)
            split(index, without: common)
            let insertionIndex = pieces.firstIndex { $0.range.lowerBound > common.upperBound } ?? pieces.count
            pieces.insert(Piece(range: common, refused: piece.refused + [node]), at: insertionIndex)
        }
    }

    /// Forgets a node's answers, because the node may have different records now.
    mutating func forgetAnswers(of node: NodeID) {
        for index in pieces.indices { pieces[index].refused.removeAll { $0 == node } }
    }

    /// Whether it is still worth asking one of `nodes` for the missing records. False if all these nodes have answered
    /// that they do not have them.
    func isOpen(for nodes: some Sequence<NodeID>) -> Bool {
        pieces.contains { piece in nodes.contains { !piece.refused.contains($0) } }
    }

    /// The next range to request from `node`: the first missing range for which `node` has sent no answer yet.
    func next(for node: NodeID) -> AbsentRange? {
        guard let piece = pieces.first(where: { !$0.refused.contains(node) }) else { return nil }
        return AbsentRange(
            origin: run.origin, slot: run.slot, from: piece.range.lowerBound, to: piece.range.upperBound)
    }

    private mutating func split(_ index: Int, without range: ClosedRange<UInt64>) {
        let piece = pieces.remove(at: index)
        var rest: [Piece] = []
        if piece.range.lowerBound < range.lowerBound {
            rest.append(Piece(range: piece.range.lowerBound...range.lowerBound - 1, refused: piece.refused))
        }
        if piece.range.upperBound > range.upperBound {
            rest.append(Piece(range: range.upperBound + 1...piece.range.upperBound, refused: piece.refused))
        }
        pieces.insert(contentsOf: rest, at: index)
    }
}
