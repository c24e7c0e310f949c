import Broker
import JSON
import Model
import Testing

// One user can make a loop dispatch messages for hundreds of groups.

extension GroupTests {
    /// Creates 100 groups with one member each, on another node. Publishes 20 messages, but does not deliver them yet.
    private func crowd(settings: ShardSettings = ShardSettings()) -> Bench {
        let bench = Bench(settings: settings, receiversPerStep: 256)
        bench.run { $0.startQueueGroups(at: bench.now, into: &$1) }
        bench.create("work")
        for number in 0..<100 { bench.tellPresence([far("far\(number)", group: "g\(number)")]) }
        bench.runUntilIdle()
        for number in 1...20 { bench.publish("work", "\(number)") }
        return bench
    }

    /// The deliveries to other nodes since the last call.
    private func sent(_ bench: Bench) -> [GroupDelivery] {
        defer { bench.peerMessages = [] }
        return bench.peerMessages.compactMap { if case .work(let work) = $0.peerMessage { work } else { nil } }
    }

    /// Delivers the messages, and reports that none has reached its member. Then waits until the groups try again.
    private func loseAll(_ bench: Bench) {
        bench.deliver()
        for work in sent(bench) { bench.run { $0.lost(.work(work), at: bench.now, into: &$1) } }
        bench.wait(.milliseconds(200))
    }

    @Test("count towards the work limit of a delivery step")
    func workOfStep() {
        let bench = crowd()
        bench.run { $0.deliverStep(takingAtMost: .max, at: bench.now, into: &$1) }
        let first = sent(bench).count
        #expect((1...300).contains(first) && bench.shard.isBehind)
        bench.deliver()
        #expect(first + sent(bench).count == 2_000)
    }

    @Test("spread a large round over several turns")
    func workOfRound() {
        let bench = crowd()
        loseAll(bench)
        let first = sent(bench).count
        #expect((1...1_100).contains(first))
        for _ in 0..<5 { bench.wait(.milliseconds(1)) }
        #expect(first + sent(bench).count == 2_000)
    }

    @Test("take turns to read unloaded messages again, and keep their order")
    func reloadInTurns() {
        var settings = ShardSettings()
        settings.groups.memoryBytes = 0
        let bench = crowd(settings: settings)
        loseAll(bench)
        #expect(bench.reads.count == settings.groups.concurrentReads && sent(bench).isEmpty)
        for _ in 0..<100 where !bench.reads.isEmpty {
            bench.answerRead()
            #expect(bench.reads.count <= settings.groups.concurrentReads)
        }
        let groups = Dictionary(grouping: sent(bench), by: \.key)
        #expect(groups.count == 100 && bench.reads.isEmpty)
        let payloads = (1...20).map { Array("\($0)".utf8) }
        for deliveries in groups.values {
            #expect(deliveries.compactMap { $0.item.record.message?.payload } == payloads)
            #expect(deliveries.allSatisfy { $0.attempt == 1 })
        }
    }

    @Test("remember the attempts while they have no members, and unload only above the limit", arguments: [0, 4_000])
    func unloadWithoutMembers(memoryBytes: Int) {
        let bench = bench { $0.groups.memoryBytes = memoryBytes }
        bench.create("work")
        let first = join(bench, 0, acknowledges: true)
        for number in 1...3 { bench.publish("work", "\(number)") }
        bench.deliver()
        bench.send(.acknowledge(first.numbers[1]), from: first.client)
        bench.close(first.client)
        _ = bench.announced()
        bench.wait(.seconds(2))
        #expect(bench.reads.isEmpty)
        bench.tellPresence([far("far", acknowledges: true)])
        #expect(bench.reads.count == (memoryBytes == 0 ? 1 : 0))
        bench.runUntilIdle()
        let deliveries = sent(bench)
        #expect(deliveries.compactMap { $0.item.record.message?.offset } == [1, 3])
        #expect(deliveries.map(\.attempt) == [2, 2])
    }

    @Test("spread large dead letters over several rounds")
    func largeDeadLetters() {
        let bench = bench { $0.groups.attempts = 1 }
        bench.create("work")
        for index: UInt32 in 0..<12 { _ = join(bench, index, group: "g\(index)", acknowledges: true) }
        bench.publish("work", "\"" + String(repeating: "x", count: 900_000) + "\"")
        bench.deliver()
        bench.runUntilIdle()
        func letterCount() -> Int {
            bench.ledger.records.compactMap(\.record.message).filter { $0.topic == topic("$dead/work") }.count
        }
        bench.wait(.seconds(31))
        #expect((1..<12).contains(letterCount()))
        for _ in 0..<24 { bench.wait(.milliseconds(1)) }
        #expect(letterCount() == 12)
    }

    @Test("retry an unloaded message, and write its dead letter with its content")
    func unloadedDeadLetter() throws {
        let bench = bench { $0.groups.memoryBytes = 0 }
        bench.create("work")
        let member = join(bench, 0, acknowledges: true)
        bench.publish("work", "7")
        bench.deliver()
        for attempt in 1...5 {
            bench.runUntilIdle()
            #expect(given(bench, member) == ["work work A:1 7 of g attempt \(attempt)"])
            bench.wait(.seconds(31))
            #expect(bench.reads.count == 1)
        }
        // The message is not settled while the group waits for its content. A second job makes the group save a record.
        bench.publish("work", "8")
        bench.deliver()
        #expect(given(bench, member) == ["work work A:2 8 of g attempt 1"])
        bench.send(.acknowledge(try #require(member.numbers.last)), from: member.client)
        bench.wait(.seconds(2))
        let saved = try JSONView(parsing: Array(records(bench).last!.utf8))
        let done = try Cursor(compactText: saved["done"]?.string ?? "")
        let settled = try OffsetRanges(compactText: saved["settled"]?.string ?? "")
        let own = Partition(origin: bench.ledger.origin, generation: 1)
        #expect(done[own] == 0 && !settled.contains(1, of: own) && settled.contains(2, of: own))
        bench.runUntilIdle()
        let letters = bench.ledger.records.compactMap(\.record.message).filter { $0.topic == topic("$dead/work") }
        try #require(letters.count == 1)
        let letter = try JSONView(parsing: letters[0].payload)
        #expect(letter["attempts"]?.unsigned == 5 && letter["data"]?.unsigned == 7)
        #expect(given(bench, member).isEmpty)
    }

    @Test("repeat a failed read of an unloaded message, and skip the message if the log no longer has it")
    func unloadedAndGone() throws {
        let bench = bench { $0.groups.memoryBytes = 0 }
        bench.create("work")
        let member = join(bench, 0, acknowledges: true)
        for number in 1...2 { bench.publish("work", "\(number)") }
        bench.deliver()
        #expect(given(bench, member).count == 2)
        bench.wait(.seconds(31))
        try #require(bench.reads.count == 1)
        bench.answer(bench.reads.removeFirst().id, .failure(.topicUnknown(topic("work"))))
        bench.wait(.seconds(1))
        try #require(bench.reads.count == 1)
        let (id, read) = bench.reads.removeFirst()
        var page = bench.ledger.read(read)
        page.messages.removeAll { $0.record.message?.offset == 1 }
        bench.answer(id, .success(page))
        bench.runUntilIdle()
        #expect(given(bench, member) == ["work work A:2 2 of g attempt 2"])
    }

    @Test("keep unloaded messages that a full disk has not written yet", arguments: [0, 1])
    func unloadedAndUnwritten(written: Int) throws {
        let bench = bench { $0.groups.memoryBytes = 0 }
        bench.create("work")
        let member = join(bench, 0, acknowledges: true)
        let lastWritten = bench.ledger.sequence + UInt64(written)
        for number in 1...2 { bench.publish("work", "\(number)") }
        bench.deliver()
        #expect(given(bench, member).count == 2)
        bench.wait(.seconds(31))
        // Each page ends at the last written record. The group pauses after a page without messages.
        for _ in 0...written {
            try #require(bench.reads.count == 1)
            let (id, read) = bench.reads.removeFirst()
            guard case .following(let cursor, let after, _) = read.mode else { break }
            bench.ledger.appended = lastWritten
            let page = bench.ledger.read(read.with(.following(cursor: cursor, after: after, through: lastWritten)))
            bench.answer(id, .success(page))
        }
        #expect(bench.reads.isEmpty)
        bench.wait(.seconds(1))
        bench.runUntilIdle()
        #expect(given(bench, member) == (1...2).map { "work work A:\($0) \($0) of g attempt 2" })
    }

    @Test("do not wait long for the slow reads of other groups")
    func slowReads() {
        var settings = ShardSettings()
        settings.groups.memoryBytes = 0
        let bench = crowd(settings: settings)
        loseAll(bench)
        for round in 1...3 {
            #expect(bench.reads.count == round * settings.groups.concurrentReads)
            bench.wait(.seconds(1))
        }
        bench.runUntilIdle()
        #expect(sent(bench).count == 2_000)
    }

    @Test("unload their messages when the node becomes short of memory, and lose none")
    func shortage() {
        let bench = bench { $0.groupBytesInShortage.messages = 25_000 }
        bench.create("work")
        let first = join(bench, 0, acknowledges: true)
        for _ in 1...5 { bench.publish("work", "\"\(String(repeating: "x", count: 25_000))\"") }
        bench.deliver()
        bench.close(first.client)
        _ = bench.announced()
        bench.wait(.seconds(2))
        bench.run { $0.setShortOfMemory(true, at: bench.now, into: &$1) }
        bench.tellPresence([far("far", acknowledges: true)])
        #expect(bench.reads.map(\.1.byteLimit) == [25_000])
        bench.runUntilIdle()
        #expect(sent(bench).compactMap { $0.item.record.message?.offset } == [1, 2, 3, 4, 5])
    }

    @Test("reload no more than they need and can keep")
    func sizeOfReload() throws {
        let bench = bench { $0.groups.memoryBytes = 20_000 }
        bench.create("work")
        let first = join(bench, 0, acknowledges: true)
        for _ in 1...5 { bench.publish("work", "\"\(String(repeating: "x", count: 25_000))\"") }
        bench.deliver()
        for index in [0, 2, 4] { bench.send(.acknowledge(first.numbers[index]), from: first.client) }
        bench.close(first.client)
        _ = bench.announced()
        bench.wait(.seconds(2))
        bench.tellPresence([far("far", acknowledges: true)])
        try #require(bench.reads.count == 1)
        let (_, read) = bench.reads[0]
        #expect(read.messageLimit == 3 && read.byteLimit == 20_000)
        bench.runUntilIdle()
        #expect(sent(bench).compactMap { $0.item.record.message?.offset } == [2, 4])
    }

    @Test("of a user with too many entries get two messages at a time, but all of them and in order")
    func entriesOfUser() {
        let bench = bench { $0.groups.entriesPerUser = 30 }
        for name in ["work", "stalled"] { bench.create(name) }
        bench.tellPresence([far("stalled", of: "stalled", user: "mallory")])
        for number in 1...30 { bench.publish("stalled", "\(number)") }
        bench.deliver()
        #expect(sent(bench).count == 30)
        let member = join(bench, 0, acknowledges: true, Principal(user: "mallory", roles: ["user"]))
        bench.tellPresence([far("other", group: "other", user: "bob")])
        for number in 1...25 { bench.publish("work", "\(number)") }
        bench.deliver()
        #expect(sent(bench).count == 25, "the groups of other users are not affected")
        #expect(member.numbers.count == 2)
        var pageSizes: [Int] = []
        for index in 0..<25 where index < member.numbers.count {
            #expect(member.numbers.count <= index + 2)
            bench.send(.acknowledge(member.numbers[index]), from: member.client)
            pageSizes += bench.reads.map(\.read.messageLimit)
            bench.runUntilIdle()
        }
        #expect(Set(pageSizes) == [8])
        #expect(given(bench, member) == (1...25).map { "work work A:\($0) \($0) of g attempt 1" })
        // The stalled group ends, so the user is within the limit again.
        bench.tellPresence([.remove(PresenceKey(.groupMember, in: topic("stalled"), connection: "stalled"))])
        for number in 1...10 { bench.publish("work", "\(number)") }
        bench.deliver()
        #expect(given(bench, member).count == 10)
    }

    @Test(
        "without members do not slow down their last user, and forget their attempts if there are too many",
        arguments: [false, true])
    func idleEntries(isProgressSaved: Bool) {
        let bench = bench { $0.groups.entriesPerUser = 30 }
        func enter(_ name: String) {
            bench.tellPresence([far(name, of: name, acknowledges: true, user: "alice")])
            bench.runUntilIdle()
        }
        // Each group is left with 20 messages that were delivered once. The first message is acknowledged.
        for (index, name) in ["old", "new"].enumerated() {
            bench.create(name)
            let client = bench.open(UInt32(index + 1), Principal(user: "alice", roles: ["user"]))
            var numbers: [UInt64] = []
            bench.onNotice = { _, notice in
                if case .work(let work) = notice, let number = work.acknowledgementID { numbers.append(number) }
            }
            bench.send(.follow(name, group: Command.GroupOptions(name: "g", acknowledges: true)), from: client)
            bench.replicate()
            _ = bench.announced()
            bench.runUntilIdle()
            for number in 1...21 { bench.publish(name, "\(number)") }
            bench.deliver()
            #expect(numbers.count == 21, "the earlier group does not reduce the window")
            for number in numbers.prefix(1) { bench.send(.acknowledge(number), from: client) }
            bench.close(client)
            _ = bench.announced()
            bench.runUntilIdle()
        }
        if isProgressSaved { bench.wait(.seconds(2)) }
        bench.deliver()
        bench.runUntilIdle()
        for (name, attempt) in [("new", 2), ("old", 1)] {
            enter(name)
            let deliveries = sent(bench)
            #expect(deliveries.compactMap { $0.item.record.message?.offset } == Array(2...21))
            #expect(deliveries.allSatisfy { $0.attempt == attempt })
            bench.tellPresence([.remove(PresenceKey(.groupMember, in: topic(name), connection: name))])
        }
    }

    /// Publishes messages of 100 KB, and delivers each one at once.
    private func publishLarge(_ count: Int, to name: String, _ bench: Bench) {
        let payload = "\"\(String(repeating: "x", count: 100_000))\""
        for _ in 0..<count {
            bench.publish(name, payload)
            bench.deliver()
        }
    }

    @Test("on a memory topic keep their messages while other groups flood the loop", arguments: [false, true])
    func memoryTopicBesideFlood(isFloodOnDisk: Bool) {
        let bench = bench()
        bench.create("work", durability: .memory)
        bench.create("flood", durability: isFloodOnDisk ? .disk : .memory)
        // This is the largest group. In a flood on memory topics, the other user holds more in total.
        let memberCount = isFloodOnDisk ? 20 : 10
        bench.tellPresence((0..<memberCount).map { far("worker \($0)", user: "bob") })
        publishLarge(10 * memberCount, to: "work", bench)
        let deliveries = sent(bench)
        #expect(deliveries.count == 10 * memberCount)
        bench.tellPresence((0..<50).map { far("flooder \($0)", of: "flood", group: "g\($0)", user: "mallory") })
        publishLarge(10, to: "flood", bench)
        #expect(sent(bench).count == 500)
        for work in deliveries { bench.run { $0.lost(.work(work), at: bench.now, into: &$1) } }
        bench.wait(.seconds(1))
        #expect(bench.reads.isEmpty && sent(bench).count == deliveries.count)
    }

    @Test("on memory topics keep a user's small group loaded while that user's large group exceeds the limit")
    func largestOfUserUnloads() {
        let bench = bench { $0.groups.memoryBytes = 4_000 }
        for name in ["work", "flood"] { bench.create(name, durability: .memory) }
        bench.tellPresence([far("worker", user: "bob"), far("flooder", of: "flood", user: "bob")])
        bench.publish("work", "1")
        bench.deliver()
        let deliveries = sent(bench)
        #expect(deliveries.count == 1)
        for number in 1...40 { bench.publish("flood", "\(number)") }
        bench.deliver()
        #expect(sent(bench).count == 40)
        for work in deliveries { bench.run { $0.lost(.work(work), at: bench.now, into: &$1) } }
        bench.wait(.seconds(1))
        #expect(bench.reads.isEmpty && sent(bench).count == 1)
    }

    @Test("on memory topics keep the groups of many users loaded while another user exceeds the limit")
    func largestUserUnloads() {
        let bench = bench { $0.groups.memoryBytes = 6_000 }
        for name in ["work", "flood"] { bench.create(name, durability: .memory) }
        bench.tellPresence((0..<5).map { far("worker\($0)", group: "g\($0)", user: "user\($0)") })
        bench.tellPresence([far("flooder", of: "flood", user: "bob")])
        bench.publish("work", "1")
        bench.deliver()
        let deliveries = sent(bench)
        #expect(deliveries.count == 5)
        for number in 1...60 { bench.publish("flood", "\(number)") }
        bench.deliver()
        let flood = sent(bench)
        for work in deliveries { bench.run { $0.lost(.work(work), at: bench.now, into: &$1) } }
        bench.wait(.seconds(1))
        #expect(bench.reads.isEmpty && sent(bench).count == 5)
        for work in flood { bench.run { $0.lost(.work(work), at: bench.now, into: &$1) } }
        bench.wait(.seconds(1))
        #expect(!bench.reads.isEmpty)
    }

    @Test("count the unloaded messages that the topic no longer has")
    func skippedMessages() throws {
        let bench = bench { $0.groups.memoryBytes = 0 }
        bench.create("work", durability: .memory)
        bench.tellPresence([far("far")])
        for number in 1...3 { bench.publish("work", "\(number)") }
        loseAll(bench)
        try #require(bench.reads.count == 1)
        let (id, read) = bench.reads.removeFirst()
        var page = bench.ledger.read(read)
        page.messages = Array(page.messages.suffix(1))
        bench.answer(id, .success(page))
        #expect(sent(bench).compactMap { $0.item.record.message?.offset } == [3])
        #expect(bench.shard.counters[.skippedByQueueGroups] == 2)
    }

    @Test("keep a small group loaded while a large one exceeds the memory limit")
    func largestUnloads() {
        let bench = bench { $0.groups.memoryBytes = 4_000 }
        for name in ["work", "flood"] { bench.create(name) }
        let member = join(bench, 0, acknowledges: true)
        bench.publish("work", "1")
        bench.deliver()
        #expect(given(bench, member).count == 1)
        bench.tellPresence([far("far", of: "flood")])
        for number in 1...40 { bench.publish("flood", "\(number)") }
        bench.deliver()
        #expect(sent(bench).count == 40)
        bench.wait(.seconds(31))
        #expect(bench.reads.isEmpty && given(bench, member) == ["work work A:1 1 of g attempt 2"])
    }

    @Test(
        "write no dead letter for an unloaded message that another node has settled or taken over",
        arguments: [false, true])
    func exhaustedAndSettled(isHandedOver: Bool) {
        let bench = bench { $0.groups.memoryBytes = 0 }
        let peer = TestLedger.origin(2)
        bench.create("work")
        bench.peersAre([peer])
        bench.wait(.seconds(10))
        let member = join(bench, 0, acknowledges: true)
        bench.publishRemotely("work", "1")
        bench.peersAre([])
        bench.wait(.seconds(2))
        for _ in 1...5 {
            bench.runUntilIdle()
            #expect(given(bench, member).count == 1)
            bench.wait(.seconds(31))
        }
        #expect(bench.reads.count == 1)
        if isHandedOver {
            // One of these nodes gets the partition.
            bench.peersAre((3...40).map { TestLedger.origin($0) })
        } else {
            let done = Cursor([Partition(origin: peer, generation: 1): 1])
            bench.publishRemotely("$groups", record(done: done, settled: nil))
        }
        for _ in 0..<2 {
            bench.wait(.seconds(2))
            bench.runUntilIdle()
        }
        #expect(!bench.ledger.records.contains { $0.record.message?.topic == topic("$dead/work") })
    }
}
