/// How far a write raises the revision of a row.
///
/// The highest revision wins a conflict. So a write that removes readers skips many revisions, and concurrent writes
/// that still have the old readers cannot catch up. The priority is part of the revision, and not a field of its own,
/// so that nodes of every release choose the same winner.
package enum RevisionStep: Sendable {
    /// A write that removes no readers.
    case write
    /// A user other than the table's owner or an admin removes readers.
    case removalByUser
    /// The table's owner or an admin removes readers.
    case removalByOwner

    private static let userStep: UInt64 = 1_000_000
    private static let ownerStep: UInt64 = 1_000_000_000_000
    /// From this revision on, every step is 1. Records with a revision of 2^62 or more cannot be decoded.
    private static let limit: UInt64 = 4_000_000_000_000_000_000

    /// The revision that follows `known`.
    package func revision(after known: UInt64) -> UInt64 {
        guard known < Self.limit else { return known + 1 }
        let sinceOwner = known % Self.ownerStep
        switch self {
        case .write: return known + 1
        // Users can skip only half of the way to the owner's next revision. To overtake the owner, they would need
        // 500 billion more writes.
        case .removalByUser: return known + (sinceOwner < Self.ownerStep / 2 ? Self.userStep : 1)
        case .removalByOwner: return known - sinceOwner + Self.ownerStep
        }
    }
}
