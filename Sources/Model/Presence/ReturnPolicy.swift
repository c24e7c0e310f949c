/// Whether a peer message is returned to its sender when the receiver's node cannot be reached. A peer message that is
/// not returned is sent once the node is reachable again.
package enum ReturnPolicy: Sendable {
    /// The message is never returned.
    case never
    /// The message is returned only if it has not been sent yet.
    case unsent
    /// The message is returned unless its arrival was confirmed, so a returned message may still have been received.
    case unconfirmed
}
