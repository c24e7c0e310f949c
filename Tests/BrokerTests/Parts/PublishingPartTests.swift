import Broker
import Model
import Testing

@Suite("The publish validator") struct PublishValidatorTests {
    private let ledger = TestLedger()
    private let context: ShardContext
    private let validator: PublishValidator
    private let alice: SessionIndex

    init() throws {
        var settings = ShardSettings()
        settings.messageBytes = 8
        settings.connections.pendingRequests = 1
        context = ShardContext(settings: settings, access: .standard, ledger: ledger)
        let authorizer = Authorizer(context: context)
        let reads = ReadScheduler(context: context, authorizer: authorizer)
        let topicHandler = TopicHandler(
            context: context, authorizer: authorizer, acknowledger: Acknowledger(context: context), reads: reads,
            retained: RetainedHandler(context: context, authorizer: authorizer, reads: reads))
        validator = PublishValidator(context: context, authorizer: authorizer, topicHandler: topicHandler)
        alice = context.open(1, user: "alice")
        try createPrivateTopic("notes", .disk)
    }

    private func createPrivateTopic(_ name: String, _ durability: TopicDefinition.Durability) throws {
        let creation = TopicCreation(
            name: topic(name), kind: .stream, durability: durability, owner: "alice", groups: [],
            settings: TopicSettings(permission: .ownerOnly))
        _ = context.topics.insert(try ledger.createTopic(creation).get().definition, heads: Cursor())
    }

    /// Checks a small message after `change` has edited it. By default, Alice sends it to her own topic.
    private func refusal(
        to name: String = "notes", from session: SessionIndex? = nil,
        change: (inout Command.Publish) -> Void = { _ in }
    ) -> Refusal? {
        var publish = Command.Publish(topic: topic(name), payload: Array("1".utf8))
        change(&publish)
        var turn = Turn(after: .zero)
        return validator.check(publish, session ?? alice, &turn)
    }

    @Test("lets only the owner write to a private topic") func privateTopic() {
        #expect(refusal() == nil)
        #expect(refusal(from: context.open(2, user: "bob")) != nil)
    }

    @Test("refuses a topic that nobody created") func unknownTopic() {
        #expect(refusal(to: "other") == .topicUnknown(topic("other")))
    }

    @Test("accepts a payload up to the size limit") func size() {
        #expect(refusal { $0.payload = Array("12345678".utf8) } == nil)
        let tooLarge = refusal { $0.payload = Array("123456789".utf8) }
        #expect(tooLarge == .invalidMessage("the message has 9 bytes; it may have at most 8"))
    }

    @Test("measures a key in bytes, not in characters") func keyLength() {
        #expect(refusal { $0.key = String(repeating: "\u{e9}", count: 127) } == nil)
        let tooLong = refusal { $0.key = String(repeating: "\u{e9}", count: 128) }
        #expect(tooLong == .invalidMessage("\"key\" has 256 bytes; at most 255 are allowed"))
    }

    @Test("requires a positive time to live") func timeToLive() {
        #expect(refusal { $0.timeToLive = .milliseconds(1) } == nil)
        #expect(refusal { $0.timeToLive = .zero } == .invalidMessage("\"ttl\" must be 1 millisecond or more"))
    }

    @Test("refuses to store a message of a memory topic, unless the client accepts such topics") func memory() throws {
        try createPrivateTopic("ticks", .memory)
        let stored = refusal(to: "ticks") { $0.acknowledgement = .stored }
        #expect(stored == .notSupported(#"topic "ticks" is kept in memory: "ack" must be "none" or "accepted""#))
        let accepted = refusal(to: "ticks") {
            $0.acknowledgement = .stored
            $0.acceptsMemoryTopic = true
        }
        #expect(accepted == nil)
    }

    @Test("refuses a client that has too many unanswered requests") func pendingRequests() {
        context.sessions[alice].deferReply()
        #expect(refusal() == .rateLimited)
    }
}

@Suite("The deliverer's backlog") struct DeliveryBacklogPartTests {
    private var backlog = DeliveryBacklog(receiversPerStep: 1)

    private func records(_ sequences: ClosedRange<UInt64>) -> [Sequenced] {
        let record = Sequenced.firstJob().record
        return sequences.map { Sequenced(sequence: $0, record: record, transition: nil) }
    }

    @Test("is behind while the mailbox has more records") mutating func moreInMailbox() {
        backlog.fill(with: (records(1...2), true))
        backlog.advance(to: 2)
        #expect(backlog.isEmpty)
        #expect(backlog.isBehind)
    }

    @Test("keeps its place when it gets the rest of the mailbox") mutating func restOfMailbox() {
        backlog.fill(with: (records(1...2), true))
        backlog.advance(to: 1)
        backlog.append(restOfMailbox: records(3...4))
        #expect(backlog.records[backlog.start...].map(\.sequence) == [2, 3, 4])
        #expect(backlog.isBehind)
        backlog.advance(to: 4)
        #expect(!backlog.isBehind)
    }
}
