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

    /// Waits for the next check for room. Returns whether the node then read `$groups` again.
    private func rereadsRecords(_ bench: Bench) -> Bool {
        bench.wait(.seconds(6))
        defer { bench.runUntilIdle() }
        return bench.reads.contains { $0.read.topic == GroupRecord.topic }
    }

    /// A node with room for four groups, which has received one early record for each of `count` topics.
    private func crowdedBench(count: Int) -> Bench {
        let bench = bench { $0.groups.limit = 1 }
        for name in ["$groups", "work"] { bench.create(name) }
        for number in 0..<count { receiveRecord(bench, of: "early\(number)") }
        return bench
    }

    @Test("read a skipped record once, when early records turn out to belong to deleted topics")
    func recordBehindDeletedTopics() {
        let bench = crowdedBench(count: 6)
        receiveRecord(bench)
        #expect(!rereadsRecords(bench))
        for number in 0..<6 {
            bench.create("early\(number)")
            _ = bench.ledger.destroyTopic(topic("early\(number)"))
        }
        bench.deliver()
        #expect(rereadsRecords(bench))
        #expect(!rereadsRecords(bench))
        #expect(backlogOfNewMember(bench) == ["work work A:1 1 of g attempt 1"])
    }

    @Test("find a record behind many expired groups after a restart")
    func recordBehindExpiredGroups() {
        let first = crowdedBench(count: 10)
        first.wait(.seconds(15 * 86_400))
        receiveRecord(first)
        let restarted = bench(ledger: first.ledger) { $0.groups.limit = 1 }
        restarted.now = first.now
        let rereads = (0..<3).map { _ in rereadsRecords(restarted) }
        #expect(rereads == [true, true, false])
        #expect(backlogOfNewMember(restarted) == ["work work A:1 1 of g attempt 1"])
    }

    @Test("do not merge the skipped record of an expired group into a new group with that name")
    func skippedRecordOfExpiredGroup() {
        let bench = crowdedBench(count: 4)
        receiveRecord(bench)
        bench.publish("work", "1")
        bench.deliver()
        bench.wait(.seconds(15 * 86_400))
        // Hold the read back until the new group exists.
        let held = bench.reads
        bench.reads = []
        let member = join(bench, 0, acknowledges: true)
        bench.reads = held
        bench.runUntilIdle()
        bench.publish("work", "2")
        bench.deliver()
        #expect(held.count == 1)
        #expect(given(bench, member) == ["work work A:2 2 of g attempt 1"])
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
