import Model

/// Stops the users who make the most changes, if a node rises far above its memory limit despite the allowances.
///
/// An allowance limits what a user adds, by an estimate. But a change can take far more memory than its estimate,
/// because one small block can keep a whole page in use. So this type estimates nothing. It counts each user's changes,
/// and suspends more of the busiest users the further the node's measured memory rises.
///
/// A *change* is a write that makes other nodes allocate long-lived memory. See "Suspended users" in MemoryLimits.md.
package struct Suspensions: Sendable {
    /// The most users whose changes are counted.
    package static let userLimit = 4_096
    /// At the highest severity, all users together get this many times the free changes of one user.
    private static let shareCount = 2

    /// How many changes a user may make in the whole cluster without being suspended.
    private let freeChanges: Int
    private var severity = ShortageSeverity.low
    /// The changes of each user who is not suspended, since the shortage began or its severity last changed.
    private var counts: [String: Int] = [:]
    /// The changes of all users in the same period.
    private var total = 0
    /// The suspended users, each with the severity at which the suspension began.
    private var suspended: [String: ShortageSeverity] = [:]
    private var unreported: [String] = []

    /// - Parameter freeChanges: how many changes a user may make in the whole cluster without being suspended.
    package init(freeChanges: Int) { self.freeChanges = freeChanges }

    /// Whether a user's changes must be refused.
    ///
    /// - Parameter nodes: the size of the cluster. Each node counts only its own clients, so they divide the free
    ///   changes.
    package func contains(_ user: String, nodes: Int) -> Bool {
        suspended[user] != nil || (severity == .extreme && isBusy(total / Self.shareCount, nodes: nodes))
    }

    /// Counts a user's changes. Returns false if they must be refused.
    package mutating func admit(_ count: Int, by user: String, nodes: Int) -> Bool {
        guard !contains(user, nodes: nodes) else { return false }
        if counts[user] == nil { makeRoom() }
        let own = (counts[user] ?? 0) + count
        guard !isBusy(own, nodes: nodes) || vacancies == 0 else {
            suspend(user)
            return false
        }
        counts[user] = own
        total += count
        return true
    }

    /// Suspends the busiest users if the severity has risen. If it has fallen, ends the suspensions that began at a
    /// higher severity.
    package mutating func setSeverity(_ new: ShortageSeverity, nodes: Int) {
        guard new != severity else { return }
        let hasRisen = new > severity
        severity = new
        if hasRisen {
            let busy = counts.filter { isBusy($0.value, nodes: nodes) }.sorted { ($0.1, $0.0) > ($1.1, $1.0) }
            for (user, _) in busy.prefix(vacancies) { suspend(user) }
        } else {
            suspended = suspended.filter { $0.value <= new }
        }
        // Otherwise, users who were busy long ago would be blamed for the next rise.
        (counts, total) = ([:], 0)
    }

    /// Returns the users who have been suspended since the last call.
    package mutating func drainNewUsers() -> [String] { exchange(&unreported, with: []) }

    /// Ends all suspensions, and forgets all changes.
    package mutating func reset() { self = Suspensions(freeChanges: freeChanges) }

    private func isBusy(_ count: Int, nodes: Int) -> Bool { count > freeChanges / max(nodes, 1) }

    /// How many more users may be suspended at the current severity.
    private var vacancies: Int {
        let limit =
            switch severity {
            case .low: 0
            case .medium: 1
            case .high: 8
            case .extreme: Self.userLimit
            }
        return max(0, limit - suspended.count)
    }

    private mutating func suspend(_ user: String) {
        suspended[user] = severity
        counts[user] = nil
        if unreported.count < Self.userLimit { unreported.append(user) }
    }

    /// If the table of counts is full, forgets the quieter half of the users.
    private mutating func makeRoom() {
        guard counts.count >= Self.userLimit else { return }
        let busiest = counts.sorted { ($0.1, $0.0) > ($1.1, $1.0) }.prefix(Self.userLimit / 2)
        counts = Dictionary(uniqueKeysWithValues: busiest.map { ($0.key, $0.value) })
    }
}
