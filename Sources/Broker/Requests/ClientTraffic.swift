import Model

/// Says on whose behalf a peer message is sent, so that users can take turns in the queue for another node.
///
/// Only the messages of one user stay in order. So all messages about one request, or for one group member, must name
/// the same user.
package struct ClientTraffic: Equatable, Sendable {
    /// The requester, or the group member.
    package let user: NameHash
    /// When the request times out on this node. The message is dropped if it is still queued then.
    package let deadline: MonotonicTime

    init(of user: NameHash, until deadline: MonotonicTime = .distantFuture) {
        self.user = user
        self.deadline = deadline
    }
}
