import Broker
import Model
import Testing

@Suite("A message that is checked for many subscribers")
struct SelectedMessageTests {
    private let message = Message(
        topic: topic("news"), generation: 1, offset: 1, event: "update", key: nil, publisher: "", source: "",
        messageID: nil, expiry: nil, payload: Array(#"{"a":1,"b":1,"c":1,"d":1}"#.utf8))

    private var permit: ReadPermit { ReadPermit(ifPublic: message)! }

    /// A selector with four fields. The first three match the message.
    private func selector(last: Int, event: String = "update") throws -> Broker.Selector {
        let fields = zip(["a", "b", "c", "d"], [1, 1, 1, last]).map {
            Command.Condition.field($0, equals: Array(String($1).utf8))
        }
        return try Broker.Selector(fields + [.event(event)], limit: 1000)
    }

    @Test("checks equal lists of fields only once")
    func equalFields() throws {
        var selected = SelectedMessage(message)
        for _ in 0..<10 {
            let results = try [1, 2, 3].map { selected.passes([try selector(last: $0)], permit) }
            #expect(results == [true, false, false])
        }
        #expect(selected.checkedFieldCount == 12)
    }

    @Test("still checks the event of a selector whose fields are known to match")
    func otherEvent() throws {
        var selected = SelectedMessage(message)
        let results = try ["update", "delete"].map { selected.passes([try selector(last: 1, event: $0)], permit) }
        #expect(results == [true, false])
    }

    private func makeSelected(headers: [(name: String, value: String)]) -> SelectedMessage {
        let list = headers.map { MessageHeader(name: $0.name, value: Array($0.value.utf8)) }
        return SelectedMessage(
            Message(
                topic: topic("news"), generation: 1, offset: 1, event: "update", key: nil, publisher: "", source: "",
                messageID: nil, expiry: nil, payload: [49],
                metadata: MessageMetadata(contentType: .json, headers: list)))
    }

    @Test("shows the same headers to its first and its last subscriber")
    func headers() throws {
        var selected = makeSelected(headers: [("a", "1"), ("a", "2"), (":hidden", "1"), ("\u{E9}", "1")])
        let selectors = try ["a", ":hidden", "\u{E9}", "e\u{301}", "b"].map {
            try Broker.Selector([.headers(.header($0, .isOneOf(HeaderCondition.Candidates([[49]]))))], limit: 1_000)
        }
        for _ in 0..<100 {
            let results = selectors.map { selected.passes([$0], permit) }
            #expect(results == [true, false, true, false, false])
        }
    }

    @Test("does not search all headers for each subscriber")
    func costOfHeaders() throws {
        // One name can collide with many others in the hash table, whose seed is random. So take the median of several.
        let selectors = try (991...999).map {
            try Broker.Selector([.headers(.header("tag-\($0)", .exists))], limit: 1_000)
        }
        let costs = [4, 256].map { (count: Int) -> Int? in
            var message = makeSelected(headers: (0..<count).map { (name: "tag-\(100 + $0)", value: "") })
            for _ in 0..<100 { _ = message.passes([selectors[0]], permit) }
            let counts = selectors.map { [$0] }.compactMap { selector in
                InstructionCount.ofSecondRun { _ = message.passes(selector, permit) }
            }
            return counts.isEmpty ? nil : counts.sorted()[counts.count / 2]
        }
        guard let few = costs[0], let many = costs[1] else { return }
        #expect(many < 5 * few)
    }

    @Test("has selectors that are equal only if all their conditions are")
    func equality() throws {
        let conditions: [[Command.Condition]] = [
            [], [.anyEvent([])], [.event("a")], [.event("b")], [.anyEvent(["a", "b"])],
            [.field("a", equals: Array("1".utf8))], [.field("a", equals: Array("2".utf8))],
            [.headers(.header("a", .exists))], [.headers(.not(.header("a", .exists)))],
            [.headers(.all([]))], [.headers(.any([]))],
        ]
        let selectors = try (conditions + conditions).map { try Broker.Selector($0, limit: 1_000) }
        #expect(Set(selectors).count == conditions.count)
    }

    @Test("has selectors that are compared in constant time")
    func costOfEquality() throws {
        let costs = try [1, 2_000].map { (size: Int) -> Int? in
            let text = Array(("\"" + String(repeating: "x", count: size) + "\"").utf8)
            let pair = try (0..<2).map { _ in try Broker.Selector([.field("a", equals: text)], limit: 65_536) }
            var isEqual = false
            let cost = InstructionCount.ofSecondRun { isEqual = pair[0] == pair[1] }
            #expect(isEqual)
            return cost
        }
        guard let small = costs[0], let large = costs[1] else { return }
        #expect(large < small + 100)
    }

    @Test("quotes only the start of a key in a refusal", arguments: ["k", "\u{301}"], ["[[[[[[[[[]]]]]]]]]", "{"])
    func longKey(character: String, value: String) {
        let condition = Command.Condition.field(String(repeating: character, count: 10_000), equals: Array(value.utf8))
        do throws(Refusal) {
            _ = try Broker.Selector([condition], limit: 65_536)
            Issue.record("the condition was accepted")
        } catch {
            #expect(error.sentence.hasPrefix("the filter on") && error.sentence.utf8.count < 300)
        }
    }
}
