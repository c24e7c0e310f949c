import Model

/// Decides who may still publish on an event loop while the node applies backpressure (``Ledger/hasWriteBacklog``).
///
/// Each user has a share of 1 MiB a second, so most users never wait. When the share is used up, the user's
/// connections can still publish a little from a reserve. This matters because all anonymous clients are one user.
package struct PublishShares {
    /// The size of a user's share, and also of the reserve.
    private static let userBytes = 1 << 20
    /// How much of the reserve one connection may take.
    private static let connectionBytes = 16 << 10

    private struct Usage {
        var share = 0
        var reserve = 0
    }

    /// What users have published in the current second.
    private var users: [NameHash: Usage] = [:]
    /// What connections have taken from the reserves in the current second.
    private var connections: [ConnectionID: Int] = [:]
    private var secondEnds = MonotonicTime.zero

    package init() {}

    /// Whether a message may be published now. A user's last message can exceed the share, so every size gets through.
    package func allows(_ bytes: Int, from user: String, on connection: ConnectionID, at now: MonotonicTime) -> Bool {
        guard now < secondEnds, let usage = users[NameHash(of: user)], usage.share >= Self.userBytes else {
            return true
        }
        return usage.reserve < Self.userBytes && connections[connection, default: 0] + bytes <= Self.connectionBytes
    }

    /// Counts a message that was published.
    package mutating func charge(_ bytes: Int, to user: String, on connection: ConnectionID, at now: MonotonicTime) {
        if secondEnds <= now { (users, connections, secondEnds) = ([:], [:], now + .seconds(1)) }
        let key = NameHash(of: user)
        var usage = users[key] ?? Usage()
        if usage.share < Self.userBytes {
            usage.share += bytes
        } else {
            usage.reserve += bytes
            connections[connection, default: 0] += bytes
        }
        users[key] = usage
    }
}
