/// How far a write raises the revision of a row, or of a topic's settings.
///
/// The highest revision wins a conflict. A write that removes users or groups from a row's readers must win against
/// concurrent writes that still list them. So the removal raises the revision by a large step, while an ordinary write
/// adds only 1. Putting this priority in the revision, instead of in a new field, lets nodes of every release choose
/// the same winner.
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
        // A removal by the owner jumps to the next multiple of `ownerStep`. A removal by another user adds `userStep`,
        // but only until the revision is halfway to that multiple. After that, it adds 1. So other users would need
        // about 500 billion more writes to overtake the owner.
        case .removalByUser: return known + (sinceOwner < Self.ownerStep / 2 ? Self.userStep : 1)
        case .removalByOwner: return known - sinceOwner + Self.ownerStep
        }
    }
}
