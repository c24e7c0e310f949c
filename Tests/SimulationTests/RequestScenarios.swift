import Model
import Simulator
import Testing

@Suite("Requests")
struct RequestScenarios {
    @Test("reach a responder within 5 s after a partition, although the load never pauses")
    func healUnderLoad() throws {
        let (topic, busy) = (try TopicName("help"), try TopicName("busy"))
        SimulationSeeds.run { world in
            world.startCluster(of: 3)
            for name in [topic, busy] { world.create(name, on: 0) }
            world.run(for: .seconds(1))
            let clients = RequestClients(of: topic, in: world)
            clients.join(on: 2)
            world.run(for: .seconds(1))
            // The responder's node is considered dead, so the others drop what it has announced.
            for node in 0..<2 { world.cutPair(node, 2) }
            world.load([busy], for: .seconds(6), named: "apart")
            world.network.heal()
            world.load([busy], for: .seconds(5), named: "healed")
            let asked = clients.ask(1, on: 0) + clients.ask(1, on: 1)
            world.load([busy], for: .seconds(1), named: "asked")
            return asked.filter { clients.outcomes[$0]?.result != "answered" }.map { "\($0) was not answered" }
        }
    }

    @Test("reach a responder that subscribed before the lane between the two nodes was open")
    func newCluster() throws {
        let topic = try TopicName("help")
        SimulationSeeds.run { world in
            world.network.blockedBus = [0, 2]
            world.startCluster(of: 3)
            world.create(topic, on: 1)
            world.run(for: .milliseconds(200))
            let clients = RequestClients(of: topic, in: world)
            clients.join(on: 2) { [unowned clients] in clients.ask(1, on: 0) }
            world.run(for: .milliseconds(Int.random(in: 0...500, using: &world.random)))
            world.network.heal()
            world.run(for: .seconds(3))
            let results = clients.outcomes.values.map(\.result)
            return results == ["answered"] ? [] : ["the request ended with \(results)"]
        }
    }

    @Test("reach a reachable responder or fail quickly while two nodes cannot reach each other")
    func partialCut() throws {
        let topic = try TopicName("help")
        SimulationSeeds.run { world in
            world.startCluster(of: 3)
            world.create(topic, on: 0)
            world.run(for: .seconds(1))
            let clients = RequestClients(of: topic, in: world)
            clients.join(on: 1)
            let hasThird = world.random.chance(0.5)
            if hasThird { clients.join(on: 2) }
            world.run(for: .seconds(2))
            world.cutPair(0, 1, oneWay: world.random.chance(0.3))
            // These requests are sent before the nodes detect the cut, so they may have reached a responder.
            let early = Set(clients.ask(10, on: 0))
            world.run(for: .seconds(10))
            var late: Set<String> = []
            for _ in 0..<5 {
                // Send only a few at once, because a responder refuses requests when it is busy.
                late.formUnion(clients.ask(10, on: 0))
                world.run(for: .seconds(2))
            }
            var problems = early.union(late).filter { clients.outcomes[$0] == nil }.sorted().map {
                "\($0) has not ended"
            }
            for (name, outcome) in clients.outcomes.sorted(by: { $0.key < $1.key }) {
                if early.contains(name), outcome.time < .seconds(9), outcome.result != "REQUEST_TIMEOUT" { continue }
                if late.contains(name), outcome.time < .seconds(1),
                    outcome.result == (hasThird ? "answered" : "NO_RESPONDER")
                {
                    continue
                }
                problems.append("\(name) ended with \(outcome)")
            }
            world.network.heal()
            world.run(for: .seconds(5))
            let healed = clients.ask(20, on: 0)
            world.run(for: .seconds(1))
            return problems
                + healed.filter { clients.outcomes[$0]?.result != "answered" }.map {
                    "\($0) was not answered after the heal"
                }
        }
    }
}
