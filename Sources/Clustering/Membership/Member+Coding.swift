import Model

extension MemberUpdate {
    /// Encodes the member record. For a suspected member, also encodes which members suspect it.
    func write(to writer: inout ByteWriter) {
        member.write(to: &writer)
        guard member.state == .suspect else { return }
        writer.u8(UInt8(accusers.count))
        for accuser in accusers { writer.u64(accuser.rawValue) }
    }

    /// Decodes what ``write(to:)`` encoded.
    init(reading reader: inout ByteReader) throws(FormatError) {
        member = try Member(reading: &reader)
        guard member.state == .suspect else { return }
        let count = try reader.u8()
        guard count >= 1, count <= Self.maximumAccusers else { throw .invalid("accusers") }
        for _ in 0..<count { accusers.append(try reader.nodeID()) }
    }
}

extension Member {
    func write(to writer: inout ByteWriter) {
        writer.u64(id.rawValue)
        writer.run(run)
        writer.varint(incarnation)
        writer.u8(state.rawValue)
        writer.string(name)
        writer.hostPort(gossip)
        writer.hostPort(bus)
        writer.u8(UInt8(truncatingIfNeeded: fronts.count))
        for front in fronts { writer.hostPort(front) }
        writer.u8(wireVersion)
    }

    /// Decodes what ``write(to:)`` encoded. Throws an error if a field exceeds its limit.
    init(reading reader: inout ByteReader) throws(FormatError) {
        let before = reader.remaining
        id = try reader.nodeID()
        run = try reader.memberRun()
        incarnation = try reader.incarnation()
        state = try reader.state()
        name = try reader.string()
        guard name.utf8.count <= Self.maximumNameBytes else { throw .invalid("member name") }
        gossip = try reader.hostPort()
        bus = try reader.hostPort()
        let count = try reader.u8()
        guard count <= Self.maximumFronts else { throw .invalid("client endpoints") }
        var fronts: [HostPort] = []
        for _ in 0..<count { fronts.append(try reader.hostPort()) }
        self.fronts = fronts
        wireVersion = try reader.u8()
        guard before - reader.remaining <= Self.maximumBytes else { throw .invalid("member length") }
    }
}

extension ByteWriter {
    /// Writes the start time of a process (8 bytes) and its random boot id (16 bytes).
    mutating func run(_ run: Run) {
        u64(run.epochMilliseconds)
        u64(run.boot.high)
        u64(run.boot.low)
    }

    /// Writes a host as a string and a port as 2 bytes.
    mutating func hostPort(_ hostPort: HostPort) {
        string(hostPort.host)
        u16(hostPort.port)
    }
}

extension ByteReader {
    /// Reads a node id. 0 is invalid.
    mutating func nodeID() throws(FormatError) -> NodeID {
        let id = NodeID(rawValue: try u64())
        guard id.rawValue != 0 else { throw .invalid("node id") }
        return id
    }

    mutating func boot() throws(FormatError) -> Boot { Boot(high: try u64(), low: try u64()) }

    mutating func memberRun() throws(FormatError) -> Run { Run(epochMilliseconds: try u64(), boot: try boot()) }

    /// Reads an incarnation. It must not exceed ``GossipPacket/maximumIncarnation``.
    mutating func incarnation() throws(FormatError) -> UInt64 {
        let value = try varint()
        guard value <= GossipPacket.maximumIncarnation else { throw .invalid("incarnation") }
        return value
    }

    mutating func state() throws(FormatError) -> MemberState {
        guard let state = MemberState(rawValue: try u8()) else { throw .invalid("member state") }
        return state
    }

    /// Reads an address. An empty host or port 0 is invalid.
    mutating func hostPort() throws(FormatError) -> HostPort {
        let hostPort = HostPort(host: try string(), port: try u16())
        guard !hostPort.host.isEmpty, hostPort.host.utf8.count <= Member.maximumHostBytes, hostPort.port != 0 else {
            throw .invalid("endpoint")
        }
        return hostPort
    }
}
