import Broker
import Model
import Testing

@Suite("A consumer group whose members act at random")
struct ConsumerGroupPropertyTests {
    @Test("delivers every message, keeps its limits, and frees its memory", arguments: 0..<6 as Range<UInt64>)
    func randomMembers(seed: UInt64) {
        let scenario = GroupScenario(seed: seed)
        for _ in 0..<120 { scenario.step() }
        scenario.finish()
    }
}

/// One group with members of several users. Each user has a private topic, and all users share one topic.
private final class GroupScenario {
    private struct Member {
        let client: ConnectionID
        let user: String
        /// An idle member never acknowledges.
        let isIdle: Bool
    }

    private static let users = ["alice", "bob", "eve", "ivy"]
    private static let messageBytes = 50

    private let seed: UInt64
    private let bench: Bench
    private let groupFilter: TopicFilter
    private let topics: [String]
    private var random: RandomSource
    /// The first member never leaves, so that the group does not end.
    private var members: [Member] = []
    private var clientCount: UInt32 = 0
    private var unacknowledged: [ConnectionID: [(number: UInt16, message: Int)]] = [:]
    private var publishedCount = 0
    private var completed: Set<Int> = []
    private var givenToIdleMembers: Set<Int> = []

    init(seed: UInt64) {
        var settings = ShardSettings()
        if seed % 2 == 0 { settings.consumers.groupMessageBytes = Self.messageBytes }
        let isWildcard = seed % 3 != 0
        (self.seed, random, bench) = (seed, RandomSource(seed: seed), Bench(settings: settings))
        groupFilter = filter(isWildcard ? "jobs/+" : "jobs/shared")
        topics = ["shared"] + (isWildcard ? Self.users : [])
        bench.run { [bench] in $0.startQueueGroups(at: bench.now, into: &$1) }
        bench.create("jobs/shared")
        for user in Self.users {
            _ = bench.ledger.createTopic(
                TopicCreation(
                    name: topic("jobs/\(user)"), kind: .stream, durability: .disk, owner: user, groups: [],
                    settings: TopicSettings(permission: .ownerOnly)))
        }
        bench.deliver()
        bench.onNotice = { [unowned self] client, notice in
            if case .consumer(.delivery(let delivery)) = notice { recordDelivery(delivery, at: client) }
        }
        join("alice", isIdle: false, window: 4)
        bench.losesPeerMessage = { [unowned self] message in
            switch message {
            case .consumer(.assigned), .consumer(.returned): number(below: 40) == 0
            default: false
            }
        }
    }

    private func number(below limit: Int) -> Int { Int(random.next() % UInt64(limit)) }

    private func recordDelivery(_ delivery: ConsumerDelivery, at client: ConnectionID) {
        let (member, message) = (members.first { $0.client == client }!, delivery.item.record.message!)
        #expect(["jobs/shared", "jobs/\(member.user)"].contains(message.topic.text), "seed \(seed)")
        let id = Int(String(decoding: message.payload, as: UTF8.self))!
        if member.isIdle {
            givenToIdleMembers.insert(id)
        } else {
            unacknowledged[client, default: []].append((delivery.number, id))
        }
    }

    private func runUntilIdle() {
        for _ in 0..<3 {
            _ = bench.announced()
            bench.runUntilIdle()
            bench.run { [bench] in $0.replicated(through: bench.ledger.sequence, into: &$1) }
        }
        bench.runUntilIdle()
    }

    private func join(_ user: String, isIdle: Bool, window: Int) {
        clientCount += 1
        let client = bench.open(clientCount, Principal(user: user, roles: ["user"]))
        members.append(Member(client: client, user: user, isIdle: isIdle))
        let options = ConsumerOptions(name: "\(clientCount)", resumes: false, expiry: .zero, window: window)
        bench.send(.consumer(.open(options)), from: client)
        runUntilIdle()
        bench.send(
            .consumer(.subscribe([.init(.init(groupFilter, group: "g"), guarantee: .atLeastOnce)])), from: client)
        runUntilIdle()
    }

    private func leave(at index: Int) {
        bench.close(members[index].client)
        unacknowledged[members.remove(at: index).client] = nil
    }

    private func acknowledge(_ client: ConnectionID) {
        for (number, message) in unacknowledged.removeValue(forKey: client) ?? [] {
            completed.insert(message)
            bench.send(.consumer(.acknowledge(number)), from: client, wantsReply: false)
        }
    }

    func step() {
        switch number(below: 12) {
        case 0: join(Self.users[number(below: 4)], isIdle: number(below: 2) == 0, window: 1 << number(below: 5))
        case 1: if members.count > 1 { leave(at: 1 + number(below: members.count - 1)) }
        case 2, 3:
            let name = "jobs/\(topics[number(below: topics.count)])"
            for _ in 0..<(number(below: 12) == 0 ? 300 : 1 + number(below: 10)) {
                bench.publish(name, "\(publishedCount)")
                publishedCount += 1
            }
            bench.deliver()
        case 4: bench.wait(number(below: 4) == 0 ? .seconds(61) : .milliseconds(300))
        case 5: runUntilIdle()
        case 6, 7: if !bench.reads.isEmpty { bench.answerRead() }
        default: acknowledge(members[number(below: members.count)].client)
        }
        let limit = seed % 2 == 0 ? Self.messageBytes * Self.users.count : .max
        #expect(bench.shard.consumerGroupBytes.messages <= limit, "seed \(seed)")
    }

    /// Lets lost messages time out, and then acknowledges until no more messages arrive.
    private func drain() {
        for delay in [Duration.seconds(61), .seconds(1), .seconds(1)] {
            bench.wait(delay)
            runUntilIdle()
            while !unacknowledged.isEmpty {
                for member in members { acknowledge(member.client) }
                runUntilIdle()
            }
        }
    }

    func finish() {
        bench.losesPeerMessage = { _ in false }
        for user in Self.users { join(user, isIdle: false, window: 64) }
        drain()
        // Idle members keep nothing from the others, except what they have received themselves.
        #expect(completed.union(givenToIdleMembers).count == publishedCount, "seed \(seed)")
        for index in members.indices.reversed() where members[index].isIdle { leave(at: index) }
        drain()
        #expect(completed.count == publishedCount, "seed \(seed)")
        #expect(bench.shard.consumerGroupBytes.messages == 0, "seed \(seed)")
        for index in members.indices.reversed() { leave(at: index) }
        runUntilIdle()
        #expect(bench.shard.consumerGroupBytes.positions == 0, "seed \(seed)")
        #expect(bench.shard.subscriptionCount == 0, "seed \(seed)")
    }
}
