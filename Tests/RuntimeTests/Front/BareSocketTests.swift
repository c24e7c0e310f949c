import Broker
import Model
import Runtime
import Testing

@Suite("A connection that starts without a channel")
struct BareSocketTests {
    private let admin = Principal(user: "op", roles: [AccessPolicy.admin])

    /// Connects as a client behind a proxy. Returns nil if the node refuses the connection.
    private static func connect(to port: UInt16) -> BlockingSocket? {
        let socket = try? BlockingSocket(port: port, receiveBuffer: 2_048, fields: "X-Forwarded-For: 192.0.2.1\r\n")
        return (try? socket?.text())?.hasPrefix(#"{"type":"session""#) == true ? socket : nil
    }

    @Test(
        "counts towards the limits until it closes, even if it has moved to a channel", arguments: [false, true],
        [false, true])
    func limits(readsSlowly: Bool, limitsAddress: Bool) async throws {
        var settings = FrontSettings()
        settings.admission.trustedProxies = AddressBlock.loopback
        if limitsAddress {
            settings.admission.connectionsPerAddress = 1
        } else {
            settings.admission.connectionLimit = 1
        }
        try await FrontFixture.run(settings: settings) { fixture in
            let (loop, port) = (fixture.front.ports[0], fixture.listener.hostPort.port)
            let topic = try TopicName("news")
            _ = await loop.perform(.createTopic(Command.CreateTopic(name: topic)), as: admin)
            var first = try await onThread {
                let socket = Self.connect(to: port)
                try socket?.sendFrame(.text, #"{"id":1,"method":"subscribe","attributes":{"topic":"news"}}"#)
                _ = try socket?.text()
                return socket
            }
            try #require(first != nil)
            if readsSlowly {
                // This is more than the kernel buffers for a socket.
                let payload = Array("\"\(String(repeating: "x", count: 500_000))\"".utf8)
                for _ in 0..<12 {
                    _ = await loop.perform(.publish(Command.Publish(topic: topic, payload: payload)), as: admin)
                }
            }
            #expect(try await onThread { Self.connect(to: port) == nil })
            first?.reset()
            first = nil
            try await waitUntil { try await onThread { Self.connect(to: port) != nil } }
        }
    }

    @Test("reads all remaining input when the client hangs up, even if reading is paused")
    func hangUp() async throws {
        var shardSettings = ShardSettings()
        shardSettings.requestsPerSecond = 1
        shardSettings.excessLimit = .seconds(3_600)
        try await FrontFixture.run(shardSettings: shardSettings) { fixture in
            let (loop, port) = (fixture.front.ports[0], fixture.listener.hostPort.port)
            let request = #"{"id":1,"method":"list-topic"}"#
            let socket = try await onThread {
                let socket = try BlockingSocket(port: port)
                for _ in 0..<200 { try socket.sendFrame(.text, request) }
                return socket
            }
            try await waitUntil { await loop.figures().shard[.holds] > 0 }
            try await onThread {
                for _ in 0..<200 { try socket.sendFrame(.text, request) }
                socket.closeOutput()
            }
            try await waitUntil { await loop.figures().connections == 0 }
            #expect(await loop.figures().counters[.messagesReceived] == 400)
            withExtendedLifetime(socket) {}
        }
    }
}
