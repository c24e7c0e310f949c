import Model

/// Distinct hash values in the order of insertion, with lookup in constant time.
///
/// Unlike an `OrderedSet`, the list can be loaded from a file without inserting each value again. The values must be
/// evenly distributed, because their lowest bits select the slot in the hash table.
struct HashList: Sendable {
    /// Lists up to this length have no hash table, and are searched linearly.
    private static let searchedCount = 16

    private(set) var all: [UInt64] = []
    /// A hash table with linear probing, at most three quarters full. Its length is a power of two. A free slot holds
    /// the value 0. A slot that refers to `all[i]` holds i + 1.
    private var slots: [UInt32] = []

    /// The average memory that this many values and their table use, in bytes. A value takes between 13 and 27 bytes,
    /// because both arrays grow by doubling. The result must not jump: see ``MessageIndex/byteCount(addedTo:)``.
    var byteCount: Int { 20 * all.count }

    func index(of value: UInt64) -> Int? {
        guard !slots.isEmpty else { return all.firstIndex(of: value) }
        let number = slots[slot(for: value)]
        return number == 0 ? nil : Int(number) - 1
    }

    /// Appends a value unless the list contains it.
    mutating func append(_ value: UInt64) -> (isNew: Bool, index: Int) {
        if let index = index(of: value) { return (false, index) }
        all.append(value)
        if isOverfull {
            slots = [UInt32](repeating: 0, count: 2 * max(slots.count, Self.searchedCount))
            for (value, number) in zip(all, UInt32(1)...) { slots[slot(for: value)] = number }
        } else if !slots.isEmpty {
            slots[slot(for: value)] = UInt32(all.count)
        }
        return (true, all.count - 1)
    }

    private var isOverfull: Bool { all.count > (slots.isEmpty ? Self.searchedCount : slots.count / 4 * 3) }

    /// Returns the value's slot in the hash table. If the value is absent, returns the free slot where it would be
    /// inserted.
    private func slot(for value: UInt64) -> Int {
        let mask = slots.count - 1
        var slot = Int(truncatingIfNeeded: value) & mask
        while slots[slot] != 0, all[Int(slots[slot]) - 1] != value { slot = (slot + 1) & mask }
        return slot
    }
}

extension HashList {
    /// Encodes the values and the table. ``init(from:)`` reads them.
    func encode(into writer: inout ByteWriter) {
        writer.array(all)
        writer.array(slots)
    }

    init(from reader: inout ByteReader) throws(FormatError) {
        all = try reader.array()
        slots = try reader.array()
        // Reject a table without a free slot, because a search in it might never end.
        guard slots.count.nonzeroBitCount <= 1, !isOverfull, slots.count(where: { $0 != 0 }) <= all.count,
            Int(slots.max() ?? 0) <= all.count
        else { throw .invalid("hash table") }
    }
}
