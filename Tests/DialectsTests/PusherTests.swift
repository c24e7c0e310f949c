import Broker
import Dialects
import JSON
import Model
import Synchronization
import Testing

/// The app of the examples in Pusher's documentation.
private let app: PusherApp = {
    var settings = PusherApp.Settings(id: "3", key: "278d425bdf160c739803", secret: Array("7ad3773142a6692b25b8".utf8))
    settings.allowsClientEvents = true
    settings.webhook = PusherWebhookTarget(address: HostPort(host: "example.com", port: 80), isSecure: false, path: "/")
    return PusherApp(settings)
}()

@Suite("A Pusher user")
struct PusherUserTests {
    @Test("may read a row that names the user in any Unicode spelling", arguments: ["ren\u{E9}", "rene\u{301}"])
    func spellings(id: String) {
        let readers = RowReaders(users: ["$pusher/3/\(id)"], groups: [])
        #expect(readers.include(app.principal(of: id)))
        #expect(!readers.include(app.principal(of: "rene")))
    }
}

@Suite("A Pusher conversation")
struct PusherConversationTests {
    @Test("accepts the documented signature, and then ten client events per second")
    func limitsClientEvents() {
        let time = Mutex<Int64>(5_000)
        var context = ConversationContext(node: "a", cluster: "c") { WallTime(milliseconds: time.withLock { $0 }) }
        context.pusher = PusherApps([app])
        let conversation = PusherConversation(context, path: "/app/\(app.settings.key)", query: "protocol=7")
        let (session, nobody) = (SessionName(prefix: 1234, number: 1234).text, Principal(user: "", roles: []))
        _ = conversation.steps(for: .opened(session: session, nobody, authenticateWithin: nil), on: nil)
        func accepted(_ text: String) -> Bool {
            if case .request = conversation.steps(for: Array(text.utf8)).first { true } else { false }
        }
        let auth = "\(app.settings.key):58df8b0c36d6982b82c3ecf6b4662e34fe8c25bba48f5369f135bf843651c3a4"
        #expect(accepted(#"{"event":"pusher:subscribe","data":{"channel":"private-foobar","auth":"\#(auth)"}}"#))
        let counts = [5_000, 5_999, 6_000, 1_000].map { (now: Int64) in
            time.withLock { $0 = now }
            return (0..<15).count { _ in accepted(#"{"event":"client-a","channel":"private-foobar"}"#) }
        }
        #expect(counts == [10, 0, 10, 10])
    }

    @Test("counts the members that it holds until a subscription is confirmed or ends", arguments: 0..<3)
    func heldMembers(ending: Int) throws {
        var context = ConversationContext(node: "a", cluster: "c") { WallTime(milliseconds: 0) }
        context.pusher = PusherApps([app])
        let conversation = PusherConversation(context, path: "/app/\(app.settings.key)", query: "protocol=7")
        let (session, nobody) = (SessionName(prefix: 1234, number: 1234).text, Principal(user: "", roles: []))
        _ = conversation.steps(for: .opened(session: session, nobody, authenticateWithin: nil), on: nil)
        let auth = "\(app.settings.key):fb61ad2b762bf30dfd650abd8573cc619864c4dedac16baf447758ee0f790ac0"
        let data = #"{"channel":"presence-a","auth":"\#(auth)","channel_data":"{\"user_id\":\"me\"}"}"#
        let steps = conversation.steps(for: Array(#"{"event":"pusher:subscribe","data":\#(data)}"#.utf8))
        guard case .request(let request)? = steps.first, case .subscribe(let subscribe) = request.command else {
            Issue.record("the client does not subscribe")
            return
        }
        let topic = try #require(subscribe.filters.first?.exact)
        let subscribed = Reply.subscribed(TopicFilter(topic), cursors: [], recovered: false, missed: 0)
        let entry = PresenceEntry(
            user: "ann", since: WallTime(milliseconds: 0), state: Array(repeating: 49, count: 500))
        let list = PresenceList(members: [PresenceList.Member(node: "a", connection: "1", entry: entry)], count: 1)
        let idleBytes = conversation.heldBytes

        _ = conversation.steps(for: subscribed, to: request.reference)
        _ = conversation.steps(for: .presence(topic, list), to: request.reference)
        let memberBytes = conversation.heldBytes - idleBytes
        #expect(memberBytes >= 500)
        let key = PresenceKey(.member, in: topic, connection: "2")
        let other = PresenceEntry(user: "eve", since: entry.since, state: entry.state)
        let event = PresenceEvent(.joined, key, other, node: "a", count: 2, isNewUser: true)
        _ = conversation.steps(for: Notice.presence(event), on: nil)
        #expect(conversation.heldBytes == idleBytes + 2 * memberBytes)

        let unsubscribe = Array(#"{"event":"pusher:unsubscribe","data":{"channel":"presence-a"}}"#.utf8)
        switch ending {
        case 0: _ = conversation.steps(for: subscribed, to: request.reference)
        case 1: _ = conversation.steps(for: .refused(.rateLimited), to: request.reference)
        default: _ = conversation.steps(for: unsubscribe)
        }
        #expect(conversation.heldBytes == idleBytes)
    }

    @Test(
        "makes the client reconnect only if a subscription is refused for the moment",
        arguments: [Refusal.shortOfMemory, .unavailable("the cluster has 9 topics and cannot create more")])
    func reconnects(after refusal: Refusal) {
        var context = ConversationContext(node: "a", cluster: "c") { WallTime(milliseconds: 0) }
        context.pusher = PusherApps([app])
        let conversation = PusherConversation(context, path: "/app/\(app.settings.key)", query: "protocol=7")
        let (session, nobody) = (SessionName(prefix: 1234, number: 1234).text, Principal(user: "", roles: []))
        _ = conversation.steps(for: .opened(session: session, nobody, authenticateWithin: nil), on: nil)
        let subscribe = Array(#"{"event":"pusher:subscribe","data":{"channel":"a"}}"#.utf8)
        guard case .request(let request)? = conversation.steps(for: subscribe).first else {
            Issue.record("the client does not subscribe")
            return
        }
        let steps = conversation.steps(for: .refused(refusal), to: request.reference)
        if case .close(let code, _)? = steps.last {
            #expect(code == 4100 && refusal == .shortOfMemory)
        } else {
            #expect(refusal != .shortOfMemory)
        }
    }
}

@Suite("A node's Pusher webhooks")
struct PusherWebhookTests {
    enum Step: Sendable {
        /// The living peers. This node has the number 2, and a lower number means an older node.
        case peers([UInt64])
        /// The channel's number of subscriptions changes because of a client of node 1.
        case count(Int, since: Int64 = 0)
        /// This many other channels become occupied and vacant again.
        case visits(Int)
        case seconds(Int)
        case receiverIsUp(Bool)
    }

    static let stories: [(steps: [Step], outcome: [String])] = [
        ([.count(1), .count(2), .count(0), .seconds(2)], ["channel_occupied"]),
        ([.count(1), .count(0), .seconds(3)], ["channel_occupied", "channel_vacated"]),
        // A client that returns in time is not reported.
        ([.count(1), .count(0), .seconds(2), .count(1), .seconds(9)], ["channel_occupied"]),
        // This also holds if the return waits behind other changes.
        ([.count(1), .count(0), .visits(1_000), .count(1), .seconds(20)], ["channel_occupied"]),
        // A takeover does not overtake waiting changes.
        ([.peers([1]), .visits(200), .count(1, since: -1), .peers([]), .seconds(20)], []),
        // If too many changes wait, only their result is reported, and the flood does not delay later changes.
        ([.visits(200), .count(1), .count(0), .visits(33_000), .seconds(20)], []),
        ([.visits(200), .count(1), .count(2), .visits(33_000), .seconds(20)], ["channel_occupied"]),
        ([.count(1), .visits(33_000), .count(0), .seconds(30)], ["channel_occupied", "channel_vacated"]),
        // Only the oldest node sends webhooks. When it is gone, the next oldest takes over, but does not report changes
        // from before its own start.
        ([.peers([1, 3]), .count(1), .seconds(9)], []),
        ([.peers([1, 3]), .count(1), .seconds(9), .peers([3]), .seconds(1)], ["channel_occupied"]),
        ([.peers([1]), .count(1, since: -1), .peers([]), .seconds(1)], []),
        // After a network partition, the node corrects what it has reported.
        (
            [.peers([1]), .count(1, since: -1), .peers([]), .count(0), .seconds(3)]
                + [.peers([1]), .count(1, since: -1), .seconds(1)],
            ["channel_vacated", "channel_occupied"]
        ),
        ([.receiverIsUp(false), .count(1), .seconds(200), .receiverIsUp(true), .seconds(30)], ["channel_occupied"]),
        ([.receiverIsUp(false), .count(1), .seconds(331), .receiverIsUp(true), .seconds(60)], ["dropped"]),
    ]

    private static func origin(_ number: UInt64) -> Origin {
        Origin(node: NodeID(rawValue: number), epoch: Epoch(rawValue: number))
    }

    private static func webhooks() -> PusherWebhooks {
        PusherWebhooks(apps: [app], origin: origin(2), at: WallTime(milliseconds: 0))
    }

    /// The channel of each event in the requests among `effects`.
    private static func postedChannels(in effects: [PusherWebhooks.Effect]) throws -> [String] {
        var channels: [String] = []
        for case .post(let request) in effects {
            channels +=
                try JSONView(parsing: request.body)["events"]?.elements().compactMap { $0["channel"]?.string } ?? []
        }
        return channels
    }

    @Test("reports each change once", arguments: stories)
    func reports(steps: [Step], expected: [String]) throws {
        var (webhooks, now, isUp) = (Self.webhooks(), MonotonicTime.zero, true)
        var (effects, outcome): ([PusherWebhooks.Effect], [String]) = ([], [])
        let key = PresenceKey(.subscribers, in: try app.settings.namespace.channel("a").topic, connection: "0")
        func tick() throws {
            now = now + .seconds(1)
            webhooks.advance(to: Now(monotonic: now, wall: WallTime(milliseconds: 0)), into: &effects)
            while let effect = effects.popLast() {
                if case .dropped = effect { outcome.append("dropped") }
                guard case .post(let request) = effect else { continue }
                let events = try JSONView(parsing: request.body)["events"]?.elements() ?? []
                let own = events.filter { $0["channel"]?.string == "a" }
                if isUp { outcome += own.compactMap { $0["name"]?.string } }
                webhooks.completeRequest(request.app, isAccepted: isUp, at: now, into: &effects)
            }
        }
        for step in steps {
            switch step {
            case .peers(let nodes):
                webhooks.peersChanged(LivingPeers(runs: nodes.map(Self.origin)), at: now, into: &effects)
            case .count(let count, let since):
                let entry = PresenceEntry(subscribers: count, since: WallTime(milliseconds: since))
                let event = PresenceEvent(.updated, key, entry, node: "1", id: NodeID(rawValue: 1), count: count)
                webhooks.presenceChanged([event], at: now, into: &effects)
            case .visits(let channels):
                let entry = PresenceEntry(subscribers: 1, since: WallTime(milliseconds: 0))
                for number in 0..<channels {
                    let topic = try app.settings.namespace.channel("b\(number)").topic
                    let other = PresenceKey(.subscribers, in: topic, connection: "0")
                    let visit = [1, 0].map { PresenceEvent(.updated, other, entry, node: "1", count: $0) }
                    webhooks.presenceChanged(visit, at: now, into: &effects)
                }
            case .seconds(let seconds): for _ in 0..<seconds { try tick() }
            case .receiverIsUp(let value): isUp = value
            }
        }
        #expect(outcome == expected)
    }

    @Test("drops events when the queue is full")
    func isBounded() throws {
        var (webhooks, effects) = (Self.webhooks(), [PusherWebhooks.Effect]())
        let event = PusherWebhookEvent(.cacheMiss, in: try app.settings.namespace.channel("cache-a"), of: app)
        for _ in 0..<150_000 { webhooks.enqueue(event, at: .zero, into: &effects) }
        #expect((1..<50_000).contains(effects.count))
    }

    @Test("drops events sooner on a small node")
    func smallQueue() throws {
        var webhooks = PusherWebhooks(
            apps: [app], origin: Self.origin(2), at: WallTime(milliseconds: 0), queueBytes: 10_000)
        var effects: [PusherWebhooks.Effect] = []
        let event = PusherWebhookEvent(.cacheMiss, in: try app.settings.namespace.channel("cache-a"), of: app)
        for _ in 0..<100 { webhooks.enqueue(event, at: .zero, into: &effects) }
        #expect((1..<100).contains(effects.count))
    }

    @Test("sends the event of a private channel at once during a flood in public channels")
    func publicFlood() throws {
        var (webhooks, effects) = (Self.webhooks(), [PusherWebhooks.Effect]())
        for (name, count) in [("cache-a", 150_000), ("private-cache-a", 1)] {
            let event = PusherWebhookEvent(.cacheMiss, in: try app.settings.namespace.channel(name), of: app)
            for _ in 0..<count { webhooks.enqueue(event, at: .zero, into: &effects) }
        }
        webhooks.advance(to: Now(monotonic: .zero, wall: WallTime(milliseconds: 0)), into: &effects)
        let channels: [String] = try Self.postedChannels(in: effects)
        #expect(channels.suffix(2) == ["cache-a", "private-cache-a"])
    }

    @Test("keeps its copy of a private channel's event during a flood in public channels")
    func publicFloodBeforeTakeover() throws {
        var (webhooks, effects) = (Self.webhooks(), [PusherWebhooks.Effect]())
        let now = Now(monotonic: .zero, wall: WallTime(milliseconds: 0))
        let entry = PresenceEntry(subscribers: 1, since: now.wall)
        func occupy(_ name: String) throws {
            let key = PresenceKey(.subscribers, in: try app.settings.namespace.channel(name).topic, connection: "0")
            let event = PresenceEvent(.updated, key, entry, node: "1", id: NodeID(rawValue: 1), count: 1)
            webhooks.presenceChanged([event], at: .zero, into: &effects)
            if webhooks.isBehind { webhooks.advance(to: now, into: &effects) }
        }
        webhooks.peersChanged(LivingPeers(runs: [Self.origin(1)]), at: .zero, into: &effects)
        try occupy("private-a")
        for number in 0...100_000 { try occupy("b\(number)") }
        #expect(effects.isEmpty)
        webhooks.peersChanged(LivingPeers(runs: []), at: .zero, into: &effects)
        webhooks.advance(to: now, into: &effects)
        let channels: [String] = try Self.postedChannels(in: effects)
        #expect(channels.contains("private-a"))
    }
}
