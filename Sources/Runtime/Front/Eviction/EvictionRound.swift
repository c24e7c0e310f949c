/// Collects the memory estimates of all event loops, and chooses the connections to close. A round begins when the
/// ``MemoryGuard`` finds the node above its limit. It is complete when every loop has answered.
///
/// A blocked loop can take seconds to answer. The connections that caused the shortage may be on that loop, so it would
/// be unfair to close the largest connections of the other loops. But the other loops must not fill the memory in the
/// meantime. So until all loops have answered, connections are chosen only by how much they grew during the round.
struct EvictionRound {
    /// A candidate and the index of its event loop.
    typealias Entry = (loop: Int, candidate: EvictionCandidate)

    private let limit: Int
    private let usedAtStart: Int
    private let isEmergency: Bool
    /// The first and the latest answer of each loop; nil until the loop has answered.
    private var answers: [(first: [EvictionCandidate], latest: [EvictionCandidate])?]
    /// The loops that answered the latest request for estimates. The other loops' answers are outdated: they may list
    /// connections that were already chosen for closing.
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

    /// If memory use grows by more than this many bytes, the round closes connections even though some loops have not
    /// answered yet.
    private var allowance: Int { limit / 8 }

    /// Whether the node's memory use has grown by more than `allowance` since the round began.
    func hasGrown(to used: Int) -> Bool { used - usedAtStart > allowance }

    /// Adds new answers, by the index of their loop.
    mutating func add(_ estimates: [Int: [EvictionCandidate]]) {
        responsiveLoops = Set(estimates.keys)
        for (loop, candidates) in estimates { answers[loop] = (answers[loop]?.first ?? candidates, candidates) }
    }

    /// The latest estimate of every connection.
    var allEntries: [Entry] {
        answers.indices.flatMap { loop in (answers[loop]?.latest ?? []).map { (loop, $0) } }
    }

    /// The sum of the latest estimates, in bytes.
    var connectionBytes: Int { allEntries.reduce(0) { $0 + $1.candidate.memory.bytes } }

    /// See ``EvictionOrder/chooseByCount(among:)``.
    func chooseByCount() -> [Entry] {
        // In a fixed order, a client could shield its costly connections with empty ones.
        let entries = allEntries.shuffled()
        return EvictionOrder.chooseByCount(among: entries.map(\.candidate.memory)).map { entries[$0] }
    }

    /// Returns the connections to close, in order.
    ///
    /// - Parameters:
    ///   - used: the node's current memory use in bytes.
    ///   - overestimate: by what factor the estimates seem to exceed the memory that closing really frees.
    func choose(used: Int, overestimate: Int) -> [Entry] {
        let entries = allEntries
        guard isComplete else {
            return chooseByGrowth(among: entries.filter { responsiveLoops.contains($0.loop) }, used: used)
        }
        // The loops' memory estimates may date from the start of the round, and then do not show who caused any later
        // growth. So cap `used` at its value from the start. The next round handles the growth.
        let chosen = EvictionOrder.choose(
            among: entries.map(\.candidate.memory), used: min(used, usedAtStart), limit: limit,
            isEmergency: isEmergency && used > MemoryEmergency(limit: limit).threshold, overestimate: overestimate)
        return chosen.map { entries[$0] }
    }

    /// Chooses which connections to close, based on how much their memory use has grown during this round. The result
    /// is empty unless the node's memory use has grown by more than an eighth of the limit. The combined memory use of
    /// `entries` must have grown that much too.
    private func chooseByGrowth(among entries: [Entry], used: Int) -> [Entry] {
        guard hasGrown(to: used) else { return [] }
        let excess = used - usedAtStart - allowance
        var firstBytes: [ObjectIdentifier: Int] = [:]
        for candidate in answers.flatMap({ $0?.first ?? [] }) { firstBytes[candidate.id] = candidate.memory.bytes }
        let growth = entries.map { $0.candidate.memory.growth(since: firstBytes[$0.candidate.id] ?? 0) }
        return EvictionOrder.choose(among: growth, freeing: excess, reserve: allowance).map { entries[$0] }
    }
}
