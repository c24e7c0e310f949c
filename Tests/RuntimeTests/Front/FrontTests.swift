import Broker
import Model
import NIOCore
import Runtime
import Testing
import WebSocket

@Suite("A front", .serialized)
struct FrontTests {
    /// Connects a client, performs the handshake and reads the session frame.
    private func connected(
        _ fixture: FrontFixture, _ body: (RawConnection) async throws -> Void
    ) async throws {
        try await fixture.connect { connection in
            try await connection.send(upgrade + "\r\n")
            let head = try await connection.read(head)
            #expect(head?.hasPrefix("HTTP/1.1 101 ") == true && head?.contains("s3pPLMBiTxaQ9kYGzzhZRbK+xOo=") == true)
            #expect(try await next(connection)?.contains(#""type":"session""#) == true)
            try await body(connection)
        }
    }

    @Test("accepts a WebSocket whose request arrives byte by byte, and answers HTTP on the same port")
    func sniffs() async throws {
        try await FrontFixture.run { fixture in
            try await fixture.connect { connection in
                for byte in Array((upgrade + "\r\n").utf8) { try await connection.send([byte]) }
                #expect(try await connection.read(head)?.hasPrefix("HTTP/1.1 101 ") == true)
                #expect(try await next(connection)?.contains(#""type":"session""#) == true)
            }
            try await fixture.connect { connection in
                for byte in Array("GET /healthz HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n".utf8) {
                    try await connection.send([byte])
                }
                let answer = try await connection.rest()
                #expect(answer.hasPrefix("HTTP/1.1 200 ") && answer.hasSuffix("ok\n"))
            }
        }
    }

    @Test("lets HTTP answer unknown endpoints, normal requests and invalid ones")
    func others() async throws {
        try await FrontFixture.run { fixture in
            for (request, status) in [
                (
                    upgrade.replacing("/live", with: "/nowhere").replacing(
                        "Connection: Upgrade", with: "Connection: close")
                        + "\r\n", "404"
                ),
                ("GET /readyz HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", "503"),
                ("GET /live HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", "404"),
                ("complete nonsense\r\n\r\n", "400"),
            ] {
                try await fixture.connect { connection in
                    try await connection.send(request)
                    let answer = try await connection.rest()
                    #expect(answer.hasPrefix("HTTP/1.1 \(status) "), "\(request): \(answer)")
                }
            }
        }
    }

    @Test("refuses upgrades with an invalid token, without a key, or above the connection limit")
    func refusals() async throws {
        try await FrontFixture.run(anonymous: nil) { fixture in
            try await fixture.connect { connection in
                try await connection.send(upgrade.replacing("/live", with: "/live?token=nonsense") + "\r\n")
                let answer = try await connection.rest()
                #expect(answer.hasPrefix("HTTP/1.1 401 ") && answer.contains("AUTH_FAILED"))
            }
            try await fixture.connect { connection in
                try await connection.send(upgrade.replacing("dGhlIHNhbXBsZSBub25jZQ==", with: "short") + "\r\n")
                #expect(try await connection.rest().hasPrefix("HTTP/1.1 400 "))
            }
        }
        var settings = FrontSettings()
        settings.admission.connectionLimit = 1
        try await FrontFixture.run(settings: settings) { fixture in
            try await connected(fixture) { _ in
                try await fixture.connect { connection in
                    try await connection.send(upgrade + "\r\n")
                    let answer = try await connection.rest()
                    #expect(answer.hasPrefix("HTTP/1.1 503 ") && answer.contains("Retry-After: "))
                }
            }
        }
    }

    /// Checks a client's next frame.
    private func expect(_ connection: RawConnection, _ frame: String) async throws {
        let came = try await next(connection)
        #expect(came == frame)
    }

    @Test("closes a client that violates the protocol with the right code, and affects no other client")
    func violations() async throws {
        try await FrontFixture.run { fixture in
            try await connected(fixture) { bystander in
                try await connected(fixture) { connection in
                    try await connection.send([0x81, 0x02, 0x68, 0x69])
                    try await expect(connection, "close 1002")
                }
                try await connected(fixture) { connection in
                    try await sendFrame(connection, .binary, "x")
                    try await expect(connection, "close 1003")
                }
                try await connected(fixture) { connection in
                    try await connection.send([0x81, 0x81, 0, 0, 0, 0, 0xFF])
                    try await expect(connection, "close 1007")
                }
                try await connected(fixture) { connection in
                    try await connection.send([0x81, 0xFF, 0, 0, 0, 0, 0, 0x20, 0, 0, 0, 0, 0, 0])
                    try await expect(connection, "close 1009")
                }
                try await sendFrame(bystander, .ping, "still here")
                #expect(try await next(bystander) == "pong still here")
                try await sendFrame(bystander, .close, [0x03, 0xE8])
                #expect(try await next(bystander) == "close 1000")
                #expect(try await next(bystander) == nil, "the server closes the connection after the close handshake")
            }
        }
    }

    @Test("closes its side after the close frame for a violation, without waiting for an answer")
    func failing() async throws {
        var settings = FrontSettings()
        settings.timeouts.close = .seconds(3_600)
        try await FrontFixture.run(settings: settings) { fixture in
            let violations: [[UInt8]] = [
                [0x81, 0x02, 0x68, 0x69], [0x83, 0x80, 0, 0, 0, 0], [0x81, 0x81, 0, 0, 0, 0, 0xFF],
            ]
            for violation in violations {
                try await connected(fixture) { connection in
                    try await connection.send(violation)
                    #expect(try await next(connection)?.hasPrefix("close 100") == true)
                    #expect(try await next(connection) == nil)
                }
            }
        }
    }

    @Test("echoes text and binary messages at the echo endpoint, which only a test flag enables")
    func echoes() async throws {
        let echo = upgrade.replacing("/live", with: "/echo") + "\r\n"
        try await FrontFixture.run { fixture in
            try await fixture.connect { connection in
                try await connection.send(echo.replacing("Connection: Upgrade", with: "Connection: close"))
                #expect(try await connection.rest().hasPrefix("HTTP/1.1 404 "))
            }
        }
        var settings = FrontSettings()
        settings.testEndpoints = true
        try await FrontFixture.run(settings: settings) { fixture in
            try await fixture.connect { connection in
                try await connection.send(echo)
                #expect(try await connection.read(head)?.hasPrefix("HTTP/1.1 101 ") == true)
                try await sendFrame(connection, .text, "Grüße")
                #expect(try await next(connection) == "Grüße")
                try await sendFrame(connection, .binary, "\0\u{1}")
                #expect(try await next(connection) == "binary \0\u{1}")
                try await sendFrame(connection, .text, "")
                #expect(try await next(connection) == "")
                let long = [UInt8](repeating: 0x61, count: 2 << 20)
                try await sendFrame(connection, .binary, long)
                let back: [UInt8]? = try await connection.read { bytes in
                    guard bytes.count >= 10 + long.count else { return nil }
                    defer { bytes.removeFirst(10 + long.count) }
                    return Array(bytes[..<(10 + long.count)])
                }
                #expect(back == [0x82, 127, 0, 0, 0, 0, 0, 0x20, 0, 0] + long, "larger than other endpoints allow")
                // A frame of more than 16 MiB is refused after its header.
                try await connection.send([0x82, 0xFF, 0, 0, 0, 0, 1, 0, 0, 1, 0, 0, 0, 0])
                #expect(try await next(connection) == "close 1009")
            }
        }
    }

    @Test("encodes a message once for all subscribers, and continues after one of them has left")
    func fansOut() async throws {
        try await FrontFixture.run { fixture in
            let port = fixture.front.ports[0]
            let admin = Principal(user: "op", roles: [AccessPolicy.admin])
            let topic = try TopicName("news")
            _ = await port.perform(.createTopic(Command.CreateTopic(name: topic)), as: admin)
            let subscribe = #"{"id":1,"method":"subscribe","attributes":{"topicName":"news"}}"#
            try await connected(fixture) { first in
                try await connected(fixture) { second in
                    try await connected(fixture) { leaving in
                        for client in [first, second, leaving] {
                            try await sendFrame(client, .text, subscribe)
                            #expect(try await next(client)?.contains(#""ok":true"#) == true)
                        }
                    }
                    let before = await port.figures().counters[.encodings]
                    for number in 1...3 {
                        let publish = Command.Publish(topic: topic, payload: Array("\(number)".utf8))
                        guard case .published = await port.perform(.publish(publish), as: admin) else {
                            Issue.record("not published")
                            return
                        }
                    }
                    for client in [first, second] {
                        for number in 1...3 {
                            #expect(try await next(client)?.contains(#""data":\#(number),"#) == true)
                        }
                    }
                    let after = await port.figures()
                    #expect(after.counters[.encodings] - before == 3)
                }
            }
        }
    }

    @Test("ends a streamed call that starts after its loop has stopped", .timeLimit(.minutes(5)))
    func lateCall() async throws {
        try await FrontFixture.run { fixture in
            let port = fixture.front.ports[0]
            await port.stop()
            let admin = Principal(user: "op", roles: [AccessPolicy.admin])
            let call = StreamedCall(.query(Query(sql: "SELECT 1")), as: admin, on: port)
            let reply: Reply? = await call.next()
            if let reply { Issue.record("unexpected \(reply)") }
        }
    }

    @Test("encodes a large message once for all filtered subscriptions")
    func sharesLargeMessages() async throws {
        try await FrontFixture.run { fixture in
            let port = fixture.front.ports[0]
            let admin = Principal(user: "op", roles: [AccessPolicy.admin])
            let topic = try TopicName("news")
            _ = await port.perform(.createTopic(Command.CreateTopic(name: topic)), as: admin)
            let subscribe = #"{"id":1,"method":"subscribe","attributes":{"topicName":"news","filters":{"kind":"a"}}}"#
            let payload = #"{"kind":"a","text":"\#(String(repeating: "x", count: 10_000))"}"#
            try await connected(fixture) { first in
                try await connected(fixture) { second in
                    for client in [first, second] {
                        try await sendFrame(client, .text, subscribe)
                        #expect(try await next(client)?.contains(#""ok":true"#) == true)
                    }
                    let publish = Command.Publish(topic: topic, payload: Array(payload.utf8))
                    _ = await port.perform(.publish(publish), as: admin)
                    for client in [first, second] { #expect(try await next(client)?.contains(payload) == true) }
                    #expect(await port.figures().counters[.encodings] == 1)
                }
            }
        }
    }

    @Test("reads from its clients while other loops publish without a pause")
    func endlessMail() async throws {
        let mail = EndlessMail()
        try await FrontFixture.run(mail: mail) { fixture in
            defer { mail.end() }
            try await connected(fixture) { client in
                mail.begin()
                fixture.front.ports[0].wake()
                for round in 1...20 {
                    try await sendFrame(client, .ping, "\(round)")
                    #expect(try await next(client) == "pong \(round)")
                }
                #expect(mail.sliceCount > 20, "the loop continues to deliver meanwhile")
            }
        }
    }

    @Test("lets the last message of a disconnected MQTT client wait while the loop is behind")
    func lastMessageWaits() async throws {
        let mail = EndlessMail()
        var settings = FrontSettings()
        settings.mqtt.connectLimit = .seconds(3_600)
        try await FrontFixture.run(settings: settings, mail: mail) { fixture in
            let port = fixture.front.ports[0]
            mail.isStalled = true
            defer { mail.isStalled = false }
            port.wake()
            // This node never finishes opening an MQTT session, so it decodes the PUBLISH only after the disconnect.
            let connect: [UInt8] = [0x10, 13, 0, 4] + Array("MQTT".utf8) + [4, 2, 0, 0, 0, 1, 0x63]
            let publishToNewTopic: [UInt8] = [0x30, 4, 0, 1, 0x74, 0x31]
            try await fixture.connect { client in
                try await client.send(connect + publishToNewTopic)
                client.finish()
                _ = try await client.rest()
            }
            // Each call gives the loop a turn, so the loop has time to handle the disconnect.
            for _ in 0..<20 { try #require(await port.figures().shard[.published] == 0) }
            mail.isStalled = false
            while await port.figures().counters[.openConnections] > 0 { await Task.yield() }
            #expect(await port.figures().shard[.published] == 1)
        }
    }

    @Test("lets a client authenticate with its first message, and closes it after a timeout")
    func firstMessage() async throws {
        var shardSettings = ShardSettings()
        shardSettings.firstMessageLimit = .seconds(1)
        try await FrontFixture.run(shardSettings: shardSettings, anonymous: nil) { fixture in
            try await fixture.connect { client in
                // Send both in one write, so that the message arrives before the timeout.
                let message = masked(.text, Array(#"{"id":1,"method":"list-topic"}"#.utf8))
                try await client.send(Array((upgrade + "\r\n").utf8) + message)
                #expect(try await client.read(head)?.hasPrefix("HTTP/1.1 101 ") == true)
                #expect(try await next(client)?.contains(#""type":"session""#) == true)
                #expect(try await next(client)?.contains(#""code":"AUTH_REQUIRED""#) == true)
                #expect(try await next(client)?.contains(#""type":"error""#) == true)
                #expect(try await next(client) == "close 1008")
            }
            #expect(await fixture.front.ports[0].figures().shard[.unauthenticated] == 1)
        }
    }

    @Test("pauses a client above its rate limit, tells it so, and loses no request")
    func holds() async throws {
        var shardSettings = ShardSettings()
        shardSettings.requestsPerSecond = 200
        shardSettings.excessLimit = .seconds(3_600)
        try await FrontFixture.run(shardSettings: shardSettings) { fixture in
            try await connected(fixture) { client in
                var burst: [UInt8] = []
                for number in 0..<260 {
                    FrameEncoder.frame(
                        .text, Array(#"{"id":\#(number),"method":"list-topic"}"#.utf8)[...],
                        mask: MaskingKey((1, 2, 3, 4)), into: &burst)
                }
                try await client.send(burst)
                var (answered, told) = (0, 0)
                while answered < 260, let text = try await next(client) {
                    if text.contains(#""code":"RATE_LIMIT_EXCEEDED""#) {
                        told += 1
                    } else {
                        #expect(text.contains(#""id":\#(answered),"#), "in order")
                        answered += 1
                    }
                }
                // How often this happens depends on the timing of the loop.
                #expect(answered == 260 && told >= 1)
            }
            #expect(await fixture.front.ports[0].figures().shard[.holds] >= 1)
        }
    }

    @Test("closes a client that stays above its rate limit")
    func excess() async throws {
        var shardSettings = ShardSettings()
        shardSettings.requestsPerSecond = 200
        shardSettings.excessLimit = .seconds(1)
        try await FrontFixture.run(shardSettings: shardSettings) { fixture in
            try await connected(fixture) { client in
                var flood: [UInt8] = []
                for _ in 0..<20_000 {
                    FrameEncoder.frame(
                        .text, Array(#"{"method":"list-topic"}"#.utf8)[...], mask: MaskingKey((1, 2, 3, 4)),
                        into: &flood)
                }
                try await client.send(flood)
                var last: String?
                while let text = try await next(client) {
                    last = text
                    if text.hasPrefix("close") { break }
                }
                #expect(last == "close 1008")
            }
            #expect(await fixture.front.ports[0].figures().shard[.excesses] == 1)
        }
    }

    @Test("tells clients of a drain and closes them with 1012")
    func drains() async throws {
        try await FrontFixture.run { fixture in
            try await connected(fixture) { client in
                await fixture.front.drain(within: .milliseconds(10), nodes: ["other:1"])
                #expect(try await next(client)?.contains(#""type":"drain""#) == true)
                #expect(try await next(client) == "close 1012")
                try await fixture.connect { late in
                    try await late.send(upgrade + "\r\n")
                    #expect(try await late.rest().hasPrefix("HTTP/1.1 503 "))
                }
            }
        }
    }

    @Test("closes connected clients when it stops")
    func stops() async throws {
        try await FrontFixture.run { fixture in
            try await connected(fixture) { client in
                try await fixture.connect { idle in
                    try await idle.send("GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n")
                    #expect(try await idle.read(head)?.hasPrefix("HTTP/1.1 200 ") == true)
                    try await fixture.connect { silent in
                        // Only the event loop can answer this request. Once it has answered, it has also accepted the
                        // silent connection.
                        _ = await fixture.front.ports[0].figures()
                        await fixture.front.stop()
                        let (end, body, nothing) = (
                            try await next(client), try await idle.rest(), try await silent.rest()
                        )
                        #expect(end == nil && body.hasSuffix("ok\n") && nothing.isEmpty)
                    }
                }
            }
        }
    }

    /// A connection may be accepted after the loop has closed its connections, and before it releases its state.
    @Test("closes connections that are accepted while it stops")
    func acceptsNobodyWhileItStops() async throws {
        for _ in 0..<40 {
            try await FrontFixture.run { fixture in
                try await withThrowingTaskGroup(of: Void.self) { tasks in
                    for _ in 0..<8 {
                        tasks.addTask {
                            try await fixture.connect { late in
                                let said = try await late.rest()
                                #expect(said.isEmpty)
                            }
                        }
                    }
                    await fixture.front.stop()
                    try await tasks.waitForAll()
                }
            }
        }
    }
}
