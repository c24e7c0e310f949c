import Model

/// Why a record was not sequenced.
package enum SequencerRefusal: Error, Equatable, Sendable {
    case topicUnknown
    case topicExists
    /// The topic's permissions have changed since the caller checked them.
    case topicChanged
    /// The topic is a table, but the message is not a row.
    case notAStream
    /// The publisher may not make this change, because of the table's permissions or the row's list of readers.
    case rowForbidden(RowEvent)
    /// The change would remove the table's owner from the row's readers.
    case rowHiddenFromOwner
    /// The write has no readers, but somebody else has deleted or replaced the private row.
    case rowNeedsReaders
    /// The write has no readers, and the publisher's last attempt to set the row's readers was refused.
    case readersWereRefused
    /// The write has the message id and the value of the row's current version, but other readers.
    case duplicateChangesReaders
    /// The row to delete does not exist, or is hidden from the publisher.
    case rowUnknown
    /// The node has reached its limit of rows.
    case rowLimit(Int)
    /// The node has no memory for another topic or row.
    case shortOfMemory
    /// A node is short of memory, and the user may add no more stored data (``GrowthAllowances``).
    case allowanceUsedUp
    /// A node is far above its memory limit, and the user may make no changes (``Suspensions``).
    case userSuspended
    /// The node has no memory for any new message (``MemoryPressure/critical``).
    case outOfMemory
    /// The log's index has no memory for another message of this topic.
    case indexFull
    /// The log's index is above its limit, and the publisher has used up its share of the reserve (``IndexShares``).
    case indexShareUsedUp
    /// The disk is low on space, and the publisher has used up its share (``DiskShares``).
    case diskShareUsedUp
    /// The user has deleted too many topics, and must wait before creating a topic with a new name.
    case tooManyDeletions
    /// The name belongs to a recently deleted private topic (``HeldNames``).
    case nameIsHeld
}

/// What happened to a peer's record.
package enum Admission: Equatable, Sendable {
    /// The record was accepted and got a local sequence number.
    case taken
    /// This node already has the record, or the record's topic no longer exists.
    case known
    /// Earlier records are missing. The peer must send those first, then resend this record.
    case early
}
