import Model

extension World {
    /// The data about closed sessions that running nodes still keep in memory.
    package var sessionLeaks: [String] {
        nodes.compactMap { $0.process?.front }.flatMap(\.loops).flatMap(\.sessionLeaks)
            // Operators want to see these; their number is limited.
            .filter { !$0.hasPrefix(".monitoring.watches.refusals.") }
            .map { "something of a session that has ended is left at \($0)" }
    }
}

/// Searches a value and everything in it. Returns the property path of each match.
///
/// - Parameter condition: returns whether a value matches, or nil to search inside the value. Records are skipped.
func paths(in value: Any, at path: String = "", where condition: (Any) -> Bool?) -> [String] {
    if let isFound = condition(value) { return isFound ? [path] : [] }
    if value is Record || value is [UInt8] { return [] }
    return Mirror(reflecting: value).children.enumerated().flatMap { index, child in
        paths(in: child.value, at: path + "." + (child.label ?? "\(index)"), where: condition)
    }
}
