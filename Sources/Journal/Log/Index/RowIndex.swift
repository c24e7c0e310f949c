import Model

/// The location of the newest version of each row in a table.
///
/// A new version of a row hides the old version from readers immediately. The log still keeps the old version until the
/// new version is durable, because a power failure could lose the new version.
struct RowIndex: Sendable {
    /// The location of one version of a row.
    struct Location: Sendable {
        var partition: Int
        let sequence: UInt64
    }

    private struct Row: Sendable {
        let head: RowHead
        var location: Location
    }

    private var rows: [ComposedKey: Row] = [:]
    /// The row versions that have been replaced but are still in the log, keyed by their local sequence numbers. In
    /// each entry, `by` is the local sequence number of the replacement.
    private var superseded: [UInt64: (partition: Int, by: UInt64)] = [:]
    /// For each row with restricted access, who may read it. Keyed by the local sequence number of the row's newest
    /// version.
    private var readersBySequence: [UInt64: RowReaders] = [:]

    /// Whether any row may be hidden from some users. Becomes true when the index first sees a row with a list of
    /// allowed readers.
    private(set) var isRestricted = false

    var isEmpty: Bool { rows.isEmpty }

    /// The number of row versions that have been replaced but are still in the log.
    var supersededCount: Int { superseded.count }

    /// The newest version of every row, including deleted rows.
    var heads: [ComposedKey: RowHead] { rows.mapValues(\.head) }

    /// The location of a row's newest version; nil if the row does not exist.
    func location(of key: String) -> Location? {
        rows[ComposedKey(key)].flatMap { $0.head.isDeleted ? nil : $0.location }
    }

    /// Whether the row at this local sequence number has a list of readers that excludes `viewer`. The index keeps that
    /// list only for a row's newest version, so the result is false for all other messages.
    func isHidden(_ sequence: UInt64, from viewer: Principal) -> Bool {
        guard let readers = readersBySequence[sequence] else { return false }
        return !readers.include(viewer)
    }

    /// Adds a version of a row. If the row already exists, keeps the newer version and returns the location of the
    /// older one. Returns nil if the row is new.
    mutating func merge(_ head: RowHead, key: String, at location: Location) -> Location? {
        let key = ComposedKey(key)
        // A row with a list of readers marks the table as restricted. The exception is a duplicate from a retried write
        // (revision 0) when the row already has a newer version, because nobody will ever read that duplicate.
        let isUnusedCopy = head.rank.revision == 0 && rows[key].map { $0.head.rank > head.rank } == true
        if head.readers != nil, !isUnusedCopy { isRestricted = true }
        guard let known = rows.updateValue(Row(head: head, location: location), forKey: key) else {
            readersBySequence[location.sequence] = head.readers
            return nil
        }
        if known.head.rank < head.rank {
            let head = head.sharingLists(with: known.head)
            if head.hasLists { rows[key] = Row(head: head, location: location) }
            readersBySequence[known.location.sequence] = nil
            readersBySequence[location.sequence] = head.readers
            superseded[known.location.sequence] = (known.location.partition, location.sequence)
            return known.location
        }
        rows[key] = known
        superseded[location.sequence] = (location.partition, max(known.location.sequence, location.sequence))
        return location
    }

    /// Removes outdated row versions, and returns their locations. A version is removed only after its replacement is
    /// durable.
    ///
    /// - Parameter kept: the local sequence numbers of versions that must stay.
    mutating func removeSuperseded(durable through: UInt64, keeping kept: Set<UInt64>) -> [Location] {
        let ready = superseded.filter { $0.value.by <= through && !kept.contains($0.key) }
        // Build a new dictionary to free memory. Removing entries from the old one would not reduce its capacity.
        superseded = superseded.filter { ready[$0.key] == nil }
        return ready.map { Location(partition: $0.value.partition, sequence: $0.key) }
    }

    /// Whether a newer version has replaced the row version at `sequence`. Only versions up to the number `through`
    /// count. Both arguments are local sequence numbers.
    func isSuperseded(_ sequence: UInt64, by through: UInt64) -> Bool {
        superseded[sequence].map { $0.by <= through } ?? false
    }

    /// Renumbers the partitions. `numbers` maps old numbers to new numbers. If a partition is not in `numbers`, its
    /// rows are removed.
    mutating func renumber(_ numbers: [Int: Int]) {
        for (key, row) in rows {
            if let number = numbers[row.location.partition] {
                rows[key]?.location.partition = number
            } else {
                rows[key] = nil
                readersBySequence[row.location.sequence] = nil
            }
        }
        for (sequence, item) in superseded { superseded[sequence] = numbers[item.partition].map { ($0, item.by) } }
    }
}

extension RowIndex {
    /// Encodes all rows. ``init(from:partitions:replaced:)`` reads them.
    func encode(into writer: inout ByteWriter) {
        writer.varint(UInt64(rows.count))
        for (key, row) in rows {
            writer.string(key.text)
            let head = row.head
            RowVersion(revision: head.rank.revision, readers: head.readers, former: head.former).encode(into: &writer)
            writer.u64(head.rank.stamp.time.rawValue)
            writer.origin(head.rank.stamp.origin)
            writer.u8(head.isDeleted ? 1 : 0)
            writer.varint(UInt64(row.location.partition))
            writer.varint(row.location.sequence)
        }
        writer.varint(UInt64(superseded.count))
        for (sequence, item) in superseded {
            writer.varint(sequence)
            writer.varint(UInt64(item.partition))
            writer.varint(item.by)
        }
    }

    /// - Parameters:
    ///   - partitions: the number of partitions.
    ///   - replaced: gets the rows that have lost to another row with the same key. An older build took some Unicode
    ///     spellings of a key for different keys.
    init(from reader: inout ByteReader, partitions: Int, replaced: inout [Location]) throws(FormatError) {
        for _ in 0..<(try reader.count(upTo: reader.remaining)) {
            let key = try reader.string()
            let version = try RowVersion.decode(from: &reader)
            let stamp = Stamp(time: HybridTime(rawValue: try reader.u64()), origin: try reader.origin())
            let head = RowHead(
                rank: RowRank(revision: version.revision, stamp: stamp), isDeleted: try reader.u8() != 0,
                readers: version.readers, former: version.former)
            let partition = try reader.index(in: 0..<partitions)
            let sequence = try reader.ordinal()
            if let loser = merge(head, key: key, at: Location(partition: partition, sequence: sequence)) {
                replaced.append(loser)
            }
        }
        for _ in 0..<(try reader.count(upTo: reader.remaining)) {
            let sequence = try reader.ordinal()
            let partition = try reader.index(in: 0..<partitions)
            superseded[sequence] = (partition, try reader.ordinal())
        }
    }
}
