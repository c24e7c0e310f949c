import Model

/// Writes one packet: first its header, then as many member updates as fit.
struct GossipPacketWriter {
    private var head: ByteWriter
    private var news = ByteWriter(reservingCapacity: GossipPacket.maximumBytes)
    private var count: UInt8 = 0

    init(from sender: GossipPacket.Sender, _ body: GossipPacket.Body) {
        head = ByteWriter(reservingCapacity: GossipPacket.maximumBytes)
        head.u8(GossipPacket.version)
        head.u8(body.kind)
        head.run(sender.run)
        head.varint(sender.incarnation)
        head.u8(sender.state.rawValue)
        switch body {
        case .ping(let sequence), .acknowledgement(let sequence):
            head.u32(sequence)
            head.varint(0)
        case .nack(let sequence):
            head.u32(sequence)
        case .pingRequest(let sequence, let target, let boot):
            head.u32(sequence)
            head.u64(target.rawValue)
            head.u64(boot.high)
            head.u64(boot.low)
        case .gossip:
            break
        case .sync(let wantsReply):
            head.u8(wantsReply ? 1 : 0)
        case .refused(let run, let owner):
            head.run(run)
            head.run(owner)
        case .removed(let run):
            head.run(run)
        }
    }

    /// Adds a member update. Returns false and leaves the packet unchanged if the update does not fit.
    mutating func append(_ update: MemberUpdate) -> Bool {
        var writer = ByteWriter(reservingCapacity: 128)
        update.write(to: &writer)
        guard count < .max, head.bytes.count + 1 + news.bytes.count + writer.bytes.count <= GossipPacket.maximumBytes
        else {
            return false
        }
        news.raw(writer.bytes)
        count += 1
        return true
    }

    func encoded() -> [UInt8] {
        var whole = head
        whole.u8(count)
        whole.raw(news.bytes)
        return whole.bytes
    }
}

extension GossipPacket {
    /// Decodes a whole packet.
    ///
    /// - Throws: ``FormatError`` if the version is unknown, the packet is too long or truncated, or a field is invalid.
    package init(reading bytes: ArraySlice<UInt8>) throws(FormatError) {
        guard bytes.count <= Self.maximumBytes else { throw .invalid("packet length") }
        var reader = ByteReader(bytes)
        let version = try reader.u8()
        guard version == Self.version else { throw .unknownVersion(found: version, known: Self.version) }
        let kind = try reader.u8()
        sender = Sender(run: try reader.memberRun(), incarnation: try reader.incarnation(), state: try reader.state())
        guard sender.state != .suspect, sender.state != .dead else { throw .invalid("state of the sender") }
        body = try Body(kind: kind, reading: &reader)
        switch body {
        case .ping, .acknowledgement:
            guard try reader.lengthPrefixed().count <= Self.maximumReservedBytes else {
                throw .invalid("reserved bytes")
            }
        case .nack, .pingRequest, .gossip, .sync, .refused, .removed:
            break
        }
        for _ in 0..<(try reader.u8()) { updates.append(try MemberUpdate(reading: &reader)) }
        try reader.requireEnd()
    }
}

extension GossipPacket.Body {
    /// The byte that identifies the kind of the packet on the wire.
    var kind: UInt8 {
        switch self {
        case .ping: 1
        case .acknowledgement: 2
        case .nack: 3
        case .pingRequest: 4
        case .gossip: 5
        case .sync: 6
        case .refused: 7
        case .removed: 8
        }
    }

    /// Decodes the body of a packet. `kind` is the byte from the header that says which fields follow.
    init(kind: UInt8, reading reader: inout ByteReader) throws(FormatError) {
        switch kind {
        case 1: self = .ping(try reader.u32())
        case 2: self = .acknowledgement(try reader.u32())
        case 3: self = .nack(try reader.u32())
        case 4: self = .pingRequest(try reader.u32(), target: try reader.nodeID(), boot: try reader.boot())
        case 5: self = .gossip
        case 6:
            let flag = try reader.u8()
            guard flag <= 1 else { throw .invalid("sync flag") }
            self = .sync(wantsReply: flag == 1)
        case 7: self = .refused(try reader.memberRun(), owner: try reader.memberRun())
        case 8: self = .removed(try reader.memberRun())
        default: throw .invalid("packet kind")
        }
    }
}
