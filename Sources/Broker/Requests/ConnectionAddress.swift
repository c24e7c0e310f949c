import Model

/// The location of a shard in the cluster.
package struct ShardLocation: Hashable, Sendable {
    /// This node's id and current epoch.
    package let origin: Origin
    /// The number of the shard's event loop, starting at 0.
    package let loop: Int
    /// The number of event loops on the node.
    package let loops: Int
    /// The last local sequence number that the node assigned before its latest restart.
    package let restart: UInt64

    package init(
        origin: Origin = Origin(node: NodeID(rawValue: 0), epoch: Epoch(rawValue: 0)), loop: Int = 0, loops: Int = 1,
        restart: UInt64 = 0
    ) {
        self.origin = origin
        self.loop = loop
        self.loops = loops
        self.restart = restart
    }
}

/// Identifies a connection across the whole cluster.
package struct ConnectionAddress: Hashable, Sendable {
    package let node: NodeID
    /// The number of the connection's event loop on its node.
    package let loop: Int
    package let connection: ConnectionID
    /// The id of the connection's session. Session ids are never reused, whereas connection ids are.
    package let session: String

    package init(node: NodeID, loop: Int, connection: ConnectionID, session: String) {
        self.node = node
        self.loop = loop
        self.connection = connection
        self.session = session
    }

    init(_ participant: Participant, at location: ShardLocation) {
        self.init(
            node: location.origin.node, loop: location.loop, connection: participant.connection,
            session: participant.session)
    }

    /// Decodes the address that a presence event carries. Returns nil if it has none.
    package init?(_ event: PresenceEvent) {
        var reader = ByteReader(event.entry.state)
        do throws(FormatError) {
            loop = try reader.count(upTo: Self.loopLimit)
            connection = try reader.connection()
            try reader.requireEnd()
        } catch {
            return nil
        }
        node = event.nodeID
        session = event.key.connection
    }

    /// The event loop number and connection id, encoded for a presence announcement. The session id and node id are
    /// omitted, because every announcement already has them.
    package var announcement: [UInt8] {
        var writer = ByteWriter(reservingCapacity: 8)
        writer.varint(UInt64(loop))
        writer.connection(connection)
        return writer.bytes
    }

    /// The maximum number of event loops on a node.
    static let loopLimit = 65_535
}

extension ByteWriter {
    mutating func connection(_ connection: ConnectionID) {
        varint(UInt64(connection.index))
        varint(UInt64(connection.generation))
    }
}

extension ByteReader {
    mutating func connection() throws(FormatError) -> ConnectionID {
        let index = UInt32(try count(upTo: Int(UInt32.max)))
        return ConnectionID(index: index, generation: UInt32(try count(upTo: Int(UInt32.max))))
    }
}
