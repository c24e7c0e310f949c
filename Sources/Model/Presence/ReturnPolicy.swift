/// Whether a peer message returns to its sender when the receiver's node cannot be reached. A peer message that does not return
/// is sent once the node is reachable again.
package enum ReturnPolicy: Sendable {
    /// It never returns.
    case never
    /// It returns if it was not sent yet.
    case unsent
    /// It returns until its arrival is confirmed. So the receiver may have got it anyway.
    case unconfirmed
}
