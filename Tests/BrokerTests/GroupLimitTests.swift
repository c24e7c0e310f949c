import Broker
import Model
import Testing

// Each user has their own limit for creating groups.

extension GroupTests {
    /// Creates a group with acknowledgements, and returns the reply to the client.
    private func make(_ bench: Bench, _ group: String, of name: String = "work", _ client: ConnectionID) -> String {
        _ = bench.lines(client)
        bench.send(.follow(name, group: Command.GroupOptions(name: group, acknowledges: true)), from: client)
        bench.replicate()
        _ = bench.announced()
        bench.runUntilIdle()
        return bench.lines(client).first.map { String($0.prefix { $0 != ":" }) } ?? ""
    }

    private func stranger(_ name: String) -> Principal { Principal(user: name, roles: ["user"]) }

    @Test("of one user leave room for the owner's and for everybody else's, however many that user makes")
    func shares() {
        let bench = bench { $0.groups.perTopic = 20 }
        bench.create("work")
        let mallory = bench.open(0, stranger("mallory"))
        let answers = (1...20).map { make(bench, "junk \($0)", mallory) }
        #expect(answers.prefix(10).allSatisfy { $0 == "subscribed work {}" })
        #expect(answers.suffix(10).allSatisfy { $0 == "refused CONNECTION_LIMIT" })
        // Two users together reach the limit for all users. Other users can still create groups.
        let second = bench.open(1, stranger("trudy"))
        for number in 1...10 { _ = make(bench, "more junk \(number)", second) }
        #expect(make(bench, "g", bench.open(2, stranger("bob"))) == "subscribed work {}")
        let alice = bench.open(3)
        for number in 1...15 { #expect(make(bench, "mine \(number)", alice) == "subscribed work {}") }
    }

    @Test("without acknowledgements are limited for each user in all topics together")
    func joinedTotalLimit() {
        let bench = bench { $0.groups.joinedPerUser = 1 }
        bench.create("work")
        bench.create("other")
        func joins(_ name: String, _ client: ConnectionID) -> Bool {
            _ = bench.lines(client)
            bench.send(.follow(name, group: Command.GroupOptions(name: "g", acknowledges: false)), from: client)
            bench.runUntilIdle()
            return bench.lines(client).contains { $0.hasPrefix("subscribed") }
        }
        let clients = (0..<3).map { (index: UInt32) in bench.open(index, stranger("mallory")) }
        #expect(joins("work", clients[0]) && joins("work", clients[1]))
        #expect(joins("other", bench.open(3, stranger("bob"))))
        for member in clients.prefix(2) {
            #expect(!joins("other", clients[2]))
            bench.close(member)
            bench.runUntilIdle()
        }
        #expect(joins("other", clients[2]))
    }

    @Test("without acknowledgements are limited for each user and topic")
    func joinedLimit() {
        let bench = bench { $0.groups.joinedPerTopic = 2 }
        bench.create("work")
        bench.create("other")
        func joins(_ group: String, of name: String = "work", _ client: ConnectionID) -> Bool {
            _ = bench.lines(client)
            bench.send(.follow(name, group: Command.GroupOptions(name: group, acknowledges: false)), from: client)
            bench.runUntilIdle()
            return bench.lines(client).contains { $0.hasPrefix("subscribed") }
        }
        let clients = (0..<4).map { (index: UInt32) in bench.open(index, stranger("mallory")) }
        #expect(joins("a", clients[0]) && joins("b", clients[1]) && joins("b", clients[2]))
        #expect(!joins("c", clients[3]))
        #expect(joins("c", of: "other", clients[3]))
        #expect(joins("d", bench.open(4, stranger("bob"))))
        // A group counts until the user's last member has left it.
        bench.close(clients[1])
        #expect(!joins("c", clients[3]))
        #expect(joins("a", clients[2]))
        #expect(joins("c", clients[3]))
        bench.close(clients[3])
        bench.runUntilIdle()
        #expect(joins("e", clients[2]))
    }

    @Test(
        "without acknowledgements are limited even if all members subscribe at once",
        arguments: [TopicDefinition.Durability.disk, .memory])
    func joinedAtOnce(durability: TopicDefinition.Durability) {
        let bench = bench { $0.groups.joinedPerTopic = 2 }
        bench.create("work", durability: durability)
        let clients = (0..<5).map { (index: UInt32) in bench.open(index, stranger("mallory")) }
        for (number, client) in clients.enumerated() {
            let group = Command.GroupOptions(name: "g\(number)", acknowledges: false)
            bench.send(.follow("work", group: group), from: client)
        }
        bench.runUntilIdle()
        let lines = clients.flatMap { bench.lines($0) }
        #expect(lines.count { $0.hasPrefix("subscribed") } == 2)
        #expect(lines.count { $0.hasPrefix("refused CONNECTION_LIMIT") } == 3)
    }

    @Test("that never got past a message are forgotten an hour after their last member, and others are not")
    func forgetting() {
        let bench = bench { $0.groups.perTopic = 4 }
        bench.create("work")
        let mallory = bench.open(0, stranger("mallory"))
        for number in 1...2 { #expect(make(bench, "junk \(number)", mallory) == "subscribed work {}") }
        let used = join(bench, 1, acknowledges: true, stranger("bob"))
        bench.publish("work", "1")
        bench.deliver()
        bench.send(.acknowledge(used.numbers[0]), from: used.client)
        bench.wait(.seconds(2))
        #expect(make(bench, "junk 3", mallory) == "refused CONNECTION_LIMIT")
        bench.close(mallory)
        bench.close(used.client)
        _ = bench.announced()
        bench.publish("work", "2")
        bench.deliver()
        bench.wait(.seconds(2 * 3_600 + 60))
        let again = bench.open(0, stranger("mallory"))
        #expect(make(bench, "junk 4", again).hasPrefix("subscribed work"))
        #expect(make(bench, "junk 5", again).hasPrefix("subscribed work"))
        // The group still exists, so its new member receives the message that was published while it had no members.
        let heir = join(bench, 1, acknowledges: true, stranger("bob"))
        bench.wait(.seconds(1))
        #expect(given(bench, heir) == ["work work A:2 2 of g attempt 1"])
    }

    @Test("are remembered for as long as they have a member, though nothing comes")
    func renewal() {
        let bench = bench()
        bench.create("work")
        let member = join(bench, 0, acknowledges: true, stranger("bob"))
        for _ in 1...100 { bench.wait(.seconds(360)) }
        let other = join(bench, 1, acknowledges: true, stranger("bob"))
        #expect(bench.lines(other.client).last == "subscribed work {}")
        bench.publish("work", "1")
        bench.deliver()
        #expect(given(bench, member).count + given(bench, other).count == 1)
        #expect(records(bench).count < 30)
    }
}
