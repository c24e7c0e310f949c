import Model

/// An encoded peer message, addressed from an event loop on this node to an event loop on another node.
///
/// Peer messages are not stored. A message is lost if the sending process or the receiving process ends.
package struct Envelope: Equatable, Sendable {
    package let node: NodeID
    /// The number of the receiving event loop.
    package let loop: Int
    /// The number of the sending event loop.
    package let sender: Int
    /// The content, which only event loops can decode.
    package let bytes: [UInt8]
    /// Decides when a message that cannot be delivered is returned to its sender.
    package let returnPolicy: ReturnPolicy
    /// The minimum wire format version that the receiver needs to decode the content.
    package let needs: UInt8
    /// Whether the message may use the extra queue space that is kept for revoking rights. See
    /// ``ReplicationSettings/reservedPeerMessageBytes``.
    package let mayUseReserve: Bool
    /// Whether the message helps to move a consumer between nodes. It may then use half of the reserve, and
    /// overtakes messages of other kinds. If the receiver grants no credit because it cannot write, it skips the queue.
    package let isHandover: Bool
    /// Whether the message stays queued while the receiver is considered dead.
    package let outlastsOutage: Bool
    /// Whether the message is sent at once, whatever the receiver's flow control credit. It can then overtake other
    /// messages, and is not resent if it is lost.
    package let skipsQueue: Bool
    /// Identifies messages that must arrive without a gap, such as the parts of one answer. If one of them cannot be
    /// sent, the later ones are dropped.
    package let series: Int?
    /// The user on whose behalf the message is sent; nil for the node's own messages, which overtake those of users.
    package let user: NameHash?
    /// When a user's message becomes useless. If it is still queued then, it is dropped and not returned.
    package let deadline: MonotonicTime

    package init(
        to node: NodeID, loop: Int, from sender: Int, returnPolicy: ReturnPolicy = .never,
        needs: UInt8 = WireVersions.peerMessages, mayUseReserve: Bool = false, isHandover: Bool = false,
        outlastsOutage: Bool = false, skipsQueue: Bool = false, series: Int? = nil, user: NameHash? = nil,
        deadline: MonotonicTime = .distantFuture, _ bytes: [UInt8]
    ) {
        self.node = node
        self.loop = loop
        self.sender = sender
        self.returnPolicy = returnPolicy
        self.needs = needs
        self.mayUseReserve = mayUseReserve
        self.isHandover = isHandover
        self.outlastsOutage = outlastsOutage
        self.skipsQueue = skipsQueue
        self.series = series
        self.user = user
        self.deadline = deadline
        self.bytes = bytes
    }
}
