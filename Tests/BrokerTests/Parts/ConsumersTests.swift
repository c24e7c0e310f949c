import Broker
import Model
import Testing

@Suite("The consumers of a loop")
struct ConsumersPartTests {
    private let consumers = Consumers()

    /// Adds a consumer whose connection has the same number as its id.
    @discardableResult
    private func add(_ id: UInt8, reading filters: String...) -> Consumer {
        let consumer = Consumer(
            .exclusive(user: [], name: [id]),
            at: ConsumerAddress(origin: TestLedger.origin(1), loop: 0, id: ConsumerID(id)),
            options: ConsumerOptions(name: "c\(id)", resumes: false, expiry: .zero, window: 1),
            client: (.number(UInt32(id)), .named("open")))
        consumers.insert(consumer)
        for text in filters { consumers.add(filter(text), of: consumer) }
        return consumer
    }

    private func receivers(_ name: String) -> [ConsumerID] {
        var steps = 0
        return consumers.receivers(ofMessageIn: topic(name), steps: &steps).map(\.id).sorted()
    }

    @Test("are found by their id and their connection until they are removed")
    func lookup() {
        let first = add(1)
        add(2)
        #expect(consumers[first.id]?.id == 1 && consumers[ConnectionID.number(1)]?.id == 1)
        var turn = Turn()
        consumers.remove(first, reopenDispatcherAfter: .zero, &turn)
        #expect(consumers[first.id] == nil && consumers[ConnectionID.number(1)] == nil)
        #expect(consumers[ConnectionID.number(2)]?.id == 2)
    }

    @Test("receive a message once, even if several of their filters match")
    func overlap() {
        add(1, reading: "a/b", "a/+", "#")
        add(2, reading: "a/+")
        add(3, reading: "c")
        let found = [receivers("a/b"), receivers("c"), receivers("d")]
        #expect(found == [[1, 2], [1, 3], [1]])
    }

    @Test("notice each change between two messages of the same topic")
    func changes() {
        let (first, second) = (add(1, reading: "a"), add(2))
        var found = [receivers("a")]
        consumers.add(filter("+"), of: second)
        found.append(receivers("a"))
        consumers.remove(filter("a"), of: first)
        found.append(receivers("a"))
        var turn = Turn()
        consumers.remove(second, reopenDispatcherAfter: .zero, &turn)
        found.append(receivers("a"))
        #expect(found == [[1], [1, 2], [2], []])
    }

    @Test("count their subscriptions for each topic")
    func counts() {
        let topics = Topics(streams: ["a/b", "a/c", "d"])
        let first = add(1, reading: "a/b", "a/+")
        add(2, reading: "a/+", "missing")
        #expect(consumers.filterCount == 4 && consumers.wildcardCount == 2)
        #expect(countParts(among: topics, limit: 100) == [[topic("a/b"): 3, topic("a/c"): 2]])
        consumers.remove(filter("a/+"), of: first)
        #expect(consumers.filterCount == 3 && consumers.wildcardCount == 1)
        #expect(countParts(among: topics, limit: 100) == [[topic("a/b"): 2, topic("a/c"): 1]])
    }

    @Test("count their subscriptions in parts, and skip only wildcards when the work is limited")
    func countsInParts() {
        let topics = Topics(streams: ["a/b", "a/c", "d"])
        add(1, reading: "a/+", "#", "d", "a/b")
        add(2, reading: "d")
        let expected: [[TopicName: UInt64]] = [[topic("a/b"): 1, topic("a/c"): 1], [topic("d"): 2, topic("a/b"): 1]]
        #expect(countParts(among: topics, limit: 2) == expected)
    }

    private func countParts(among topics: Topics, limit: Int) -> [[TopicName: UInt64]] {
        var walk = SubscriberCountWalk()
        var parts: [[TopicName: UInt64]] = []
        while !walk.isComplete { parts.append(walk.nextPart(of: topics, consumers, limit: limit)) }
        return parts
    }
}
