import Model

/// A queue group and responders on all nodes, with clients that send them jobs and requests during faults.
package final class WorkClients {
    private unowned let world: World
    private let group: GroupClients
    private let requests: RequestClients

    package init(in world: World) throws {
        self.world = world
        group = GroupClients(of: try TopicName("jobs"), in: world)
        requests = RequestClients(of: try TopicName("help"), in: world)
        // Two nodes may write identical progress records for a queue group to `$groups`. The checks must not report
        // them as duplicate messages.
        world.acknowledgements.ignored.insert(try TopicName("$groups"))
    }

    /// Creates the topics and the group. Call it before the first fault.
    package func start() {
        for topic in [group.topic, requests.topic] { world.create(topic, on: 0) }
        world.run(for: .seconds(1))
        joinOnAllNodes()
    }

    /// With a probability of 0.1, publishes a job and sends a request on a random node.
    package func send() {
        guard world.random.chance(0.1) else { return }
        let node = Int.random(in: 0..<world.nodes.count, using: &world.random)
        group.publish(1, on: node)
        requests.ask(1, on: node)
    }

    /// Returns the problems: lost jobs, dead letters, and new requests that get no answer. Call it when all faults have
    /// ended.
    package func check() -> [String] {
        // Connect new clients, because the earlier clients were disconnected if their nodes stopped.
        joinOnAllNodes()
        let asked = world.nodes.indices.flatMap { requests.ask(1, on: $0) }
        var unanswered: [String] { asked.filter { requests.outcomes[$0]?.result != "answered" } }
        _ = world.run(atMost: .seconds(60)) { group.isAllDelivered && unanswered.isEmpty }
        return group.missing + group.deadLetters + unanswered.map { "\($0) was not answered after the faults" }
    }

    private func joinOnAllNodes() {
        for node in world.nodes.indices {
            group.join(on: node)
            requests.join(on: node)
        }
        world.run(for: .seconds(2))
    }
}
