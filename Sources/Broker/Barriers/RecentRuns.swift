import Model

/// The runs of the peers whose records a ``Barrier`` waits for. A run that has ended still counts for a while, because
/// the other nodes may be passing on its last records.
package struct RecentRuns {
    /// How long a run counts after its end: 10 minutes.
    package static let memory = Duration.seconds(600)
    /// The maximum number of ended runs: 64. The oldest is dropped first.
    package static let endedLimit = 64

    private var live: Set<Origin> = []
    /// Oldest first.
    private var ended: [(run: Origin, end: MonotonicTime)] = []

    package init() {}

    /// Replaces the live runs. Returns whether any of them is new.
    @discardableResult package mutating func update(live runs: Set<Origin>, at now: MonotonicTime) -> Bool {
        ended.removeAll { runs.contains($0.run) }
        ended += live.subtracting(runs).sorted().map { ($0, now) }
        ended = ended.suffix(Self.endedLimit)
        return !runs.isSubset(of: exchange(&live, with: runs))
    }

    /// The live runs, followed by those that have ended recently.
    package func all(at now: MonotonicTime) -> [Origin] {
        live.sorted() + ended.filter { now - $0.end <= Self.memory }.map(\.run)
    }
}
