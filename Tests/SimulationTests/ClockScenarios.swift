import Model
import Simulator
import Testing

@Suite("Wrong clocks")
struct ClockScenarios {
    let topics: [TopicName]

    init() throws {
        topics = try (0..<2).map { try TopicName("room/\($0)") }
    }

    @Test(
        "that jump an hour ahead or a day back lose no messages and expire none early",
        arguments: [3_600, -86_400])
    func jumps(seconds: Int) {
        SimulationSeeds.run { world in
            world.startCluster(of: 3)
            world.watchBounds()
            // With a clock that is an hour ahead, a retention of ten minutes would delete all messages at once.
            for topic in topics {
                world.create(topic, on: 0, settings: TopicSettings(retention: Retention(seconds: 600)))
            }
            world.run(for: .seconds(1))
            let clients = world.clients(3, following: topics)
            for client in clients { client.connect() }
            world.publishRandomly(clients, topics, for: .milliseconds(500))
            let victim = world.nodes.randomElement(using: &world.random)!
            victim.setClock(by: .seconds(seconds))
            world.publishRandomly(clients, topics, for: .milliseconds(500))
            world.compact()
            let dying = world.nodes.first { $0.index != victim.index }!
            dying.stop(.killed)
            world.publishRandomly(clients, topics, for: .seconds(1))
            dying.start()
            world.publishRandomly(clients, topics, for: .milliseconds(500))
            return world.check(clients, topics)
        }
    }

    @Test("at the start of a node neither lose its records nor move other nodes' clocks far")
    func start() {
        SimulationSeeds.run { world in
            let settings = VirtualNode.Settings()
            world.startCluster(of: 2, settings)
            var wrong = settings
            wrong.skew = world.random.chance(0.5) ? .seconds(3_600) : .seconds(-86_400)
            world.addNode(wrong).start()
            world.run(for: .seconds(3))
            world.watchBounds()
            for topic in topics { world.create(topic, on: 2) }
            world.run(for: .seconds(1))
            world.load(topics, for: .seconds(1), named: "before")
            // The nodes have stored records with times in the future. After a restart, their clocks must not continue
            // from those times.
            for node in world.nodes { node.stop(.powerLost) }
            for node in world.nodes { node.start() }
            world.load(topics, for: .seconds(1), named: "after")
            let problems = world.recoverAndCheck()
            let drag = HybridClock.maximumDrag.milliseconds + 5_000
            let dragged = world.nodes[..<2].compactMap { node -> String? in
                guard let time = node.process?.ownTime, time.wall.milliseconds > world.wall.milliseconds + drag else {
                    return nil
                }
                return "node \(node.index) gives times of \(time.wall.milliseconds - world.wall.milliseconds) ms ahead"
            }
            return problems + dragged
        }
    }

    @Test("do not keep a node from recognizing duplicate messages")
    func retries() {
        SimulationSeeds.run { world in
            world.startCluster(of: 2)
            world.watchBounds()
            world.create(topics[0], on: 0)
            world.run(for: .seconds(1))
            func publish(_ name: String, on node: Int) {
                for number in 0..<5 {
                    world.publish(
                        "\(name)-\(number)", to: topics[0], on: node, messageID: "\(name)-\(number)",
                        awaitsReplicas: node == 2 && number % 2 == 0)
                }
            }
            publish("absent", on: 0)
            var wrong = VirtualNode.Settings()
            wrong.skew = world.random.chance(0.5) ? .seconds(3_600) : .seconds(7_200)
            let node = world.addNode(wrong)
            node.start()
            world.run(for: .seconds(3))
            publish("present", on: 1)
            world.run(for: .seconds(1))
            publish("present", on: 2)
            publish("absent", on: 2)
            // The node must still know these messages after a restart.
            publish("restart", on: 1)
            world.run(for: .seconds(1))
            node.stop(.killed)
            node.start()
            world.run(for: .seconds(3))
            publish("restart", on: 2)
            return world.recoverAndCheck()
        }
    }
}
