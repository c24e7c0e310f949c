import Model

/// Decides who may still publish while the node applies backpressure (``Ledger/hasWriteBacklog``).
///
/// Each user has a share of bytes for each second, so most users never wait. When the share is used up, the user's
/// connections can still publish a little from a reserve. This matters because all anonymous clients are one user.
package struct PublishShares: Sendable {
    /// The connection that publishes a message.
    package struct Sender: Hashable, Sendable {
        fileprivate let user: NameHash
        private let connection: ConnectionID
        private let loop: Int

        package init(user: String, connection: ConnectionID, loop: Int) {
            self.user = NameHash(of: user)
            self.connection = connection
            self.loop = loop
        }
    }

    private struct Usage {
        /// The bytes taken from the share, minus the savings from earlier seconds.
        var share = 0
        var reserve = 0
        /// Whether one of the user's messages had to wait.
        var isWaiting = false
    }

    /// A user's share on a saturated network, in bytes per second.
    static let networkBytes = 128 << 10

    /// The shares of one event loop: 1 MiB a second. A user's last message can exceed the share.
    package static var ofLoop: PublishShares { PublishShares(userBytes: 1 << 20, allowsOverdraft: true) }

    /// The shares of the whole node while its network is saturated (``Ledger/isNetworkSaturated``): 128 KiB a second.
    ///
    /// One large message can occupy such a network for seconds. So it must wait until its user has saved enough.
    package static var ofNetwork: PublishShares { PublishShares(userBytes: networkBytes, allowsOverdraft: false) }

    /// The size of a user's share, and also of the reserve.
    private let userBytes: Int
    private let allowsOverdraft: Bool
    /// What users have published in the current second.
    private var users: [NameHash: Usage] = [:]
    /// What connections have taken from the reserves in the current second.
    private var connections: [Sender: Int] = [:]
    private var secondEnds = MonotonicTime.zero

    private init(userBytes: Int, allowsOverdraft: Bool) {
        self.userBytes = userBytes
        self.allowsOverdraft = allowsOverdraft
    }

    /// How much of the reserve one connection may take.
    private var connectionBytes: Int { userBytes / 64 }

    /// Whether a message may be published now. If not, its user saves the rest of the share for the next second.
    package mutating func allows(_ bytes: Int, from sender: Sender, at now: MonotonicTime) -> Bool {
        advance(to: now)
        let usage: Usage = users[sender.user] ?? Usage()
        if fitsShare(bytes, after: usage) { return true }
        if usage.reserve < userBytes, connections[sender, default: 0] + bytes <= connectionBytes { return true }
        users[sender.user, default: Usage()].isWaiting = true
        return false
    }

    /// Counts a message that was published.
    package mutating func charge(_ bytes: Int, to sender: Sender, at now: MonotonicTime) {
        advance(to: now)
        var usage: Usage = users[sender.user] ?? Usage()
        // A message can be a little larger than it seemed to `allows`. It must not keep its savings for that reason.
        if fitsShare(bytes, after: usage) || (usage.share < userBytes && bytes > connectionBytes) {
            usage.share += bytes
        } else {
            usage.reserve += bytes
            connections[sender, default: 0] += bytes
        }
        users[sender.user] = usage
    }

    /// Takes away a user's savings. Call it when the user has published a large message without needing the share.
    package mutating func dropSavings(of sender: Sender) {
        if let share = users[sender.user]?.share, share < 0 { users[sender.user]?.share = 0 }
    }

    private func fitsShare(_ bytes: Int, after usage: Usage) -> Bool {
        allowsOverdraft ? usage.share < userBytes : usage.share + bytes <= userBytes
    }

    private mutating func advance(to now: MonotonicTime) {
        guard secondEnds <= now else { return }
        // Only users who keep waiting keep their savings. So nobody can save more than the size of one message.
        if secondEnds + .seconds(1) <= now { users = [:] }
        let earned: Int = userBytes
        users = users.compactMapValues { $0.isWaiting && $0.share < earned ? Usage(share: $0.share - earned) : nil }
        (connections, secondEnds) = ([:], now + .seconds(1))
    }
}
