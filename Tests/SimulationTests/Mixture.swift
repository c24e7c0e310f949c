import Model
import Simulator

/// A cluster under load with several random faults at once. A run is determined by its seed.
struct Mixture {
    private let world: World
    /// Topics that keep all messages. Clients must miss nothing.
    private let retained: [TopicName]
    /// A topic that keeps only its newest ten messages.
    private let short: TopicName
    /// A memory topic.
    private let inMemory: TopicName
    /// A topic that all nodes create and delete at random.
    private let contested: TopicName
    /// Clients that connect for a moment and use their own topics.
    private let randomClients: RandomClients
    /// A table, and clients that keep copies of it.
    private let tableClients: TableClients
    /// Jobs and requests. Only every tenth seed has them, because they make a run longer.
    private let workClients: WorkClients?

    /// Faults start only during this period.
    private static let duration: Duration = .seconds(4)

    init(in world: World) throws {
        self.world = world
        retained = [try TopicName("room/1"), try TopicName("room/2")]
        short = try TopicName("short")
        inMemory = try TopicName("fleeting")
        contested = try TopicName("contested")
        randomClients = RandomClients(in: world)
        tableClients = TableClients(of: try TopicName("table"), in: world)
        let visited = try RandomClients.writtenTopics.map { try TopicName($0) }
        world.acknowledgements.ignored = Set([short, inMemory, contested] + visited)
        workClients = world.seed % 10 == 5 ? try WorkClients(in: world) : nil
    }

    /// Runs the simulation and returns everything that is wrong.
    ///
    /// - Parameter flaw: the planted bug of every node; nil for none.
    func run(flaw: VirtualNode.Flaw? = nil) -> [String] {
        // This applies to half of the seeds that have jobs. It is not needed to find a planted bug.
        world.hasTinyGroupBudget = flaw == nil && world.seed % 20 == 5
        start(flaw)
        if flaw == nil { tableClients.start(2) }
        workClients?.start()
        var strict = world.clients(3, following: retained)
        if flaw == nil {
            let wide = VirtualClient("wide", in: world)
            wide.followAll("room/#")
            strict.append(wide)
        }
        strict[0].keepsEveryEntry = true
        if world.random.chance(0.3) { strict[0].slowness = .milliseconds(3) }
        let tolerant = (0..<2).map { VirtualClient("tolerant\($0)", in: world) }
        for client in tolerant {
            client.forbidsGaps = false
            client.follow(short)
            client.follow(inMemory, fromBeginning: false)
        }
        for client in strict + tolerant { client.connect() }
        world.run(for: .milliseconds(300))
        for _ in 0..<Int.random(in: 2...6, using: &world.random) {
            world.after(duration(upTo: Self.duration)) { injectFault() }
        }
        if world.random.chance(0.5) {
            let node = Int.random(in: 0..<world.nodes.count, using: &world.random)
            world.after(duration(upTo: Self.duration)) { world.purge(on: node) }
        }
        let end = world.now + Self.duration
        while world.now < end {
            load(strict, tolerant)
            workClients?.send()
            // These clients are not needed to find a planted bug.
            if flaw == nil {
                randomClients.connectOne()
                tableClients.write()
                if world.random.chance(0.03) { tableClients.move() }
            }
            if world.random.chance(0.05) { runRandomOperation(strict + tolerant) }
        }
        let problems = check(strict, tolerant)
        return problems.isEmpty ? workClients?.check() ?? [] : problems
    }

    private func duration(upTo limit: Duration) -> Duration {
        .milliseconds(Int64.random(in: 1...limit.milliseconds, using: &world.random))
    }

    private func start(_ flaw: VirtualNode.Flaw?) {
        var settings = VirtualNode.Settings()
        settings.flaw = flaw
        settings.loops = Int.random(in: 1...2, using: &world.random)
        settings.setsClockAtStart = true
        settings.replication.agreementInterval = .milliseconds(1_500)
        if world.random.chance(0.5) {
            settings.log.segmentBytes = 8_192
            settings.log.cacheBytes = 4_096
            settings.replication.tailBytes = 8_192
            settings.replication.readBytes = 4_096
        }
        world.startCluster(of: world.random.chance(0.7) ? 3 : Int.random(in: 4...5, using: &world.random), settings)
        world.watchBounds()
        world.checksReplicas = true
        for topic in retained { world.create(topic, on: 0) }
        world.create(short, on: 1, settings: TopicSettings(retention: Retention(messages: 10)))
        world.create(inMemory, on: 2, durability: .memory)
        world.run(for: .seconds(1))
    }

    private func injectFault() {
        world.inject(Fault.allCases.randomElement(using: &world.random)!, for: duration(upTo: .seconds(3)))
    }

    private func load(_ strict: [VirtualClient], _ tolerant: [VirtualClient]) {
        let level = ["accepted", "stored", "replicated"].randomElement(using: &world.random)!
        switch Int.random(in: 0..<10, using: &world.random) {
        case 0: tolerant.randomElement(using: &world.random)!.publish(short, level: level)
        case 1: tolerant.randomElement(using: &world.random)!.publish(inMemory, level: "accepted")
        default:
            strict.randomElement(using: &world.random)!
                .publish(retained.randomElement(using: &world.random)!, level: level)
        }
        world.run(for: .milliseconds(Int64.random(in: 1...20, using: &world.random)))
    }

    /// Runs a random action of an operator or a client.
    private func runRandomOperation(_ clients: [VirtualClient]) {
        let node = Int.random(in: 0..<world.nodes.count, using: &world.random)
        switch Int.random(in: 0..<5, using: &world.random) {
        case 0: clients.randomElement(using: &world.random)!.move()
        case 1: world.compact()
        case 2: world.create(contested, on: node)
        case 3: world.destroy(contested, on: node)
        default: world.publish("\(world.now.nanoseconds)", to: contested, on: node)
        }
    }

    private func check(_ strict: [VirtualClient], _ tolerant: [VirtualClient]) -> [String] {
        world.recover()
        let clients = strict + tolerant
        func isAnswered() -> Bool {
            world.run(atMost: .seconds(60), until: { clients.allSatisfy { $0.unansweredCount == 0 } })
        }
        var isDone = isAnswered()
        if isDone, world.seed % 2 == 0 {
            resumeAgain(strict)
            isDone = isAnswered()
        }
        guard isDone else { return ["messages are not acknowledged: \(clients.map(\.unansweredCount))"] }
        let problems = world.recoverAndCheck()
        guard problems.isEmpty else { return problems }
        world.run(for: .seconds(12))
        // Searching the memory of all event loops takes as long as the rest of the run, so do it only for some seeds.
        let sessionLeaks = world.seed % 8 == 0 ? world.sessionLeaks : []
        let histories = world.differentHistories(of: [short, contested])
        return world.deliveryProblems(to: strict, of: retained) + tolerant.flatMap(\.violations) + histories
            + behind(tolerant) + sessionLeaks + tableClients.differences
    }

    /// Tests short cursors. Once the nodes agree on the records of all ended processes, the clients resume and get
    /// shorter cursors. Then a node restarts, and the clients resume on other nodes with these cursors.
    private func resumeAgain(_ clients: [VirtualClient]) {
        world.run(for: .seconds(3))
        for client in clients { client.move() }
        world.publishRandomly(clients, retained, for: .milliseconds(300))
        let node = world.nodes.randomElement(using: &world.random)!
        node.stop(.killed)
        world.publishRandomly(clients, retained, for: .milliseconds(300))
        node.start()
        world.publishRandomly(clients, retained, for: .milliseconds(300))
        for client in clients { client.move() }
    }

    /// Clients that have not reached the end of the memory topic.
    private func behind(_ clients: [VirtualClient]) -> [String] {
        var problems: [String] = []
        for client in clients {
            for head in world.nodes.compactMap({ $0.process?.ownHead(of: inMemory) }) {
                let seen = client.state(of: inMemory)?.cursor[head.partition] ?? 0
                guard seen != head.offset else { continue }
                problems.append(
                    "\(client.name) is at \(seen) of \(head.offset) in \(inMemory) of \(head.partition.origin)")
            }
        }
        return problems
    }
}
