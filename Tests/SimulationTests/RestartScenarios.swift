import Model
import Simulator
import Testing

@Suite("Nodes that restart often")
struct RestartScenarios {
    @Test("keep cursors small, and clients receive every message once")
    func cursors() throws {
        let topics = [try TopicName("room/1"), try TopicName("room/2")]
        SimulationSeeds.run { world in
            var settings = VirtualNode.Settings()
            settings.loops = 2
            settings.replication.agreementInterval = .seconds(2)
            world.startCluster(of: 3, settings)
            for topic in topics { world.create(topic, on: 0) }
            world.run(for: .seconds(1))
            let clients = world.clients(4, following: topics)
            clients[0].keepsEveryEntry = true
            for client in clients { client.connect() }
            for _ in 0..<5 {
                world.publishRandomly(clients, topics, for: .milliseconds(300))
                let node = world.nodes.randomElement(using: &world.random)!
                node.stop(VirtualNode.End.allCases.randomElement(using: &world.random)!)
                world.publishRandomly(clients, topics, for: .milliseconds(300))
                node.start()
                world.publishRandomly(clients, topics, for: .milliseconds(300))
                // Sometimes this pause is long enough for the nodes to agree on the records of all ended processes.
                world.run(for: .seconds(Int64.random(in: 0...5, using: &world.random)))
                clients.randomElement(using: &world.random)!.move()
            }
            world.run(for: .seconds(5))
            for client in clients { client.move() }
            world.publishRandomly(clients, topics, for: .milliseconds(300))
            return world.check(clients, topics) + large(clients, topics, nodes: 3)
        }
    }

    /// Clients whose cursors have more than two entries per node. Two are enough: one for the node's current process,
    /// and one for all its earlier processes.
    private func large(_ clients: [VirtualClient], _ topics: [TopicName], nodes: Int) -> [String] {
        clients.filter { !$0.keepsEveryEntry }.flatMap { client in
            topics.compactMap { topic in
                let count = client.state(of: topic)?.cursor.reduced.sorted.count ?? 0
                return count <= 2 * nodes ? nil : "\(client.name) names \(count) partitions of \(topic)"
            }
        }
    }
}
