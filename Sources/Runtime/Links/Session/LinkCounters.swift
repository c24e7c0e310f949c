/// Why an incoming or outgoing frame was dropped.
package enum DropReason: Int, Error, CaseIterable, Sendable {
    /// A data frame or packet failed authentication. It may be forged or damaged. It may also be encrypted with a
    /// session key from before this node restarted.
    case forged
    /// The frame is too short to hold a header and an authentication tag, or it is a handshake message of the wrong
    /// length.
    case truncated
    /// The counter was used before, or is too old.
    case replayed
    /// This node received a frame that it had sent itself.
    case reflected
    /// Another process sent a handshake message (hello) with this node's id. This means that the data directory was
    /// copied.
    case duplicateIdentity
    /// The frame has a version or kind that this build cannot read.
    case unknownVersion
    /// Encrypted with a key that this node does not have.
    case unknownKey
    /// A handshake message (hello) failed authentication. The sender has a different cluster name, or the hello is
    /// damaged or forged.
    case wrongCluster
    /// A handshake message (hello) passed authentication but has invalid fields.
    case malformed
    /// The data came from a peer process that has no session with this node. This happens after either side restarts.
    case staleBoot
    /// A handshake message arrived late or was replayed: it echoes an outdated challenge value from this node. A
    /// challenge value expires when this node restarts or a session ends.
    case staleEcho
    /// A handshake was refused, because the peer allows messages that are too large for this node to receive.
    case limitMismatch
    /// A node sent a handshake message (hello), but it is not one of the peers that the bus should connect to.
    case stranger
    /// This node closed a bus connection before the other side had authenticated. Either authentication took too long,
    /// or the node needed room for other connections.
    case unproven
    /// A handshake message (hello) was not answered because of the rate limit.
    case answerLimited
    /// Not sent: there is no session with the peer yet.
    case noSession
    /// Not sent: the queue is full.
    case queueFull
    /// Not sent: the frame is too large.
    case oversized
    /// Not sent: the peer's address is unknown, the operating system reported an error, or there are too many peers.
    case unreachable
}

extension DropReason {
    /// Whether the likely cause is that the two nodes are configured differently.
    var isMisconfiguration: Bool {
        switch self {
        case .unknownKey, .wrongCluster, .unknownVersion, .limitMismatch: true
        default: false
        }
    }

    /// How the operator can fix the problem.
    var remedy: String {
        switch self {
        case .unknownKey, .wrongCluster:
            "its cluster key or cluster name differs from this node's: use the same on all nodes"
        case .unknownVersion: "the two nodes have no wire version in common: upgrade the older node"
        case .limitMismatch:
            "it accepts larger messages than this node's bus can carry: use the same limits on all nodes"
        default: "\(self)"
        }
    }
}

/// Counts the traffic of a link and what it dropped.
package struct LinkCounters: Sendable, Equatable {
    package enum Counter: Int {
        /// Sent frames or packets, not counting handshake messages.
        case sent
        /// Received and verified frames or packets.
        case received
        /// Sent bytes, before encryption.
        case bytesSent
        /// Received bytes, after decryption.
        case bytesReceived
        /// Sent handshake messages (hellos), including answers to other nodes' hellos.
        case hellosSent
    }

    /// The values of up to eight counters. A SIMD vector avoids the heap allocation of an array, which matters because
    /// a new `LinkCounters` is created for each batch of frames.
    private var counts = SIMD8<UInt64>.zero
    /// The latest reason for a drop; nil if nothing was dropped.
    package private(set) var lastReason: DropReason?
    private var drops = Self.noDrops

    /// The initial value of `drops`. To avoid allocations, all instances share this array until they count their first
    /// drop (copy-on-write).
    private static let noDrops = [UInt64](repeating: 0, count: DropReason.allCases.count)

    package init() {}

    package subscript(counter: Counter) -> UInt64 {
        get { counts[counter.rawValue] }
        set { counts[counter.rawValue] = newValue }
    }

    /// The number of drops for this reason.
    package subscript(reason: DropReason) -> UInt64 { drops[reason.rawValue] }

    /// The total number of drops.
    package var dropped: UInt64 { drops.reduce(0, +) }

    package mutating func drop(_ reason: DropReason) {
        drops[reason.rawValue] += 1
        lastReason = reason
    }

    /// Adds other counters.
    package mutating func add(_ other: LinkCounters) {
        counts &+= other.counts
        guard other.lastReason != nil else { return }
        for reason in DropReason.allCases { drops[reason.rawValue] += other.drops[reason.rawValue] }
        lastReason = other.lastReason
    }
}
