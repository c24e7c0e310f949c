import Broker

/// An event that the owner of the engine must handle.
package enum EngineEvent: Sendable {
    /// The node cannot continue. The text says why.
    case failed(String)
    /// An operator removed this node from the cluster. The node must stop, and then restart with a new id and no data.
    case removed
    /// An operator asked the node to leave the cluster. The closure receives the result.
    case asksToLeave(user: String, @Sendable (Result<RemovedMember, Refusal>) -> Void)
}
