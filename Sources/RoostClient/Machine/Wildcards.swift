/// Whether a string is a wildcard: it contains `+` or `#`.
func isWildcard(_ topic: String) -> Bool { topic.utf8.contains { $0 == UInt8(ascii: "+") || $0 == UInt8(ascii: "#") } }

/// Whether a filter matches a topic. `+` matches one level, and a final `#` matches all remaining levels.
public func topicMatches(_ filter: String, _ topic: String) -> Bool {
    if filter == topic { return true }
    guard isWildcard(filter), !topic.hasPrefix("$") || filter.hasPrefix("$") else { return false }
    let filterLevels = filter.utf8.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false)
    let levels = topic.utf8.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false)
    for (index, level) in filterLevels.enumerated() {
        if level.elementsEqual("#".utf8) { return true }
        guard index < levels.count, level.elementsEqual("+".utf8) || level.elementsEqual(levels[index]) else {
            return false
        }
    }
    return filterLevels.count == levels.count
}
