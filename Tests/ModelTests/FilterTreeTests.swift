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
}
