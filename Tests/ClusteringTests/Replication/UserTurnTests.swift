import Clustering
import Model
import Testing

@Suite("The users of a queue for a peer")
struct UserTurnTests {
    private static let peer = NodeID(rawValue: 2)
    private static let limit: Int = 16 << 20

    private func message(_ text: String, bytes: Int = 0, of user: String?, until deadline: MonotonicTime? = nil)
        -> Envelope
    {
        let payload: [UInt8] = Array(text.utf8) + [UInt8](repeating: 32, count: max(0, bytes - text.utf8.count))
        return Envelope(
            to: Self.peer, loop: 0, from: 0, returnPolicy: .unconfirmed, user: user.map { NameHash(of: $0) },
            deadline: deadline ?? .distantFuture, payload)
    }

    private func queue(of envelopes: [Envelope]) -> EnvelopeQueue {
        var queue = EnvelopeQueue()
        let refused: Int = envelopes.filter { !queue.append($0, limit: Self.limit) }.count
        #expect(refused == 0)
        return queue
    }

    private func text(of envelope: Envelope) -> String {
        String(decoding: envelope.bytes.prefix { $0 != 32 }, as: UTF8.self)
    }

    /// Empties the queue, and returns the texts in each frame.
    private func frames(of queue: inout EnvelopeQueue, at now: MonotonicTime = .zero) -> [[String]] {
        var frames: [[String]] = []
        while true {
            var body = FrameBody(version: WireVersions.spoken.highest, frameLimit: 1 << 21)
            queue.fill(&body, at: now)
            if body.isEmpty { return frames }
            frames.append(body.returnable.map { text(of: $0.envelope) })
        }
    }

    @Test("take turns behind the node's own messages, and small messages do not share a frame with a large one")
    func turns() {
        let flood: [Envelope] = (1...3).map { message("eve\($0)", bytes: 900_000, of: "eve") }
        var queue = queue(of: flood + [message("a", of: "ann"), message("b", of: "ann"), message("own", of: nil)])
        let sent: [[String]] = frames(of: &queue)
        #expect(sent == [["own"], ["eve1"], ["a", "b"], ["eve2"], ["eve3"]])
    }

    @Test("send about the same number of bytes, whatever the size of their messages, and keep their order")
    func equalBytes() throws {
        let large: [Envelope] = (0..<4).map { message("eve\($0)", bytes: 1_000_000, of: "eve") }
        var queue = queue(of: large + (0..<4_000).map { message("\($0)", bytes: 1_000, of: "ann") })
        let sent: [String] = frames(of: &queue).flatMap { $0 }
        let position: Int = try #require(sent.firstIndex(of: "eve3"))
        #expect((2_900...3_100).contains(position))
        #expect(sent.compactMap { Int($0) } == Array(0..<4_000))
    }

    @Test("gain nothing by queueing one large message at a time")
    func oneAtATime() {
        var queue = queue(of: (0..<4_000).map { _ in message("ann", bytes: 1_000, of: "ann") })
        var sent: [String] = []
        for _ in 0..<4 {
            _ = queue.append(message("eve", bytes: 1_000_000, of: "eve"), limit: Self.limit)
            for _ in 0..<100 {
                var body = FrameBody(version: WireVersions.spoken.highest, frameLimit: 1 << 21)
                queue.fill(&body, at: .zero)
                sent += body.returnable.map { text(of: $0.envelope) }
                if sent.last == "eve" { break }
            }
        }
        #expect((2_900...3_100).contains(sent.count))
    }

    @Test("get a large message out even if every frame starts with another item")
    func noStarvation() {
        var queue = queue(of: [message("large", bytes: 900_000, of: "eve")])
        var counts: [Int] = []
        for _ in 0..<2 {
            var body = FrameBody(version: WireVersions.spoken.highest, frameLimit: 1 << 21)
            body.append(LaneItem.receiving)
            queue.fill(&body, at: .zero)
            counts.append(body.returnable.count)
        }
        #expect(counts == [0, 1])
    }

    @Test(
        "cannot take the room that others need",
        arguments: [(1, 900_000, 1 << 20), (1, 500, 1 << 20), (8, 30_000, 100_000)])
    func room(users: Int, size: Int, needed: Int) {
        var queue = EnvelopeQueue()
        var accepted = 0
        for number in 0..<2 * Self.limit / size {
            if queue.append(message("", bytes: size, of: "eve\(number % users)"), limit: Self.limit) { accepted += 1 }
        }
        #expect(accepted * size > Self.limit * 3 / 4)
        let others: [Bool] = ["ann", nil].map { (user: String?) -> Bool in
            queue.append(message("", bytes: user == nil ? 100_000 : needed, of: user), limit: Self.limit)
        }
        #expect(others == [true, true])
    }

    @Test("can still end a request when their large messages are refused")
    func smallAfterLarge() {
        var queue = EnvelopeQueue()
        while queue.append(message("", bytes: 900_000, of: "eve"), limit: Self.limit) {}
        let isAccepted: Bool = queue.append(message("withdrawn", of: "eve"), limit: Self.limit)
        #expect(isAccepted)
    }

    @Test("do not send messages whose deadline has passed, and get their room back")
    func deadlines() {
        let now = MonotonicTime.zero + .seconds(5)
        let late: [Envelope] = (0..<13).map { _ in message("late", bytes: 1 << 20, of: "eve", until: now) }
        var queue = queue(of: late + [message("kept", of: "eve", until: now + .milliseconds(1))])
        let sent: [[String]] = frames(of: &queue, at: now)
        #expect(sent == [["kept"]])
        let hasRoom: Bool = queue.append(message("", bytes: 14 << 20, of: "eve"), limit: Self.limit)
        #expect(hasRoom)
    }

    @Test("get their messages back in order when the peer falls silent")
    func returns() {
        let kept = Envelope(to: Self.peer, loop: 0, from: 0, user: NameHash(of: "ann"), [1, 2, 3])
        var queue = queue(of: [message("a", of: "ann"), message("e", of: "eve"), kept, message("b", of: "ann")])
        let returned: [String] = queue.removeReturnable().map { text(of: $0) }
        #expect(returned == ["a", "b", "e"])
        let accepted: [Bool] = [8, 7].map { (size: Int) -> Bool in
            queue.append(message("", bytes: size, of: nil), limit: 10)
        }
        #expect(accepted == [false, true])
    }
}
