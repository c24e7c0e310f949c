/// Splits a client's byte stream into packets, and checks their syntax. After an error, the stream cannot continue.
package struct MQTTDecoder {
    /// The maximum size of a packet in bytes. A larger packet is refused as soon as its header has arrived.
    var packetLimit: Int
    private var buffer: [UInt8] = []
    /// Where the next packet begins in `buffer`.
    private var start = 0
    /// How many bytes of the backlog ``findDisconnect(within:)`` has passed over. It covers whole packets.
    private var searchedBytes = 0
    /// The version that the client named in CONNECT; nil until then.
    package private(set) var version: MQTTVersion?
    /// Whether the client is a mosquitto bridge. Before MQTT 5, a bridge adds 0x80 to its protocol level.
    private var isBridge = false

    package init(packetLimit: Int) { self.packetLimit = packetLimit }

    /// The number of bytes that are not decoded yet.
    var backlog: Int { buffer.count - start }

    package mutating func append(_ bytes: [UInt8]) {
        buffer.removeFirst(start)
        start = 0
        if buffer.isEmpty { buffer = bytes } else { buffer += bytes }
    }

    /// Frees the bytes that are not decoded yet. The stream cannot continue afterwards.
    mutating func discardBacklog() { (buffer, start, searchedBytes) = ([], 0, 0) }

    /// Returns the next packet; nil if it has not arrived completely.
    package mutating func next() throws(MQTTFailure) -> MQTTPacket? {
        guard backlog > 0 else { return nil }
        let first = buffer[start]
        guard let kind = MQTTPacket.Kind(rawValue: first >> 4) else { throw .violation("there is no packet type 0") }
        guard version != nil || kind == .connect else { throw .silent("the first packet must be CONNECT") }
        guard var body = try nextBody() else { return nil }
        let packet: MQTTPacket
        if let version {
            packet = try body.packet(kind, firstByte: first, version)
        } else {
            let version = try readVersion(from: &body)
            packet = .connect(try body.connect(firstByte: first, version, isBridge: isBridge))
        }
        try body.requireEnd()
        guard isBridge, case .subscribe(let id, let subscriptions) = packet else { return packet }
        return .subscribe(id: id, subscriptions.map(\.bridged))
    }

    /// Drops the next packet without decoding it, unless it is incomplete or of this kind. Returns whether it did.
    mutating func skipNext(unless kind: MQTTPacket.Kind) throws(MQTTFailure) -> Bool {
        guard backlog > 0, buffer[start] >> 4 != kind.rawValue else { return false }
        return try nextBody() != nil
    }

    /// Searches the backlog for a DISCONNECT, without decoding the packets before it. Each call continues where the
    /// previous one stopped, and passes over at most `packets` packets.
    ///
    /// - Returns: the DISCONNECT, which stays in the backlog; nil if none has been found yet.
    /// - Throws: the error that ``next()`` will throw when it gets that far.
    mutating func findDisconnect(within packets: Int) throws(MQTTFailure) -> MQTTPacket? {
        guard let version else { return nil }
        for _ in 0..<packets {
            let position = start + searchedBytes
            guard position < buffer.count, let body = try body(at: position) else { return nil }
            if buffer[position] >> 4 == MQTTPacket.Kind.disconnect.rawValue {
                var reader = MQTTFieldReader(body)
                let packet = try reader.packet(.disconnect, firstByte: buffer[position], version)
                try reader.requireEnd()
                return packet
            }
            searchedBytes = body.endIndex - start
        }
        return nil
    }

    private mutating func nextBody() throws(MQTTFailure) -> MQTTFieldReader? {
        guard let body = try body(at: start) else { return nil }
        searchedBytes = max(0, searchedBytes - (body.endIndex - start))
        start = body.endIndex
        // Free the memory of the decoded packets, so that an idle connection keeps no buffer.
        if backlog <= buffer.capacity / 4 { (buffer, start) = (backlog == 0 ? [] : Array(buffer[start...]), 0) }
        return MQTTFieldReader(body)
    }

    /// The body of the packet that begins at an index of `buffer`; nil if the packet has not arrived completely.
    private func body(at position: Int) throws(MQTTFailure) -> ArraySlice<UInt8>? {
        var reader = MQTTFieldReader(buffer[(position + 1)...])
        guard reader.rest.count >= 4 || reader.rest.contains(where: { $0 < 0x80 }) else { return nil }
        let length: Int
        do { length = Int(try reader.varint()) } catch { throw .silent(error.sentence) }
        let size = reader.rest.startIndex - position + length
        guard size <= packetLimit else {
            throw MQTTFailure(.packetTooLarge, "the packet has \(size) bytes; it may have at most \(packetLimit)")
        }
        return length <= reader.rest.count ? reader.rest.prefix(length) : nil
    }

    private mutating func readVersion(from body: inout MQTTFieldReader) throws(MQTTFailure) -> MQTTVersion {
        let name = try body.string()
        guard name == "MQTT" || name == "MQIsdp" else { throw .silent("the protocol name must be MQTT") }
        let level = try body.u8()
        isBridge = level == 0x83 || level == 0x84
        let named = MQTTVersion(rawValue: isBridge ? level - 0x80 : level)
        // If the version is unknown, assume MQTT 5, so that the refusal below is sent in that format.
        version = named ?? .v5
        guard let named, (named == .v31) == (name == "MQIsdp") else {
            throw MQTTFailure(.unsupportedVersion, "the protocol must be MQTT 3.1, 3.1.1 or 5.0")
        }
        return named
    }
}

// The bodies of the packets.
extension MQTTFieldReader {
    /// The maximum number of filters in SUBSCRIBE and UNSUBSCRIBE. A client that sends more is disconnected.
    private static let filterLimit = 1_024

    fileprivate mutating func packet(
        _ kind: MQTTPacket.Kind, firstByte: UInt8, _ version: MQTTVersion
    ) throws(MQTTFailure) -> MQTTPacket {
        // MQTT 3.1 clients set the DUP flag on any packet that they resend, so ignore the flag for that version.
        let hasValidFlags = (version == .v31 ? firstByte & ~8 : firstByte) == kind.firstByte
        switch kind {
        case .publish: return .publish(try publish(flags: firstByte, version))
        case .connect, .connack: throw .violation("\(kind.name) is not allowed after the first CONNECT")
        case .auth: throw .violation("AUTH needs an authentication method, and this node has none")
        case _ where !hasValidFlags: throw .malformed("the flags of \(kind.name) must be \(kind.firstByte & 15)")
        case .pingreq where !isAtEnd, .pingresp where !isAtEnd: throw .silent("\(kind.name) must be empty")
        case .suback, .unsuback, .pingresp: throw .violation("only a server may send \(kind.name)")
        case .pingreq: return .ping
        case .puback, .pubrec, .pubrel, .pubcomp: return try acknowledgement(kind, version)
        case .subscribe, .unsubscribe: return try filters(kind, version)
        case .disconnect:
            let (code, properties) = try outcome(version, allowing: [.sessionExpiry, .reasonString, .serverReference])
            return .disconnect(keepsWill: code != 0, sessionExpiry: properties.number(.sessionExpiry))
        }
    }

    /// Reads the part of CONNECT that follows the protocol version.
    fileprivate mutating func connect(
        firstByte: UInt8, _ version: MQTTVersion, isBridge: Bool
    ) throws(MQTTFailure) -> MQTTPacket.Connect {
        guard rest.count >= 3 else { throw .silent("CONNECT must have flags and a keep-alive") }
        let flags = try u8()
        guard version == .v31 || (firstByte & 15 == 0 && flags & 1 == 0) else {
            throw .silent("the reserved flags of CONNECT must be 0")
        }
        guard let willQoS = MQTTQoS(rawValue: flags >> 3 & 3) else { throw .silent("the will's QoS must be 0, 1 or 2") }
        var connect = MQTTPacket.Connect(isCleanStart: flags & 2 != 0, keepAlive: try u16())
        connect.properties = try properties(version, allowing: MQTTProperty.ofConnect)
        guard let clientID = String(mqtt: try binary()) else {
            throw MQTTFailure(version == .v5 ? .invalidClientID : nil, "the client id must be printable UTF-8")
        }
        connect.clientID = clientID
        if flags & 4 != 0 {
            connect.will = try will(willQoS, isRetained: flags & 0x20 != 0, version, isBridge: isBridge)
        } else if flags & 0x38 != 0, version != .v31 {
            throw .violation("without a will, its QoS and retain flags must be 0")
        }
        guard version == .v5 || flags & 0xC0 != 0x40 else { throw .violation("a password needs a user name") }
        do {
            if flags & 0x80 != 0 { connect.user = try string() }
            if flags & 0x40 != 0 { connect.password = try binary() }
        } catch {
            throw .silent("the credentials are malformed: \(error.sentence)")
        }
        return connect
    }

    private mutating func will(
        _ qos: MQTTQoS, isRetained: Bool, _ version: MQTTVersion, isBridge: Bool
    ) throws(MQTTFailure) -> MQTTPacket.Publish? {
        let properties = try properties(version, allowing: MQTTProperty.ofWill)
        let topic = try topicName()
        // By default, a mosquitto bridge sets a will message on a `$SYS` topic, but `$SYS` is read-only in Roost.
        // Accept the bridge anyway, and drop its will message.
        if isBridge, topic.hasPrefix("$SYS/") {
            _ = try binary()
            return nil
        }
        guard !topic.isEmpty, topic.utf8.first != UInt8(ascii: "$") else {
            throw .violation("the will's topic must not be empty or begin with $")
        }
        return MQTTPacket.Publish(
            topic: topic, qos: qos, isRetained: isRetained, properties: properties, payload: try binary())
    }

    private mutating func publish(flags: UInt8, _ version: MQTTVersion) throws(MQTTFailure) -> MQTTPacket.Publish {
        guard let qos = MQTTQoS(rawValue: flags >> 1 & 3) else { throw .malformed("the QoS must be 0, 1 or 2") }
        var publish = MQTTPacket.Publish(
            topic: try topicName(), qos: qos, isRetained: flags & 1 != 0, isDuplicate: flags & 8 != 0)
        if qos > .atMostOnce {
            publish.id = try packetID(ifZero: .protocolError)
        } else if publish.isDuplicate {
            throw .malformed("the flag DUP must be 0 at QoS 0")
        }
        publish.properties = try properties(version, allowing: MQTTProperty.ofPublish)
        guard !publish.topic.isEmpty || publish.properties[.topicAlias] != nil else {
            throw .malformed("PUBLISH needs a topic name or a topic alias")
        }
        publish.payload = Array(try bytes(rest.count))
        return publish
    }

    private mutating func acknowledgement(
        _ kind: MQTTPacket.Kind, _ version: MQTTVersion
    ) throws(MQTTFailure) -> MQTTPacket {
        let id = try packetID(ifZero: .protocolError)
        let code = try outcome(version, allowing: [.reasonString]).code
        let answersPublish = kind == .puback || kind == .pubrec
        guard code == 0 || (answersPublish ? [0x10, 0x80, 0x83, 0x87, 0x90, 0x91, 0x97, 0x99] : [0x92]).contains(code)
        else { throw .violation("\(kind.name) has no reason code \(code)") }
        return .acknowledgement(kind, id: id, isFailure: code >= 0x80)
    }

    private mutating func filters(_ kind: MQTTPacket.Kind, _ version: MQTTVersion) throws(MQTTFailure) -> MQTTPacket {
        let id = try packetID(ifZero: .malformedPacket)
        let allowed: [MQTTProperty] = kind == .subscribe ? [.subscriptionID] : []
        let identifier = try properties(version, allowing: allowed, otherwise: .malformedPacket).number(.subscriptionID)
        var subscriptions: [MQTTSubscription] = []
        repeat {
            guard subscriptions.count < Self.filterLimit else {
                throw MQTTFailure(.quotaExceeded, "\(kind.name) may have at most \(Self.filterLimit) filters")
            }
            let (text, options) = (try string(), kind == .subscribe ? try u8() : 0)
            guard version == .v5 || options < 3 else { throw .malformed("the requested QoS must be 0, 1 or 2") }
            subscriptions.append(try MQTTSubscription(text, options: options, identifier: identifier))
        } while !isAtEnd
        return kind == .subscribe
            ? .subscribe(id: id, subscriptions) : .unsubscribe(id: id, filters: subscriptions.map(\.text))
    }

    /// Reads an optional reason code, followed by optional properties.
    private mutating func outcome(
        _ version: MQTTVersion, allowing allowed: [MQTTProperty]
    ) throws(MQTTFailure) -> (code: UInt8, properties: MQTTProperties) {
        let code = version == .v5 && !isAtEnd ? try u8() : 0
        return (code, isAtEnd ? MQTTProperties() : try properties(version, allowing: allowed))
    }

    private mutating func properties(
        _ version: MQTTVersion, allowing allowed: [MQTTProperty], otherwise: MQTTReason = .protocolError
    ) throws(MQTTFailure) -> MQTTProperties {
        version == .v5 ? try MQTTProperties(from: &self, allowing: allowed, otherwise: otherwise) : MQTTProperties()
    }

    private mutating func packetID(ifZero reason: MQTTReason) throws(MQTTFailure) -> UInt16 {
        let id = try u16()
        guard id != 0 else { throw MQTTFailure(reason, "a packet identifier must be 1 or more") }
        return id
    }

    private mutating func topicName() throws(MQTTFailure) -> String {
        let name = try string()
        guard !name.hasMQTTWildcard else { throw .malformed("a topic name must not contain + or #") }
        return name
    }
}
