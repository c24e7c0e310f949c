import Model

/// The node id conflicts that this node is resolving, at most one per id. In a conflict, two processes claim the same
/// id.
///
/// Suppose a new process (the newcomer) sends packets with the id of an earlier process (the incumbent). Either a peer
/// has restarted, or someone has started a second process from a copy of the peer's data directory. To find out which,
/// this node pings the incumbent. If the incumbent answers, the newcomer is refused and must exit. Otherwise the
/// incumbent is declared dead, and the newcomer is accepted. No ping is needed if the incumbent is already known to be
/// gone.
package struct Challenges: Sendable {
    /// One conflict: a new process has claimed a node id, and this node is checking whether the current owner of the id
    /// still answers.
    package struct Challenge: Equatable, Sendable {
        /// The process that owns the id.
        package let incumbent: Run
        /// The process that claims the id.
        package let newcomer: Run
        /// The address of the newcomer.
        package let address: ProcessAddress
        /// The sequence number sent in the ping. The answer must carry the same number.
        package let number: UInt32
        /// How many more pings will be sent.
        package fileprivate(set) var pingsLeft: Int
        /// When to send the next ping to the process that owns the disputed node id. After the last ping, this is the
        /// deadline for that process to answer.
        package fileprivate(set) var nextAt: MonotonicTime

        /// The node id that both processes claim.
        package var node: NodeID { address.node }
    }

    /// An action that the caller must take to resolve a node id conflict.
    package enum Step: Equatable {
        /// Ping the process that currently owns the disputed node id.
        case ping(Member, number: UInt32)
        /// Give the node id to the new process, because the process that owns the id has not answered.
        case accept(ProcessAddress, inPlaceOf: Member)
    }

    private let settings: MembershipSettings
    private var challenges: [Challenge] = []

    package init(settings: MembershipSettings) { self.settings = settings }

    /// The earliest time at which ``advance(to:members:)`` has something to do.
    package var nextDeadline: MonotonicTime { challenges.map(\.nextAt).min() ?? .distantFuture }

    /// Whether two processes currently claim the given node id.
    package func contains(_ node: NodeID) -> Bool { challenges.contains { $0.node == node } }

    /// Starts to resolve a conflict in which two processes claim one node id. The first ping to `incumbent` is due at
    /// once.
    package mutating func insert(
        _ incumbent: Run, newcomer: Run, at address: ProcessAddress, number: UInt32, now: MonotonicTime
    ) {
        challenges.append(
            Challenge(
                incumbent: incumbent, newcomer: newcomer, address: address, number: number,
                pingsLeft: settings.challengePings, nextAt: now))
    }

    /// Advances each conflict in which two processes claim the same node id. Returns the steps that are now due. Drops
    /// a conflict if the process that had the id first is no longer considered alive.
    package mutating func advance(to now: MonotonicTime, members: MemberList) -> [Step] {
        var steps: [Step] = []
        for index in challenges.indices.reversed() where challenges[index].nextAt <= now {
            let challenge = challenges[index]
            guard let known = members[challenge.node], known.run == challenge.incumbent, known.state.isLiving else {
                challenges.remove(at: index)
                continue
            }
            if challenge.pingsLeft > 0 {
                challenges[index].pingsLeft -= 1
                challenges[index].nextAt = now + settings.challengeInterval
                steps.append(.ping(known, number: challenge.number))
            } else {
                challenges.remove(at: index)
                steps.append(.accept(challenge.address, inPlaceOf: known))
            }
        }
        return steps.reversed()
    }

    /// Handles the answer to a ping. When two processes claim the same node id, this node pings the one that had the id
    /// first. An answer proves that this process is still running, and ends the conflict.
    ///
    /// - Returns: the conflict that has ended; nil if the ping was not part of a conflict.
    package mutating func acknowledge(_ number: UInt32, from node: NodeID, run: Run) -> Challenge? {
        challenges.firstIndex { $0.node == node && $0.number == number && $0.incumbent == run }
            .map { challenges.remove(at: $0) }
    }

    /// Postpones all timers by `stall`, the time for which this process was paused.
    package mutating func postpone(by stall: Duration) {
        for index in challenges.indices { challenges[index].nextAt = challenges[index].nextAt + stall }
    }
}
