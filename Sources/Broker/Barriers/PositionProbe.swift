import Model

/// Asks a peer how far it has got in its own journals, and in those of other nodes. See ``Barrier``.
package struct PositionProbe: Equatable, Sendable {
    /// The maximum length of ``tables``. It keeps a probe below 9 KiB.
    static let tableLimit = 32

    let id: RequestID
    /// The runs, besides the peer's own, whose positions the answer must include.
    let origins: [Origin]
    /// Tables that are about to get private rows. The peer notes those that it has.
    let tables: [TopicGeneration]

    /// Handles the probe on the node that has received it.
    func answer(from ledger: any Ledger) -> PositionReport {
        // A node without the table could put a later write into an older table, or into a stream with the same name.
        let known: [TopicGeneration] = tables.filter { table in
            ledger.definition(of: table.name).map { $0.kind == .table && $0.generation == table.generation } ?? false
        }
        if !known.isEmpty { ledger.expectPrivateRows(in: known) }
        // Read the positions first, so that the count includes every skip that has advanced them.
        let positions = ledger.positions(of: origins + [ledger.origin])
        return PositionReport(
            id: id, origin: ledger.origin, positions: positions, skipCount: ledger.skipCount, tables: known)
    }
}

/// A peer's answer to a ``PositionProbe``.
package struct PositionReport: Equatable, Sendable {
    let id: RequestID
    /// The run that answers.
    let origin: Origin
    /// The records that the peer has applied. They may not be on its disk yet.
    let positions: VersionVector
    /// See ``Ledger/skipCount``.
    let skipCount: UInt64
    /// Those of the probe's tables that the peer has. It now expects private rows in them.
    let tables: [TopicGeneration]
}

extension PositionProbe {
    func encode(into writer: inout ByteWriter) {
        writer.request(id)
        writer.varint(UInt64(origins.count))
        for origin in origins {
            writer.u64(origin.node.rawValue)
            writer.u64(origin.epoch.rawValue)
        }
        writer.tables(tables)
    }

    init(from reader: inout ByteReader) throws(FormatError) {
        id = try reader.request()
        var origins: [Origin] = []
        for _ in 0..<(try reader.count(upTo: VersionVector.maximumOrigins)) { origins.append(try reader.origin()) }
        (self.origins, self.tables) = (origins, try reader.tables())
    }
}

extension PositionReport {
    func encode(into writer: inout ByteWriter) {
        writer.request(id)
        writer.u64(origin.node.rawValue)
        writer.u64(origin.epoch.rawValue)
        positions.encode(into: &writer)
        writer.varint(skipCount)
        writer.tables(tables)
    }

    init(from reader: inout ByteReader) throws(FormatError) {
        (id, origin) = (try reader.request(), try reader.origin())
        positions = try VersionVector.decode(from: &reader)
        (skipCount, tables) = (try reader.varint(), try reader.tables())
    }
}

extension ByteWriter {
    fileprivate mutating func tables(_ tables: [TopicGeneration]) {
        varint(UInt64(tables.count))
        for table in tables {
            string(table.name.text)
            varint(UInt64(table.generation))
        }
    }
}

extension ByteReader {
    fileprivate mutating func tables() throws(FormatError) -> [TopicGeneration] {
        var tables: [TopicGeneration] = []
        for _ in 0..<(try count(upTo: PositionProbe.tableLimit)) {
            let name = try topicName()
            tables.append(TopicGeneration(name: name, generation: UInt32(try count(upTo: Int(UInt32.max)))))
        }
        return tables
    }
}
