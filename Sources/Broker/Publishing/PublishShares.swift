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
        var share = 0
        var reserve = 0
    }

    /// A waiting message that is larger than a share.
    private struct LargeMessage {
        /// Among the messages of one user, the one with the lowest ticket gets the savings.
        let ticket: UInt64
        /// The bytes that earlier seconds have set aside for this message.
        var savings = 0
        var lastWait: MonotonicTime
    }

    /// A large message loses its place and its savings this long after it last had to wait for them. Its connection
    /// has probably closed, or the node has refused the message for another reason.
    private static let waitTimeout = Duration.seconds(2)

    /// A user's share on a saturated network, in bytes per second.
    static let networkBytes = 128 << 10

    /// The shares of one event loop: 1 MiB a second. A user's last message can exceed the share.
    package static var ofLoop: PublishShares { PublishShares(userBytes: 1 << 20, allowsOverdraft: true) }

    /// The shares of the whole node while its network is saturated (``Ledger/isNetworkSaturated``): 128 KiB a second.
    ///
    /// One large message can occupy such a network for seconds. So a message that is larger than the share waits until
    /// enough has been saved for it. A user's large messages take turns. In each second, the oldest one gets what the
    /// user has left of the share, and at least half a share, so that the user's small messages cannot starve it.
    package static var ofNetwork: PublishShares { PublishShares(userBytes: networkBytes, allowsOverdraft: false) }

    /// The size of a user's share, and also of the reserve.
    private let userBytes: Int
    private let allowsOverdraft: Bool
    /// What users have published in the current second.
    private var users: [NameHash: Usage] = [:]
    /// What connections have taken from the reserves in the current second.
    private var connections: [Sender: Int] = [:]
    private var largeMessages: [Sender: LargeMessage] = [:]
    /// For each user, the large message that got the latest savings.
    private var oldest: [NameHash: (sender: Sender, ticket: UInt64)] = [:]
    private var lastTicket: UInt64 = 0
    private var secondEnds = MonotonicTime.zero

    private init(userBytes: Int, allowsOverdraft: Bool) {
        self.userBytes = userBytes
        self.allowsOverdraft = allowsOverdraft
    }

    /// How much of the reserve one connection may take.
    private var connectionBytes: Int { userBytes / 64 }

    /// Whether a message may be published now. If not, ask again at least once a second.
    package mutating func allows(_ bytes: Int, from sender: Sender, at now: MonotonicTime) -> Bool {
        advance(to: now)
        if !allowsOverdraft, bytes > userBytes {
            lastTicket += 1
            var message: LargeMessage = largeMessages[sender] ?? LargeMessage(ticket: lastTicket, lastWait: now)
            if message.savings < bytes { message.lastWait = now }
            largeMessages[sender] = message
            return message.savings >= bytes
        }
        let usage: Usage = users[sender.user] ?? Usage()
        if fitsShare(bytes, after: usage) { return true }
        return usage.reserve < userBytes && connections[sender, default: 0] + bytes <= connectionBytes
    }

    /// Counts a message that was published.
    package mutating func charge(_ bytes: Int, to sender: Sender, at now: MonotonicTime) {
        advance(to: now)
        let bytes: Int = bytes - (largeMessages.removeValue(forKey: sender)?.savings ?? 0)
        guard bytes > 0 else { return }
        var usage: Usage = users[sender.user] ?? Usage()
        // A message can be a little larger than it seemed to `allows`. It must still use up the share.
        if fitsShare(bytes, after: usage) || (usage.share < userBytes && bytes > connectionBytes) {
            usage.share += bytes
        } else {
            usage.reserve += bytes
            connections[sender, default: 0] += bytes
        }
        users[sender.user] = usage
    }

    /// Takes away a user's savings. Call it when the user has published a large message without needing them.
    ///
    /// This happens in the breaks between two backlogs, which all waiting messages can use. Savings on top of that
    /// would let a flood keep more large messages ahead of other users' records.
    package mutating func dropSavings(of sender: Sender) {
        largeMessages[sender] = nil
        if let saver = oldest[sender.user]?.sender { largeMessages[saver]?.savings = 0 }
    }

    private func fitsShare(_ bytes: Int, after usage: Usage) -> Bool {
        allowsOverdraft ? usage.share < userBytes : usage.share + bytes <= userBytes
    }

    private mutating func advance(to now: MonotonicTime) {
        guard secondEnds <= now else { return }
        largeMessages = largeMessages.filter { now < $0.value.lastWait + Self.waitTimeout }
        oldest = [:]
        for (sender, message) in largeMessages where message.ticket < (oldest[sender.user]?.ticket ?? .max) {
            oldest[sender.user] = (sender, message.ticket)
        }
        for (sender, _) in oldest.values {
            let earned: Int = max(userBytes - (users[sender.user]?.share ?? 0), userBytes / 2)
            largeMessages[sender]?.savings += earned
        }
        (users, connections, secondEnds) = ([:], [:], now + .seconds(1))
    }
}
