import Broker
import JSON
import Model
import Runtime
import Synchronization
import Testing

/// A clock that stands still until it jumps ahead by a day.
private final class StillCalendar: Sendable {
    private let isLater = Atomic<Bool>(false)

    var wall: WallTime {
        WallTime(milliseconds: isLater.load(ordering: .sequentiallyConsistent) ? 1_800_086_400_000 : 1_800_000_000_000)
    }

    /// One second after the time that the stopped clock shows. Tokens with this expiry expire when the clock jumps.
    var soon: WallTime { WallTime(milliseconds: 1_800_000_001_000) }

    func jumpAhead() { isLater.store(true, ordering: .sequentiallyConsistent) }

    var settings: FrontSettings {
        var settings = FrontSettings()
        settings.clock = { Now(monotonic: systemClock().monotonic, wall: self.wall) }
        return settings
    }
}

@Suite("An HTTP call whose session ends before all replies", .serialized)
struct HTTPCallTests {
    /// Waits until the front has published this many messages. They never become durable in this fixture.
    private func published(_ count: UInt64, by fixture: FrontFixture) async throws {
        let deadline = ContinuousClock.now + .seconds(60)
        while await fixture.front.ports[0].figures().shard[.published] < count {
            try #require(ContinuousClock.now < deadline, "nothing was published")
            try await Task.sleep(for: .milliseconds(1))
        }
    }

    @Test("receives one reply for each command, in order")
    func replies() async throws {
        let calendar = StillCalendar()
        try await FrontFixture.run(settings: calendar.settings) { fixture in
            let topic = try TopicName("t")
            let stored = Command.publish(Command.Publish(topic: topic, payload: [49], acknowledgement: .stored))
            let commands: [Command] = [
                .createTopic(Command.CreateTopic(name: topic)), stored, .ping, stored,
                .listTopics(Command.ListTopics()),
            ]
            let principal = Principal(user: "ann", roles: ["user"], expiry: calendar.soon)
            async let replies = fixture.front.ports[0].perform(commands, as: principal)
            try await published(2, by: fixture)
            calendar.jumpAhead()
            let words = await replies.map { reply in
                switch reply {
                case .topicCreated: "created"
                case .pong: "pong"
                case .topics: "topics"
                case .refused(let refusal): refusal.code
                default: "\(reply)"
                }
            }
            #expect(words == ["created", "AUTH_EXPIRED", "pong", "AUTH_EXPIRED", "topics"])
        }
    }

    @Test("receives 401 from REST, and an error for the field from GraphQL")
    func endpoints() async throws {
        let calendar = StillCalendar()
        try await FrontFixture.run(settings: calendar.settings) { fixture in
            let principal = Principal(user: "ann", roles: ["user"], expiry: calendar.soon)
            let key = TokenKey.secret(Array("0123456789abcdef0123456789abcdef".utf8))
            let token = TokenMinter(key: key).token(for: principal, at: calendar.wall)
            @Sendable func call(_ path: String, _ body: String) async throws -> String {
                var answer = ""
                try await fixture.connect { connection in
                    try await connection.send(
                        "POST \(path) HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Type: application/json\r\n"
                            + "Authorization: Bearer \(token)\r\nContent-Length: \(body.utf8.count)\r\n\r\n" + body)
                    answer = try await connection.rest()
                }
                return answer
            }
            #expect(try await call("/api/v1/topics", #"{"name":"t"}"#).hasPrefix("HTTP/1.1 201"))
            async let rest = call("/api/v1/topics/t/messages", #"{"message":1,"ack":"stored"}"#)
            let query =
                #"mutation { a: publish(topic: \"t\", message: 1, ack: STORED) { id } b: destroyTopic(name: \"u\") }"#
            async let graphQL = call("/graphql", #"{"query":"\#(query)"}"#)
            try await published(2, by: fixture)
            calendar.jumpAhead()
            let (first, second) = try await (rest, graphQL)
            #expect(first.hasPrefix("HTTP/1.1 401") && first.contains("AUTH_EXPIRED"), "\(first)")
            #expect(second.hasPrefix("HTTP/1.1 200"))
            #expect(second.contains(#""path":["a"],"extensions":{"code":"AUTH_EXPIRED"}"#), "\(second)")
            #expect(second.contains(#""path":["b"],"extensions":{"code":"TOPIC_NOT_FOUND"}"#), "\(second)")
        }
    }
}
