/// The readers of a row's private versions that were replaced by somebody who may not have been one of these readers.
///
/// This happens when a concurrent write wins, or when the row is deleted and created again. The readers may still
/// believe that the row is theirs. So their writes must not silently inherit the new version's readers.
package struct DisplacedReaders: Sendable {
    /// Nil means everybody. It replaces a list that is too long to keep.
    private var readers: RowReaders? = RowReaders(users: [], groups: [])
    /// Whether a replacement had a reader that the replaced version did not have.
    private var isExposed = false
    /// The users who have chosen the row's readers since then. See ``RowHead/writerHash``.
    private var confirmed: [UInt32] = []

    /// The maximum length of `confirmed`. At the limit, the oldest user is dropped, and must send readers again.
    private static let confirmedLimit = 16

    package init() {}

    /// How much this value counts toward the row limit.
    package func weight(key: String) -> Int { RowSize.weight(key: key, readers: readers, former: .everybody) }

    /// Adds the readers of `loser`, which `winner` has replaced. Without `hasRoom`, adds everybody instead.
    package mutating func add(_ loser: RowHead, replacedBy winner: RowHead, hasRoom: Bool) {
        guard let lost = loser.readers else { return }
        if hasRoom, let all = readers?.union(lost), all.isWithinLimits { readers = all } else { readers = nil }
        guard !lost.covers(winner.readers) else { return }
        isExposed = true
        // A user who creates a deleted row again knows its readers.
        confirmed = loser.isDeleted ? [winner.writerHash] : []
    }

    /// Notes that a user has chosen the row's readers.
    package mutating func confirm(by writerHash: UInt32) {
        guard !confirmed.contains(writerHash) else { return }
        if confirmed.count == Self.confirmedLimit { confirmed.removeFirst() }
        confirmed.append(writerHash)
    }

    /// Whether `writer` could read a replaced version. Nil is an admin.
    package func include(_ writer: Principal?) -> Bool {
        guard let writer, let readers else { return true }
        return readers.include(writer)
    }

    /// Whether the row may have readers that this user does not expect.
    package func needConfirmation(by writerHash: UInt32) -> Bool { isExposed && !confirmed.contains(writerHash) }
}

extension RowHead {
    /// Returns the ``writerHash`` of a user, which is never 0. Each process has a secret seed, so a client cannot
    /// choose a name that collides.
    package static func writerHash(of user: String) -> UInt32 {
        var hasher = Hasher()
        hasher.combine(name: user)
        return UInt32(truncatingIfNeeded: hasher.finalize()) | 1
    }

    /// Whether this version, which outranks `loser`, may have taken a private row away from its readers.
    ///
    /// A version does not name the version that it was based on, and a client can reach any revision. So this method
    /// looks for evidence that the writer was allowed to change `loser`. In doubt, it returns true.
    ///
    /// - Parameters:
    ///   - message: the message that wrote this version; nil if it arrived before `loser`.
    ///   - wasDisplaced: whether this has happened to the row before. If so, `loser` may be an intruder's version too.
    package func displaces(_ loser: RowHead, message: Message?, wasDisplaced: Bool) -> Bool {
        // Revision 0 marks the stored copy of a retry.
        guard let lost = loser.readers, loser.rank.revision > 0 else { return false }
        let hasSameWriter = writerHash == loser.writerHash
        let isScheduled = writerHash == RowHead.writerHash(of: Schedule.publisher)
        if readers == lost, isDeleted || ((hasSameWriter || isScheduled) && !loser.isDeleted) { return false }
        if loser.isDeleted { return true }
        // An earlier write cannot be based on `loser`, even if the same user made both. Within one millisecond, the
        // timestamps of two nodes do not say which write was earlier.
        let (own, other) = (rank.stamp, loser.rank.stamp)
        if own.origin != other.origin, own.time.wall <= other.time.wall, !lost.covers(readers) { return true }
        if let message, message.event != RowEvent.update.rawValue { return true }
        // A scheduled write does not say whose schedule it was, so its publisher proves nothing.
        if !isScheduled, hasSameWriter, !wasDisplaced, rank.revision > loser.rank.revision { return false }
        if mayHaveInheritedReaders(beyond: lost) { return true }
        if !isScheduled, let message, lost.contains(user: message.publisher) { return false }
        // Whoever updates a row is an admin or one of the update's former readers.
        guard case .some(let earlier) = former else { return true }
        // Without its message, this version may be a creation or the owner's deletion. Neither needs a reader.
        guard let message else { return !lost.covers(earlier) || readers != lost }
        if isScheduled { return !lost.covers(earlier) }
        return earlier.contains(user: message.publisher) || earlier.subtracting(lost).hasGroups
    }

    /// Whether this version has a reader who is not in `known`, and who could also read an earlier version.
    ///
    /// This version's writer may not have chosen that reader. An intruder may have done so, in a version that this node
    /// has skipped. So it does not help that the writer can be trusted.
    private func mayHaveInheritedReaders(beyond known: RowReaders) -> Bool {
        guard case .some(let earlier) = former else { return former == .everybody && !known.covers(readers) }
        guard let added = readers?.subtracting(known) else { return false }
        return added.subtracting(earlier) != added
    }
}
