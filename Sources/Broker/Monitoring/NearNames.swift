import Model

extension TopicFilter {
    /// Whether this filter was probably meant to match the topic `name`, but does not.
    ///
    /// - Without wildcards: the filter looks like a misspelling of the name.
    /// - With wildcards: the filter matches the name up to the first wildcard, as `a/+` does for `a/b/c`.
    func isNear(_ name: TopicName) -> Bool {
        guard exact == nil else { return TopicName.areNear(text, name.text) }
        return !matches(name) && (literalParent.map { name.text.hasPrefix($0.text + "/") } ?? false)
    }
}

extension TopicName {
    /// Whether one name could be a misspelling of the other. This is the case if they differ in at most two adjacent
    /// bytes, ignoring case.
    static func areNear(_ one: String, _ other: String) -> Bool {
        guard one != other, abs(one.utf8.count - other.utf8.count) <= longestSlip else { return false }
        let (left, right) = (Array(one.lowercased().utf8), Array(other.lowercased().utf8))
        let start = zip(left, right).prefix { $0 == $1 }.count
        let end = zip(left[start...].reversed(), right[start...].reversed()).prefix { $0 == $1 }.count
        let difference = max(left.count, right.count) - start - end
        // In a short name, a few different letters suggest an unrelated name rather than a typo.
        return difference <= longestSlip && difference * 4 <= max(left.count, right.count)
    }

    private static let longestSlip = 2
}

extension TopicNames {
    /// The maximum number of names to compare.
    private static var searchLimit: Int { 10_000 }

    /// At most 3 existing names that are similar to `name`.
    func near(_ name: TopicName) -> [TopicName] {
        var (found, seen): ([TopicName], Int) = ([], 0)
        // Typos in the first letter are rare, so start the search at the names that begin with the same letter.
        let start = try? TopicName(String(name.text.prefix(1)))
        forEach(from: TopicName.Position(start)) { other in
            if TopicName.areNear(other.text, name.text) { found.append(other) }
            seen += 1
            return found.count < 3 && seen < Self.searchLimit
        }
        return found
    }
}
