import Model

/// How short of memory a node is. The higher the pressure, the more writes the node refuses from its own clients. It
/// always accepts the records of its peers, but asks them to limit their clients (``GrowthAllowances``).
package enum MemoryPressure: Sendable {
    case normal
    /// The node refuses new topics and new table rows.
    case high
    /// The node refuses new messages, as well as new topics and rows. Clients can still free memory by deleting topics
    /// and rows.
    case critical

    /// Whether the node must refuse a message to save memory. The node always accepts messages for its internal topics,
    /// because it cannot work without them. The exception is `$retained`, which holds clients' payloads.
    func stops(_ draft: Draft) -> Bool { self == .critical && !draft.endsRow && draft.isOfClient }
}

extension Draft {
    /// Whether the draft holds a client's data, and is not one of the node's internal records.
    var isOfClient: Bool { !topic.isTopLevelSystem || topic == .retained }

    /// The user who has caused the write. For a schedule, that is its owner.
    var user: String { row?.scheduleOwner ?? publisher }
}
