/// Why a publisher cannot write a row.
package enum RowRefusal: Error, Equatable, Sendable {
    /// The table's permissions, or the row's list of allowed readers, forbid this change.
    case forbidden(RowEvent)
    /// The row to delete does not exist, or is hidden from the publisher.
    case unknown
    /// The change would remove the table's owner from the row's readers.
    case hidesFromOwner
}

extension RowDraft {
    /// Checks the publisher's rights, and returns the row's next version. `known` is the row's newest version so far.
    /// `isEnd` is true if the write deletes the row.
    package func version(after known: RowHead?, isEnd: Bool) -> Result<RowVersion, RowRefusal> {
        let event = RowEvent(after: known, isEnd: isEnd)
        let exists = known?.isDeleted == false
        let isHidden = exists && writer.map { known?.readers?.include($0) == false } == true
        // Refuse to overwrite a row that the publisher may not read. If the publisher may not create rows either,
        // answer as if the row did not exist (`.create`). That keeps the row's existence secret.
        if isHidden, !isEnd { return .failure(.forbidden(rights.contains(.create) ? .update : .create)) }
        guard rights.contains(event.right) else { return .failure(.forbidden(event)) }
        // The table's owner can delete any row, even without the right to read it. Otherwise, any user could block a
        // key forever by creating a row that is hidden from the owner.
        if isEnd, !exists || (isHidden && !isByOwnerOrAdmin) { return .failure(.unknown) }
        let next: RowReaders?
        switch readers {
        // When a row is deleted, subscribers receive its last value. Keep the row's list of allowed readers, so that
        // nobody else sees that value.
        case _ where isEnd: next = known?.readers
        case .changed(let given): next = given
        case .kept: next = exists ? known?.readers : nil
        }
        guard let known else { return .success(RowVersion(revision: 1, readers: next)) }
        if exists, !isByOwnerOrAdmin, admitsOwner(known.readers), !admitsOwner(next) {
            return .failure(.hidesFromOwner)
        }
        // If `isHidden` is true here, the table's owner is deleting a row without being allowed to read it. Treat that
        // like a write that removes readers from the row. Such a write gets a much higher revision, so that a
        // concurrent write cannot undo it.
        let removesReaders = isHidden || next?.covers(known.readers) == false
        let step: RevisionStep = !removesReaders ? .write : isByOwnerOrAdmin ? .removalByOwner : .removalByUser
        let revision = step.revision(after: known.rank.revision)
        return .success(RowVersion(revision: revision, readers: next, former: known.former.adding(known.readers)))
    }

    private var isByOwnerOrAdmin: Bool {
        writer.map { $0.user == owner && !$0.isAnonymous && !$0.isForeign } ?? true
    }

    /// Whether the table's owner can definitely read a row that has these `readers`. The check ignores groups, because
    /// only the owner's token lists them, and that token is not available here.
    private func admitsOwner(_ readers: RowReaders?) -> Bool {
        !owner.isEmpty && readers?.users.contains(owner) ?? true
    }
}
