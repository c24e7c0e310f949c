import Broker
import Model
import Testing

@Suite("A rule for topics")
struct TopicRuleTests {
    private func bench(_ change: (inout TopicRule) -> Void) -> Bench {
        var rule = TopicRule(filter("rooms/#"))
        change(&rule)
        let roles = [
            "user": [Grant([.read, .write, .create], on: [.everything])], "reader": [Grant([.read], on: [.everything])],
            "writer": [Grant([.write, .create], on: [.everything])],
        ]
        return Bench(access: AccessPolicy(roles: roles, topicRules: [rule]))
    }

    private func say(_ name: String) -> Command {
        .publish(Command.Publish(topic: topic(name), payload: Array("1".utf8)))
    }

    @Test("has a topic created by its first use, as it says, for those who may create it")
    func onUse() {
        let bench = bench {
            $0.isCreatedOnUse = true
            $0.retention = Retention(messages: 10)
            $0.owner = "keeper"
        }
        let (ann, reader) = (bench.open(0), bench.open(1, Principal(user: "bob", roles: ["reader"])))
        _ = (bench.lines(ann), bench.lines(reader))
        bench.send(.follow("rooms/1"), from: reader)
        #expect(bench.lines(reader).first?.hasPrefix("refused TOPIC_NOT_FOUND") == true)
        bench.send(.follow("rooms/1"), from: ann)
        bench.runUntilIdle()
        #expect(bench.lines(ann) == ["subscribed rooms/1 {}"])
        bench.send(say("rooms/1"), from: ann)
        bench.send(say("rooms/2"), from: ann)
        bench.send(say("halls/1"), from: ann)
        let lines = bench.lines(ann)
        #expect(lines.count == 4 && lines.contains("published rooms/2 A:1 accepted"))
        #expect(lines.last?.hasPrefix("refused TOPIC_NOT_FOUND") == true)
        let made = bench.ledger.registry.topic(topic("rooms/2"))
        #expect(made?.owner == "keeper" && made?.settings.retention == Retention(messages: 10))
    }

    @Test("creates nothing for those who could not use it then")
    func useless() {
        let bench = bench { $0.isCreatedOnUse = true }
        let writer = bench.open(0, Principal(user: "carl", roles: ["writer"]))
        bench.send(.follow("rooms/1"), from: writer)
        #expect(bench.ledger.registry.topic(topic("rooms/1")) == nil)
    }

    @Test("creates nothing for those whom the mask of the new topic would keep out")
    func mask() throws {
        let publish = PermissionMask(guest: [.execute], owner: [.execute], group: [])
        let bench = bench {
            $0.isCreatedOnUse = true
            $0.owner = "keeper"
            $0.permission = PermissionMask(guest: [.read], owner: .all, group: [])
        }
        let ann = bench.open(0)
        _ = bench.lines(ann)
        bench.send(say("rooms/1"), from: ann)
        bench.send(.follow("rooms/1", group: Command.GroupOptions(name: "g", acknowledges: false)), from: ann)
        #expect(bench.lines(ann).allSatisfy { $0.hasPrefix("refused PERMISSION_DENIED") })
        #expect(bench.ledger.registry.topic(topic("rooms/1")) == nil)
        bench.send(.follow("rooms/1"), from: ann)
        #expect(bench.ledger.registry.topic(topic("rooms/1")) != nil)
        let deaf = self.bench { ($0.isCreatedOnUse, $0.permission) = (true, publish) }
        let bob = deaf.open(0)
        deaf.send(.follow("rooms/1"), from: bob)
        #expect(deaf.ledger.registry.topic(topic("rooms/1")) == nil)
        deaf.send(say("rooms/1"), from: bob)
        #expect(deaf.ledger.registry.topic(topic("rooms/1")) != nil)
    }

    @Test("says why a topic cannot be created by its first use")
    func refusedCreation() {
        let bench = bench { $0.isCreatedOnUse = true }
        let ann = bench.open(0)
        _ = bench.lines(ann)
        bench.ledger.creationRefusal = .unavailable("the disk is full")
        bench.send(say("rooms/1"), from: ann)
        bench.send(.follow("rooms/1"), from: ann)
        #expect(
            bench.lines(ann) == [
                "refused INTERNAL_ERROR: the disk is full", "refused INTERNAL_ERROR: the disk is full",
            ])
        bench.ledger.creationRefusal = nil
        bench.send(say("rooms/1"), from: ann)
        #expect(bench.lines(ann) == ["published rooms/1 A:1 accepted"])
    }

    @Test("chooses the owner of a topic that is created by hand, and lets nobody else choose its settings")
    func owner() {
        let bench = bench { $0.owner = "keeper" }
        let ann = bench.open(0)
        _ = bench.lines(ann)
        let name = topic("rooms/1")
        let choices: [Command.CreateTopic] = [
            .init(name: name, kind: .table), .init(name: name, durability: .memory), .init(name: name, owner: "alice"),
            .init(name: name, retention: Retention(messages: 1)), .init(name: name, permission: .ownerOnly),
        ]
        for create in choices {
            bench.send(.createTopic(create), from: ann)
            #expect(bench.lines(ann).first?.hasPrefix("refused PERMISSION_DENIED") == true, "\(create)")
        }
        bench.send(.createTopic(.init(name: name)), from: ann)
        #expect(bench.ledger.registry.topic(name)?.owner == "keeper")
        bench.durable()
        bench.send(.createTopic(choices[0]), from: ann)
        #expect(bench.lines(ann).last?.hasPrefix("refused TOPIC_EXISTS") == true)
        for (index, user) in [Principal(user: "keeper", roles: ["user"]), Principal(user: "r", roles: ["admin"])]
            .enumerated()
        {
            let table = Command.CreateTopic(name: topic("rooms/t\(index)"), kind: .table)
            bench.send(.createTopic(table), from: bench.open(UInt32(index + 1), user))
            #expect(bench.ledger.registry.topic(table.name)?.owner == "keeper")
        }
    }

    @Test("gives the creator's user groups only to the creator's own topics", arguments: [false, true])
    func groups(onUse: Bool) {
        let bench = bench { ($0.owner, $0.isCreatedOnUse) = ("keeper", true) }
        let creators = [
            Principal(user: "mal", groups: ["friends"], roles: ["user"]),
            Principal(user: "keeper", groups: ["staff"], roles: ["user"]),
            Principal(user: "$app/1", groups: ["$app"], roles: ["user"]),
            Principal(user: "root", groups: ["team"], roles: ["admin"]),
        ]
        let groups = creators.enumerated().map { index, creator in
            let name = "rooms/\(index)"
            let client = bench.open(UInt32(index), creator)
            bench.send(onUse ? say(name) : .createTopic(.init(name: topic(name))), from: client)
            return bench.ledger.registry.topic(topic(name))?.groups
        }
        #expect(groups == [[], ["staff"], ["$app"], onUse ? [] : ["team"]])
    }

    @Test("gives other users no more than a private default, whatever a protocol gives its channels")
    func privateDefault() {
        var (rule, settings, defaults) = (TopicRule(filter("rooms/#")), ShardSettings(), TopicDefaults())
        (rule.owner, settings.defaultPermission, defaults.permission) = ("ann", .ownerOnly, .standard)
        let access = AccessPolicy(roles: AccessPolicy.standard.roles, topicRules: [rule])
        let bench = Bench(settings: settings, access: access)
        var publish = Command.Publish(topic: topic("rooms/1"), payload: [0x31])
        publish.createsTopic = defaults
        bench.send(.publish(publish), from: bench.open(0, Principal(user: "ann", groups: ["staff"], roles: ["user"])))
        #expect(bench.ledger.registry.topic(topic("rooms/1"))?.settings.permission == .ownerOnly)
    }

    @Test("keeps others from creating a topic that only its owner may use")
    func closed() {
        let bench = bench { ($0.owner, $0.permission) = ("keeper", .ownerOnly) }
        bench.send(.createTopic(.init(name: topic("rooms/1"))), from: bench.open(0))
        #expect(bench.ledger.registry.topic(topic("rooms/1")) == nil)
    }

    @Test("leaves the channels of an application to it, however a user creates them", arguments: [false, true])
    func reserved(onUse: Bool) {
        var rule = TopicRule(.everything)
        rule.isCreatedOnUse = true
        var access = AccessPolicy(roles: AccessPolicy.standard.roles, topicRules: [rule])
        access.reservations = [TopicReservation(prefix: "app/", includesDeeperLevels: false, owner: "$app")]
        let bench = Bench(access: access)
        let ann = bench.open(0, Principal(user: "ann", groups: ["staff"], roles: ["user"]))
        bench.send(.createTopic(.init(name: topic("app/news"), permission: .ownerOnly)), from: ann)
        #expect(bench.lines(ann).last?.hasPrefix("refused PERMISSION_DENIED") == true)
        let names = ["app/news", "app/news/old", "apple"]
        for name in names { bench.send(onUse ? say(name) : .createTopic(.init(name: topic(name))), from: ann) }
        let made = names.compactMap { bench.ledger.registry.topic(topic($0)) }
        #expect(made.map(\.owner) == ["$app", "ann", "ann"])
        #expect(made.map(\.groups) == [["$app"], ["staff"], ["staff"]])
    }

    @Test("leaves the channels of an application to it, however a user spells them")
    func reservedInOtherSpelling() {
        var access = AccessPolicy.standard
        access.reservations = ["Kiosk/", "caf\u{E9}/"].map {
            TopicReservation(prefix: $0, includesDeeperLevels: false, owner: "$app")
        }
        let bench = Bench(access: access)
        let client = bench.open(0)
        for name in ["\u{212A}iosk/news", "cafe\u{301}/news"] {
            bench.send(.createTopic(.init(name: topic(name))), from: client)
            #expect(bench.ledger.registry.topic(topic(name))?.owner == "$app")
        }
    }

    @Test("gives topics that are created by hand what their creators do not say")
    func defaults() {
        let bench = bench { $0.retention = Retention(seconds: 60) }
        let ann = bench.open(0)
        bench.send(.createTopic(Command.CreateTopic(name: topic("rooms/1"))), from: ann)
        bench.send(
            .createTopic(Command.CreateTopic(name: topic("rooms/2"), retention: Retention(messages: 5))), from: ann)
        #expect(bench.ledger.registry.topic(topic("rooms/1"))?.settings.retention == Retention(seconds: 60))
        #expect(bench.ledger.registry.topic(topic("rooms/2"))?.settings.retention == Retention(messages: 5))
    }
}
