/// Collects the memory estimates of all event loops, and chooses the connections to close. A round begins when the
/// ``MemoryGuard`` finds the node above its limit. It is complete when every loop has answered.
///
/// A blocked loop can keep a round open for seconds. The connections that caused the shortage may be on that loop, so
/// it would be unfair to close the largest connections of the other loops. But those connections must not fill the
/// memory in the meantime. So an incomplete round judges connections only by their growth during the round.
struct EvictionRound {
    /// A candidate and the index of its event loop.
    typealias Entry = (loop: Int, candidate: EvictionCandidate)

    private let limit: Int
    private let usedAtStart: Int
    private let isEmergency: Bool
    /// The first and the latest answer of each loop; nil until the loop has answered.
    private var answers: [(first: [EvictionCandidate], latest: [EvictionCandidate])?]
    /// The loops that answered the latest request. Older answers may list connections that were already chosen.
    private var responsiveLoops: Set<Int> = []

    /// - Parameters:
    ///   - used: the node's memory use in bytes.
    ///   - isEmergency: see ``MemoryEmergency``.
    init(loopCount: Int, limit: Int, used: Int, isEmergency: Bool) {
        self.limit = limit
        self.isEmergency = isEmergency
        usedAtStart = used
        answers = Array(repeating: nil, count: loopCount)
    }

    /// Whether every loop has answered.
    var isComplete: Bool { answers.allSatisfy { $0 != nil } }

    /// The loops that have not answered yet.
    var missingLoops: [Int] { answers.indices.filter { answers[$0] == nil } }

    /// How many bytes memory use may grow before an incomplete round closes connections.
    private var allowance: Int { limit / 8 }

    /// Whether the node has grown by more than the allowance during the round.
    func hasGrown(to used: Int) -> Bool { used - usedAtStart > allowance }

    /// Adds new answers, by the index of their loop.
    mutating func add(_ estimates: [Int: [EvictionCandidate]]) {
        responsiveLoops = Set(estimates.keys)
        for (loop, candidates) in estimates { answers[loop] = (answers[loop]?.first ?? candidates, candidates) }
    }

    /// Returns the connections to close, in order.
    ///
    /// - Parameter used: the node's current memory use in bytes.
    func choose(used: Int) -> [Entry] {
        let entries: [Entry] = answers.indices.flatMap { loop in (answers[loop]?.latest ?? []).map { (loop, $0) } }
        guard isComplete else {
            return chooseByGrowth(among: entries.filter { responsiveLoops.contains($0.loop) }, used: used)
        }
        // Some answers may date from the start of the round. So leave any growth since then to the next round.
        let chosen = EvictionOrder.choose(
            among: entries.map(\.candidate.memory), used: min(used, usedAtStart), limit: limit,
            isEmergency: isEmergency && used > MemoryEmergency(limit: limit).threshold)
        return chosen.map { entries[$0] }
    }

    /// Chooses nothing until both the node and the connections in `entries` have grown by an eighth of the limit.
    private func chooseByGrowth(among entries: [Entry], used: Int) -> [Entry] {
        guard hasGrown(to: used) else { return [] }
        let excess = used - usedAtStart - allowance
        var firstBytes: [ObjectIdentifier: Int] = [:]
        for candidate in answers.flatMap({ $0?.first ?? [] }) { firstBytes[candidate.id] = candidate.memory.bytes }
        let growth = entries.map { $0.candidate.memory.growth(since: firstBytes[$0.candidate.id] ?? 0) }
        return EvictionOrder.choose(among: growth, freeing: excess, reserve: allowance).map { entries[$0] }
    }
}
