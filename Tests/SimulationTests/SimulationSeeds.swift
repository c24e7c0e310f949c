import Foundation
import Simulator
import Testing

/// Selects the random seeds that the scenarios run with.
///
/// `ROOST_SIMULATION_SEEDS` sets the number of seeds, and `ROOST_SIMULATION_FIRST` sets the first seed (default 1). The
/// default number is ``directed`` for a scenario with one kind of fault, and ``mixed`` for the scenario that mixes all
/// faults. `ROOST_SEED` selects a single seed.
enum SimulationSeeds {
    /// The number of seeds for a scenario with one kind of fault.
    static let directed: UInt64 = 20
    /// The number of seeds for the scenario that mixes all faults.
    static let mixed: UInt64 = 500
    /// The seeds of the mixed scenario are split into this many test cases, which run in parallel.
    static let shares = 16

    private static let environment = ProcessInfo.processInfo.environment

    private static func number(_ name: String) -> UInt64? { environment[name].flatMap { UInt64($0) } }

    private static func seeds(otherwise count: UInt64) -> ClosedRange<UInt64> {
        if let seed = number("ROOST_SEED") { return seed...seed }
        let first = number("ROOST_SIMULATION_FIRST") ?? 1
        return first...first + max(1, number("ROOST_SIMULATION_SEEDS") ?? count) - 1
    }

    /// Runs a scenario with every seed. Stops at the first seed that fails, and reports its trace.
    static func run(_ scenario: (World) throws -> [String]) rethrows {
        for seed in seeds(otherwise: directed) {
            guard try isSound(seed, scenario) else { return }
        }
    }

    /// Runs the mixed scenario with one share of its seeds.
    static func run(share: Int, _ scenario: (World) throws -> [String]) rethrows {
        for seed in seeds(otherwise: mixed) where seed % UInt64(shares) == UInt64(share) {
            guard try isSound(seed, scenario) else { return }
        }
    }

    private static func isSound(_ seed: UInt64, _ scenario: (World) throws -> [String]) rethrows -> Bool {
        let world = World(seed: seed)
        let problems = try scenario(world)
        guard !problems.isEmpty else { return true }
        let trace = world.trace.newest(40).joined(separator: "\n")
        Issue.record(
            "seed \(seed): \(problems.prefix(5).joined(separator: "; "))\nROOST_SEED=\(seed) runs it again.\n\(trace)")
        return false
    }
}
