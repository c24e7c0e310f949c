/// A range of missing records from one writer in one ``Slot``. The records have expired, were removed by compaction, or
/// were lost. A node sends such a range to its peers, either to report the missing records or to request them.
package struct AbsentRange: Hashable, Sendable {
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
