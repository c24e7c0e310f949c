import DequeModule
import Model

/// The pings that this node has sent on behalf of other members, oldest first.
package struct RelayedPings: Sendable {
    /// A ping on behalf of another member.
    package struct Ping: Equatable, Sendable {
        /// The number of this ping.
        package let number: UInt32
        /// The member that is pinged.
        package let target: NodeID
        /// The process that requested the ping.
        package let requester: ProcessAddress
        /// The sequence number that the requesting member chose. Replies to that member must carry it.
        package let requestNumber: UInt32
        /// When to tell the requesting member that the ping is still unanswered; nil once it has been told.
        package fileprivate(set) var nackAt: MonotonicTime?
        /// When this node stops waiting for an answer and discards the ping.
        package fileprivate(set) var endsAt: MonotonicTime
    }

    /// The maximum number of pings that this node tracks for other members. At the limit, a new ping replaces the
    /// oldest.
    package static let maximumCount = 256

    private var pings = Deque<Ping>()

    package init() {}

    /// The earliest time at which ``unanswered(at:)`` has something to do.
    package var nextDeadline: MonotonicTime { pings.map { $0.nackAt ?? $0.endsAt }.min() ?? .distantFuture }

    /// Adds a ping that is being sent.
    ///
    /// - Parameter requestNumber: the number in the requester's ping request.
    package mutating func insert(
        _ number: UInt32, to target: NodeID, for requester: ProcessAddress, requestNumber: UInt32,
        settings: MembershipSettings, at now: MonotonicTime
    ) {
        if pings.count == Self.maximumCount { pings.removeFirst() }
        pings.append(
            Ping(
                number: number, target: target, requester: requester, requestNumber: requestNumber,
                nackAt: now + settings.probeTimeout, endsAt: now + settings.probeInterval))
    }

    /// Call this when `node` answers the ping with this number. Removes and returns that ping; nil if no such ping is
    /// waiting for an answer.
    package mutating func acknowledge(_ number: UInt32, from node: NodeID) -> Ping? {
        pings.firstIndex { $0.number == number && $0.target == node }.map { pings.remove(at: $0) }
    }

    /// Returns the pings that are overdue: their time `nackAt` has passed without an answer. Each ping is returned only
    /// once. The caller must tell the member that asked for the ping.
    ///
    /// Also discards the pings that this node no longer waits for (see `endsAt`).
    package mutating func unanswered(at now: MonotonicTime) -> [Ping] {
        var unanswered: [Ping] = []
        for index in pings.indices {
            guard let nackAt = pings[index].nackAt, nackAt <= now else { continue }
            pings[index].nackAt = nil
            unanswered.append(pings[index])
        }
        pings.removeAll { $0.endsAt <= now }
        return unanswered
    }

    /// Postpones all timers by `stall`, the time for which this process was paused.
    package mutating func postpone(by stall: Duration) {
        for index in pings.indices {
            pings[index].nackAt = pings[index].nackAt.map { $0 + stall }
            pings[index].endsAt = pings[index].endsAt + stall
        }
    }
}
