import Broker
import Model
import Testing

// A group's record and a topic's definition can come from different nodes, so they arrive in any order.

extension GroupTests {
    private func receiveRecord(_ bench: Bench, of name: String = "work", generation: Int = 1) {
        let progress = #""start":"\#(Cursor().compactText)","done":"\#(Cursor().compactText)""#
        bench.publishRemotely(
            "$groups", #"{"topic":"\#(name)","group":"g","user":"alice","generation":\#(generation),\#(progress)}"#)
    }

    /// Publishes a message before a member joins. The member gets it only if the node already knew the group.
    private func backlogOfNewMember(_ bench: Bench) -> [String] {
        bench.publish("work", "1")
        bench.deliver()
        bench.runUntilIdle()
        return given(bench, join(bench, 0, acknowledges: true))
    }

    @Test("keep a record that arrives before the definition of its topic")
    func recordBeforeTopic() {
        let bench = bench()
        bench.create("$groups")
        receiveRecord(bench)
        bench.create("work")
        #expect(backlogOfNewMember(bench) == ["work work A:1 1 of g attempt 1"])
    }

    @Test("keep a record that arrives before the deletion of the previous topic with that name")
    func recordBeforeReplacement() {
        let bench = bench()
        for name in ["$groups", "work"] { bench.create(name) }
        receiveRecord(bench, generation: 2)
        bench.ledger.replaceTopic(topic("work"), owner: "alice")
        #expect(backlogOfNewMember(bench).count == 1)
    }

    @Test("read the records that arrive before the definition of $groups")
    func recordBeforeGroupsTopic() {
        let bench = bench()
        bench.create("work")
        receiveRecord(bench)
        bench.ledger.createEarlier(topic("$groups"), durability: .disk)
        #expect(backlogOfNewMember(bench) == ["work work A:1 1 of g attempt 1"])
    }

    @Test("do not count a late record of a deleted topic towards the limit")
    func recordAfterDeletion() {
        let bench = bench { $0.groups.limit = 1 }
        for name in ["$groups", "work", "gone"] { bench.create(name) }
        _ = bench.ledger.destroyTopic(topic("gone"))
        receiveRecord(bench, of: "gone")
        let member = join(bench, 0, acknowledges: true)
        bench.publish("work", "1")
        bench.deliver()
        #expect(given(bench, member) == ["work work A:1 1 of g attempt 1"])
    }
}
