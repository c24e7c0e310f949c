/// Decides what happens to a message for another node when that node cannot be reached. The message is either returned
/// to its sender, or kept until it can be sent.
package enum ReturnPolicy: Sendable {
    /// The message is never returned.
    case never
    /// The message is returned only if it has not been sent yet.
    case unsent
    /// The message is returned if the destination node has not acknowledged it. The message may have arrived anyway,
    /// because an acknowledgement can be lost.
    case unconfirmed
}
