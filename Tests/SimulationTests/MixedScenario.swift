import Simulator
import Testing

@Suite("A cluster with random faults")
struct MixedScenario {
    @Test("loses no acknowledged message and delivers everything", arguments: 0..<SimulationSeeds.shares)
    func mixed(share: Int) throws {
        try SimulationSeeds.run(share: share) { try Mixture(in: $0).run() }
    }
}

/// Tests whether the simulation finds bugs. The bugs are planted in the simulator, so the real program needs no
/// switches for them.
@Suite("A planted bug")
struct PlantedBugs {
    /// How many seeds may run before the bug is found.
    private static let seedLimit: UInt64 = 200

    @Test("is found within 200 seeds", arguments: VirtualNode.Flaw.harmful)
    func planted(flaw: VirtualNode.Flaw) throws {
        let seed = try (1...Self.seedLimit).first { try !Mixture(in: World(seed: $0)).run(flaw: flaw).isEmpty }
        #expect(seed != nil, "no seed up to \(Self.seedLimit) has noticed \(flaw)")
    }
}
