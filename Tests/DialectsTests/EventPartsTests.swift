import Broker
import Dialects
import Model
import Testing

@Suite("The parts of a large event")
struct EventPartsTests {
    private let item = message(#""\#(String(repeating: "x", count: EventParts.threshold))""#)

    private func joined(_ parts: EventParts) -> [UInt8] { parts.head + parts.body.encode(parts.item) + parts.tail }

    private func delivery(_ number: UInt16, _ guarantee: DeliveryGuarantee, tag: [UInt8] = []) -> Notice {
        let delivery = ConsumerDelivery(
            item: item, number: number, guarantee: guarantee, isRedelivery: number > 1, subscriptions: [], tag: tag)
        return .consumer(.delivery(delivery))
    }

    /// A connected MQTT 5 client with the given CONNECT properties.
    private func mqtt(properties: [UInt8]) -> MQTTConversation {
        let conversation = MQTTConversation(ConversationContext(node: "a", cluster: "c") { time.wall })
        let principal = Principal(user: "ann", roles: [])
        _ = conversation.steps(for: .opened(session: "s", principal, authenticateWithin: nil), on: nil)
        var body: [UInt8] = [0, 4, 0x4D, 0x51, 0x54, 0x54, 5, 2, 0, 0, UInt8(properties.count)]
        body += properties + [0, 1, 0x70]
        _ = conversation.steps(forBinary: [0x10, UInt8(body.count)] + body)
        let reference = RequestReference(id: nil, method: "connect")
        let consumer = OpenedConsumer(isResumed: false, generation: 0, subscriptions: [], state: [])
        _ = conversation.steps(for: .consumer(.opened(consumer)), to: reference)
        return conversation
    }

    @Test("equal the whole event in the JSON protocol", arguments: ["", "encoding=base64", "encoding=compact"])
    func live(query: String) throws {
        let conversation = LiveBench(query: query).conversation
        let notices: [Notice] = [
            .event(item), .work(DeliveryNotice(item: item, group: "a", attempt: 1, acknowledgementID: nil)),
            .work(DeliveryNotice(item: item, group: "b", attempt: 2, acknowledgementID: 99)),
            delivery(1, .unacknowledged), delivery(2, .exactlyOnce),
        ]
        var bodies: Set<EventEncoding> = []
        for notice in notices {
            let parts = try #require(conversation.parts(of: notice))
            #expect(notice.hasLargeMessage && joined(parts) == conversation.encode(notice))
            #expect(parts.head.count + parts.tail.count < 100)
            bodies.insert(parts.body)
        }
        #expect(bodies.count == 2)
    }

    @Test(
        "equal the whole packet in MQTT, with and without topic aliases", arguments: [[], [0x22, 0, 5]] as [[UInt8]])
    func packets(properties: [UInt8]) throws {
        let (split, whole) = (mqtt(properties: properties), mqtt(properties: properties))
        for notice in [.event(item), delivery(1, .atLeastOnce), delivery(2, .exactlyOnce)] {
            let parts = try #require(split.parts(of: notice))
            guard case .sendBinary(let packet) = whole.steps(for: notice, on: nil).first else {
                Issue.record("no packet")
                return
            }
            #expect(joined(parts) == packet && parts.head.count < 100 && parts.body.isBinary)
        }
        guard case .request(let request) = split.steps(forBinary: [0x40, 2, 0, 1])?.last,
            case .consumer(.acknowledge(1)) = request.command
        else {
            Issue.record("the PUBACK is not passed on")
            return
        }
    }

    /// A delivery with a payload of one byte, a content type, a large header, and a header that MQTT cannot express.
    private func deliveryWithHeaders() -> Notice {
        let headers = [
            MessageHeader(name: ":mqtt-properties", value: [4, 0x03, 0, 1, 0x74]),
            MessageHeader(name: "a", value: [UInt8](repeating: 0x78, count: 5_000)),
            MessageHeader(name: "b", value: [0xC2, 0x9F]),
        ]
        let message = Message(
            topic: name("chat"), generation: 1, offset: 7, event: "new-message", key: nil, publisher: "", source: "s1",
            messageID: nil, expiry: nil, payload: [0x31],
            metadata: MessageMetadata(contentType: .json, headers: headers))
        let record = Record(
            origin: partition.origin, slot: Slot(of: message.topic), position: 3, time: time, seen: 1,
            body: .message(message))
        let delivery = ConsumerDelivery(
            item: Sequenced(sequence: 9, record: record), number: 1, guarantee: .atLeastOnce, isRedelivery: false,
            subscriptions: [], tag: [])
        return .consumer(.delivery(delivery))
    }

    @Test("have the publisher's MQTT properties in the shared body")
    func sharedProperties() throws {
        let parts = try #require(mqtt(properties: [0x22, 0, 5]).parts(of: deliveryWithHeaders()))
        // The remaining length is 5,024. The properties have 5,013 bytes, and start with the topic alias.
        let head: [UInt8] = [0x32, 0xA0, 0x27, 0, 4, 0x63, 0x68, 0x61, 0x74, 0, 1, 0x95, 0x27, 0x23, 0, 1]
        var body: [UInt8] = [0x03, 0, 1, 0x74, 0x26, 0, 1, 0x61, 0x13, 0x88]
        body += [UInt8](repeating: 0x78, count: 5_000)
        body.append(0x31)
        #expect(parts.head == head)
        #expect(parts.body.encode(parts.item) == body)
    }

    @Test("count the shared MQTT properties towards the client's packet limit")
    func propertiesAtLimit() {
        let notice = deliveryWithHeaders()
        // Without a topic alias, the packet has 5,024 (0x13A0) bytes.
        #expect(mqtt(properties: [0x27, 0, 0, 0x13, 0xA0]).parts(of: notice) != nil)
        #expect(mqtt(properties: [0x27, 0, 0, 0x13, 0x9F]).parts(of: notice) == nil)
    }

    @Test("do not exist for a retained MQTT message, or for a packet above the client's limit")
    func unsplit() {
        #expect(mqtt(properties: []).parts(of: delivery(1, .atLeastOnce, tag: [1])) == nil)
        let limited = mqtt(properties: [0x27, 0, 0, 0x10, 0])
        #expect(limited.parts(of: .event(item)) == nil && limited.parts(of: delivery(1, .atLeastOnce)) == nil)
        #expect(limited.parts(of: .event(message("1"))) != nil)
    }
}
