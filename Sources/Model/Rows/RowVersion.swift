/// The extra fields of a message that writes a table row. The message's key identifies the row, and the payload is the
/// row's value. The payload `null` deletes the row.
package struct RowVersion: Equatable, Sendable {
    /// The row's revision number, starting at 1. The node that accepts a write takes the row's highest known revision
    /// and adds 1. It adds more if the write revokes access: see ``RevisionStep``.
    ///
    /// When a client retries a write, a node sometimes stores a second copy (see ``Draft/needsOwnRecord``). That copy
    /// gets revision 0, so that it cannot replace the original.
    package let revision: UInt64
    /// Who may read the row; nil for everybody who may read the table.
    package let readers: RowReaders?
    /// The users and groups who could read an earlier version of the row.
    package let former: FormerReaders

    package init(revision: UInt64, readers: RowReaders? = nil, former: FormerReaders = .nobody) {
        self.revision = revision
        self.readers = readers
        self.former = former
    }

    /// Whether this version shows a private row to more readers than `known` does. Reusing the key of a deleted row
    /// counts if either version is private. The lists are then not compared, because an outsider could test a guess.
    package func addsReaders(to known: RowHead) -> Bool {
        if known.isDeleted { return readers != nil || known.readers != nil }
        return known.readers?.covers(readers) == false
    }
}

/// Orders the versions of a row. The version with the highest rank is the current one.
///
/// The higher revision wins. Every write increases the revision, so a new version always beats the version that it was
/// based on, even if the clocks are wrong. If the revisions are equal, the later time wins. If the times are equal too,
/// the ids of the writers break the tie. The order of arrival does not matter, so all nodes agree.
package struct RowRank: Comparable, Sendable {
    package let revision: UInt64
    package let stamp: Stamp

    package init(revision: UInt64, stamp: Stamp) {
        self.revision = revision
        self.stamp = stamp
    }

    package static func < (left: RowRank, right: RowRank) -> Bool {
        (left.revision, left.stamp) < (right.revision, right.stamp)
    }
}

/// The metadata that a node keeps in memory for a row. It does not include the row's value.
package struct RowHead: Equatable, Sendable {
    package let rank: RowRank
    /// Whether the row is deleted.
    package let isDeleted: Bool
    /// A hash of the user who wrote this version; 0 if unknown. The sequencer sets it, and it is not stored on disk.
    package var writerHash: UInt32 = 0
    package let readers: RowReaders?
    package let former: FormerReaders

    package init(rank: RowRank, isDeleted: Bool, readers: RowReaders?, former: FormerReaders) {
        self.rank = rank
        self.isDeleted = isDeleted
        self.readers = readers
        self.former = former
    }

    /// Extracts a row's metadata from a record. Returns nil if the record does not write a row.
    package init?(_ record: Record) {
        guard let message = record.message, let row = message.row, message.key != nil else { return nil }
        self.init(
            rank: RowRank(revision: row.revision, stamp: Stamp(time: record.time, origin: record.origin)),
            isDeleted: message.isRowEnd, readers: row.readers, former: row.former)
    }

    /// Whether the row has a list of readers or of former readers.
    package var hasLists: Bool { readers != nil || former.list != nil }

    /// Returns an equal value that reuses the lists of readers of `known` where it can.
    ///
    /// A stored list lives long. If every write stored a new copy, the copies would be scattered among short-lived
    /// blocks, and keep the pages of those blocks in use.
    package func sharingLists(with known: RowHead) -> RowHead {
        guard hasLists else { return self }
        let earlier = former.list?.sharingMemory(with: known.former.list ?? known.readers)
        var head = RowHead(
            rank: rank, isDeleted: isDeleted, readers: readers?.sharingMemory(with: known.readers),
            former: earlier.map(FormerReaders.some) ?? former)
        head.writerHash = writerHash
        return head
    }
}

/// An earlier version of a row, including its value.
package struct FormerRow: Sendable {
    package let rank: RowRank
    package let payload: [UInt8]

    /// Returns nil if the record is not a row.
    package init?(_ record: Record) {
        guard let message = record.message, let head = RowHead(record) else { return nil }
        rank = head.rank
        payload = message.payload
    }
}

/// What a new version does to its row.
package enum RowEvent: String, Sendable {
    case create
    case update
    case delete
}

/// What a publisher wants to do with a row, and the publisher's rights.
package struct RowDraft: Sendable {
    /// Whether the write keeps or replaces the row's readers: the users and groups that may read the row.
    package enum Readers: Sendable {
        /// The row's readers stay the same. A new row is visible to everybody who may read the table.
        case kept
        /// Replaces the row's readers. With nil, everybody who may read the table can read the row.
        case changed(RowReaders?)
    }

    package let readers: Readers
    /// The publisher's rights to create, update and delete rows, from the table's permission mask.
    package let rights: PermissionMask.Rights
    /// The publisher. A publisher may change a row only if it may read that row. If this is nil (for example, for an
    /// admin), the check is skipped.
    package let writer: Principal?
    /// The name of the table's owner; empty if the table has none.
    package let owner: String
    /// If this change deletes the row: the value that the row had before. Subscribers receive this value with the
    /// deletion.
    package var former: FormerRow?
    /// The owner of the schedule that makes this write; nil for other writes. A schedule must not recreate a private
    /// row, or add readers to one.
    package var scheduleOwner: String?

    package init(
        readers: Readers, rights: PermissionMask.Rights, writer: Principal?, owner: String = "",
        former: FormerRow? = nil
    ) {
        self.readers = readers
        self.rights = rights
        self.writer = writer
        self.owner = owner
        self.former = former
    }
}

extension RowEvent {
    /// Classifies a write as a creation, an update or a deletion. `known` is the row's newest version before the write.
    /// `isEnd` says whether the write deletes the row.
    package init(after known: RowHead?, isEnd: Bool) {
        self = isEnd ? .delete : known?.isDeleted ?? true ? .create : .update
    }

    /// The permission that a publisher needs to make this change to a row.
    package var right: PermissionMask.Rights {
        switch self {
        case .create: .create
        case .update: .update
        case .delete: .delete
        }
    }
}
