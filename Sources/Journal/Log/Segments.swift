/// The segments of a log, from the oldest to the newest. The newest one is active: it receives appends.
package struct Segments: Sendable {
    /// All segments, from the oldest to the newest.
    package private(set) var all: [Segment] = []
    /// The index of each segment in `all`, by its number.
    private var indexes: [UInt32: Int] = [:]
    /// The numbers of all segments. Later segments have higher numbers and higher local sequence numbers.
    package private(set) var order: [UInt32] = []
    /// The number that the next segment gets.
    package private(set) var nextNumber: UInt32 = 1
    /// Whether a failed append may have left partial data at the end of the active segment.
    package private(set) var isTailDirty = false

    package init() {}

    /// The segment that receives appends; nil if there is no segment.
    package var active: Segment? { all.last }

    /// The number of the active segment, which must exist.
    var activeNumber: UInt32 { order[order.count - 1] }

    /// The end of the active segment.
    package var end: LogLocation { active.map { LogLocation(segment: $0.firstSequence, length: $0.size) } ?? .start }

    /// The segment with this number, which must exist.
    package subscript(number: UInt32) -> Segment {
        get { all[index(of: number)!] }
        _modify { yield &all[index(of: number)!] }
    }

    /// The segment with this number; nil if it was deleted.
    package func find(_ number: UInt32) -> Segment? { index(of: number).map { all[$0] } }

    package func contains(_ number: UInt32) -> Bool { index(of: number) != nil }

    private func index(of number: UInt32) -> Int? {
        // Skip the dictionary lookup for the active segment, which every append uses.
        order.last == number ? order.count - 1 : indexes[number]
    }

    /// Adds a new segment, which becomes the active one.
    package mutating func append(firstSequence: UInt64, size: Int) {
        append(Segment(number: nextNumber, firstSequence: firstSequence, size: size))
    }

    /// Adds a segment, which becomes the active one. Its number must be at least ``nextNumber``.
    mutating func append(_ segment: Segment) {
        indexes[segment.number] = all.count
        all.append(segment)
        order.append(segment.number)
        nextNumber = segment.number + 1
    }

    package mutating func remove(_ number: UInt32) {
        if order.last == number { isTailDirty = false }
        all.removeAll { $0.number == number }
        order.removeAll { $0 == number }
        indexes = Dictionary(uniqueKeysWithValues: zip(order, 0...))
    }

    /// Reduces a segment's `liveBytes` by the size of a message that was dropped. Does nothing if the segment was
    /// deleted.
    package mutating func subtractLiveBytes(_ size: Int, from number: UInt32) {
        if let index = index(of: number) { all[index].liveBytes -= size }
    }

    /// Notes that the active segment may end with partial data, which ``cleanTail(in:)`` must remove. Call this
    /// whenever an append to that segment fails.
    package mutating func markTailDirty() { isTailDirty = true }

    /// Removes the bytes that a failed append left at the end of the active segment.
    package mutating func cleanTail(in storage: any Storage) throws(StorageError) {
        guard isTailDirty, let active else { return }
        try storage.truncate(active.name, to: active.size)
        isTailDirty = false
    }
}
