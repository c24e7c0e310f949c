import Broker
import Model
import Testing

@Suite("Two Unicode spellings of a name")
struct GroupSpellingTests {
    private let spellings = ["caf\u{E9}", "cafe\u{301}"]

    @Test("are one queue group with one dispatcher")
    func queueGroup() {
        let keys = spellings.flatMap { name in
            spellings.map { GroupKey(topic: topic($0), name: name, acknowledges: true) }
        }
        #expect(Set(keys).count == 1)
        #expect(Set(keys.map { $0.loop(of: .max) }).count == 1)
        #expect(keys.allSatisfy { key in !keys.contains { $0 < key } })
    }

    @Test("are announced to other nodes in the same form")
    func presence() {
        let key = PresenceKey(.responder, in: topic(spellings[1]), connection: "s")
        #expect(key.scope.topic.text.hasSameBytes(as: spellings[0]))
    }

    @Test("are two groups of consumers, each with its own subscription")
    func consumerGroup() {
        let ids = spellings.map { ConsumerSubscription.ID(filter("work"), group: $0) }
        #expect(ids[0] != ids[1])
        #expect(Set(ids + ids).count == 2)
    }

    @Test("keeps its topic's spelling if the normalized name would be too long for dead letters")
    func growingTopic() {
        // U+0958 has 3 bytes, and its normal form has 6.
        let name = topic(String(repeating: "x", count: 246) + "\u{958}")
        #expect(GroupKey(topic: name, name: "g", acknowledges: true).topic.deadLetters != nil)
    }
}
