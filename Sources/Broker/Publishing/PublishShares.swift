import Model

/// Decides who may still publish on an event loop while the node applies backpressure (``Ledger/hasWriteBacklog``).
///
/// Each user has a share of 1 MiB a second, so most users never wait. When the share is used up, the user's
/// connections can still publish a little from a reserve. This matters because all anonymous clients are one user.
///
/// A slow network cannot carry even these shares. So they are halved after each second in which the network stays
/// saturated, down to 64 KiB, and doubled again after any other second. The reserve keeps its size.
package struct PublishShares {
    /// The full size of a user's share, and also of the reserve.
    private static let userBytes = 1 << 20
    /// How much of the reserve one connection may take.
    private static let connectionBytes = 16 << 10
    private static let maximumHalvings = 4

    private struct Usage {
        var share = 0
        var reserve = 0
    }

    /// What users have published in the current second, plus their debts from earlier seconds.
    private var users: [NameHash: Usage] = [:]
    /// What connections have taken from the reserves in the current second.
    private var connections: [ConnectionID: Int] = [:]
    private var secondEnds = MonotonicTime.zero

    private var halvings = 0
    /// Whether the network was saturated at the latest check.
    private var isSaturated = false
    /// Whether it was saturated at every check of the current second.
    private var hasStayedSaturated = false

    package init() {}

    private var shareBytes: Int { Self.userBytes >> halvings }

    /// Notes the state of the network (``Ledger/isNetworkSaturated``). Call it before ``allows(_:from:on:at:)``, and
    /// also now and then while there is no backpressure.
    package mutating func advance(to now: MonotonicTime, isNetworkSaturated: Bool) {
        isSaturated = isNetworkSaturated
        if !isSaturated { hasStayedSaturated = false }
        if secondEnds <= now { startSecond(at: now) }
    }

    private mutating func startSecond(at now: MonotonicTime) {
        // A longer pause would change nothing, because the shares are back at their full size by then.
        let seconds = 1 + min(Self.maximumHalvings, Int(clamping: (now - secondEnds).components.seconds))
        let paidBytes: Int = shareBytes * seconds
        let mustShrink: Bool = hasStayedSaturated && seconds == 1
        halvings = mustShrink ? min(halvings + 1, Self.maximumHalvings) : max(0, halvings - seconds)
        if halvings > 0 {
            // Keep the debts. Otherwise one large message would pass every second, however small the share is.
            users = users.compactMapValues { $0.share > paidBytes ? Usage(share: $0.share - paidBytes) : nil }
        } else {
            users = [:]
        }
        (connections, secondEnds, hasStayedSaturated) = ([:], now + .seconds(1), isSaturated)
    }

    /// Whether a message may be published now. A user's last message can exceed the share, so every size gets through.
    package func allows(_ bytes: Int, from user: String, on connection: ConnectionID, at now: MonotonicTime) -> Bool {
        guard now < secondEnds, let usage = users[NameHash(of: user)], usage.share >= shareBytes else {
            return true
        }
        return usage.reserve < Self.userBytes && connections[connection, default: 0] + bytes <= Self.connectionBytes
    }

    /// Counts a message that was published.
    package mutating func charge(_ bytes: Int, to user: String, on connection: ConnectionID, at now: MonotonicTime) {
        if secondEnds <= now { startSecond(at: now) }
        let key = NameHash(of: user)
        var usage = users[key] ?? Usage()
        if usage.share < shareBytes {
            usage.share += bytes
        } else {
            usage.reserve += bytes
            connections[connection, default: 0] += bytes
        }
        users[key] = usage
    }
}
