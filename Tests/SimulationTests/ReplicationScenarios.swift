import Model
import Simulator
import Testing

@Suite("Replication between nodes")
struct ReplicationScenarios {
    let topics: [TopicName]

    init() throws {
        topics = try (0..<4).map { try TopicName("topic/\($0)") }
    }

    @Test("brings topics and messages from any node to all nodes")
    func everywhere() {
        SimulationSeeds.run { world in
            world.startCluster(of: 3)
            world.watchBounds()
            world.create(topics[0], on: 0)
            world.run(for: .seconds(1))
            for number in 0..<20 { world.publish("\(number)", to: topics[0], on: number % 3) }
            let problems = world.recoverAndCheck()
            return problems
                + (world.acknowledgements.count == 20
                    ? [] : ["only \(world.acknowledgements.count) of 20 messages are safe"])
        }
    }

    @Test("loses no acknowledged message when nodes lose power under load, one after the other")
    func crashes() {
        SimulationSeeds.run { world in
            world.startCluster(of: 3)
            world.watchBounds()
            for topic in topics { world.create(topic, on: 0) }
            world.run(for: .seconds(1))
            for round in 0..<4 {
                world.load(topics, for: .milliseconds(300), named: "before-\(round)")
                let victim = world.nodes.randomElement(using: &world.random)!
                victim.stop(world.random.chance(0.7) ? .powerLost : .killed)
                world.load(
                    topics, for: .milliseconds(Int.random(in: 100...4_000, using: &world.random)),
                    named: "without-\(round)")
                victim.start()
            }
            world.load(topics, for: .milliseconds(300), named: "after")
            return world.recoverAndCheck()
        }
    }

    @Test("merges topics and messages after a partition in which both sides created, deleted and published")
    func partition() throws {
        let shared = try TopicName("shared")
        SimulationSeeds.run { world in
            world.startCluster(of: 5)
            world.watchBounds()
            world.create(topics[0], on: 0)
            world.acknowledgements.ignored = [shared, topics[3]]
            world.run(for: .seconds(1))
            world.split()
            world.load([topics[0]], for: .seconds(2), named: "early")
            for node in world.nodes.indices { world.create(shared, on: node) }
            world.create(topics[1], on: 0)
            world.create(topics[2], on: 1)
            world.create(topics[3], on: 2)
            world.load(topics + [shared], for: .seconds(3), named: "apart")
            world.destroy(topics[3], on: 2)
            world.load(topics + [shared], for: .seconds(1), named: "late")
            return world.recoverAndCheck()
        }
    }

    @Test("makes all nodes equal within 5 s after a partition, however long it lasted")
    func longCuts() {
        SimulationSeeds.run { world in
            world.startCluster(of: 3)
            world.watchBounds()
            world.create(topics[0], on: 0)
            world.run(for: .seconds(1))
            let lonely = Int.random(in: 0..<3, using: &world.random)
            // Either cut the node off completely, or leave a third node that reaches both sides, so that membership
            // still works.
            let others = [1, 2].map { (lonely + $0) % 3 }.prefix(world.random.chance(0.5) ? 1 : 2)
            for other in others {
                world.network.cut(from: lonely, to: other)
                world.network.cut(from: other, to: lonely)
            }
            world.load([topics[0]], for: .seconds(1), named: "apart")
            world.run(for: .seconds(Int.random(in: 4...119, using: &world.random)))
            world.load([topics[0]], for: .milliseconds(500), named: "late")
            world.network.heal()
            let convergence = Convergence(world)
            guard world.run(atMost: .seconds(5), until: { convergence.difference == nil && world.silentLane == nil })
            else {
                let difference = convergence.difference ?? world.silentLane
                return ["no rest 5 s after the heal: \(difference ?? "")"]
            }
            return world.recoverAndCheck()
        }
    }

    @Test("merges table rows that both sides of a partition wrote and deleted")
    func tables() throws {
        let table = try TopicName("table")
        let keys = (0..<12).map { "row-\($0)" }
        SimulationSeeds.run { world in
            func write(_ rounds: Int, named name: String) {
                for round in 0..<rounds {
                    for node in world.nodes.indices {
                        let key = keys.randomElement(using: &world.random)!
                        let value = world.random.chance(0.3) ? nil : "\(name)-\(round)-\(node)"
                        world.write(value, to: key, of: table, on: node)
                    }
                    world.run(for: .milliseconds(Int.random(in: 1...40, using: &world.random)))
                }
            }
            world.startCluster(of: 5)
            world.watchBounds()
            world.create(table, on: 0, kind: .table)
            world.acknowledgements.ignored = [table]
            world.run(for: .seconds(1))
            write(20, named: "together")
            world.split()
            write(60, named: "apart")
            let victim = world.nodes.randomElement(using: &world.random)!
            victim.stop(.powerLost)
            world.run(for: .seconds(2))
            victim.start()
            let problems = world.recoverAndCheck()
            guard problems.isEmpty else { return problems }
            // A write that is based on the merged row must win on all nodes.
            for (number, key) in keys.enumerated() { world.write("last-\(number)", to: key, of: table, on: number % 5) }
            let late = world.recoverAndCheck() + world.rowDifferences(of: table, keys: keys)
            let rows = keys.enumerated().filter { number, key in
                world.nodes[0].process?.row(key, of: table) != "\"last-\(number)\""
            }
            return late + rows.map { "\($0.element) is not as it was last written" }
        }
    }

    @Test("loses nothing on a network with packet loss, duplicates, reordering and a one-way cut")
    func storm() {
        SimulationSeeds.run { world in
            world.startCluster(of: 3)
            world.watchBounds()
            for topic in topics { world.create(topic, on: 1) }
            world.run(for: .seconds(1))
            world.network.conditions = .poor
            world.load(topics, for: .seconds(3), named: "storm")
            world.network.cut(from: 0, to: 1)
            world.load(topics, for: .seconds(4), named: "cut")
            world.network.cut(from: 0, to: 1, false)
            world.load(topics, for: .seconds(1), named: "repaired")
            return world.recoverAndCheck()
        }
    }

    @Test("brings a new node all retained messages, and a registry snapshot if system records are gone")
    func lateNode() {
        SimulationSeeds.run { world in
            var settings = VirtualNode.Settings()
            settings.log.segmentBytes = 4_096
            settings.log.cacheBytes = 2_048
            settings.replication.tailBytes = 8_192
            settings.replication.readBytes = 4_096
            world.startCluster(of: 2, settings)
            world.watchBounds()
            for topic in topics {
                world.create(topic, on: 0, settings: TopicSettings(retention: Retention(messages: 10)))
            }
            world.run(for: .seconds(1))
            for round in 0..<4 {
                world.load(topics, for: .seconds(2), named: "round-\(round)")
                world.compact()
                let victim = world.nodes.randomElement(using: &world.random)!
                if world.random.chance(0.7) {
                    victim.stop(.powerLost)
                    world.load(topics, for: .seconds(1), named: "alone-\(round)")
                    world.compact()
                    victim.start()
                }
            }
            world.acknowledgements.ignored = Set(topics)
            world.addNode(settings).start()
            world.load(topics, for: .seconds(1), named: "joined")
            return world.recoverAndCheck() + world.differentHistories(of: topics)
        }
    }

    @Test("keeps all replicated messages when a node loses its disk")
    func lostDisk() {
        SimulationSeeds.run { world in
            world.startCluster(of: Int.random(in: 3...4, using: &world.random))
            world.watchBounds()
            for topic in topics { world.create(topic, on: 0) }
            world.run(for: .seconds(1))
            world.network.conditions = .poor
            world.load(topics, for: .seconds(1), named: "before")
            let victim = world.nodes.randomElement(using: &world.random)!
            for node in world.nodes { node.stop(.powerLost) }
            victim.loseDisk()
            world.acknowledgements.lostDisks.insert(victim.index)
            for node in world.nodes.shuffled(using: &world.random) {
                node.start()
                world.run(for: .milliseconds(Int64.random(in: 0...500, using: &world.random)))
            }
            world.load(topics, for: .seconds(1), named: "after")
            return world.recoverAndCheck()
        }
    }

    @Test("removes a member on all nodes, including the removed one, with or without a partition")
    func removal() {
        SimulationSeeds.run { world in
            world.startCluster(of: Int.random(in: 3...5, using: &world.random))
            world.watchBounds()
            for topic in topics { world.create(topic, on: 0) }
            world.run(for: .seconds(1))
            world.load(topics, for: .seconds(1), named: "before")
            let victim = world.nodes.randomElement(using: &world.random)!
            victim.stop(world.random.chance(0.5) ? .powerLost : .killed)
            world.acknowledgements.lostDisks.insert(victim.index)
            world.run(for: .milliseconds(Int.random(in: 0...4_000, using: &world.random)))
            if world.random.chance(0.5) { world.split() }
            world.load(topics, for: .milliseconds(500), named: "apart")
            // Sometimes the node restarts before it can learn of its removal.
            if world.random.chance(0.4) { victim.start() }
            world.run(for: .milliseconds(Int.random(in: 0...2_000, using: &world.random)))
            let others = world.nodes.filter { $0.index != victim.index }
            let isRemoved = others.shuffled(using: &world.random).prefix(2)
                .map { world.remove(victim.index, on: $0.index) }.contains(true)
            world.load(topics, for: .seconds(2), named: "without")
            var problems = world.recoverAndCheck()
            if !isRemoved { problems.append("nobody could remove a member") }
            if victim.isRunning || !victim.isRemoved { problems.append("the removed node was not told") }
            for process in world.nodes.compactMap(\.process) where process.members.contains(victim.id) {
                problems.append("node \(process.node.index) holds the removed one to be a member")
            }
            return problems
        }
    }

    @Test("does not count a record as replicated if the peer refused it because earlier ones were missing")
    func earlyRecords() {
        var early: UInt64 = 0
        SimulationSeeds.run { world in
            var settings = VirtualNode.Settings()
            settings.flaw = .overlooksRecords
            world.allowsEarlyRecords = true
            world.startCluster(of: 3, settings)
            world.watchBounds()
            // Before the nodes have connected, each is its own cluster and its own majority.
            world.checksReplicas = true
            world.create(topics[0], on: 0)
            world.run(for: .seconds(1))
            for round in 0..<20 {
                // A node that was stopped receives many records in one frame.
                let away = round % 4 == 0 ? world.nodes[(round + 1) % 3] : nil
                away?.stop(.killed)
                for number in 0..<10 { world.publish("\(round)-\(number)", to: topics[0], on: round % 3) }
                away?.start()
                if world.random.chance(0.2) { world.inject(.oneWayCut, for: .milliseconds(500)) }
                world.run(for: .milliseconds(Int.random(in: 1...300, using: &world.random)))
            }
            for node in world.nodes { early += UInt64(node.process?.plane.replication.counters.recordsEarly ?? 0) }
            return world.recoverAndCheck()
        }
        #expect(early > 0, "no record came early with any seed")
    }

    @Test("continues after a node's disk was full")
    func fullDisk() {
        SimulationSeeds.run { world in
            world.startCluster(of: 3)
            world.watchBounds()
            for topic in topics { world.create(topic, on: 0) }
            world.run(for: .seconds(1))
            world.load(topics, for: .seconds(1), named: "before")
            let victim = world.nodes.randomElement(using: &world.random)!
            victim.storage.capacity = victim.storage.size + Int.random(in: 0...2_000, using: &world.random)
            world.load(topics, for: .seconds(3), named: "full")
            if world.random.chance(0.3) {
                victim.stop(.powerLost)
                victim.start()
            }
            victim.storage.capacity = .max
            world.load(topics, for: .seconds(1), named: "room")
            return world.recoverAndCheck()
        }
    }
}
