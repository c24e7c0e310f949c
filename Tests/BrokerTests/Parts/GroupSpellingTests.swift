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
}
