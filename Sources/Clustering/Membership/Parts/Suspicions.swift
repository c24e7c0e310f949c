import Glibc
import Model

/// The members that are currently suspected of having failed, with one entry for each.
package struct Suspicions: Sendable {
    /// Sorted by member id.
    private var suspicions: [Suspicion] = []

    package init() {}

    /// The earliest time at which ``due(at:pingInterval:)`` returns something.
    package var nextDeadline: MonotonicTime {
        suspicions.map { min($0.deadline, $0.nextPingAt ?? .distantFuture) }.min() ?? .distantFuture
    }

    /// The members that suspect `node`.
    package func accusers(of node: NodeID) -> [NodeID] { suspicions.first { $0.node == node }?.accusers ?? [] }

    /// Starts a suspicion of a member that is not yet suspected.
    package mutating func start(_ suspicion: Suspicion) {
        let index = suspicions.firstIndex { suspicion.node < $0.node } ?? suspicions.endIndex
        suspicions.insert(suspicion, at: index)
    }

    /// Adds members to the list of those that suspect `node`. Returns whether any of them is new.
    package mutating func add(_ accusers: [NodeID], to node: NodeID) -> Bool {
        guard let index = suspicions.firstIndex(where: { $0.node == node }) else { return false }
        return suspicions[index].add(accusers)
    }

    /// Ends the suspicion of a member.
    package mutating func end(of node: NodeID) { suspicions.removeAll { $0.node == node } }

    /// Starts to ping a suspected member regularly.
    package mutating func ping(_ node: NodeID, at now: MonotonicTime) {
        guard let index = suspicions.firstIndex(where: { $0.node == node }) else { return }
        suspicions[index].nextPingAt = suspicions[index].nextPingAt ?? now
    }

    /// Returns the suspected members that need action now. If `isExpired` is true, the suspicion has timed out, and the
    /// caller must end it. Otherwise the caller must ping the member.
    package mutating func due(at now: MonotonicTime, pingInterval: Duration) -> [(node: NodeID, isExpired: Bool)] {
        var due: [(node: NodeID, isExpired: Bool)] = []
        for index in suspicions.indices {
            if suspicions[index].deadline <= now {
                due.append((suspicions[index].node, true))
            } else if let pingAt = suspicions[index].nextPingAt, pingAt <= now {
                suspicions[index].nextPingAt = now + pingInterval
                due.append((suspicions[index].node, false))
            }
        }
        return due
    }

    /// Postpones all timers after this process was paused. `stall` is the length of the pause.
    package mutating func postpone(by stall: Duration) {
        for index in suspicions.indices { suspicions[index].postpone(by: stall) }
    }
}

/// The timer of a suspected member. The member is declared dead unless it refutes the suspicion before the timer
/// expires.
///
/// The timeout starts long and shrinks each time another member confirms the suspicion (Lifeguard §4.2). With C
/// confirmations received and K expected, the timeout is max(minimum, maximum − (maximum − minimum) × log(C + 1) /
/// log(K + 1)).
package struct Suspicion: Sendable {
    /// The suspected member.
    package let node: NodeID
    /// When this node started the suspicion.
    package private(set) var startedAt: MonotonicTime
    /// The members that suspect `node`, sorted by id. At most ``MemberUpdate/maximumAccusers``.
    package private(set) var accusers: [NodeID]
    /// When to ping the suspected member next. Only a node whose own probe failed sends these pings; on other nodes
    /// this is nil.
    package fileprivate(set) var nextPingAt: MonotonicTime?

    private let minimum: Duration
    private let maximum: Duration
    private let confirmationsExpected: Int

    /// Starts a suspicion in a cluster with `members` living members, including this node.
    package init(of node: NodeID, accusers: [NodeID], members: Int, settings: MembershipSettings, at now: MonotonicTime)
    {
        self.node = node
        self.accusers = []
        startedAt = now
        minimum = settings.probeInterval * (Double(settings.suspicionMultiplier) * max(1, log10(Double(members))))
        maximum = minimum * settings.suspicionMaximumFactor
        // Of all members, two cannot confirm the suspicion: the suspected member itself, and the member that suspected
        // it first.
        confirmationsExpected = max(0, min(settings.suspicionConfirmations, members - 2))
        _ = add(accusers)
    }

    /// Records that these nodes also suspect the member. Returns whether any node was added.
    package mutating func add(_ others: [NodeID]) -> Bool {
        var added = false
        for accuser in others where accusers.count < MemberUpdate.maximumAccusers && !accusers.contains(accuser) {
            accusers.append(accuser)
            added = true
        }
        accusers.sort()
        return added
    }

    /// When the member is declared dead.
    package var deadline: MonotonicTime {
        guard confirmationsExpected > 0 else { return startedAt + minimum }
        let confirmations = max(0, accusers.count - 1)
        let share = log(Double(confirmations + 1)) / log(Double(confirmationsExpected + 1))
        return startedAt + max(minimum, maximum - (maximum - minimum) * share)
    }

    /// Postpones all timers by `stall`, the time for which this process was paused.
    package mutating func postpone(by stall: Duration) {
        startedAt = startedAt + stall
        nextPingAt = nextPingAt.map { $0 + stall }
    }
}
