import Model

/// The QoS 2 messages that a client has sent but not yet released with PUBREL (§4.3.3). Each of them is an *exchange*.
///
/// In a persistent session, the node replicates the list of exchanges before it publishes a message. If the client
/// later resends the message, even to another node, that node finds it in the list and reuses the original message id.
/// The broker then discards the resent message as a duplicate.
struct MQTTExchanges {
    /// The maximum number of exchanges (unfinished QoS 2 publishes) in a persistent session. The limit makes sure that
    /// the list of exchanges fits into the session's stored state.
    static let storedLimit = 4_096
    private static let formatVersion: UInt8 = 1

    /// A prefix that makes the ids of this client's QoS 2 messages unique in the cluster, and hard to guess.
    private let prefix: String
    private var lastSerial: UInt64 = 0
    private var open: [UInt16: (serial: UInt64, stage: Stage)] = [:]

    private enum Stage {
        case publishing
        /// An earlier connection began to publish the message. It is unknown whether that succeeded.
        case interrupted
        case published
    }

    /// The approximate memory of the exchanges in bytes. It does not shrink when they end.
    var heldBytes: Int { open.capacity * 24 }

    init(prefix: String) { self.prefix = prefix }

    init(stored: [UInt8]) throws(FormatError) {
        var reader = ByteReader(stored)
        let version = try reader.u8()
        guard version == Self.formatVersion else { throw .unknownVersion(found: version, known: Self.formatVersion) }
        prefix = try reader.string()
        lastSerial = try reader.ordinal()
        for _ in 0..<(try reader.count(upTo: Self.storedLimit)) {
            let (id, serial, flag) = (try reader.u16(), try reader.ordinal(), try reader.u8())
            open[id] = (serial, flag == 1 ? .published : .interrupted)
        }
        try reader.requireEnd()
    }

    var stored: [UInt8] {
        var writer = ByteWriter()
        writer.u8(Self.formatVersion)
        writer.string(prefix)
        writer.varint(lastSerial)
        writer.varint(UInt64(open.count))
        for (id, exchange) in open {
            writer.u16(id)
            writer.varint(exchange.serial)
            writer.u8(exchange.stage == .published ? 1 : 0)
        }
        return writer.bytes
    }

    /// Registers a QoS 2 PUBLISH by its packet id. Returns the message id to publish it with, or nil if the packet is a
    /// known duplicate.
    mutating func register(_ id: UInt16, limit: Int) throws(MQTTFailure) -> String? {
        let known = open[id]
        if let known, known.stage != .interrupted { return nil }
        if known == nil {
            guard open.count < limit else {
                throw MQTTFailure(.receiveMaximumExceeded, "at most \(limit) messages with QoS 2 may await PUBREL")
            }
            lastSerial += 1
        }
        let serial = known?.serial ?? lastSerial
        open[id] = (serial, .publishing)
        return "\(prefix).\(serial)"
    }

    mutating func markPublished(_ id: UInt16) { open[id]?.stage = .published }

    mutating func release(_ id: UInt16) { open[id] = nil }
}
