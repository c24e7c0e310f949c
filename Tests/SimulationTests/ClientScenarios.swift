import Model
import Simulator
import Testing

@Suite("Clients of a cluster")
struct ClientScenarios {
    let topics: [TopicName]

    init() throws {
        topics = try (0..<3).map { try TopicName("room/\($0)") }
    }

    @Test("can create a topic on one node, publish on a second, and receive the messages on a third")
    func threeNodes() {
        SimulationSeeds.run { world in
            world.startCluster(of: 3, settings(loops: 2))
            world.watchBounds()
            for topic in topics { world.create(topic, on: 0) }
            world.run(for: .seconds(1))
            let clients = world.clients(3, following: topics)
            for (index, client) in clients.enumerated() { client.connect(to: index) }
            world.publishRandomly(clients, topics, for: .seconds(1))
            return world.check(clients, topics)
        }
    }

    @Test("resume on another node when their node loses power, and miss nothing")
    func failover() {
        SimulationSeeds.run { world in
            world.startCluster(of: 3, settings(loops: 2))
            world.watchBounds()
            for topic in topics { world.create(topic, on: 0) }
            world.run(for: .seconds(1))
            let clients = world.clients(5, following: topics)
            clients[1].slowness = .milliseconds(4)
            for client in clients { client.connect() }
            for _ in 0..<3 {
                world.publishRandomly(clients, topics, for: .milliseconds(400))
                let victim = world.nodes.randomElement(using: &world.random)!
                victim.stop(world.random.chance(0.7) ? .powerLost : .killed)
                world.publishRandomly(
                    clients, topics, for: .milliseconds(Int64.random(in: 100...3_000, using: &world.random)))
                victim.start()
            }
            world.publishRandomly(clients, topics, for: .milliseconds(400))
            return world.check(clients, topics)
        }
    }

    @Test("on both sides of a partition receive all messages after it ends")
    func partition() {
        SimulationSeeds.run { world in
            world.startCluster(of: 3, settings(loops: 1))
            world.watchBounds()
            world.create(topics[0], on: 0)
            world.run(for: .seconds(1))
            let clients = world.clients(4, following: topics)
            for client in clients { client.connect() }
            world.publishRandomly(clients, [topics[0]], for: .milliseconds(300))
            world.split()
            for topic in topics { for node in 0..<3 { world.create(topic, on: node) } }
            world.publishRandomly(clients, topics, for: .seconds(3))
            clients.randomElement(using: &world.random)!.move()
            world.publishRandomly(clients, topics, for: .seconds(1))
            return world.check(clients, topics)
        }
    }

    @Test("move between nodes on an unreliable network and miss nothing")
    func storm() {
        SimulationSeeds.run { world in
            world.startCluster(of: 3, settings(loops: 2))
            world.watchBounds()
            for topic in topics { world.create(topic, on: 1) }
            world.run(for: .seconds(1))
            let clients = world.clients(4, following: topics)
            clients[0].slowness = .milliseconds(3)
            for client in clients { client.connect() }
            world.network.conditions = .poor
            for _ in 0..<5 {
                world.publishRandomly(clients, topics, for: .milliseconds(600))
                clients.randomElement(using: &world.random)!.move()
            }
            return world.check(clients, topics)
        }
    }

    @Test("are refused while a disk is full, and lose no acknowledged message")
    func fullDisk() {
        SimulationSeeds.run { world in
            world.startCluster(of: 3, settings(loops: 1))
            world.watchBounds()
            for topic in topics { world.create(topic, on: 0) }
            world.run(for: .seconds(1))
            let clients = world.clients(3, following: topics)
            for (index, client) in clients.enumerated() { client.connect(to: index) }
            world.publishRandomly(clients, topics, for: .milliseconds(400))
            let victim = world.nodes.randomElement(using: &world.random)!
            victim.storage.capacity = victim.storage.size + Int.random(in: 0...5_000, using: &world.random)
            world.publishRandomly(clients, topics, for: .seconds(2))
            victim.storage.capacity = .max
            world.publishRandomly(clients, topics, for: .seconds(1))
            return world.check(clients, topics)
        }
    }

    @Test("with a wildcard subscription receive every message of topics that are created later")
    func wildcards() {
        SimulationSeeds.run { world in
            world.startCluster(of: 3, settings(loops: 2))
            world.watchBounds()
            let clients = world.clients(3, following: [])
            for (index, client) in clients.enumerated() {
                client.followAll("room/#")
                client.connect(to: index)
            }
            world.run(for: .milliseconds(500))
            world.network.conditions = .poor
            for topic in topics {
                world.create(topic, on: Int.random(in: 0..<3, using: &world.random))
                // Publish on each node as soon as it knows the topic. A message can then reach another node before the
                // record that creates the topic.
                for _ in 0..<60 {
                    for node in 0..<3 {
                        world.publish("\(topic)-\(node)-\(world.now.nanoseconds)", to: topic, on: node)
                    }
                    world.run(for: .milliseconds(2))
                }
                if world.random.chance(0.3) { clients[1].move() }
            }
            world.run(for: .milliseconds(500))
            return world.check(clients, topics)
        }
    }

    @Test("with extreme values connect, subscribe and receive messages in MQTT, Pusher and Centrifugo")
    func extremeValues() throws {
        let shared = try TopicName("open")
        let ignored: [String] = RandomClients.writtenTopics + ["$groups"]
        var missing = Set(Milestone.allCases)
        // The seeds are fixed, because a single run need not reach every milestone.
        for seed in UInt64(1)...8 {
            let world = World(seed: seed)
            world.acknowledgements.ignored = Set(try ignored.map { try TopicName($0) })
            world.startCluster(of: 3, settings(loops: 2))
            world.create(shared, on: 0)
            world.run(for: .seconds(6))
            let clients = RandomClients(in: world)
            for step in 0..<2_000 {
                clients.connectOne()
                if step % 20 == 0 { world.publish("\(step)", to: shared, on: step % 3) }
                world.run(for: .milliseconds(1))
            }
            world.run(for: .seconds(12))
            let problems = world.recoverAndCheck() + world.sessionLeaks
            #expect(problems.isEmpty, "seed \(seed)")
            missing.subtract(clients.milestones)
        }
        #expect(missing.isEmpty)
    }

    private func settings(loops: Int) -> VirtualNode.Settings {
        var settings = VirtualNode.Settings()
        settings.loops = loops
        return settings
    }
}

extension World {
    /// Creates clients that follow topics from the beginning.
    func clients(_ count: Int, following topics: [TopicName]) -> [VirtualClient] {
        (0..<count).map { number in
            let client = VirtualClient("client\(number)", in: self)
            for topic in topics { client.follow(topic) }
            return client
        }
    }

    /// Publishes from random clients to random topics for a while, one message every few milliseconds.
    func publishRandomly(_ clients: [VirtualClient], _ topics: [TopicName], for duration: Duration) {
        let end = now + duration
        while now < end {
            let level = ["accepted", "stored", "replicated"].randomElement(using: &random)!
            clients.randomElement(using: &random)!.publish(topics.randomElement(using: &random)!, level: level)
            run(for: min(duration, .milliseconds(Int64.random(in: 1...20, using: &random))))
        }
    }

    /// Ends all faults, waits until all messages are acknowledged, and returns everything that is wrong.
    func check(_ clients: [VirtualClient], _ topics: [TopicName]) -> [String] {
        recover()
        guard run(atMost: .seconds(60), until: { clients.allSatisfy { $0.unansweredCount == 0 } }) else {
            return ["messages are not acknowledged: \(clients.map(\.unansweredCount))"]
        }
        let problems = recoverAndCheck()
        run(for: .seconds(12))
        return problems + deliveryProblems(to: clients, of: topics)
    }
}
