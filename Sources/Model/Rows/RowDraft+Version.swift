/// Why a publisher cannot write a row.
package enum RowRefusal: Error, Equatable, Sendable {
    /// The table's permissions or the row's list of readers do not allow the write. The value says whether the write
    /// would have created, updated or deleted the row.
    case forbidden(RowEvent)
    /// The row to delete does not exist, or is hidden from the publisher.
    case unknown
    /// The change would remove the table's owner from the row's readers.
    case hidesFromOwner
}

extension RowDraft {
    /// Checks the publisher's rights, and returns the version that this write gives the row.
    ///
    /// - Parameters:
    ///   - known: the row's newest version so far; nil if there is none.
    ///   - isEnd: whether the write deletes the row.
    package func version(after known: RowHead?, isEnd: Bool) -> Result<RowVersion, RowRefusal> {
        let event = RowEvent(after: known, isEnd: isEnd)
        let exists = known?.isDeleted == false
        let isOutsider = writer.map { known?.readers?.include($0) == false } == true
        let isHidden = exists && isOutsider
        // Refuse to overwrite a row that is hidden from the publisher. If the publisher lacks the right to create rows,
        // return `.forbidden(.create)`, just as if the row did not exist. The error then does not reveal the hidden
        // row.
        if isHidden, !isEnd { return .failure(.forbidden(rights.contains(.create) ? .update : .create)) }
        guard rights.contains(event.right) else { return .failure(.forbidden(event)) }
        // The table's owner can delete any row, even a row that the owner may not read. Otherwise any user could occupy
        // a key forever, by creating a row with that key and hiding it from the owner.
        if isEnd, !exists || (isHidden && !isByOwnerOrAdmin) { return .failure(.unknown) }
        // A schedule must not bring back a private row, even with the same readers: the table's owner may have deleted
        // the row to lock them out.
        if scheduleOwner != nil, !exists, known?.readers != nil { return .failure(.forbidden(.create)) }
        let next: RowReaders?
        switch readers {
        // When a row is deleted, subscribers receive its last value. Keep the row's list of allowed readers, so that
        // nobody else sees that value.
        case _ where isEnd: next = known?.readers
        case .changed(let given): next = given
        case .kept: next = exists ? known?.readers : nil
        }
        guard let known else { return .success(RowVersion(revision: 1, readers: next)) }
        // A schedule's readers were chosen in the past. They must not undo a later removal of a reader.
        if scheduleOwner != nil, known.readers?.covers(next) == false { return .failure(.forbidden(.update)) }
        if exists, !isByOwnerOrAdmin, admitsOwner(known.readers), !admitsOwner(next) {
            return .failure(.hidesFromOwner)
        }
        // A write that removes readers from the row gets a much higher revision, so that a concurrent write cannot undo
        // it. The same applies when the table's owner deletes a row that the owner may not read, and when an outsider
        // reuses a deleted row's key for a private row. Comparing the lists would let the outsider test a guess.
        let removesReaders = isOutsider ? next != nil : next?.covers(known.readers) == false
        let step: RevisionStep = !removesReaders ? .write : isByOwnerOrAdmin ? .removalByOwner : .removalByUser
        let revision = step.revision(after: known.rank.revision)
        return .success(RowVersion(revision: revision, readers: next, former: known.former.adding(known.readers)))
    }

    private var isByOwnerOrAdmin: Bool {
        writer.map { $0.user == owner && !$0.isAnonymous && !$0.isForeign } ?? true
    }

    /// Whether the table's owner can certainly read a row that has these `readers`. Access through a group does not
    /// count, because the owner's groups are unknown here: they are listed only in the owner's token.
    private func admitsOwner(_ readers: RowReaders?) -> Bool {
        !owner.isEmpty && readers?.contains(user: owner.composed) ?? true
    }
}
