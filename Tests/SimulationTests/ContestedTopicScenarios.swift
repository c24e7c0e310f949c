import Model
import Simulator
import Testing

@Suite("Subscribers of a topic that several nodes created")
struct ContestedTopicScenarios {
    private let topic: TopicName

    init() throws {
        topic = try TopicName("contested")
    }

    @Test(
        "receive new messages once the nodes agree whether the topic is on disk or in memory", arguments: [false, true])
    func hearOn(isSplit: Bool) {
        SimulationSeeds.run { world in
            var settings = VirtualNode.Settings()
            settings.loops = 2
            // Publish more messages than the ring buffer holds. The buffer then drops the messages from the time when
            // the topic was on disk.
            settings.log.ringMessages = 8
            world.startCluster(of: 3, settings)
            world.watchBounds()
            world.acknowledgements.ignored = [topic]
            if isSplit { world.split() }
            for node in world.nodes.indices.shuffled(using: &world.random) {
                world.create(topic, on: node, durability: world.random.chance(0.5) ? .disk : .memory)
                if world.random.chance(0.5) {
                    world.run(for: .milliseconds(Int64.random(in: 0...3, using: &world.random)))
                }
            }
            let clients = world.nodes.indices.map { VirtualClient("client\($0)", in: world) }
            for (node, client) in clients.enumerated() {
                client.forbidsGaps = false
                client.follow(topic, fromBeginning: false)
                client.connect(to: node)
            }
            publish("apart", in: world)
            let problems = world.recoverAndCheck()
            world.run(for: .seconds(15))
            let last = publish("together", in: world)
            world.compact()
            world.run(for: .seconds(15))
            let deaf = clients.flatMap { client in
                last.filter { !client.got($0, of: topic) }.prefix(1).map { "\(client.name) did not hear \($0)" }
            }
            return problems + deaf
        }
    }

    /// Publishes on all nodes. Returns the messages that were accepted.
    @discardableResult
    private func publish(_ name: String, in world: World) -> [String] {
        var published: [String] = []
        for number in 0..<12 {
            for node in world.nodes.indices where world.publish("\(name)-\(number)-\(node)", to: topic, on: node) {
                published.append("\(name)-\(number)-\(node)")
            }
            world.run(for: .milliseconds(Int64.random(in: 1...100, using: &world.random)))
        }
        return published
    }
}
