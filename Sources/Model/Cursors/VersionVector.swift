/// The last position that a node has in every journal. A journal is the sequence of records of one origin in one slot.
package struct VersionVector: Equatable, Sendable {
    private var journals: [Origin: [UInt64]]

    package init() {
        journals = [:]
    }

    package subscript(origin: Origin, slot: Slot) -> UInt64 { journals[origin]?[Int(slot.index)] ?? 0 }

    /// Raises the position of a journal. Does nothing if it is already higher.
    package mutating func advance(_ origin: Origin, _ slot: Slot, to position: UInt64) {
        guard position > 0 else { return }
        Self.raise(&journals[origin, default: Self.unknown][Int(slot.index)], to: position)
    }

    private static let unknown = [UInt64](repeating: 0, count: Slot.count)

    private static func raise(_ held: inout UInt64, to position: UInt64) {
        if held < position { held = position }
    }

    package mutating func merge(_ other: VersionVector) {
        for (origin, positions) in other.journals {
            for (index, position) in positions.enumerated() where position > 0 {
                advance(origin, Slot(index: UInt8(index))!, to: position)
            }
        }
    }

    /// Removes all journals of an origin.
    package mutating func remove(_ origin: Origin) { journals[origin] = nil }

    /// Every origin, sorted.
    package var origins: [Origin] { journals.keys.sorted() }

    /// The positions of an origin's journals, indexed by slot; empty for an unknown origin.
    package func positions(of origin: Origin) -> [UInt64] { journals[origin] ?? [] }

    /// Every journal that has records, sorted by origin and slot.
    package var entries: [(origin: Origin, slot: Slot, position: UInt64)] {
        var entries: [(origin: Origin, slot: Slot, position: UInt64)] = []
        for origin in origins {
            for (index, position) in journals[origin]!.enumerated() where position > 0 {
                entries.append((origin, Slot(index: UInt8(index))!, position))
            }
        }
        return entries
    }

    /// A 64-bit hash for each slot, over the journals of all origins for which `includes` returns true. Equal vectors
    /// have equal hashes.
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
        writer.varint(UInt64(journals.count))
        for origin in origins {
            writer.u64(origin.node.rawValue)
            writer.u64(origin.epoch.rawValue)
            for position in journals[origin]! { writer.varint(position) }
        }
    }

    /// Splits the vector into parts of about `limit` encoded bytes. No origin is in two parts. An empty vector gives
    /// one empty part. The newest epochs of `node` come first.
    package func parts(of limit: Int, startingWith node: NodeID) -> [VersionVector] {
        guard journals.count > limit / Self.maximumOriginBytes else { return [self] }
        let first = origins.filter { $0.node == node }.reversed() + origins.filter { $0.node != node }
        var parts = [VersionVector()]
        var bytes = 0
        for origin in first {
            let positions = journals[origin]!
            let size = positions.reduce(16) { $0 + ByteWriter.size(ofVarint: $1) }
            if bytes > 0, bytes + size > limit {
                parts.append(VersionVector())
                bytes = 0
            }
            parts[parts.count - 1].journals[origin] = positions
            bytes += size
        }
        return parts
    }

    /// The maximum encoded size of one origin: node, epoch and a varint for each slot.
    private static let maximumOriginBytes = 16 + 10 * Slot.count

    /// The maximum number of origins in an encoded vector.
    package static let maximumOrigins = 65_536

    package static func decode(from reader: inout ByteReader) throws(FormatError) -> VersionVector {
        var vector = VersionVector()
        for _ in 0..<(try reader.count(upTo: maximumOrigins)) {
            let origin = try reader.origin()
            for index in 0..<Slot.count { vector.advance(origin, Slot(index: UInt8(index))!, to: try reader.ordinal()) }
        }
        return vector
    }
}
