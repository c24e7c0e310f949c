import Model

/// How short of memory a node is. The higher the pressure, the more writes the node refuses from its own clients. It
/// always accepts the records of its peers.
package enum MemoryPressure: Sendable {
    case normal
    /// The node refuses new topics and new table rows.
    case high
    /// The node refuses new messages too. Clients can still free memory by deleting topics and rows.
    case critical

    /// Whether the node must refuse a message. The node's own topics are exempt, because it needs them to keep working.
    /// But `$retained` holds the payloads of clients, so it is not exempt.
    func stops(_ draft: Draft) -> Bool {
        self == .critical && !draft.endsRow && (!draft.topic.isTopLevelSystem || draft.topic == .retained)
    }
}
