import Broker
import Dialects
import Model
import Synchronization
import Testing

@Suite("A Centrifugo client whose replies are delayed")
struct CentrifugoRevocationTests {
    /// Accepts every token. Subscription tokens are for the channel `a`, and expire after 8 seconds.
    private final class Authority: CentrifugoAuthority {
        let now = Mutex(WallTime(milliseconds: 0))

        var settings: CentrifugoSettings {
            var namespace = CentrifugoNamespace()
            namespace.options = [.presence, .presenceForSubscriber, .historyForSubscriber, .forceRecovery]
            namespace.history = .unlimited
            var settings = CentrifugoSettings()
            settings.namespaces = ["": namespace]
            return settings
        }

        func claims(of token: String, isForSubscription: Bool) throws(Refusal) -> [UInt8]? {
            if isForSubscription { return Array(#"{"sub":"eve","channel":"a","exp":8}"#.utf8) }
            let claims = token == "with-channel" ? #"{"sub":"eve","channels":["a"]}"# : #"{"sub":"eve"}"#
            return Array(claims.utf8)
        }

        func principal(user: String, claims: [UInt8]?, at now: WallTime) throws(Refusal) -> Principal {
            Principal(user: user, roles: [])
        }
    }

    /// A conversation, and a broker that answers reads only when the test says so.
    private final class Connection {
        private let authority: Authority
        private let conversation: CentrifugoConversation
        private let topic: TopicName
        private var reads: [RequestReference] = []
        private(set) var received = ""
        private(set) var isSubscribed = false
        private(set) var closeCode: UInt16?
        /// If true, requests to subscribe wait for ``answerReads(with:)`` too.
        var delaysSubscribes = false

        init(token: String = "plain", subscriptions: String = "{}") throws {
            let authority = Authority()
            var context = ConversationContext(node: "a", cluster: "c") { authority.now.withLock { $0 } }
            context.centrifugo = authority
            self.authority = authority
            conversation = CentrifugoConversation(context, query: "")
            topic = try TopicName("a")
            send(#"{"id":1,"connect":{"token":"\#(token)","subs":\#(subscriptions)}}"#)
        }

        var heldBytes: Int { conversation.heldBytes }

        func send(_ command: String) { perform(conversation.steps(for: Array(command.utf8))) }

        func subscribe() { send(#"{"id":2,"subscribe":{"channel":"a","token":"t"}}"#) }

        func callServerAPI(_ method: String) {
            let payload = Array(#"{"\#(method)":{"user":"eve","channel":"a"}}"#.utf8)
            perform(conversation.steps(for: Notice.instruction(payload), on: nil))
        }

        /// Ends the subscription in the broker, which does so when the topic is deleted or replaced.
        func deleteTopic() { end(because: .topicUnknown(topic)) }

        func makeTopicPrivate() { end(because: .permissionDenied(action: "read", topic: topic.text)) }

        private func end(because refusal: Refusal) {
            isSubscribed = false
            perform(conversation.steps(for: Notice.subscriptionEnded(topic, refusal), on: nil))
        }

        func confirmSubscribes() {
            answerReads(with: .subscribed(TopicFilter(topic), cursors: [], recovered: false, missed: 0))
        }

        func expireToken() { authority.now.withLock { $0 = WallTime(milliseconds: 60_000) } }

        func fireTimer() { perform(conversation.stepsWhenDue()) }

        /// Answers the waiting reads. The default reply lets the setup of a subscription succeed.
        func answerReads(with reply: Reply = .refused(.notSupported("no history"))) {
            let waiting = reads
            reads = []
            for reference in waiting { perform(conversation.steps(for: reply, to: reference)) }
        }

        private func perform(_ steps: [DialectStep]) {
            for case .send(let frame) in steps { received += String(decoding: frame, as: UTF8.self) }
            for case .close(let code, _) in steps { closeCode = code }
            for case .request(let request) in steps {
                let reply: Reply
                switch request.command {
                case .numberedHistory, .presence:
                    reads.append(request.reference)
                    continue
                case .subscribe where delaysSubscribes:
                    isSubscribed = true
                    reads.append(request.reference)
                    continue
                case .subscribe:
                    isSubscribed = true
                    reply = .subscribed(TopicFilter(topic), cursors: [], recovered: false, missed: 0)
                case .unsubscribe:
                    isSubscribed = false
                    reply = .unsubscribed(TopicFilter(topic))
                default: reply = .authenticated(Principal(user: "eve", roles: []))
                }
                perform(conversation.steps(for: reply, to: request.reference))
            }
            if case .yield? = steps.last { perform(conversation.stepsAfterYield()) }
        }
    }

    @Test("gets no result after it was unsubscribed", arguments: ["history", "presence", "presence_stats"])
    func delayedQuery(method: String) throws {
        let connection = try Connection()
        connection.subscribe()
        connection.answerReads()
        connection.send(#"{"id":3,"\#(method)":{"channel":"a"}}"#)
        connection.callServerAPI("unsubscribe")
        #expect(!connection.received.contains("permission denied"))
        connection.answerReads(with: .refused(.topicUnknown(try TopicName("a"))))
        #expect(connection.received.contains("permission denied"))
    }

    @Test("is unsubscribed at once during setup, even if a subscribe call of the server API waits")
    func unsubscribeDuringSetup() throws {
        let connection = try Connection()
        connection.subscribe()
        connection.callServerAPI("subscribe")
        connection.callServerAPI("unsubscribe")
        #expect(!connection.isSubscribed)
        connection.answerReads()
        #expect(!connection.isSubscribed)
        #expect(connection.received.contains("permission denied"))
    }

    @Test("connects without the channel from which it was unsubscribed meanwhile")
    func unsubscribeDuringConnect() throws {
        let connection = try Connection(token: "with-channel")
        connection.callServerAPI("unsubscribe")
        #expect(!connection.isSubscribed)
        #expect(connection.received.contains(#""connect""#))
        #expect(!connection.received.contains(#""subs""#))
    }

    @Test("is told if its subscription ends just after the reply", arguments: [true, false])
    func endWhileStarting(isDeleted: Bool) throws {
        let connection = try Connection()
        connection.subscribe()
        connection.delaysSubscribes = true
        connection.answerReads()
        #expect(connection.received.contains(#"{"id":2,"subscribe""#))
        // This command waits until the setup is over.
        connection.send(#"{"id":3,"unsubscribe":{"channel":"a"}}"#)
        if isDeleted { connection.deleteTopic() } else { connection.makeTopicPrivate() }
        connection.confirmSubscribes()
        #expect(connection.received.contains(#""unsubscribe":{"code":\#(isDeleted ? 2500 : 2000)"#))
        #expect(connection.received.contains(#"{"id":3,"unsubscribe""#))
        #expect(!connection.isSubscribed)
    }

    @Test("gets a temporary error if the topic is replaced before the reply")
    func endWhileReading() throws {
        let connection = try Connection()
        connection.subscribe()
        connection.deleteTopic()
        connection.answerReads()
        #expect(connection.received.contains(#"{"id":2,"error":{"code":100"#))
        #expect(connection.received.contains(#""temporary":true"#))
        #expect(!connection.isSubscribed)
    }

    @Test("must reconnect if the topic of a server-side subscription is replaced before the reply to connect")
    func endWhileConnecting() throws {
        let connection = try Connection(token: "with-channel")
        connection.deleteTopic()
        connection.answerReads()
        #expect(connection.closeCode == 3010)
        #expect(!connection.received.contains(#""connect""#))
    }

    @Test("is charged for missed messages until it gets them or is unsubscribed", arguments: [true, false])
    func heldMessages(isUnsubscribed: Bool) throws {
        let connection = try Connection(token: "with-channel", subscriptions: #"{"a":{"recover":true}}"#)
        let item = message("1")
        var page = TopicPage(messages: Array(repeating: item, count: 100))
        page.number = 100
        let issuer = item.record.partition(of: try #require(item.record.message))
        connection.answerReads(with: .numbered(NumberedPage(page, newest: Bookmark(issuer: issuer, number: 100))))
        #expect(connection.heldBytes == Reply.byteCount(of: page.messages))
        if isUnsubscribed { connection.callServerAPI("unsubscribe") } else { connection.fireTimer() }
        #expect(connection.heldBytes == 0)
    }

    @Test("keeps a new subscription if the broker reports the end of an earlier one")
    func endOfEarlierSubscription() throws {
        let connection = try Connection()
        connection.delaysSubscribes = true
        connection.subscribe()
        connection.deleteTopic()
        connection.delaysSubscribes = false
        connection.confirmSubscribes()
        connection.answerReads()
        #expect(connection.received.contains(#"{"id":2,"subscribe""#))
        #expect(connection.isSubscribed)
    }

    @Test("loses a subscription whose token expires during setup", arguments: [true, false])
    func expiryDuringSetup(isTimerFirst: Bool) throws {
        let connection = try Connection()
        connection.subscribe()
        connection.expireToken()
        if isTimerFirst { connection.fireTimer() } else { connection.answerReads() }
        #expect(!connection.isSubscribed)
        #expect(connection.received.contains("token expired"))
    }
}
