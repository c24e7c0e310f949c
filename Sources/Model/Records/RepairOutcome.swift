/// The result of asking the other nodes for records that are missing from this node's log.
package enum RepairOutcome: Sendable, Equatable {
    /// All members were asked. Any records that they did not send are permanently lost.
    case answered
    /// An unreachable member may still have some of the records.
    case unavailable
}
