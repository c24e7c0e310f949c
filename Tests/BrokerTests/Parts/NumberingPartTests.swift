import Broker
import Model
import Testing

private let room = topic("room")
private let location = ShardLocation(origin: TestLedger.origin(1))
private let peers = [NodeID(rawValue: 2), NodeID(rawValue: 3)]
private let first = Partition(origin: TestLedger.origin(1), generation: 1)
private let second = Partition(origin: TestLedger.origin(2), generation: 1)

@Suite("The reports of a node's message order")
struct OrderReportsTests {
    private var orders = PeerOrders()

    private func cursor(_ number: UInt64, of issuer: Partition = first) -> Cursor? {
        orders.cursor(of: Bookmark(issuer: issuer, number: number), in: room)
    }

    /// Receives the report that the issuer's first message is its own.
    private mutating func deliverMessage(from issuer: Partition, after time: Duration) {
        var order = ArrivalOrder(from: Cursor())
        order.append(issuer, through: 1)
        orders.append(order, of: room, from: issuer, loop: 0, at: .after(time))
    }

    @Test("go to each peer once, and let the peer convert that node's bookmarks")
    mutating func roundTrip() throws {
        let topics = Topics(streams: ["room"])
        let state = try #require(topics[room])
        var (reports, turn) = (OrderReports(), Turn())
        reports.append(second, 1, to: state, &turn)
        reports.append(first, 1, to: state, &turn)
        #expect(turn.effects.isEmpty && turn.nextDeadline < .after(.seconds(1)))
        for _ in 1...2 { reports.send(to: peers, from: location, topics, renewing: 10, &turn) }
        #expect(turn.peerMessages.map(\.node) == [2, 3])
        for case .numbering(.order(let name, let issuer, let loop, let order)) in turn.peerMessages.map(\.message) {
            orders = PeerOrders()
            orders.append(order, of: name, from: issuer, loop: loop, at: .zero)
            #expect(cursor(1) == Cursor([second: 1]) && cursor(2) == Cursor([first: 1, second: 1]))
        }
        #expect(cursor(1) != nil && cursor(1, of: second) == nil)
    }

    @Test("are forgotten when the reports of many other topics fill their memory", arguments: [1, 300], [false, true])
    mutating func memory(topicCount: Int, isShortOfMemory: Bool) {
        orders = PeerOrders(byteLimit: isShortOfMemory ? 16 * 256_000 : 256_000)
        orders.isShortOfMemory = isShortOfMemory
        deliverMessage(from: first, after: .zero)
        for number in 0..<300 {
            let name = topic(String(repeating: "x", count: 250) + "\(number % topicCount)")
            orders.append(ArrivalOrder(from: Cursor()), of: name, from: first, loop: 0, at: .zero)
        }
        let expected: Cursor? = topicCount == 1 ? Cursor([first: 1]) : nil
        #expect(cursor(1) == expected)
    }

    @Test("are kept for more than an hour, and then forgotten")
    mutating func age() {
        deliverMessage(from: first, after: .zero)
        deliverMessage(from: second, after: .seconds(3_601))
        #expect(cursor(1) == Cursor([first: 1]))
        deliverMessage(from: second, after: .seconds(7_202))
        #expect(cursor(1) == nil && cursor(1, of: second) == Cursor([second: 1]))
    }
}

@Suite("The lookup of a bookmark")
struct BookmarkLookupsTests {
    private var lookups = BookmarkLookups()
    private var turn = Turn()

    /// The nodes that have been asked so far.
    private var asked: [UInt64] { turn.peerMessages.map(\.node) }

    /// Starts to look for the cursor after message number 5.
    private mutating func start() {
        let bookmark = Bookmark(issuer: second, number: 5)
        let lookup = BookmarkLookups.Lookup(
            history: NumberedHistory(room, from: .bookmark(bookmark)), bookmark: bookmark, connection: .number(1),
            reference: .named("history"))
        lookups.start(lookup, at: location, &turn)
    }

    private var id: RequestID {
        guard case .numbering(.locate(let id, _, _))? = turn.peerMessages.first?.message else {
            preconditionFailure("a lookup has started")
        }
        return id
    }

    /// Answers with a cursor after `count` messages. Returns the lookup if it has ended.
    private mutating func answer(_ count: UInt64?) -> BookmarkLookups.Lookup? {
        lookups.answered(id, count.map { Cursor([first: $0]) }, peers: peers, &turn)
    }

    @Test("asks no peer if this node knows the exact cursor")
    mutating func local() {
        start()
        let result = answer(5)
        #expect(result?.cursor == Cursor([first: 5]) && asked == [1])
    }

    @Test("ends with the first exact answer of a peer, and ignores later answers")
    mutating func exact() {
        start()
        let results = [answer(nil), answer(5), answer(5)]
        #expect(results.map { $0 != nil } == [false, true, false] && asked == [1, 2, 3])
        #expect(turn.nextDeadline == .distantFuture)
    }

    @Test("uses the closest cursor if no answer is exact")
    mutating func closest() {
        start()
        let results = [answer(2), answer(4), answer(3)]
        #expect(results.map { $0?.cursor } == [nil, nil, Cursor([first: 4])])
    }

    @Test("has a timeout, and keeps the best answer for it")
    mutating func timeout() {
        start()
        _ = answer(2)
        #expect(turn.nextDeadline == .after(.seconds(1)))
        let result = lookups.remove(id.number, &turn)
        #expect(result?.cursor == Cursor([first: 2]))
    }

    @Test("counts towards a limit until it ends")
    mutating func limit() {
        for _ in 1...10_000 { start() }
        #expect(lookups.isFull)
        _ = answer(5)
        #expect(!lookups.isFull)
    }
}
