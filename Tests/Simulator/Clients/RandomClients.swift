import Dialects
import Model

/// Clients of all protocols that send random requests with extreme values. They disconnect at any moment: by
/// themselves, when their token expires, or because the node closes the connection.
package final class RandomClients {
    /// The topics that the clients of all protocols share.
    static let topics = ["open", "rows", "chat/1"]
    private static let longestName = String(repeating: "x", count: TopicName.maximumLength)

    /// All topics that the random clients may write to.
    package static var writtenTopics: [String] {
        let deadLetters: [String] = topics.map { "$dead/\($0)" }
        let others: [String] = [longestName, "private-a", "presence-a", "$consumers", "$retained"]
        return topics + deadLetters + others
    }

    private unowned let world: World
    /// A separate generator, so that these clients do not change the random choices of the rest of the simulation.
    private var random: RandomSource
    /// How many clients have connected.
    package private(set) var count = 0
    /// What the clients have achieved so far.
    package private(set) var milestones: Set<Milestone> = []

    package init(in world: World) {
        self.world = world
        random = RandomSource(seed: world.seed)
    }

    /// With a probability of 0.1, connects a client to a running node, sends a few requests and disconnects it.
    package func connectOne() {
        guard random.chance(0.1), let node = world.nodes.filter(\.isRunning).randomElement(using: &random),
            let front = node.process?.front,
            let endpoint = Self.endpoints.randomElement(using: &random),
            let lifetime = Self.lifetimes.randomElement(using: &random)
        else { return }
        count += 1
        let peer = Peer { [weak self] message, connection in self?.read(message, from: endpoint, on: connection) }
        let connection = front.accept(peer, at: endpoint.address, until: node.wall + .milliseconds(lifetime))
        switch endpoint.kind {
        case .mqtt:
            var packets = RandomMQTTPackets(random: random.split())
            for message in packets.conversation() { connection.send(binary: message) }
        case .pusher: break  // The client needs its socket id first.
        case .centrifugo, .other: sendRequests(to: endpoint, on: connection)
        }
        world.after(.microseconds(Int64.random(in: 0...200_000, using: &random))) {
            withExtendedLifetime(peer) { connection.close() }
        }
    }

    private func sendRequests(to endpoint: Endpoint, on connection: VirtualConnection, adding more: [String] = []) {
        if let greeting = endpoint.greeting { connection.send(greeting) }
        let phrases = endpoint.phrases + more
        for _ in 0..<Int.random(in: 1...12, using: &random) {
            if let phrase = phrases.randomElement(using: &random) { connection.send(filled(phrase)) }
        }
    }

    private func read(_ message: [UInt8], from endpoint: Endpoint, on connection: VirtualConnection) {
        switch endpoint.kind {
        case .mqtt: milestones.formUnion(Milestone.all(inMQTT: message))
        case .centrifugo: milestones.formUnion(Milestone.all(inCentrifugo: message))
        case .pusher:
            let reached = Milestone.all(inPusher: message)
            milestones.formUnion(reached)
            guard reached.contains(.pusherConnected) else { return }
            // The socket id is the first number in the message.
            let text = String(decoding: message, as: UTF8.self)
            let socket = text.drop(while: { !$0.isNumber }).prefix(while: { $0.isNumber || $0 == "." })
            sendRequests(to: endpoint, on: connection, adding: Self.signedPhrases(for: String(socket)))
        case .other: break
        }
    }

    /// The Pusher requests that are valid for only one socket id.
    private static func signedPhrases(for socket: String) -> [String] {
        func auth(_ subject: String) -> String {
            let signature = Front.pusherApp.signature(of: Array("\(socket):\(subject)".utf8))
            return #""auth":"\#(Front.pusherApp.settings.key):\#(signature)""#
        }
        let user = #"{"id":"u","user_id":18446744073709551616,"watchlist":["u",-1]}"#
        let quoted = user.debugDescription
        return [
            pusher("subscribe", #""channel":"private-a","# + auth("private-a")),
            pusher("subscribe", #""channel":"presence-a","channel_data":\#(quoted),"# + auth("presence-a:\(user)")),
            pusher("signin", #""user_data":\#(quoted),"# + auth(":user::\(user)")),
        ]
    }

    /// Fills the placeholders of a request: `%n` is a number, `%t` a topic, `%p` a partition, and `%d` a time.
    private func filled(_ phrase: String) -> String {
        let parts = phrase.split(separator: "%", omittingEmptySubsequences: false)
        return parts.dropFirst().reduce(String(parts[0])) { text, part in
            let value: String? =
                switch part.first {
                case "n": Self.numbers.randomElement(using: &random)
                case "t": Self.topics.randomElement(using: &random)
                case "p": partition
                default: Self.times.randomElement(using: &random)
                }
            return text + (value ?? "") + part.dropFirst()
        }
    }

    /// The partition of a random running node.
    private var partition: String {
        let origins = world.nodes.compactMap { $0.process?.identity.origin }
        return origins.randomElement(using: &random).map { Partition(origin: $0, generation: 1).description } ?? ""
    }

    /// The remaining lifetimes of tokens in milliseconds.
    private static let lifetimes: [Int64] = [1, 20, 100, 30_050, 253_402_300_799_000, .max]
    private static let numbers = [
        "0", "1", "2", "100", "1000", "300000", "3155760000000", "9007199254740992", "9223372036854775807",
        "18446744073709551615", "18446744073709551616", "-1", "-9223372036854775808", "0.5", "1e308",
    ]
    private static let times = ["0000-01-01T00:00:00Z", "2023-11-14T22:13:30Z", "9999-12-31T23:59:59.999Z"]

    /// Passes the node's messages to a closure.
    private final class Peer: VirtualPeer {
        private let onMessage: ([UInt8], VirtualConnection) -> Void

        init(onMessage: @escaping ([UInt8], VirtualConnection) -> Void) { self.onMessage = onMessage }

        func received(_ text: [UInt8], on connection: VirtualConnection) { onMessage(text, connection) }

        func disconnected(from connection: VirtualConnection) {}
    }

    /// An endpoint with the requests that clients send to it.
    private struct Endpoint {
        enum Kind {
            case mqtt, pusher, centrifugo, other
        }

        let address: String
        var kind = Kind.other
        var greeting: String?
        let phrases: [String]
    }

    private static func live(_ method: String, _ attributes: String) -> String {
        #"{"id":1,"method":"\#(method)","attributes":{"topicName":"%t"\#(attributes.isEmpty ? "" : ",")\#(attributes)}}"#
    }

    private static func graphQL(_ query: String) -> String {
        #"{"type":"subscribe","id":"%n","payload":{"query":"\#(query)"}}"#
    }

    private static func pusher(_ event: String, _ data: String) -> String {
        #"{"event":"pusher:\#(event)","data":{\#(data)}}"#
    }

    /// A Pusher client event whose data exceeds the size limit by this many bytes.
    private static func largeClientEvent(excess: Int) -> String {
        let data = String(repeating: "x", count: Front.pusherApp.settings.limits.eventBytes + excess)
        return #"{"event":"client-x","channel":"private-a","data":"\#(data)"}"#
    }

    private static func centrifugo(_ method: String, _ fields: String = "", in channel: String = "%t") -> String {
        #"{"id":4294967295,"\#(method)":{"channel":"\#(channel)"\#(fields.isEmpty ? "" : ",")\#(fields)}}"#
    }

    private static let endpoints: [Endpoint] = [
        Endpoint(
            address: "/live",
            phrases: [
                live("subscribe", #""since":{"last":%n}"#), live("subscribe", #""since":{"%p":%n},"presence":true"#),
                live("subscribe", #""since":{"time":"%d"},"respond":true"#),
                live("subscribe", #""filters":{"EventType":"x"}"#),
                live("subscribe", #""group":"g","ack":true,"ackTimeout":%n"#), live("subscribe", #""group":"g""#),
                #"{"method":"subscribe","attributes":{"topicName":"+","since":"beginning"}}"#, live("unsubscribe", ""),
                live("publish", #""message":"x","ttl":%n,"ack":"stored""#),
                live("publish", #""message":"x","ack":"replicated""#),
                live("publish", #""message":"x","key":"%n""#),
                live("create-topic", #""retention":{"seconds":%n,"messages":%n}"#),
                live("create-topic", #""kind":"table""#), live("set-topic", #""retention":{"seconds":%n,"bytes":%n}"#),
                live("destroy-topic", ""), live("get-topic", ""), live("list-topic", #""limit":%n"#),
                live("get-row", #""key":"1""#),
                live("history", #""since":{"%p":%n},"until":"%d","limit":%n"#),
                live("history", #""since":{"time":"%d"}"#),
                live("presence", ""), live("set-presence", #""state":%n"#), live("typing", ""),
                live("reply", #""replyTo":"%n""#),
                live("request", #""message":%n,"timeout":%n"#), live("ack", #""ackId":"%n""#),
                live("auth", #""token":"%n""#),
                live("cluster", ""), live("metrics", ""),
                #"{"id":2,"method":"batch","attributes":{"messages":[{"method":"ping"},{"method":"get-topic","attributes":{"name":"%t"}}]}}"#,
            ]),
        Endpoint(
            address: "/graphql/ws", greeting: #"{"type":"connection_init"}"#,
            phrases: [
                graphQL(#"subscription { messages(topic: \"%t\", since: {last: %n}) { offset } }"#),
                graphQL(#"subscription { presence(topic: \"%t\") { count } }"#),
                graphQL(
                    #"{ a: topic(name: \"%t\") { messages } topics { subscribers } history(topic: \"%t\", last: %n) { more } }"#
                ),
                graphQL(#"mutation { publish(topic: \"%t\", message: \"x\", ack: STORED, ttl: %n) { id } }"#),
                #"{"type":"complete","id":"%n"}"#, #"{"type":"ping"}"#,
            ]),
        Endpoint(
            address: "/api/v1/stream",
            phrases: [
                #"{"type":"subscribe","id":%n,"payload":{"topics":["%t","%t"],"since":{"last":%n}}}"#,
                #"{"type":"unsubscribe","id":%n}"#,
                #"{"type":"query","id":%n,"payload":{"sql":"SELECT 1 FROM open","params":[%n]}}"#,
                #"{"type":"publish","payload":{"topic":"%t","message":"x","ttl":%n,"ack":"stored"}}"#,
                #"{"type":"auth","payload":{"token":"%n"}}"#, #"{"type":"ping"}"#,
                #"{"type":"batch","payload":{"queries":[{"sql":"SELECT 1 FROM open"},{"sql":"SELECT %n"}]}}"#,
            ]),
        Endpoint(
            address: "/ws",
            phrases: [
                #"{"type":"subscribe","data":{"events":["x","schedule_executed"]}}"#, #"{"type":"ping"}"#,
                #"{"type":"unsubscribe","data":{"events":["x"]}}"#, #"{"type":"auth","data":{"session_id":"%n"}}"#,
                #"{"type":"query","data":{"sql":"SELECT %n FROM open"}}"#,
                #"{"type":"query","data":{"question":"how many?"}}"#,
            ]),
        Endpoint(
            address: "/ws/chat/",
            phrases: [
                #"{"type":"message","chat_id":1,"content":"x"}"#, #"{"type":"typing","chat_id":1,"is_typing":true}"#,
                #"{"type":"status","chat_id":1,"message_id":%n,"status":"read"}"#, #"{"type":"disconnect"}"#,
            ]),
        Endpoint(
            address: "/api/v1/environments/x/proxy/api/ws/v2/sql/execute",
            phrases: [#"{"sql":"SET max.query.time=%n; SELECT * FROM open","live":true,"stats":%n}"#]),
        Endpoint(address: "/api/v1/metrics/stream", phrases: [#"{"type":"ping","id":%n}"#]),
        Endpoint(address: "/api/v1/documents/collections/rows/watch", phrases: [#"{"type":"ping"}"#]),
        Endpoint(address: "/events?topics=open,rows&since=last:5", phrases: []),
        Endpoint(address: "/mqtt", kind: .mqtt, phrases: []),
        Endpoint(
            address: "/app/app-key?protocol=7", kind: .pusher,
            phrases: [
                pusher("subscribe", #""channel":"%t""#), pusher("subscribe", #""channel":"cache-a""#),
                pusher("subscribe", #""channel":"\#(longestName.prefix(200))""#),
                pusher("subscribe", #""channel":"private-a","auth":"%n""#), pusher("ping", ""),
                pusher("unsubscribe", #""channel":"%t""#), pusher("unsubscribe", #""channel":"presence-a""#),
                #"{"event":"client-x","channel":"presence-a","data":%n}"#,
                largeClientEvent(excess: 0), largeClientEvent(excess: 1),
            ]),
        Endpoint(
            address: "/connection/websocket", kind: .centrifugo, greeting: #"{"id":1,"connect":{}}"#,
            phrases: [
                centrifugo("subscribe"), centrifugo("subscribe", #""join_leave":true"#),
                centrifugo("subscribe", #""recover":true,"offset":%n,"epoch":"""#),
                centrifugo("subscribe", #""tf":{"key":"k","cmp":"gt","val":"%n"}"#),
                centrifugo("subscribe", in: longestName), centrifugo("unsubscribe"),
                centrifugo("publish", #""data":%n"#), centrifugo("publish", #""data":%n"#, in: longestName),
                centrifugo("history", #""limit":%n,"reverse":true"#),
                centrifugo("history", #""limit":-1,"since":{"offset":%n}"#),
                centrifugo("presence"), centrifugo("presence_stats"),
                centrifugo("sub_refresh", #""token":"%n""#, in: "open"), #"{"id":2,"refresh":{"token":"%n"}}"#,
                #"{"id":%n,"rpc":{"method":"%t","data":%n}}"#, #"{"send":{"data":%n}}"#,
            ]),
    ]
}
