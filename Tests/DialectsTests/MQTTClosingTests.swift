import Broker
import Dialects
import Model
import Testing

@Suite("An MQTT connection that closes with unanswered packets")
struct MQTTClosingTests {
    private static let version5: [UInt8] = [0x10, 14, 0, 4, 0x4D, 0x51, 0x54, 0x54, 5, 2, 0, 0, 0, 0, 1, 0x70]

    /// A connected client, by default of MQTT 3.1.1.
    private func connected(
        with connect: [UInt8] = [0x10, 13, 0, 4, 0x4D, 0x51, 0x54, 0x54, 4, 2, 0, 0, 0, 1, 0x70]
    ) -> MQTTConversation {
        let conversation = MQTTConversation(ConversationContext(node: "a", cluster: "c") { time.wall })
        let principal = Principal(user: "ann", roles: [])
        _ = conversation.steps(for: .opened(session: "s", principal, authenticateWithin: nil), on: nil)
        _ = conversation.steps(forBinary: connect)
        let consumer = OpenedConsumer(isResumed: false, generation: 0, subscriptions: [], state: [])
        _ = conversation.steps(for: .consumer(.opened(consumer)), to: RequestReference(id: nil, method: "connect"))
        return conversation
    }

    @Test("passes a limited number of filters to the broker", arguments: [(3, 60), (1_000, 2_040)])
    func filters(packetCount: Int, expected: Int) {
        let filters: [UInt8] = "abcdefghijklmnopqrstuvwxyz0123".utf8.flatMap { [0, 1, $0, 0] as [UInt8] }
        let subscribe: [UInt8] = [0x82, UInt8(2 + filters.count), 0, 1] + filters
        let conversation = connected()
        // The first packet is handled at once. The others wait for its answer.
        _ = conversation.steps(forBinary: Array(repeatElement(subscribe, count: packetCount).joined()))
        let subscriptions = conversation.finalRequests().filter {
            if case .subscribe = $0.command { true } else { false }
        }
        #expect(subscriptions.count == expected)
    }

    @Test("counts a topic alias like its name, in each turn and at the end")
    func aliases() {
        let conversation = connected(with: Self.version5)
        let (name, alias) = ([UInt8](repeating: 0x61, count: 1_024), [3, 0x23, 0, 1] as [UInt8])
        let header: [UInt8] = [0x30, 0x86, 8, 4, 0]
        _ = conversation.steps(forBinary: header + name + alias)
        let packet: [UInt8] = [0x30, 6, 0, 0] + alias
        let disconnect: [UInt8] = [0xE0, 0]
        let packets = Array(repeatElement(packet, count: 10_000).joined())
        let steps = conversation.steps(forBinary: packets + disconnect) ?? []
        #expect(steps.count { if case .request = $0 { true } else { false } } == 64)
        let last = conversation.finalRequests()
        #expect(last.count { if case .publish = $0.command { true } else { false } } == 1_024)
        #expect(last.contains { if case .consumer(.close(_, keepsWill: false)) = $0.command { true } else { false } })
    }

    @Test("limits the properties that it decodes, but not the payloads", arguments: [(true, 131), (false, 800)])
    func properties(hasProperties: Bool, expected: Int) {
        let conversation = connected(with: Self.version5)
        // The other packets wait for the answer to this SUBSCRIBE.
        _ = conversation.steps(forBinary: [0x82, 7, 0, 1, 0, 0, 1, 0x61, 0])
        let property: [UInt8] = [0x26, 0, 1, 0x61, 0, 2, 0x62, 0x62]
        let content = Array(repeatElement(property, count: 1_000).joined())
        let header: [UInt8] =
            hasProperties ? [0x30, 0xC5, 0x3E, 0, 1, 0x61, 0xC0, 0x3E] : [0x30, 0xC4, 0x3E, 0, 1, 0x61, 0]
        for _ in 0..<800 { _ = conversation.steps(forBinary: header + content) }
        let disconnect: [UInt8] = [0xE0, 0]
        _ = conversation.steps(forBinary: disconnect)
        let last = conversation.finalRequests()
        #expect(last.count { if case .publish = $0.command { true } else { false } } == expected)
        #expect(last.contains { if case .consumer(.close(_, keepsWill: false)) = $0.command { true } else { false } })
    }

    /// A client of MQTT 5 with a will, whose next packets must wait for the answer to a SUBSCRIBE.
    private func waitingWithWill() -> MQTTConversation {
        let header: [UInt8] = [0x10, 21, 0, 4, 0x4D, 0x51, 0x54, 0x54, 5, 6, 0, 0, 0, 0, 1, 0x70]
        let will: [UInt8] = [0, 0, 1, 0x77, 0, 1, 0x78]
        let conversation = connected(with: header + will)
        _ = conversation.steps(forBinary: [0x82, 7, 0, 1, 0, 0, 1, 0x61, 0])
        return conversation
    }

    private func discardsWill(_ steps: [DialectStep]?) -> Bool {
        (steps ?? []).contains { if case .discardWill = $0 { true } else { false } }
    }

    private static let endings: [([UInt8], Bool)] = [
        ([0xE0, 0], true), ([0xE0, 2, 0, 0], true), ([0xE0, 1, 4], false), ([0xE0, 1, 4, 0xE0, 0], false),
        // These are invalid: a flag, a property, an expiry that CONNECT did not allow, and a length.
        ([0xE1, 0], false), ([0xE0, 3, 0, 1, 0x7F], false), ([0xE0, 7, 0, 5, 0x11, 0, 0, 0, 9], false),
        ([0x30, 0xFF, 0xFF, 0xFF, 0xFF, 0xE0, 0], false),
    ]

    @Test("discards the will as soon as a normal DISCONNECT has arrived completely", arguments: endings)
    func waitingDisconnect(ending: [UInt8], isDiscarded: Bool) {
        let conversation = waitingWithWill()
        // The payload of this PUBLISH looks like a DISCONNECT.
        let publish: [UInt8] = [0x30, 6, 0, 1, 0x61, 0, 0xE0, 0]
        let bytes: [UInt8] = publish + ending
        var positions: [Int] = []
        for (index, byte) in bytes.enumerated() where discardsWill(conversation.steps(forBinary: [byte])) {
            positions.append(index)
        }
        let expected: [Int] = isDiscarded ? [bytes.count - 1] : []
        #expect(positions == expected)
    }

    @Test("searches a long backlog for DISCONNECT in steps, while it decodes the first packets")
    func distantDisconnect() {
        let conversation = waitingWithWill()
        let ping: [UInt8] = [0xC0, 0]
        let subscribe: [UInt8] = [0x82, 7, 0, 2, 0, 0, 1, 0x62, 0]
        var bytes: [UInt8] = ping + subscribe
        for _ in 0..<40_000 { bytes += ping }
        bytes += [0xE0, 0]
        #expect(!discardsWill(conversation.steps(forBinary: bytes)))
        let reply = Reply.subscribed(filter("a"), cursors: [], recovered: true, missed: 0)
        let reference = RequestReference(id: nil, method: "subscribe", batch: 0)
        #expect(!discardsWill(conversation.steps(for: reply, to: reference)))
        #expect(discardsWill(conversation.stepsAfterYield()))
    }

    @Test("counts the memory of QoS 2 messages that await PUBREL")
    func countsExchanges() {
        let conversation = connected()
        for id in UInt8(1)...200 { _ = conversation.steps(forBinary: [0x34, 5, 0, 1, 0x61, 0, id]) }
        #expect(conversation.heldBytes >= 3_600)
    }

    @Test("counts the memory of subscriptions that await retained messages")
    func countsRetainedLookups() {
        let conversation = connected()
        let reference = RequestReference(id: nil, method: "subscribe", batch: 0)
        for _ in 0..<101 {
            _ = conversation.steps(forBinary: [0x82, 6, 0, 1, 0, 1, 0x61, 0])
            let reply = Reply.subscribed(filter("a"), cursors: [], recovered: true, missed: 0)
            _ = conversation.steps(for: reply, to: reference)
        }
        #expect(conversation.heldBytes >= 25_600)
    }

    @Test("counts the memory of a CONNECT that awaits its login")
    func countsConnect() {
        let conversation = MQTTConversation(ConversationContext(node: "a", cluster: "c") { time.wall })
        let start: [UInt8] = [0x10, 118, 0, 4, 0x4D, 0x51, 0x54, 0x54, 4, 0xC2, 0, 0, 0, 1, 0x70, 0, 1, 0x61, 0, 100]
        _ = conversation.steps(forBinary: start + [UInt8](repeating: 0x78, count: 100))
        #expect(!conversation.hasBufferedInput && conversation.heldBytes >= 100)
    }

    @Test("frees an unfinished packet as soon as the node closes the connection")
    func freesUnfinishedPacket() {
        let conversation = MQTTConversation(ConversationContext(node: "a", cluster: "c") { time.wall })
        // The first 4 bytes of a CONNECT with 102 bytes.
        _ = conversation.steps(forBinary: [0x10, 100, 0, 4])
        #expect(conversation.heldBytes == 4)
        _ = conversation.lastMessage(beforeClosingWith: 1013, reason: "the node is short of memory")
        #expect(conversation.heldBytes == 0)
    }
}
