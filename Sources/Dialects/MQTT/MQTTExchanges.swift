import Model

/// The QoS 2 messages that a client has sent but not yet released with PUBREL (§4.3.3). Each of them is an *exchange*.
///
/// In a persistent session, the node replicates the list of exchanges before it publishes a message. If the client
/// later resends the message, even to another node, that node finds it in the list and reuses the original message id.
/// The broker then discards the resent message as a duplicate.
///
/// If two nodes lose contact, two connections can continue from the same stored list. Their new messages must not get
/// the same ids, or the broker would discard one of two equal payloads. So each connection numbers its new messages
/// from a random point. Resent messages continue the stored numbers, because the old connection may have published them
/// with these numbers.
struct MQTTExchanges {
    /// The maximum number of exchanges (unfinished QoS 2 publishes) in a persistent session. The limit makes sure that
    /// the list of exchanges fits into the session's stored state.
    static let storedLimit = 4_096
    private static let formatVersion: UInt8 = 1

    /// A prefix that makes the ids of this client's QoS 2 messages unique in the cluster, and hard to guess.
    private let prefix: String
    private var lastSerial: UInt64 = 0
    /// The value that `lastSerial` jumps to at the connection's first new message; nil if no jump is pending.
    private var ownStart: UInt64?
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

    /// - Parameter connectionName: the unique name of the connection that resumes the session.
    init(stored: [UInt8], connectionName: String) throws(FormatError) {
        var hash = SipHash(key: .ofProcess)
        hash.combine("serial/" + connectionName)
        // 47 random bits. With the leading bit, every such serial is stored in 7 bytes.
        ownStart = (1 << 48) | (hash.finalize() >> 17)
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
    ///
    /// - Parameter isResent: the packet's DUP flag.
    mutating func register(_ id: UInt16, isResent: Bool, limit: Int) throws(MQTTFailure) -> String? {
        let known = open[id]
        if let known, known.stage != .interrupted { return nil }
        if known == nil {
            guard open.count < limit else {
                throw MQTTFailure(.receiveMaximumExceeded, "at most \(limit) messages with QoS 2 may await PUBREL")
            }
            if !isResent, let start = ownStart.take() { lastSerial = start }
            lastSerial += 1
        }
        let serial = known?.serial ?? lastSerial
        open[id] = (serial, .publishing)
        return "\(prefix).\(serial)"
    }

    mutating func markPublished(_ id: UInt16) { open[id]?.stage = .published }

    mutating func release(_ id: UInt16) { open[id] = nil }
}
