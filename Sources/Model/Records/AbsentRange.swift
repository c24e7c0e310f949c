/// A range of positions in one journal whose records are missing: they have expired, were removed by compaction, or
/// were lost. A node reports such a range to its peers, or asks them for the records to repair its log.
package struct AbsentRange: Equatable, Sendable {
    package let origin: Origin
    package let slot: Slot
    /// The first and the last position.
    package let from: UInt64
    package let to: UInt64

    package init(origin: Origin, slot: Slot, from: UInt64, to: UInt64) {
        self.origin = origin
        self.slot = slot
        self.from = from
        self.to = to
    }

    /// Whether the record's position is in this range.
    package func holds(_ record: Record) -> Bool {
        record.origin == origin && record.slot == slot && from <= record.position && record.position <= to
    }
}
