import Clustering
import Model
import Testing

@Suite("Membership")
struct MembershipChangeTests {
    @Test("recovers by itself after a partition, and loses no member")
    func heals() throws {
        for seed in UInt64(1)...20 {
            let network = VirtualNetwork(seed: seed)
            try network.startCluster(of: 5)
            network.run(for: .seconds(5))
            network.island = [NodeID(rawValue: 1), NodeID(rawValue: 2)]
            network.run(for: .seconds(60))
            #expect(network.state(of: 1, at: 2) == .dead && network.state(of: 3, at: 0) == .dead, "seed \(seed)")
            #expect(network.state(of: 2, at: 0) == .alive && network.state(of: 4, at: 2) == .alive, "seed \(seed)")
            network.island = nil
            let healed = network.now
            #expect(network.run(for: .seconds(30)) { network.agrees }, "seed \(seed)")
            network.run(for: .seconds(30))
            #expect(network.agrees, "seed \(seed)")
            for process in network.processes {
                // Members on the same side of the partition may be suspected, but must not be declared dead.
                let side = network.processes.filter { ($0.node.rawValue <= 2) == (process.node.rawValue <= 2) }.map(
                    \.node)
                let died = process.changes.filter { $0.at > healed && $0.member.state == .dead }
                #expect(!died.contains { side.contains($0.member.id) }, "seed \(seed)")
            }
        }
    }

    @Test(
        "lets a killed node rejoin within a second, at its old or a new address", arguments: ["10.0.0.3", "10.0.9.9"])
    func restarts(host: String) throws {
        for seed in UInt64(1)...20 {
            let network = VirtualNetwork(seed: seed)
            try network.startCluster(of: 5)
            network.run(for: .seconds(5))
            network.crash(2)
            network.run(for: .milliseconds(100))
            try network.start(node: 3, host: host, seeds: [VirtualNetwork.seed])
            #expect(network.run(for: .milliseconds(1_200)) { network.agrees }, "seed \(seed)")
            network.run(for: .seconds(20))
            #expect(network.agrees && network.processes.allSatisfy { $0.conflict == nil }, "seed \(seed)")
        }
    }

    @Test("accepts a node again that has been dead for a long time")
    func restartsLate() throws {
        let network = VirtualNetwork(seed: 1)
        try network.startCluster(of: 3)
        network.run(for: .seconds(5))
        network.crash(1)
        network.run(for: .seconds(60))
        #expect(network.state(of: 2, at: 0) == .dead)
        try network.start(node: 2, seeds: [VirtualNetwork.seed])
        #expect(network.run(for: .milliseconds(200)) { network.agrees })
    }

    @Test("uses the seed to find nodes that were all killed and restarted at new addresses")
    func restartsWhole() throws {
        let network = VirtualNetwork(seed: 7)
        try network.startCluster(of: 3)
        network.run(for: .seconds(5))
        for index in 0..<3 { network.crash(index) }
        for node in UInt64(1)...3 {
            try network.start(
                node: node, host: node == 1 ? nil : "10.0.7.\(node)", seeds: node == 1 ? [] : [VirtualNetwork.seed])
        }
        #expect(network.run(for: .seconds(2)) { network.agrees })
    }

    @Test("of a lone node greets a silent seed every second, reports the silence, and finds the seed once it starts")
    func loneliness() throws {
        let network = VirtualNetwork(seed: 3)
        try network.start(node: 2, seeds: [VirtualNetwork.seed])
        network.run(for: .seconds(70))
        let times = network.processes[0].greetings.map(\.at)
        #expect(zip(times.dropFirst(), times).map { $0 - $1 }.last == .seconds(1))
        #expect(network.processes[0].isolations.map(\.seeds) == [[VirtualNetwork.seed], [VirtualNetwork.seed]])
        try network.start(node: 1)
        #expect(network.run(for: .seconds(2)) { network.agrees })
        network.run(for: .seconds(120))
        #expect(network.processes[0].isolations.count == 2)
    }

    @Test("converges within 2 s after a partition ends, however long it lasted")
    func heal() throws {
        for seed in UInt64(1)...20 {
            let network = VirtualNetwork(seed: seed)
            try network.startCluster(of: 5)
            network.run(for: .seconds(5))
            network.island = [NodeID(rawValue: 2), NodeID(rawValue: 3)]
            network.run(for: .seconds(Int(seed) * 5))
            network.island = nil
            #expect(network.run(for: .seconds(2)) { network.agrees }, "seed \(seed)")
        }
    }

    @Test("finds a seed that starts late, while the pauses between greetings grow to 5 s")
    func lateSeed() throws {
        let network = VirtualNetwork(seed: 3)
        try network.start(node: 2)
        try network.start(node: 3, seeds: [VirtualNetwork.seed, HostPort(host: "10.0.0.2", port: 7336)])
        network.run(for: .seconds(120))
        let times = network.processes[1].greetings.filter { $0.hostPort == VirtualNetwork.seed }.map(\.at)
        let pauses = zip(times.dropFirst(), times).map { $0 - $1 }
        #expect(pauses.first == .milliseconds(200) && pauses.last == .seconds(5) && times.count < 40)
        try network.start(node: 1)
        #expect(network.run(for: .seconds(6)) { network.agrees })
    }

    @Test("stops greeting a seed that is the node's own address")
    func ownAddress() throws {
        let network = VirtualNetwork(seed: 3)
        try network.start(node: 1, seeds: [VirtualNetwork.seed])
        network.run(for: .seconds(60))
        #expect(network.processes[0].greetings.count == 1)
        #expect(network.processes[0].conflict == nil)
    }

    @Test("marks a node that announced its shutdown as away, and never as dead")
    func away() throws {
        for seed in UInt64(1)...20 {
            let network = VirtualNetwork(seed: seed)
            network.loss = 0.1
            try network.startCluster(of: 5)
            network.run(for: .seconds(10))
            network.act(4) { $0.announceAway(at: $1, into: &$2) }
            network.run(for: .seconds(1))
            network.crash(4)
            network.run(for: .seconds(60))
            for index in 0..<4 {
                #expect(network.state(of: 5, at: index) == .away, "seed \(seed)")
                #expect(!network.processes[index].changes.contains { $0.member.state == .dead }, "seed \(seed)")
            }
            network.loss = 0
            try network.start(node: 5, seeds: [VirtualNetwork.seed])
            #expect(network.run(for: .seconds(5)) { network.agrees }, "seed \(seed)")
        }
    }

    @Test("does not contact a removed node, and rejects any process that uses its id")
    func removes() throws {
        for seed in UInt64(1)...20 {
            let network = VirtualNetwork(seed: seed)
            network.loss = 0.1
            try network.startCluster(of: 4)
            network.run(for: .seconds(5))
            network.crash(3)
            network.run(for: .seconds(10))
            for index in 0..<3 { network.act(index) { $0.remove([NodeID(rawValue: 4)], at: $1, into: &$2) } }
            for index in 0..<3 { #expect(network.state(of: 4, at: index) == .left, "seed \(seed)") }
            let greetings = network.processes[0].greetings.count
            network.run(for: .seconds(60))
            #expect(network.processes[0].greetings.count == greetings, "seed \(seed): one that left is not looked for")
            let late = try network.start(node: 4, seeds: [VirtualNetwork.seed])
            #expect(network.run(for: .seconds(5)) { network.processes[late].isRemoved }, "seed \(seed)")
            for index in 0..<3 { #expect(network.state(of: 4, at: index) == .left, "seed \(seed)") }
        }
    }

    @Test("tells a node that was removed during a partition about its removal when the partition ends")
    func removesAcrossPartition() throws {
        for seed in UInt64(1)...20 {
            let network = VirtualNetwork(seed: seed)
            try network.startCluster(of: 5)
            network.run(for: .seconds(5))
            network.island = [NodeID(rawValue: 4), NodeID(rawValue: 5)]
            network.run(for: .seconds(20))
            for index in 0..<3 { network.act(index) { $0.remove([NodeID(rawValue: 4)], at: $1, into: &$2) } }
            #expect(network.state(of: 4, at: 4) == .alive, "seed \(seed)")
            network.island = nil
            #expect(network.run(for: .seconds(30)) { network.processes[3].isRemoved }, "seed \(seed)")
            #expect(
                network.run(for: .seconds(60)) {
                    network.state(of: 5, at: 0) == .alive && !network.processes[4].isRemoved
                },
                "seed \(seed): its companion is none the worse")
        }
    }

    @Test("lets a node leave")
    func leaves() throws {
        let network = VirtualNetwork(seed: 8)
        try network.startCluster(of: 4)
        network.run(for: .seconds(5))
        network.act(2) { $0.leave(at: $1, into: &$2) }
        network.run(for: .seconds(2))
        for index in 0..<4 { #expect(network.state(of: 3, at: index) == .left) }
        network.run(for: .seconds(60))
        for index in 0..<4 { #expect(network.state(of: 3, at: index) == .left) }
    }

    @Test("does not declare a node dead whose process repeatedly stalls for up to 1.5 s", arguments: [500, 1_500])
    func stalls(milliseconds: Int) throws {
        for seed in UInt64(1)...10 {
            let network = VirtualNetwork(seed: seed)
            try network.startCluster(of: 5)
            network.run(for: .seconds(5))
            for _ in 0..<20 {
                network.processes[2].stalledUntil = network.now + .milliseconds(milliseconds)
                network.run(for: .seconds(3))
            }
            for process in network.processes {
                #expect(!process.changes.contains { $0.member.state == .dead }, "seed \(seed)")
            }
            #expect(network.processes[2].membership.counters.stalls > 5, "seed \(seed)")
        }
    }

    @Test("suspects no other member after its own process has stalled for a minute")
    func longStall() throws {
        for seed in UInt64(1)...10 {
            let network = VirtualNetwork(seed: seed)
            try network.startCluster(of: 5)
            network.run(for: .seconds(5))
            var hasPinged = false
            network.onSend = { bytes, from, _ in hasPinged = hasPinged || (from.rawValue == 3 && bytes[1] == 1) }
            // The acknowledgement is in flight and waits until the process continues.
            #expect(network.run(for: .seconds(1)) { hasPinged })
            network.processes[2].stalledUntil = network.now + .seconds(60)
            network.run(for: .seconds(59))
            #expect(network.state(of: 3, at: 0) == .dead, "seed \(seed)")
            network.run(for: .seconds(30))
            #expect(network.agrees, "seed \(seed)")
            #expect(!network.processes[2].changes.contains { $0.member.state == .suspect }, "seed \(seed)")
        }
    }

    @Test("costs each node about the same with 50 nodes as with 5")
    func cost() throws {
        var rates: [Double] = []
        for count in [5, 50] {
            let network = VirtualNetwork(seed: 4)
            try network.startCluster(of: count)
            #expect(network.run(for: .seconds(20)) { network.agrees })
            network.run(for: .seconds(20))
            let before = network.sent.reduce(0, +)
            network.run(for: .seconds(60))
            rates.append(Double(network.sent.reduce(0, +) - before) / 60 / Double(count))
            #expect(network.agrees)
        }
        print("packets a second a node: \(rates[0]) of 5, \(rates[1]) of 50")
        #expect(rates[1] < rates[0] * 1.2)
    }

    @Test("behaves the same for the same random seed")
    func deterministic() throws {
        var runs: [[String]] = []
        for _ in 0..<2 {
            let network = VirtualNetwork(seed: 99)
            network.loss = 0.2
            try network.startCluster(of: 6)
            network.run(for: .seconds(20))
            network.crash(3)
            network.run(for: .seconds(20))
            runs.append(
                network.processes.flatMap { process in
                    process.changes.map { "\($0.at.nanoseconds) \($0.member)" } + ["\(process.membership.counters)"]
                })
        }
        #expect(runs[0] == runs[1])
    }
}
