import DequeModule
import Model

/// Tracks the memory used by the ring buffers of all memory topics, and chooses which message to drop when the total
/// exceeds the limit.
///
/// To choose, it finds the user whose topics take up the most memory:
///
/// - If those topics use more than an eighth of the limit, their oldest message is dropped. This stops one user from
///   pushing out everyone else's messages.
/// - Otherwise, the oldest message overall is dropped. This stops the old messages of many idle users from pushing out
///   the new messages of a busy user.
package struct RingUsage: Sendable {
    /// Identifies a message that was added to a ring buffer. The ring buffer may have dropped the message by now.
    package struct Arrival: Sendable, Equatable {
        /// The `hashValue` of the message's ``TopicGeneration``. It is smaller than the name, and together with the
        /// sequence number it is enough to find the topic.
        package let topicHash: Int
        package let sequence: UInt64
    }

    /// The messages in one user's topics, and how much memory they use.
    private struct Account: Sendable {
        var bytes = 0
        /// The messages in this user's topics, oldest first. Each is covered by an entry in `order`.
        var arrivals = Deque<Arrival>()
        var peak = PeakCount()

        /// Adds a message to this account, and adds `change` to the account's size in bytes. Returns the new size.
        mutating func append(_ arrival: Arrival, change: Int) -> Int {
            arrivals.append(arrival)
            bytes += change
            return bytes
        }

        mutating func popFirst() -> Arrival? {
            defer { peak.shrinkIfSparse(&arrivals) }
            return arrivals.popFirst()
        }
    }

    /// The memory limit is divided into this many shares. If a user's topics take up more than one share, the user is
    /// listed in `largeOwners`.
    private static let shares = 8

    private let limit: Int
    /// The lower limit that applies while the node is short of memory; nil at other times.
    private var limitInShortage: Int?
    /// The messages of all topic owners, oldest first. To find a message's topic, look in `accounts[owner]`.
    /// Consecutive messages of one owner can share an entry, which has the sequence number of the last of them.
    private var order = Deque<(sequence: UInt64, owner: String)>()
    /// An upper bound for the number of messages that `order` covers, including dropped ones.
    private var listedCount = 0
    /// The memory usage of each topic owner. Owners without messages have no entry.
    private var accounts: [String: Account] = [:]
    /// The memory limit is divided into equal ``shares``. These are the topic owners who use more than one share. Only
    /// a few owners can do so at once, so the list is short.
    private var largeOwners: [String] = []
    /// The total size of the messages in bytes.
    package private(set) var bytes = 0

    /// - Parameter limit: the maximum size of all ring buffers together, in bytes.
    package init(limit: Int) { self.limit = limit }

    /// In a shortage, the ring buffers stop growing, because peers keep sending messages. They may still fill a
    /// sixteenth of the limit.
    mutating func setShortOfMemory(_ isShort: Bool) {
        limitInShortage = isShort ? limitInShortage ?? max(bytes, lowestLimit) : nil
    }

    private var lowestLimit: Int { limit / 16 }

    /// Lowers the limit by `step` bytes, for the rest of the shortage. Returns false if it cannot be any lower.
    mutating func lowerLimit(by step: Int) -> Bool {
        guard let current = limitInShortage, current > lowestLimit else { return false }
        limitInShortage = max(min(current, bytes) - step, lowestLimit)
        return true
    }

    /// Records the arrival of a new message in a topic of `owner`.
    ///
    /// - Parameter change: the net change in the size of the topic's ring buffer, in bytes. It is negative if the ring
    ///   buffer dropped more bytes than the new message added.
    package mutating func append(_ key: TopicGeneration, owner: String, sequence: UInt64, change: Int) {
        let arrival = Arrival(topicHash: key.hashValue, sequence: sequence)
        bytes += change
        listedCount += 1
        if order.last?.owner.hasSameBytes(as: owner) == true {
            order[order.count - 1].sequence = sequence
        } else {
            order.append((sequence, owner))
        }
        let used = accounts[owner, default: Account()].append(arrival, change: change)
        updateLargeOwners(owner, from: used - change, to: used)
    }

    /// Must be called when a ring buffer of `owner` has dropped messages. `size` is their total size in bytes.
    package mutating func subtract(_ size: Int, owner: String) {
        bytes -= size
        guard let index = accounts.index(forKey: owner) else { return }
        accounts.values[index].bytes -= size
        let used = accounts.values[index].bytes
        if used <= 0 { accounts.remove(at: index) }
        updateLargeOwners(owner, from: used + size, to: used)
    }

    private mutating func updateLargeOwners(_ owner: String, from before: Int, to after: Int) {
        let share = limit / Self.shares
        if before <= share, after > share { largeOwners.append(owner) }
        if before > share, after <= share { largeOwners.removeAll { $0 == owner } }
    }

    /// If the ring buffers use more than the limit, removes and returns the entry of the next message to drop.
    package mutating func popExcess() -> Arrival? {
        guard bytes > limitInShortage ?? limit else { return nil }
        if let owner = largestOwner, let oldest = accounts[owner]?.popFirst() { return oldest }
        while let (sequence, owner) = order.first {
            if let oldest = accounts[owner]?.arrivals.first, oldest.sequence <= sequence {
                listedCount -= 1
                return accounts[owner]?.popFirst()
            }
            // All messages of this entry have been dropped.
            order.removeFirst()
        }
        return nil
    }

    private var largestOwner: String? { largeOwners.max { size(of: $0) < size(of: $1) } }

    private func size(of owner: String) -> Int { accounts[owner]?.bytes ?? 0 }

    /// Whether the list of messages (`order`) consists mostly of messages that were already dropped. If so, the
    /// caller must call ``removeDropped(isKept:)``, or the list will grow without limit.
    package var isMostlyDropped: Bool { listedCount > 1_024 && listedCount * RecordBuffer.overhead > 2 * bytes }

    /// Removes the entries of messages that the ring buffers have dropped.
    package mutating func removeDropped(isKept: (Arrival) -> Bool) {
        accounts = accounts.mapValues { Account(bytes: $0.bytes, arrivals: $0.arrivals.filter(isKept)) }
        var kept: [(sequence: UInt64, owner: String)] = []
        for (owner, account) in accounts {
            for arrival in account.arrivals { kept.append((arrival.sequence, owner)) }
        }
        kept.sort { $0.sequence < $1.sequence }
        order = Deque(kept)
        listedCount = kept.count
    }
}
