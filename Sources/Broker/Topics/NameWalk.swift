import Model

/// One pass, in portions, through the topics that some wildcards might match. For `a/b/+` and `c/#`, it visits only
/// `a/b`, `c` and the names below them.
struct NameWalk {
    /// Sorting more wildcards than this would take too long for one step.
    static let wildcardLimit = 256

    /// The names whose subtrees remain to be visited; the last one is next. Nil stands for all topics.
    private var parents: [TopicName?] = []
    /// The last name that was visited in the current subtree.
    private var last: TopicName?

    /// A walk through all topics.
    init() { parents = [nil] }

    /// Returns nil if a filter starts with a wildcard, or if there are more than ``wildcardLimit`` filters.
    init?(covering wildcards: [TopicFilter]) {
        guard wildcards.count <= Self.wildcardLimit else { return nil }
        let all: [TopicName] = wildcards.compactMap(\.literalParent)
        guard all.count == wildcards.count else { return nil }
        // In this order, each name is followed by the names below it, which need no visit of their own.
        let subtrees = all.map { (parent: $0, range: TopicName.Position($0).descendants) }
        var end = TopicName.Position(nil)
        for (parent, range) in subtrees.sorted(by: { $0.range.start.precedes($1.range.start) }) {
            if range.start.precedes(end) { continue }
            end = range.end
            parents.append(parent)
        }
        parents.reverse()
    }

    var isFinished: Bool { parents.isEmpty }

    /// Returns the next names, and the number of steps that it took to find them.
    ///
    /// - Parameter limit: the maximum number of steps. Each name below a parent takes one, and so does a parent
    ///   without any.
    mutating func nextPortion(of topics: TopicNames, limit: Int) -> (names: [TopicName], steps: Int) {
        var (names, steps): ([TopicName], Int) = ([], 0)
        while steps < limit, let parent = parents.last {
            let portion = topics.portion(under: parent, after: last, limit: limit - steps) { _ in true }
            names += portion.names
            steps += max(1, portion.count)
            last = portion.last
            if last == nil { parents.removeLast() }
        }
        return (names, steps)
    }
}
