/// How much a write increases the revision number of a row or of a topic's settings.
///
/// When writes conflict, the highest revision wins. A write that revokes access must win against concurrent writes that
/// keep it. Revoking access therefore increases the revision by a large step, while an ordinary write adds 1. Older
/// nodes also compare revisions, so they choose the same winner.
package enum RevisionStep: Sendable {
    /// A write that removes no readers or rights.
    case write
    /// A write that removes readers or rights, by a user who is neither the topic's owner nor an admin.
    case removalByUser
    /// A write that removes readers or rights, by the topic's owner or an admin.
    case removalByOwner

    private static let userStep: UInt64 = 1_000_000
    private static let ownerStep: UInt64 = 1_000_000_000_000
    /// From this revision on, every step is 1. This keeps revisions from growing too large: records with a revision of
    /// 2^62 or more cannot be decoded.
    private static let limit: UInt64 = 4_000_000_000_000_000_000

    /// The revision that follows `known`.
    package func revision(after known: UInt64) -> UInt64 {
        guard known < Self.limit else { return known + 1 }
        let sinceOwner = known % Self.ownerStep
        switch self {
        case .write: return known + 1
        // When the owner revokes access, the revision jumps to the next multiple of `ownerStep`. Other users must not
        // be able to overtake that jump. Their removals add `userStep` in the first half of each interval, and only 1
        // in the second half. Crossing the second half takes about 500 billion writes.
        case .removalByUser: return known + (sinceOwner < Self.ownerStep / 2 ? Self.userStep : 1)
        case .removalByOwner: return known - sinceOwner + Self.ownerStep
        }
    }
}
