import Journal
import Model

extension World {
    /// The data about closed sessions that running nodes still keep in memory.
    package var sessionLeaks: [String] {
        nodes.compactMap { $0.process?.front }.flatMap(\.loops).flatMap(\.sessionLeaks)
            // Operators want to see these; their number is limited.
            .filter { (path: String) in !path.contains(".monitoring.watches.refusals.") }
            .map { "something of a session that has ended is left at \($0)" }
    }
}

/// Searches a value and everything in it. Returns the property path of each match.
///
/// - Parameter condition: returns whether a value matches, or nil to search inside the value. Records, the
///   sequencer and the registry are skipped.
func paths(in value: Any, where condition: (Any) -> Bool?) -> [String] {
    // The parts of a shard refer to each other, so each object is searched only once.
    var visited: Set<ObjectIdentifier> = []
    func search(_ value: Any, at path: String) -> [String] {
        if let isFound = condition(value) { return isFound ? [path] : [] }
        if value is Record || value is [UInt8] { return [] }
        // These hold most of the data. Their modules do not import Broker, so they cannot refer to a connection.
        if value is Sequencer || value is Registry { return [] }
        let mirror = Mirror(reflecting: value)
        if mirror.displayStyle == .class, !visited.insert(ObjectIdentifier(value as AnyObject)).inserted { return [] }
        return mirror.children.enumerated().flatMap { index, child in
            search(child.value, at: path + "." + (child.label ?? "\(index)"))
        }
    }
    return search(value, at: "")
}
