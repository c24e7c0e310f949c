import Model

/// Finds a window's deliveries in flight by their deadline, or by the group member that has them.
struct InFlightIndex {
    private var deadlines = DeadlineQueue<UInt16>()
    /// The numbers of each member's deliveries. A member without deliveries has no entry.
    private var ofMembers: [String: Set<UInt16>] = [:]

    /// The earliest deadline; the distant future if there is none.
    var nextDeadline: MonotonicTime { deadlines.next }

    mutating func insert(_ number: UInt16, until deadline: MonotonicTime, member: String?) {
        deadlines.schedule(number, at: deadline)
        if let member { ofMembers[member, default: []].insert(number) }
    }

    mutating func remove(_ number: UInt16, member: String?) {
        deadlines.cancel(number)
        deadlines.shrinkIfSparse()
        guard let member else { return }
        ofMembers[member]?.remove(number)
        if ofMembers[member]?.isEmpty == true { ofMembers[member] = nil }
        ofMembers.shrinkIfSparse()
    }

    /// Returns the numbers of the deliveries whose deadline has passed, and forgets these deadlines.
    mutating func removeDue(at now: MonotonicTime) -> [UInt16] { deadlines.removeDue(at: now) }

    func numbers(of member: String) -> Set<UInt16> { ofMembers[member] ?? [] }
}
