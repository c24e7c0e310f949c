import Model
import Simulator
import Testing

@Suite("A cluster that forgets the names of deleted topics")
struct PurgeScenarios {
    /// Uses small segments, so that logs soon drop the records that created or deleted topics.
    private static func settings(_ world: World) -> VirtualNode.Settings {
        var settings = VirtualNode.Settings()
        settings.log.segmentBytes = 4_096
        settings.log.cacheBytes = 2_048
        settings.replication.tailBytes = 4_096
        settings.replication.readBytes = 2_048
        return settings
    }

    /// The errors in the nodes' information about deleted topics.
    private static func broken(_ world: World, deleted: [TopicName], live: [TopicName]) -> [String] {
        world.nodes.compactMap(\.process).flatMap { process in
            var broken: [String] = []
            let (isPurged, kept, forgotten) = process.deletedTopics
            if !isPurged || kept > 0 { broken.append("node \(process.node.index) keeps \(kept) names") }
            if forgotten != deleted.count {
                broken.append("node \(process.node.index) has forgotten \(forgotten) of \(deleted.count) names")
            }
            if process.topics != live.sorted() {
                broken.append("node \(process.node.index) has the topics \(process.topics)")
            }
            return broken
        }
    }

    @Test("never brings a deleted topic back, even if nodes were down, have restarted, or are new")
    func absentMembers() throws {
        let lasting = try TopicName("lasting")
        let jobs = try (0..<12).map { try TopicName("job/\($0)") }
        SimulationSeeds.run { world in
            let settings = Self.settings(world)
            world.startCluster(of: 3, settings)
            world.create(lasting, on: 0)
            for job in jobs { world.create(job, on: Int.random(in: 0..<3, using: &world.random)) }
            world.run(for: .seconds(1))
            world.load(jobs + [lasting], for: .milliseconds(300), named: "old")
            world.run(for: .seconds(1))
            // This node has every topic, and is down while they are deleted.
            let absent = Int.random(in: 0..<3, using: &world.random)
            world.nodes[absent].stop(VirtualNode.End.allCases.randomElement(using: &world.random)!)
            let others = [0, 1, 2].filter { $0 != absent }
            let purgedAfter = Int.random(in: 0..<jobs.count, using: &world.random)
            for (index, job) in jobs.enumerated() {
                if index == purgedAfter { world.purge(on: others.randomElement(using: &world.random)!) }
                world.destroy(job, on: others.randomElement(using: &world.random)!)
                world.run(for: .milliseconds(Int64.random(in: 1...300, using: &world.random)))
            }
            world.load([lasting], for: .milliseconds(500), named: "later")
            world.run(for: .seconds(1))
            world.compact()
            // After a restart, a node reads what is left of its log. Sometimes the absent node returns first.
            let restarted = others.randomElement(using: &world.random)!
            world.nodes[restarted].stop(VirtualNode.End.allCases.randomElement(using: &world.random)!)
            if world.random.chance(0.5) { world.nodes[absent].start() }
            world.run(for: .seconds(1))
            world.addNode(settings).start()
            world.acknowledgements.ignored.formUnion(jobs)
            let broken = world.recoverAndCheck()
            return broken + Self.broken(world, deleted: jobs, live: [lasting])
        }
    }

    @Test("shows no old messages in a topic that is created again, on either side of a partition")
    func createdAgain() throws {
        let (lasting, again) = (try TopicName("lasting"), try TopicName("again"))
        SimulationSeeds.run { world in
            world.startCluster(of: 3, Self.settings(world))
            world.create(lasting, on: 0)
            world.create(again, on: 1)
            world.run(for: .seconds(1))
            world.acknowledgements.ignored = [again]
            world.load([again, lasting], for: .milliseconds(300), named: "old")
            world.run(for: .seconds(1))
            world.destroy(again, on: 2)
            world.run(for: .seconds(1))
            // The purge reaches only one side of the network partition, and the topic is created on both sides.
            world.split()
            world.purge(on: Int.random(in: 0..<3, using: &world.random))
            world.run(for: .milliseconds(Int64.random(in: 0...500, using: &world.random)))
            for node in 0..<3 { world.create(again, on: node) }
            world.run(for: .milliseconds(500))
            for node in 0..<3 { world.publish("new-\(node)", to: again, on: node) }
            let broken = world.recoverAndCheck()
            let shown = world.nodes.compactMap(\.process).filter {
                Set($0.history(of: again).map(\.payload)) != ["new-0", "new-1", "new-2"]
            }
            return broken + Self.broken(world, deleted: [], live: [again, lasting])
                + shown.map { "node \($0.node.index) shows \($0.history(of: again))" }
        }
    }
}
