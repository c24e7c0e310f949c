/// The result of asking the other nodes for records that are missing from this node's log.
package enum RepairOutcome: Sendable, Equatable {
    /// This node has asked all members for the missing records. Records that no member sent are permanently lost.
    case answered
    /// An unreachable member may still have some of the records.
    case unavailable
}
