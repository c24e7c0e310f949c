/// How much a write increases the revision number of a row or of a topic's settings.
///
/// When two writes conflict, the higher revision wins. A write that revokes access must win against an ordinary write.
/// So revoking access increases the revision by a large step, while an ordinary write adds 1. This also works on nodes
/// that run an older release of Roost, because they too let the higher revision win.
package enum RevisionStep: Sendable {
    /// An ordinary write, which does not revoke anyone's access.
    case write
    /// A write that removes readers or rights, made by a user who is neither the topic's owner nor an admin.
    case removalByUser
    /// A write in which the topic's owner or an admin removes readers or rights.
    case removalByOwner

    private static let userStep: UInt64 = 1_000_000
    private static let ownerStep: UInt64 = 1_000_000_000_000
    /// Once a revision reaches this limit, every write increases it by only 1. This keeps revisions below 2^62. A
    /// record with a revision of 2^62 or more cannot be decoded.
    private static let limit: UInt64 = 4_000_000_000_000_000_000

    /// Whether a revision includes a ``removalByUser`` since the last ``removalByOwner``. A million ordinary writes
    /// count as one too.
    package static func includesRemovalByUser(_ revision: UInt64) -> Bool { revision % ownerStep >= userStep }

    /// Whether a revision includes any removal. Half a million ordinary writes count as one too.
    ///
    /// The threshold is below the smallest step, because each copy of a topic's settings has a slightly lower revision.
    package static func includesRemoval(_ revision: UInt64) -> Bool { revision >= userStep / 2 }

    /// The revision that follows `known`.
    package func revision(after known: UInt64) -> UInt64 {
        guard known < Self.limit else { return known + 1 }
        let sinceOwner = known % Self.ownerStep
        switch self {
        case .write: return known + 1
        // The owner's revocation must win, so it jumps to the next multiple of `ownerStep`. Other users must not reach
        // that multiple by revoking many times. So their revocations add `userStep` only until the revision is halfway
        // there, and 1 after that. The second half would take about 500 billion writes.
        case .removalByUser: return known + (sinceOwner < Self.ownerStep / 2 ? Self.userStep : 1)
        case .removalByOwner: return known - sinceOwner + Self.ownerStep
        }
    }
}
