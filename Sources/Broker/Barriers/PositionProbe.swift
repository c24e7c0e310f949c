import Model

/// Asks a peer how far it has got in its own journals, and in those of other nodes. See ``Barrier``.
package struct PositionProbe: Equatable, Sendable {
    /// The maximum length of ``tables``. It keeps a probe below 9 KiB.
    static let tableLimit = 32

    let id: RequestID
    /// The runs, besides the peer's own, whose positions the answer must include.
    let origins: [Origin]
    /// Tables that are about to get private rows. The peer notes them before it answers.
    let tables: [TopicGeneration]

    /// Handles the probe on the node that has received it.
    func answer(from ledger: any Ledger) -> PositionReport {
        if !tables.isEmpty { ledger.expectPrivateRows(in: tables) }
        return PositionReport(id: id, origin: ledger.origin, positions: ledger.positions(of: origins + [ledger.origin]))
    }
}

/// A peer's answer to a ``PositionProbe``.
package struct PositionReport: Equatable, Sendable {
    let id: RequestID
    /// The run that answers.
    let origin: Origin
    /// The records that the peer has applied. They may not be on its disk yet.
    let positions: VersionVector
}

extension PositionProbe {
    func encode(into writer: inout ByteWriter) {
        writer.request(id)
        writer.varint(UInt64(origins.count))
        for origin in origins {
            writer.u64(origin.node.rawValue)
            writer.u64(origin.epoch.rawValue)
        }
        writer.varint(UInt64(tables.count))
        for table in tables {
            writer.string(table.name.text)
            writer.varint(UInt64(table.generation))
        }
    }

    init(from reader: inout ByteReader) throws(FormatError) {
        id = try reader.request()
        var origins: [Origin] = []
        for _ in 0..<(try reader.count(upTo: VersionVector.maximumOrigins)) { origins.append(try reader.origin()) }
        var tables: [TopicGeneration] = []
        for _ in 0..<(try reader.count(upTo: Self.tableLimit)) {
            let name = try reader.topicName()
            tables.append(TopicGeneration(name: name, generation: UInt32(try reader.count(upTo: Int(UInt32.max)))))
        }
        (self.origins, self.tables) = (origins, tables)
    }
}

extension PositionReport {
    func encode(into writer: inout ByteWriter) {
        writer.request(id)
        writer.u64(origin.node.rawValue)
        writer.u64(origin.epoch.rawValue)
        positions.encode(into: &writer)
    }

    init(from reader: inout ByteReader) throws(FormatError) {
        (id, origin) = (try reader.request(), try reader.origin())
        positions = try VersionVector.decode(from: &reader)
    }
}
