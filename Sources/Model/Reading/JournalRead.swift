/// A request to read records from the log in order to send them to a peer. It selects the records of one writer
/// (``Origin``), in log order.
package struct JournalRead: Sendable {
    package let origin: Origin
    /// The local sequence number to start at; 1 reads everything.
    package let from: UInt64
    /// For each ``Slot``, the position of the last record from `origin` that the peer already has.
    package let after: [UInt64]
    /// The approximate maximum size of the records in one answer, in bytes. The first record is returned even if it is
    /// larger.
    package let byteLimit: Int
    /// The range of records to read; nil to read all records that the peer does not have yet (see `after`).
    package let run: AbsentRange?

    package init(origin: Origin, from: UInt64, after: [UInt64], byteLimit: Int) {
        precondition(after.count == Slot.count, "there is one position a slot")
        self.origin = origin
        self.from = from
        self.after = after
        self.byteLimit = byteLimit
        run = nil
    }

    /// Creates a request for a range of records that a peer has lost.
    package init(_ run: AbsentRange, from: UInt64, byteLimit: Int) {
        origin = run.origin
        self.from = from
        var after = [UInt64](repeating: .max, count: Slot.count)
        after[Int(run.slot.index)] = run.from - 1
        self.after = after
        self.byteLimit = byteLimit
        self.run = run
    }
}

/// One answer to a ``JournalRead``.
package struct JournalChunk: Sendable {
    /// A record, or a range of positions that are no longer retained.
    package enum Item: Sendable {
        case record(Record)
        case absent(AbsentRange)
    }

    /// What the peer must apply, in this order.
    package var items: [Item]
    /// The local sequence number at which the next read must start.
    package var next: UInt64
    /// Whether the read reached the end of the log, or of the requested range.
    package var isAtEnd: Bool
    /// Whether the peer needs a snapshot of the registry (the cluster's metadata) before it receives `items`. A
    /// snapshot is needed if the log no longer holds all the registry changes that the peer lacks.
    package var needsSnapshot: Bool
    /// Whether the chunk ends early because the next records are damaged and may still be repaired.
    package var isHeldUp: Bool
    /// Whether this chunk leaves out obsolete records, such as old versions of a table row. The records that replace
    /// them may come in a later chunk. Until then, the node that receives this chunk may have incomplete data.
    package var omitsRecords: Bool

    package init(
        items: [Item] = [], next: UInt64, isAtEnd: Bool = false, needsSnapshot: Bool = false, isHeldUp: Bool = false,
        omitsRecords: Bool = false
    ) {
        self.items = items
        self.next = next
        self.isAtEnd = isAtEnd
        self.needsSnapshot = needsSnapshot
        self.isHeldUp = isHeldUp
        self.omitsRecords = omitsRecords
    }
}
