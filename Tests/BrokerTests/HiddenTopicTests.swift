import Broker
import Model
import Testing

@Suite("A user who may not access a channel or a system topic")
struct HiddenTopicTests {
    private static let closed = PermissionMask(guest: [], owner: .all, group: PermissionMask.standard.group)

    /// Mallory's roles cover all ordinary topics, and the system topics of one application.
    private func bench(with name: String?, settings: ShardSettings = ShardSettings()) -> (Bench, ConnectionID) {
        var roles = AccessPolicy.standard.roles
        roles["support"] = [Grant([.read, .write], on: [filter("$app/#")])]
        var access = AccessPolicy(roles: roles)
        access.reservations = ["app/", "$app/"].map {
            TopicReservation(prefix: $0, includesDeeperLevels: false, owner: "$app", channelPermission: Self.closed)
        }
        var settings = settings
        settings.defaultPermission = Self.closed
        let bench = Bench(settings: settings, access: access)
        bench.create("diary", mask: Self.closed)
        if let name { bench.create(name, mask: Self.closed) }
        let client = bench.open(0, Principal(user: "mallory", roles: ["user", "support"]))
        _ = bench.lines(client)
        return (bench, client)
    }

    private func commands(for text: String) -> [Command] {
        let name = topic(text)
        var waiting = Command.Subscribe(filters: [filter(text)])
        waiting.channel.missingTopic = .wait
        var creating = Command.Publish(topic: name, payload: [0x31])
        creating.createsTopic = TopicDefaults()
        return [
            .follow(text), .subscribe(waiting), .follow(text, presence: .observer), .follow(text, responds: true),
            .follow(text, group: Command.GroupOptions(name: "g")), .say(text), .publish(creating),
            .createTopic(Command.CreateTopic(name: name)), .destroyTopic(name),
            .changeTopic(name, retention: nil, permission: .standard), .describeTopic(name), .topicPermission(name),
            .history(Command.History(topic: name)), .numberedHistory(NumberedHistory(name, from: .local(.newest))),
            .row(name, key: "a"), .query(Query(sql: "SELECT * FROM \"\(text)\"")), .presence(name),
            .setPresence(name, state: []), .typing(name, isTyping: true, state: []),
            .request(Command.Ask(topic: name, payload: [0x31])), .listTopics(Command.ListTopics()),
        ]
    }

    @Test(
        "gets the same answers whether the topic exists or not",
        arguments: ["$other/private-a", "$app/private-a", "app/news", "$dead/diary"])
    func sameAnswers(name: String) {
        for command in commands(for: name) {
            let answers = [name, nil].map { existing in
                let (bench, client) = bench(with: existing)
                bench.send(command, from: client)
                return bench.lines(client)
            }
            #expect(answers[0] == answers[1] && !answers[0].isEmpty, "\(command)")
        }
    }

    @Test("cannot tell from the limit on cursors whether the topic exists")
    func cursors() {
        var settings = ShardSettings()
        settings.connections.pendingCursorEntries = 1
        let name = "$other/private-a"
        let answers = [name, nil].map { existing in
            let (bench, client) = bench(with: existing, settings: settings)
            for wildcard in ["$other/#", "$other/+"] {
                bench.send(.follow(wildcard, since: .cursors([topic(name): Cursor()])), from: client)
                bench.runUntilIdle()
            }
            return bench.lines(client)
        }
        #expect(answers[0] == answers[1] && answers[0].count == 2)
    }

    @Test("still learns that the cluster has no translator")
    func translator() {
        let (bench, client) = bench(with: nil)
        bench.send(.request(Command.Ask(topic: .translations, payload: [0x31])), from: client)
        #expect(bench.lines(client).map { $0.prefix(23) } == ["refused TOPIC_NOT_FOUND"])
    }
}
