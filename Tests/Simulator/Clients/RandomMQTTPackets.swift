import Model

/// Writes the packets of one MQTT 3.1.1 or 5.0 client, with extreme values.
struct RandomMQTTPackets {
    private var random: RandomSource
    private let isVersion5: Bool

    init(random: RandomSource) {
        var random = random
        isVersion5 = random.chance(0.7)
        self.random = random
    }

    /// Returns CONNECT and a few more packets. They are split into two binary messages at a random byte.
    mutating func conversation() -> [[UInt8]] {
        var bytes = connect()
        for _ in 0..<Int.random(in: 1...12, using: &random) { bytes += request() }
        if random.chance(0.2) { bytes += packet(0xE0, []) }  // DISCONNECT
        let cut = Int.random(in: 1..<bytes.count, using: &random)
        return [Array(bytes[..<cut]), Array(bytes[cut...])]
    }

    private mutating func connect() -> [UInt8] {
        let (hasWill, hasPassword) = (random.chance(0.5), random.chance(0.3))
        var flags: UInt8 = random.chance(0.5) ? 0x02 : 0  // Clean Start
        if hasWill { flags |= 0x2C }  // retained, with QoS 1
        if hasPassword { flags |= 0xC0 }
        let version: UInt8 = isVersion5 ? 5 : 4
        let keepAlive = twoBytes(pick([0, 1, 65_535]))
        // Session Expiry Interval and Receive Maximum
        let options = properties([[0x11], seconds(), [0x21], positiveNumber()])
        // There are only a few client ids, so clients resume and take over each other's sessions.
        let clientID = String(repeating: "c", count: pick([0, 1, 2, 3, 1_000, 1_001]))
        var fields: [[UInt8]] = [text("MQTT"), [version, flags], keepAlive, options, text(clientID)]
        if hasWill {
            let delay = properties([[0x18], seconds()])
            fields += [delay, text(pick(RandomClients.topics)), text("gone")]
        }
        if hasPassword { fields += [text("somebody"), text(pick(["wrong", "50", "9223372036854775807"]))] }
        return packet(0x10, fields)
    }

    private mutating func request() -> [UInt8] {
        let id = positiveNumber()
        let qos = UInt8.random(in: 0...2, using: &random)
        switch Int.random(in: 0..<10, using: &random) {
        case 0..<4:  // SUBSCRIBE, with the highest Subscription Identifier
            return packet(0x82, [id, properties([[0x0B], varint(268_435_455)]), topicFilter(), [qos]])
        case 4..<7:  // PUBLISH, with a Message Expiry Interval
            let header: UInt8 = random.chance(0.3) ? 0x31 : 0x30
            let name = text(pick(RandomClients.topics))
            let expiry = properties([[0x02], seconds()])
            let payload = [UInt8](repeating: UInt8(ascii: "x"), count: pick([0, 1, 128, 16_384]))
            return packet(header | (qos << 1), [name, qos == 0 ? [] : id, expiry, payload])
        case 7: return packet(0xA2, [id, properties([]), topicFilter()])  // UNSUBSCRIBE
        case 8: return packet(pick([0x40, 0x50, 0x62, 0x70]), [id])  // PUBACK, PUBREC, PUBREL or PUBCOMP
        default: return packet(0xC0, [])  // PINGREQ
        }
    }

    private mutating func topicFilter() -> [UInt8] {
        if random.chance(0.05) { return text(String(repeating: "x", count: 65_535)) }
        let name = pick(RandomClients.topics)
        return text(pick([name, "\(name)/#", "$share/g/\(name)", "+"]))
    }

    private mutating func seconds() -> [UInt8] {
        let value: Int = pick([0, 1, 0x7FFF_FFFF, 0xFFFF_FFFF])
        return twoBytes(value >> 16) + twoBytes(value)
    }

    private mutating func positiveNumber() -> [UInt8] { twoBytes(pick([1, 2, 65_535])) }

    private mutating func pick<Value>(_ values: [Value]) -> Value { values.randomElement(using: &random)! }

    private func properties(_ fields: [[UInt8]]) -> [UInt8] { isVersion5 ? withLength(fields) : [] }

    private func packet(_ header: UInt8, _ fields: [[UInt8]]) -> [UInt8] { [header] + withLength(fields) }

    private func withLength(_ fields: [[UInt8]]) -> [UInt8] {
        let bytes: [UInt8] = fields.flatMap { $0 }
        return varint(bytes.count) + bytes
    }

    private func text(_ value: String) -> [UInt8] { twoBytes(value.utf8.count) + Array(value.utf8) }

    private func twoBytes(_ value: Int) -> [UInt8] {
        [UInt8(truncatingIfNeeded: value >> 8), UInt8(truncatingIfNeeded: value)]
    }

    private func varint(_ value: Int) -> [UInt8] {
        var writer = ByteWriter()
        writer.varint(UInt64(value))
        return writer.bytes
    }
}
