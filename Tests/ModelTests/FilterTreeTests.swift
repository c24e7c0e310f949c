import Model
import Testing

@Suite("A tree of topic filters")
struct FilterTreeTests {
    private static let levels = ["a", "b", "é", "", "\u{301}a", "+", "#"]

    /// Random text with up to four levels; nil if it is not a valid filter or name.
    private func text(_ random: inout RandomSource, wildcards: Bool) -> String {
        let levels = Self.levels.prefix(wildcards ? 7 : 5)
        let system = Int.random(in: 0..<8, using: &random) == 0 ? "$" : ""
        let count = Int.random(in: 1...4, using: &random)
        return system + (0..<count).map { _ in levels.randomElement(using: &random)! }.joined(separator: "/")
    }

    @Test(
        "finds exactly the filters that match a name, after any additions and removals",
        arguments: 1...20 as ClosedRange<UInt64>)
    func matches(seed: UInt64) throws {
        var random = RandomSource(seed: seed)
        var tree = FilterTree<Int>()
        var expected: [TopicFilter: Int] = [:]
        for step in 0..<600 {
            guard let filter = try? TopicFilter(text(&random, wildcards: true)) else { continue }
            let value = Int.random(in: 0..<3, using: &random) == 0 ? nil : step
            tree[filter] = value
            expected[filter] = value
            #expect(tree[filter] == value, "seed \(seed)")
            guard let name = try? TopicName(text(&random, wildcards: false)) else { continue }
            let matching = expected.filter { $0.key.matches(name) }.sorted { $0.key < $1.key }
            let found = tree.matches(name)
            #expect(
                found.map(\.filter) == matching.map(\.key) && found.map(\.value) == matching.map(\.value),
                "seed \(seed)")
        }
        for filter in expected.keys { tree[filter] = nil }
        #expect(tree.isEmpty)
    }

    @Test(
        "finds filters that share long runs of levels, while it grows and shrinks",
        arguments: 1...5 as ClosedRange<UInt64>)
    func sharedLevels(seed: UInt64) throws {
        var random = RandomSource(seed: seed)
        func path(from choices: [String]) -> String {
            let count = Int.random(in: 1...4, using: &random)
            return (0..<count).map { _ in choices.randomElement(using: &random)! }.joined(separator: "/")
        }
        var tree = FilterTree<Int>()
        var expected: [TopicFilter: Int] = [:]
        for step in 0..<600 {
            let isGrowing = step % 200 < 100
            if isGrowing {
                // The first filters of each round share their first levels. Later ones branch off in between.
                let prefix = step % 200 < 60 ? "a/+/a/" : ""
                let tail = Bool.random(using: &random) ? "/#" : "/+"
                let filter = try TopicFilter(prefix + path(from: ["a", "a/a/a", "b", "+"]) + tail)
                tree[filter] = step
                expected[filter] = step
            } else if let filter = expected.keys.sorted().randomElement(using: &random) {
                #expect(tree[filter] == expected[filter], "seed \(seed)")
                tree[filter] = nil
                expected[filter] = nil
            }
            let name = try TopicName(path(from: ["a", "a/a/a", "b"]))
            let matching = expected.keys.filter { $0.matches(name) }.sorted()
            #expect(tree.matches(name).map(\.filter) == matching, "seed \(seed)")
        }
        #expect(tree.isEmpty)
    }

    @Test("needs no more room for filters with a long common prefix than for short ones")
    func longPrefix() throws {
        let capacities = try [1, 243].map { (levels: Int) -> Int in
            let prefix = "a" + String(repeating: "/", count: levels)
            return FilterTree(try (0..<17).map { try TopicFilter("\(prefix)\($0)/#") }).wildcardCapacity
        }
        #expect(capacities[0] == capacities[1])
    }

    @Test("frees the room of removed filters", arguments: [true, false])
    func removal(isDeep: Bool) throws {
        let kept = try ["b", "c"].map { try TopicFilter("a" + String(repeating: "/", count: 240) + $0 + "/#") }
        // Each of these filters branches off at another level, or all of them branch off at the same level.
        let others = try (1...200).map { (number: Int) -> TopicFilter in
            try TopicFilter("a" + String(repeating: "/", count: isDeep ? number : 240) + "\(number)/#")
        }
        var tree = FilterTree(kept + others)
        for filter in others { tree[filter] = nil }
        #expect(tree.filters == kept)
        #expect(tree.wildcardCapacity < 32)
    }
}
