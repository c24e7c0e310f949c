import Model
import Simulator
import Testing

@Suite("Queue groups")
struct GroupScenarios {
    let topic: TopicName

    init() throws {
        topic = try TopicName("jobs")
    }

    /// Runs a scenario with every seed. With every third seed, the groups have almost no memory.
    private func runSeeds(_ scenario: (World) -> [String]) {
        SimulationSeeds.run { world in
            world.hasTinyGroupBudget = world.seed % 3 == 0
            return scenario(world)
        }
    }

    private func group(in world: World) -> GroupClients {
        var settings = VirtualNode.Settings()
        settings.loops = world.random.chance(0.5) ? 2 : 1
        world.startCluster(of: 3, settings)
        world.create(topic, on: 0)
        world.run(for: .seconds(1))
        let group = GroupClients(of: topic, in: world)
        for node in 0..<3 { for _ in 0..<2 { group.join(on: node) } }
        world.run(for: .seconds(7))
        return group
    }

    @Test("deliver each message exactly once if nothing fails")
    func once() {
        runSeeds { world in
            let group = group(in: world)
            for node in 0..<3 { group.publish(60, on: node) }
            world.run(for: .seconds(10))
            var problems = group.missing
            if group.replicated.count != 180 { problems.append("\(group.replicated.count) of 180 were replicated") }
            problems += group.deliveries.filter { $0.value != 1 }.keys.sorted().map {
                "\($0) was delivered more than once"
            }
            return problems
        }
    }

    @Test("deliver every replicated message although a node stops and members forget to acknowledge")
    func death() {
        runSeeds { world in
            let group = group(in: world)
            group.forgetfulness = 0.1
            for node in 0..<3 { group.publish(100, on: node) }
            world.run(for: world.random.chance(0.5) ? .milliseconds(20) : .milliseconds(400))
            let victim = world.nodes.randomElement(using: &world.random)!
            victim.stop(world.random.chance(0.5) ? .killed : .powerLost)
            if world.random.chance(0.5) { group.leave() }
            _ = world.run(atMost: .seconds(60)) { group.isAllDelivered && world.now > .zero + .seconds(20) }
            var problems = group.missing.map { "\($0) while node \(victim.index) was dead" }
            victim.start()
            world.run(for: .seconds(3))
            group.join(on: victim.index)
            world.run(for: .seconds(3))
            group.publish(20, on: victim.index)
            _ = world.run(atMost: .seconds(60)) { group.isAllDelivered && group.replicated.count >= 20 }
            problems += group.missing
            return problems
        }
    }

    @Test("deliver a message that was published again on another node, although the first node stops")
    func publishedTwice() {
        runSeeds { world in
            world.startCluster(of: 3)
            world.create(topic, on: 0)
            world.run(for: .seconds(1))
            let group = GroupClients(of: topic, in: world)
            let names = (0..<20).map { "twice-\($0)" }
            // Members never acknowledge these messages.
            group.longJobs = Set(names)
            group.join(on: 0, ackTimeout: .seconds(600))
            world.run(for: .seconds(7))
            for name in names {
                group.publish(name, on: 0)
                world.run(for: .milliseconds(Int.random(in: 0...40, using: &world.random)))
                group.publish(name, on: 1)
            }
            world.run(for: .seconds(3))
            let before = group.deliveries
            world.nodes[0].stop(world.random.chance(0.5) ? .killed : .powerLost)
            for node in 1...2 { group.join(on: node, ackTimeout: .seconds(600)) }
            world.run(for: .seconds(30))
            return group.missing
                + names.filter { group.deliveries[$0, default: 0] == before[$0, default: 0] }.map {
                    "\($0) was not delivered again after its first member had stopped"
                }
        }
    }

    @Test("do not redeliver acknowledged messages that follow an unacknowledged one, even if nodes restart")
    func longJobs() {
        runSeeds { world in
            var settings = VirtualNode.Settings()
            settings.loops = world.random.chance(0.5) ? 2 : 1
            world.startCluster(of: 3, settings)
            world.create(topic, on: 0)
            world.run(for: .seconds(1))
            let group = GroupClients(of: topic, in: world)
            // The first message of each node is never acknowledged.
            group.longJobs = ["m1", "m101", "m201"]
            for node in 0..<3 { group.join(on: node, ackTimeout: .seconds(600)) }
            world.run(for: .seconds(7))
            for node in 0..<3 { group.publish(100, on: node) }
            world.run(for: .seconds(5))
            var problems =
                group.acknowledgedCount == 297 ? [] : ["only \(group.acknowledgedCount) of 297 were acknowledged"]
            for node in world.nodes.shuffled(using: &world.random) {
                node.stop(world.random.chance(0.5) ? .killed : .powerLost)
                world.run(for: .seconds(world.random.chance(0.5) ? 4 : 1))
                node.start()
                world.run(for: .seconds(7))
                group.join(on: node.index, ackTimeout: .seconds(600))
                world.run(for: .seconds(3))
            }
            problems += group.longJobs.filter { group.deliveries[$0, default: 0] < 2 }.map {
                "\($0) was not delivered to another member"
            }
            return problems + group.missing + group.redelivered + group.deadLetters
        }
    }

    @Test("create no dead letters while two nodes cannot reach each other but a third reaches both")
    func partialCut() {
        runSeeds { world in
            var settings = VirtualNode.Settings()
            settings.loops = world.random.chance(0.5) ? 2 : 1
            world.startCluster(of: 3, settings)
            world.create(topic, on: 0)
            world.run(for: .seconds(1))
            let group = GroupClients(of: topic, in: world)
            group.join(on: 1)
            let hasThird = world.random.chance(0.5)
            if hasThird { group.join(on: 2) }
            world.run(for: .seconds(7))
            let isCutBefore = world.random.chance(0.5)
            if !isCutBefore { group.publish(100, on: 0) }
            world.run(for: .milliseconds(Int.random(in: 0...20, using: &world.random)))
            world.cutPair(0, 1, oneWay: world.random.chance(0.3))
            if isCutBefore {
                world.run(for: .milliseconds(Int.random(in: 0...3_000, using: &world.random)))
                group.publish(100, on: 0)
            }
            world.run(for: .seconds(20))
            let late = hasThird ? group.missing.map { "\($0), though a member could be reached" } : []
            world.network.heal()
            _ = world.run(atMost: .seconds(30)) { group.isAllDelivered && group.replicated.count == 100 }
            let lost = group.replicated.count == 100 ? [] : ["\(group.replicated.count) of 100 were replicated"]
            return late + lost + group.missing + group.deadLetters
        }
    }

    @Test("deliver everything and create no dead letters, whatever fails for a while")
    func mixed() {
        runSeeds { world in
            let group = group(in: world)
            for _ in 0..<Int.random(in: 1...4, using: &world.random) {
                let start = Duration.milliseconds(Int.random(in: 0...10_000, using: &world.random))
                let length = Duration.milliseconds(Int.random(in: 1...12_000, using: &world.random))
                world.after(start) { world.inject(Fault.allCases.randomElement(using: &world.random)!, for: length) }
            }
            for _ in 0..<30 {
                let node = Int.random(in: 0..<3, using: &world.random)
                if world.nodes[node].isRunning {
                    group.publish(5, on: node)
                    // Replace members that were on a stopped node.
                    if world.random.chance(0.3) { group.join(on: node) }
                }
                world.run(for: .milliseconds(500))
            }
            world.run(for: .seconds(10))
            world.recover()
            world.run(for: .seconds(7))
            for node in 0..<3 { group.join(on: node) }
            _ = world.run(atMost: .seconds(60)) { group.isAllDelivered }
            return group.missing + group.deadLetters
        }
    }
}
