import Model

/// A set of ranges of records that finds those that overlap a given range, without a pass over all of them.
///
/// The ranges are sorted by their start. They can overlap each other, so a search must begin early enough to find the
/// longest one. To keep one long range from slowing down every search, ranges are grouped by the magnitude of their
/// length, and each group is searched separately.
struct RangeIndex {
    private typealias Key = (origin: Origin, slot: Slot, magnitude: Int, from: UInt64, to: UInt64)

    private var ranges = SortedList<AbsentRange>()
    /// The magnitudes of all ranges that were ever inserted. There are at most 65.
    private var magnitudes: Set<Int> = []

    /// Adds a range that is not in the set yet.
    mutating func insert(_ range: AbsentRange) {
        let key = Self.key(of: range)
        let position = position(of: key)
        ranges.insert(range, at: position)
        magnitudes.insert(key.magnitude)
    }

    /// Removes a range, if it is in the set.
    mutating func remove(_ range: AbsentRange) {
        let position = position(of: Self.key(of: range))
        if ranges[position] == range { ranges.remove(at: position) }
    }

    /// Returns the ranges that share a record with `range`, in no particular order.
    func overlapping(_ range: AbsentRange) -> [AbsentRange] {
        var found: [AbsentRange] = []
        for magnitude in magnitudes {
            let reach = ~(UInt64.max << magnitude)
            let start: Key = (range.origin, range.slot, magnitude, range.from - min(range.from, reach), 0)
            let end: Key = (range.origin, range.slot, magnitude, range.to, .max)
            ranges.forEach(from: position(of: start)) { candidate in
                guard Self.key(of: candidate) <= end else { return false }
                if candidate.to >= range.from { found.append(candidate) }
                return true
            }
        }
        return found
    }

    private func position(of key: Key) -> SortedList<AbsentRange>.Position {
        ranges.position { Self.key(of: $0) < key }
    }

    /// The magnitude is the number of bits in the distance from the first position to the last.
    private static func key(of range: AbsentRange) -> Key {
        (range.origin, range.slot, UInt64.bitWidth - (range.to - range.from).leadingZeroBitCount, range.from, range.to)
    }
}
