/// How other members answered a request for records that the log has lost.
package enum RepairOutcome: Sendable, Equatable {
    /// All members were asked. Any records that they did not send are permanently lost.
    case answered
    /// An unreachable member may still have some of the records.
    case unavailable
}
