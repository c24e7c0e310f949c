import Model

/// Encodes the packets for one client.
struct MQTTEncoder {
    static let pingResponse = [MQTTPacket.Kind.pingresp.firstByte, 0]

    /// The largest packet that the client accepts, in bytes.
    let packetLimit: Int
    let version: MQTTVersion
    /// Whether the client wants Reason Strings. This is the Request Problem Information property of its CONNECT, or nil
    /// if it sent none.
    let wantsReasons: Bool?

    /// - Parameter properties: the properties of the client's CONNECT.
    init(_ version: MQTTVersion, _ properties: MQTTProperties = MQTTProperties()) {
        self.version = version
        packetLimit = properties.number(.maximumPacketSize).map { Int($0) } ?? .max
        wantsReasons = properties.number(.requestProblemInformation).map { $0 == 1 }
    }

    /// Encodes a CONNACK that accepts the client.
    func acceptance(isSessionPresent: Bool, _ properties: MQTTProperties) -> [UInt8] {
        packet(.connack, [isSessionPresent && version != .v31 ? 1 : 0, 0], properties)
    }

    /// Encodes a CONNACK that refuses the client; nil if the client's MQTT version has no code for the reason.
    func rejection(_ reason: MQTTReason, sentence: String?) -> [UInt8]? {
        guard let code = version == .v5 ? reason.rawValue : reason.returnCode else { return nil }
        return explained(.connack, [0, code], sentence) ?? packet(.connack, [0, code], MQTTProperties())
    }

    /// Encodes DISCONNECT. Returns nil for MQTT 3.1 and 3.1.1, in which only clients may send DISCONNECT.
    func disconnect(_ reason: MQTTReason, sentence: String?) -> [UInt8]? {
        guard version == .v5 else { return nil }
        return explained(.disconnect, [reason.rawValue], sentence) ?? packet(.disconnect, [reason.rawValue], nil)
    }

    /// Encodes a DISCONNECT that redirects the client to other servers (§4.11). Returns nil for MQTT 3.1 and 3.1.1.
    func redirection(to servers: [String]) -> [UInt8]? {
        var properties = MQTTProperties()
        if !servers.isEmpty { properties.append(.serverReference, text: servers.joined(separator: " ")) }
        return version == .v5 ? packet(.disconnect, [MQTTReason.useAnotherServer.rawValue], properties) : nil
    }

    /// Encodes PUBACK, PUBREC, PUBREL or PUBCOMP.
    func acknowledgement(
        _ kind: MQTTPacket.Kind, id: UInt16, _ reason: MQTTReason = .success, sentence: String? = nil
    ) -> [UInt8] {
        guard version == .v5, reason != .success else { return [kind.firstByte, 2] + id.bytes }
        let header = id.bytes + [reason.rawValue]
        return explained(kind, header, sentence) ?? packet(kind, header, nil)
    }

    /// Encodes SUBACK or UNSUBACK, with one code for each filter.
    func results(_ kind: MQTTPacket.Kind, id: UInt16, codes: [UInt8], sentence: String?) -> [UInt8] {
        guard version == .v5 else {
            let codes = kind == .suback ? codes.map { min($0, MQTTReason.unspecified.rawValue) } : []
            return packet(kind, id.bytes, nil, payload: codes)
        }
        return explained(kind, id.bytes, sentence, payload: codes)
            ?? packet(kind, id.bytes, MQTTProperties(), payload: codes)
    }

    func publish(_ publish: MQTTPacket.Publish) -> [UInt8] {
        var bytes = head(of: publish, sharedPropertyBytes: 0, spareCapacity: publish.payload.count)
        bytes.append(contentsOf: publish.payload)
        return bytes
    }

    /// Encodes the part of a PUBLISH that comes before ``EventEncoding/mqttBody(_:)``. Returns nil if the whole packet
    /// would exceed the client's size limit.
    ///
    /// - Parameter publish: the packet for `message`, created with `omitsHeaders`.
    func head(of publish: MQTTPacket.Publish, for message: Message) -> [UInt8]? {
        let shared = version == .v5 ? message.sharedMQTTPropertyBytes : 0
        let head = self.head(of: publish, sharedPropertyBytes: shared, spareCapacity: 0)
        return head.count + shared + publish.payload.count <= packetLimit ? head : nil
    }

    /// Encodes a PUBLISH without its payload.
    ///
    /// - Parameter sharedPropertyBytes: how many bytes of MQTT 5 properties are sent between the result and the
    ///   payload. The result omits these bytes, but its length fields count them.
    private func head(of publish: MQTTPacket.Publish, sharedPropertyBytes: Int, spareCapacity: Int) -> [UInt8] {
        var header = ByteWriter()
        header.mqttField(publish.topic.utf8)
        if publish.qos > .atMostOnce { header.u16(publish.id) }
        if version == .v5 {
            let own = publish.properties.encodedEntries
            header.varint(UInt64(own.count + sharedPropertyBytes))
            header.raw(own)
        }
        var writer = ByteWriter(reservingCapacity: 5 + header.bytes.count + spareCapacity)
        var first = MQTTPacket.Kind.publish.firstByte
        first |= publish.qos.rawValue << 1
        if publish.isDuplicate { first |= 8 }
        if publish.isRetained { first |= 1 }
        writer.u8(first)
        writer.varint(UInt64(header.bytes.count + sharedPropertyBytes + publish.payload.count))
        writer.raw(header.bytes)
        return writer.bytes
    }

    /// Encodes a packet with `sentence` as its Reason String.
    ///
    /// - Returns: nil if no Reason String can be sent: there is no sentence, the client does not want one, or the
    ///   packet would be too large for the client.
    private func explained(
        _ kind: MQTTPacket.Kind, _ header: [UInt8], _ sentence: String?, payload: [UInt8] = []
    ) -> [UInt8]? {
        guard let sentence, wantsReasons != false else { return nil }
        var properties = MQTTProperties()
        properties.append(.reasonString, text: sentence)
        let bytes = packet(kind, header, properties, payload: payload)
        return bytes.count <= packetLimit ? bytes : nil
    }

    private func packet(
        _ kind: MQTTPacket.Kind, _ header: [UInt8], _ properties: MQTTProperties?, payload: [UInt8] = []
    ) -> [UInt8] {
        var encoded = ByteWriter(reservingCapacity: 0)
        if version == .v5 { properties?.write(to: &encoded) }
        let length = header.count + encoded.bytes.count + payload.count
        var writer = ByteWriter(reservingCapacity: length + 5)
        writer.u8(kind.firstByte)
        writer.varint(UInt64(length))
        writer.raw(header)
        writer.raw(encoded.bytes)
        writer.raw(payload)
        return writer.bytes
    }
}

extension ByteWriter {
    /// Appends a length-prefixed string or binary field (§1.5.6). It must have at most 65,535 bytes.
    mutating func mqttField(_ bytes: some Collection<UInt8>) {
        u16(UInt16(bytes.count))
        raw(bytes)
    }
}

extension UInt16 {
    fileprivate var bytes: [UInt8] { [UInt8(self >> 8), UInt8(self & 0xFF)] }
}
