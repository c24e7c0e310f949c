import Model

/// A connection to which an event loop assigns messages or requests.
protocol Assignee {
    var address: ConnectionAddress { get }
    /// The number of messages or requests that the connection has yet to acknowledge or answer.
    var load: Int { get }
    /// Whether assignments to the connection are paused.
    var isUnavailable: Bool { get }
}

/// A pool of connections that share a queue group's messages or a topic's requests. The connections are called members.
/// The pool can look up a member by session, or pick the least loaded one.
struct LoadBalancer<Member: Assignee> {
    private var members: [String: Member] = [:]
    private var near = Ranks()
    private var far = Ranks()
    /// This node. Members connected to it are preferred.
    private let home: NodeID
    /// Members connected to these nodes are not chosen.
    private var avoided: Set<NodeID> = []

    init(home: NodeID) {
        self.home = home
    }

    var isEmpty: Bool { members.isEmpty }

    var count: Int { members.count }

    subscript(session: String) -> Member? { members[session] }

    /// Adds a member. It replaces an earlier member with the same session.
    mutating func insert(_ member: Member) {
        remove(member.address.session)
        members[member.address.session] = member
        if isEligible(member) { rank(member.address, member.load) }
    }

    @discardableResult
    mutating func remove(_ session: String) -> Member? {
        guard let member = members.removeValue(forKey: session) else { return nil }
        members.shrinkIfSparse()
        if isEligible(member) { unrank(member.address, member.load) }
        return member
    }

    /// Sets the nodes to avoid. The balancer chooses no member that is connected to one of these nodes. If `nodes`
    /// differs from the previous set, this method has to visit every member.
    mutating func avoid(_ nodes: Set<NodeID>) {
        guard nodes != avoided else { return }
        let changed = nodes.symmetricDifference(avoided)
        avoided = nodes
        // Sort the members, so that their order does not depend on hash values.
        let concerned = members.values.filter { changed.contains($0.address.node) && !$0.isUnavailable }
        for member in concerned.sorted(by: { $0.address.session < $1.address.session }) {
            if nodes.contains(member.address.node) {
                unrank(member.address, member.load)
            } else {
                rank(member.address, member.load)
            }
        }
    }

    /// Frees the memory that the balancer needed while its members had a higher load.
    mutating func freeSpareCapacity() {
        near.freeSpareCapacity()
        far.freeSpareCapacity()
    }

    private func isEligible(_ member: Member) -> Bool {
        !member.isUnavailable && !avoided.contains(member.address.node)
    }

    /// Applies `change` to a member. If this changes the member's load, the member is placed behind the others that
    /// have the same load.
    mutating func edit(_ session: String, _ change: (inout Member) -> Void) {
        // Copy only these three fields. Holding a copy of the whole member would trigger copy-on-write in `change`.
        guard
            let before = members[session].map({ (address: $0.address, load: $0.load, isUnavailable: $0.isUnavailable) })
        else {
            return
        }
        change(&members[existing: session])
        let (load, isUnavailable) = (members[existing: session].load, members[existing: session].isUnavailable)
        guard before.load != load || before.isUnavailable != isUnavailable, !avoided.contains(before.address.node)
        else {
            return
        }
        // Rank first. Otherwise the levels below the busiest member would be freed and rebuilt for every change.
        if !isUnavailable { rank(before.address, load) }
        if !before.isUnavailable { unrank(before.address, before.load) }
    }

    /// Chooses the least loaded member for which `accepts` returns true.
    ///
    /// Members on this node are preferred. Ties go to the member that has waited longest. The search tries at most 100
    /// local and 100 remote members, and returns nil if none is accepted.
    ///
    /// - Parameter limit: members with this load or more are not considered.
    func choose(below limit: Int = .max, where accepts: (Member) -> Bool) -> ConnectionAddress? {
        let session =
            near.first(below: limit) { accepts(members[existing: $0]) }
            ?? far.first(below: limit) { accepts(members[existing: $0]) }
        return session.map { members[existing: $0].address }
    }

    private mutating func rank(_ address: ConnectionAddress, _ load: Int) {
        if address.node == home {
            near.append(address.session, at: load)
        } else {
            far.append(address.session, at: load)
        }
    }

    private mutating func unrank(_ address: ConnectionAddress, _ load: Int) {
        if address.node == home {
            near.remove(address.session, from: load)
        } else {
            far.remove(address.session, from: load)
        }
    }
}

/// Sessions, ordered by load.
private struct Ranks {
    /// The maximum number of sessions to check in one search.
    private static let candidates = 100
    /// The lowest levels stay when they are empty, so that a light load allocates no memory.
    private static let keptLevels = 4

    private var levels: [ArrivalList<String>] = []
    /// No session has a load below this value. The search for the least loaded session starts at `levels[lowest]`.
    private var lowest = 0

    mutating func append(_ session: String, at load: Int) {
        while levels.count <= load { levels.append(ArrivalList()) }
        levels[load].append(session)
        lowest = min(lowest, load)
    }

    mutating func remove(_ session: String, from load: Int) {
        levels[load].remove(session)
        while lowest < levels.count, levels[lowest].isEmpty { lowest += 1 }
        if lowest == levels.count {
            levels = []
            lowest = 0
        }
        while levels.count > Self.keptLevels, levels[levels.count - 1].isEmpty { levels.removeLast() }
        levels.shrinkIfSparse()
    }

    mutating func freeSpareCapacity() {
        guard let highest = levels.lastIndex(where: { !$0.isEmpty }) else { return }
        levels = levels[...highest].map { $0.isEmpty ? ArrivalList() : $0 }
    }

    func first(below limit: Int, where accepts: (String) -> Bool) -> String? {
        var asked = 0
        for level in levels[lowest...].prefix(max(0, limit - lowest)) {
            for session in level {
                if accepts(session) { return session }
                asked += 1
                if asked == Self.candidates { return nil }
            }
        }
        return nil
    }
}
