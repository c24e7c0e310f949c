import Broker
import Foundation
import Model
import NIOCore
import Runtime
import Testing

@Suite("The byte stream of a connection", .serialized)
struct StreamIntegrityTests {
    private let admin = Principal(user: "op", roles: [AccessPolicy.admin])

    /// A payload in which each byte depends on its position.
    private func payload(_ number: Int, _ count: Int) -> String {
        var text = "\"\(number)-"
        text.reserveCapacity(count)
        while text.utf8.count < count { text += String((number &* 31 &+ text.utf8.count) % 997, radix: 36) }
        return text + "\""
    }

    /// The length of each message. Most are short, and some are much longer than a socket buffer.
    private func sizes(_ count: Int, _ seed: UInt64) -> [Int] {
        var random = RandomSource(seed: seed)
        return (0..<count).map { _ in
            switch Int.random(in: 0..<20, using: &random) {
            case 0: Int.random(in: 100_000...400_000, using: &random)
            case 1..<6: Int.random(in: 5_000...60_000, using: &random)
            default: Int.random(in: 10...500, using: &random)
            }
        }
    }

    /// Reads at a random speed and in random pieces, and checks every byte of every message. Returns the number of
    /// pongs.
    private func read(
        _ socket: BlockingSocket, _ topics: [String], _ expected: [String], seed: UInt64
    ) throws -> Int {
        var random = RandomSource(seed: seed)
        var pongs = 0
        for (number, payload) in expected.enumerated() {
            if number % 37 == Int(seed % 37) { try socket.sendFrame(.ping, "\(number)") }
            // Pause the reader for a while, so that the node meets a full socket buffer.
            if Int.random(in: 0..<12, using: &random) == 0 { usleep(UInt32.random(in: 0...20_000, using: &random)) }
            var text: String
            repeat {
                let frame = try socket.frame(piece: { 1 << Int.random(in: 4...16, using: &random) })
                if frame.opcode == 0xA { pongs += 1 }
                text = frame.opcode == 1 ? String(decoding: frame.payload, as: UTF8.self) : ""
            } while text.isEmpty
            let isRight =
                text.contains(#""topic":"\#(topics[number % topics.count])""#)
                && text.contains(#""data":\#(payload),"id""#)
            guard isRight else {
                throw BlockingSocket.Failure(description: "message \(number), seed \(seed): \(text.prefix(300))…")
            }
        }
        return pongs
    }

    @Test(
        "is complete and in order, whatever the speed and buffers of the readers",
        arguments: [1, 3], [SendBatching.always, .never])
    func integrity(topicCount: Int, batching: SendBatching) async throws {
        var settings = FrontSettings()
        settings.output.sendBatching = batching
        settings.output.highWatermark = 1 << 30  // large enough that no reader falls behind
        settings.output.lowWatermark = 1 << 20
        let topics = (0..<topicCount).map { "news/\($0)" }
        let expected = sizes(400, UInt64(topicCount)).enumerated().map { payload($0.offset, $0.element) }
        try await FrontFixture.run(settings: settings) { fixture in
            let port = fixture.front.ports[0]
            for topic in topics {
                _ = await port.perform(.createTopic(Command.CreateTopic(name: try TopicName(topic))), as: admin)
            }
            let listening = fixture.listener.hostPort.port
            try await withThrowingTaskGroup(of: Int.self) { readers in
                let (subscribed, isSubscribed) = AsyncStream.makeStream(of: Void.self)
                for seed in 1...12 as ClosedRange<UInt64> {
                    readers.addTask {
                        try await onThread {
                            let socket = try BlockingSocket(port: listening, receiveBuffer: seed % 3 == 0 ? nil : 2_048)
                            _ = try socket.text()
                            for topic in topics {
                                try socket.sendFrame(
                                    .text, #"{"id":1,"method":"subscribe","attributes":{"topic":"\#(topic)"}}"#)
                                _ = try socket.text()
                            }
                            isSubscribed.yield()
                            return try read(socket, topics, expected, seed: seed)
                        }
                    }
                }
                var count = 0
                for await _ in subscribed {
                    count += 1
                    if count == 12 { break }
                }
                // Publish several messages in one iteration of the event loop, so that they are sent together.
                for start in stride(from: 0, to: expected.count, by: 8) {
                    let batch = try (start..<start + 8).map { number in
                        Command.publish(
                            Command.Publish(
                                topic: try TopicName(topics[number % topics.count]),
                                payload: Array(expected[number].utf8)))
                    }
                    #expect(await port.perform(batch, as: admin).count == 8)
                }
                var pongs = 0
                for try await each in readers { pongs += each }
                #expect(pongs > 12, "the readers' pings are answered in between")
            }
        }
    }

    @Test(
        "never reaches a new socket that reuses the descriptor of a closed one",
        arguments: [SendBatching.always, .never])
    func reusedDescriptors(batching: SendBatching) async throws {
        var settings = FrontSettings()
        settings.output.sendBatching = batching
        try await FrontFixture.run(settings: settings) { fixture in
            let port = fixture.front.ports[0]
            _ = await port.perform(.createTopic(Command.CreateTopic(name: try TopicName("news"))), as: admin)
            let listening = fixture.listener.hostPort.port
            let rounds = 300
            let reading = Task {
                try await onThread {
                    var strangers: [BlockingSocket] = []
                    for round in 0..<rounds {
                        let leaving = try BlockingSocket(port: listening)
                        _ = try leaving.text()
                        try leaving.sendFrame(.text, #"{"id":1,"method":"subscribe","attributes":{"topic":"news"}}"#)
                        _ = try leaving.text()
                        leaving.reset()
                        // A new socket gets the lowest free number, so it reuses the descriptor that was just closed.
                        let stranger = try BlockingSocket(port: listening)
                        let opening = try stranger.text()
                        guard opening.hasPrefix(#"{"type":"session""#) else {
                            throw BlockingSocket.Failure(description: "round \(round): \(opening)")
                        }
                        strangers.append(stranger)
                        if strangers.count > 20 { strangers.removeFirst() }
                        try stranger.sendFrame(.ping, "still alone")
                        let answer = try stranger.frame()
                        guard answer.opcode == 0xA, answer.payload == Array("still alone".utf8) else {
                            throw BlockingSocket.Failure(description: "round \(round): \(answer)")
                        }
                    }
                }
            }
            let publishing = Task {
                let publish = Command.publish(Command.Publish(topic: try TopicName("news"), payload: Array("1".utf8)))
                while !Task.isCancelled { _ = await port.perform([publish, publish], as: admin) }
            }
            let result = await reading.result
            publishing.cancel()
            try result.get()
            #expect(await port.figures().counters[.upgraded] == UInt64(2 * rounds))
        }
    }
}
