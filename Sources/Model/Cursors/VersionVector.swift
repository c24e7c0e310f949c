/// Tracks which records a node has.
///
/// The records are divided into numbered sequences, called *journals*. Each writer (``Origin``) has one journal for
/// each hash bucket of topics (``Slot``). For each journal, the vector stores the number (*position*) of the last
/// record that the node has.
package struct VersionVector: Equatable, Sendable {
    /// All writers whose records the vector tracks, sorted. A sorted array is used because each record needs several
    /// lookups, and a binary search is much faster than hashing.
    package private(set) var origins: [Origin] = []
    /// For each writer in ``origins``, an array with one element per ``Slot``: the position of the writer's last record
    /// in that slot.
    private var positions: [[UInt64]] = []

    package init() {}

    package subscript(origin: Origin, slot: Slot) -> UInt64 {
        let (index, isKnown) = search(origin)
        return isKnown ? positions[index][Int(slot.index)] : 0
    }

    /// Raises a journal's position to `position`. Never lowers the position.
    ///
    /// - Returns: the journal's previous position.
    @discardableResult
    package mutating func advance(_ origin: Origin, _ slot: Slot, to position: UInt64) -> UInt64 {
        guard position > 0 else { return self[origin, slot] }
        let (index, isKnown) = search(origin)
        if !isKnown {
            origins.insert(origin, at: index)
            positions.insert([UInt64](repeating: 0, count: Slot.count), at: index)
        }
        let previous = positions[index][Int(slot.index)]
        if previous < position { positions[index][Int(slot.index)] = position }
        return previous
    }

    /// Notes that the node has the records of `origin` up to `positions`. The array holds one position for each
    /// ``Slot``.
    private mutating func advance(_ origin: Origin, to positions: [UInt64]) {
        for (index, position) in positions.enumerated() { advance(origin, Slot(index: UInt8(index))!, to: position) }
    }

    /// The index of an origin, or the index at which to insert it.
    @inline(__always)
    private func search(_ origin: Origin) -> (index: Int, isKnown: Bool) {
        var (low, high) = (0, origins.count)
        while low < high {
            let middle = (low + high) / 2
            if origins[middle] == origin { return (middle, true) }
            if origins[middle] < origin { low = middle + 1 } else { high = middle }
        }
        return (low, false)
    }

    private var journals: Zip2Sequence<[Origin], [[UInt64]]> { zip(origins, positions) }

    package mutating func merge(_ other: VersionVector) {
        for (origin, positions) in other.journals { advance(origin, to: positions) }
    }

    /// Removes all journals of an origin.
    package mutating func remove(_ origin: Origin) {
        guard case (let index, true) = search(origin) else { return }
        origins.remove(at: index)
        positions.remove(at: index)
    }

    /// Returns a vector with only the positions of these origins.
    package func restricted(to origins: [Origin]) -> VersionVector {
        var part = VersionVector()
        for origin in origins { part.advance(origin, to: positions(of: origin)) }
        return part
    }

    /// Whether this vector has reached every position of `other`.
    package func covers(_ other: VersionVector) -> Bool {
        other.entries.allSatisfy { self[$0.origin, $0.slot] >= $0.position }
    }

    /// Returns the position of the last record from `origin` in each ``Slot``. The array is empty if `origin` is
    /// unknown.
    package func positions(of origin: Origin) -> [UInt64] {
        let (index, isKnown) = search(origin)
        return isKnown ? positions[index] : []
    }

    /// The position of the last record for each writer (``Origin``) and each bucket of topics (``Slot``). Combinations
    /// without records are left out. The list is sorted by origin, then by slot.
    package var entries: [(origin: Origin, slot: Slot, position: UInt64)] {
        var entries: [(origin: Origin, slot: Slot, position: UInt64)] = []
        for (origin, positions) in journals {
            for (index, position) in positions.enumerated() where position > 0 {
                entries.append((origin, Slot(index: UInt8(index))!, position))
            }
        }
        return entries
    }

    /// Returns one hash for each ``Slot``, computed from the writers' positions in that slot. Comparing the hashes of
    /// two vectors shows in which slots they differ.
    ///
    /// - Parameter includes: selects the writers whose positions are hashed.
    package func digest(where includes: (Origin) -> Bool) -> [UInt64] {
        var hashes = [UInt64](repeating: 0, count: Slot.count)
        for (origin, positions) in journals where includes(origin) {
            for (index, position) in positions.enumerated() where position > 0 {
                var mixer = RandomSource(
                    seed: origin.node.rawValue ^ origin.epoch.rawValue &* 0xD6E8_FEB8_6659_FD93 ^ position)
                hashes[index] &+= mixer.next() ^ mixer.next()
            }
        }
        return hashes
    }

    package func encode(into writer: inout ByteWriter) {
        writer.varint(UInt64(origins.count))
        for (origin, positions) in journals {
            writer.u64(origin.node.rawValue)
            writer.u64(origin.epoch.rawValue)
            for position in positions { writer.varint(position) }
        }
    }

    /// Splits the vector into parts of about `limit` encoded bytes. An empty vector gives one empty part.
    ///
    /// An origin is one run of a node. The positions of an origin are never split across parts. The first part starts
    /// with the origins of `node`, newest first.
    package func parts(of limit: Int, startingWith node: NodeID) -> [VersionVector] {
        guard origins.count > limit / Self.maximumOriginBytes else { return [self] }
        let first = origins.filter { $0.node == node }.reversed() + origins.filter { $0.node != node }
        var parts = [VersionVector()]
        var bytes = 0
        for origin in first {
            let positions = positions(of: origin)
            let size = positions.reduce(16) { $0 + ByteWriter.size(ofVarint: $1) }
            if bytes > 0, bytes + size > limit {
                parts.append(VersionVector())
                bytes = 0
            }
            parts[parts.count - 1].advance(origin, to: positions)
            bytes += size
        }
        return parts
    }

    /// The maximum encoded size of one origin: node, epoch and a varint for each slot.
    private static let maximumOriginBytes = 16 + 10 * Slot.count

    /// The maximum number of origins in an encoded vector.
    package static let maximumOrigins = 65_536

    package static func decode(from reader: inout ByteReader) throws(FormatError) -> VersionVector {
        var journals: [(origin: Origin, positions: [UInt64])] = []
        for _ in 0..<(try reader.count(upTo: maximumOrigins)) {
            let origin = try reader.origin()
            var positions: [UInt64] = []
            for _ in 0..<Slot.count { positions.append(try reader.ordinal()) }
            journals.append((origin, positions))
        }
        // Inserting unsorted origins would take quadratic time.
        journals.sort { $0.origin < $1.origin }
        var vector = VersionVector()
        for (origin, positions) in journals { vector.advance(origin, to: positions) }
        return vector
    }
}
