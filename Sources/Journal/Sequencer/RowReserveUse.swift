import Model

/// Counts the rows that each publisher has added since the limit on rows was reached (``SequencerSettings/rows``).
///
/// The counts start at 0 after a restart, because the index on disk does not say who published a row.
struct RowReserveUse: Sendable {
    private let limit: Int
    private var counts: [String: Int] = [:]
    /// The rows that publishers have added beyond their shares of the reserve. This happens when they write through
    /// several nodes at once, because each node accepts a full limit before it hears from the others. These rows must
    /// not use up the reserve of other users.
    private var overdrawn = 0

    init(limit: Int) { self.limit = limit }

    /// Whether a publisher may add `growth` rows.
    ///
    /// - Parameter excess: how far above the limit the total would then be.
    func allows(_ growth: Int, by publisher: String, excess: Int) -> Bool {
        let available = reserve(beyond: limit, forUserWith: counts[publisher, default: 0] + min(growth, excess) - 1)
        return available > 0 && excess - overdrawn <= available
    }

    mutating func add(_ growth: Int, by publisher: String) {
        let before = counts[publisher, default: 0]
        let after = max(0, before + growth)
        counts[publisher] = after > 0 ? after : nil
        // See `reserve(beyond:forUserWith:)`.
        let share = limit / 20
        overdrawn += max(0, after - share) - max(0, before - share)
    }

    mutating func removeAll() {
        counts.removeAll()
        overdrawn = 0
    }
}
