import Model

/// Clients of all protocols that send random requests with extreme values. They disconnect at any moment: by
/// themselves, when their token expires, or because the node closes the connection.
package final class RandomClients: VirtualPeer {
    /// The topics that the random clients use.
    package static let topics = ["open", "rows", "chat/1"]

    private unowned let world: World
    /// A separate generator, so that these clients do not change the random choices of the rest of the simulation.
    private var random: RandomSource
    /// How many clients have connected.
    package private(set) var count = 0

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
        let connection = front.accept(self, at: endpoint.address, until: node.wall + .milliseconds(lifetime))
        if let greeting = endpoint.greeting { connection.send(greeting) }
        for _ in 0..<Int.random(in: 1...12, using: &random) {
            if let phrase = endpoint.phrases.randomElement(using: &random) { connection.send(filled(phrase)) }
        }
        world.after(.microseconds(Int64.random(in: 0...200_000, using: &random))) {
            connection.close()
        }
    }

    func received(_ text: [UInt8], on connection: VirtualConnection) {}

    func disconnected(from connection: VirtualConnection) {}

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

    /// An endpoint with the requests that clients send to it.
    private struct Endpoint {
        let address: String
        var greeting: String?
        let phrases: [String]
    }

    private static func live(_ method: String, _ attributes: String) -> String {
        #"{"id":1,"method":"\#(method)","attributes":{"topicName":"%t"\#(attributes.isEmpty ? "" : ",")\#(attributes)}}"#
    }

    private static func graphQL(_ query: String) -> String {
        #"{"type":"subscribe","id":"%n","payload":{"query":"\#(query)"}}"#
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
    ]
}
