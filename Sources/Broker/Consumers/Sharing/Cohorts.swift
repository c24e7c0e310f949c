import Model

/// The members of a consumer group, divided by their permissions. A search checks the permissions of each cohort only
/// once, and never visits the members that are busy.
struct Cohorts {
    /// Members that have the same ``SharingMember/rights``, and thus the same user.
    struct Cohort {
        let principal: Principal
        let checkSteps: Int
        fileprivate var memberCount = 0
        /// The members that have room for a message.
        fileprivate(set) var freeMembers = ArrivalList<String>()
    }

    private var cohorts: [Int: Cohort] = [:]
    /// The rights of all cohorts, oldest first.
    private(set) var all = ArrivalList<Int>()
    /// The rights of the cohorts that have a free member.
    private(set) var free = ArrivalList<Int>()
    /// The rights of the cohorts that have both a free member and a waiting topic.
    private(set) var ready = ArrivalList<Int>()
    private var admins = ArrivalList<Int>()
    /// For each cohort, the topics that wait for one of its members. A topic can be in several lists.
    private var waiting: [Int: ArrivalList<TopicName>] = [:]
    /// For each waiting topic, the few cohorts for which it waits.
    private var awaited: [TopicName: [Int]] = [:]

    /// The cohort with these rights. It must exist.
    subscript(rights: Int) -> Cohort {
        _read { yield cohorts[existing: rights] }
    }

    /// The principal of a member who is an admin; nil if there is none.
    var admin: Principal? { admins.first.map { self[$0].principal } }

    /// Adds a member. It counts as busy until ``setFree(_:_:rights:)`` says otherwise.
    mutating func insert(_ member: SharingMember) {
        if all.append(member.rights) {
            cohorts[member.rights] = Cohort(principal: member.principal, checkSteps: member.checkSteps)
            if member.principal.roles.contains(AccessPolicy.admin) { admins.append(member.rights) }
        }
        cohorts[existing: member.rights].memberCount += 1
    }

    mutating func remove(_ name: String, rights: Int) {
        setFree(false, name, rights: rights)
        cohorts[existing: rights].memberCount -= 1
        guard self[rights].memberCount == 0 else { return }
        cohorts[rights] = nil
        cohorts.shrinkIfSparse()
        while let topic = firstWaitingTopic(for: rights) { stopWaiting(topic, for: rights) }
        all.remove(rights)
        admins.remove(rights)
    }

    /// Records whether a member has room for a message.
    mutating func setFree(_ isFree: Bool, _ name: String, rights: Int) {
        if isFree {
            guard cohorts[existing: rights].freeMembers.append(name), free.append(rights) else { return }
            if waiting[rights] != nil { ready.append(rights) }
        } else if cohorts[existing: rights].freeMembers.remove(name), self[rights].freeMembers.isEmpty {
            free.remove(rights)
            ready.remove(rights)
        }
    }

    // MARK: Waiting topics

    /// The topic that has waited longest for a cohort.
    func firstWaitingTopic(for rights: Int) -> TopicName? { waiting[rights]?.first }

    mutating func wait(_ topic: TopicName, for rights: Int) {
        guard waiting[rights]?.contains(topic) != true else { return }
        waiting[rights].append(topic)
        awaited[topic, default: []].append(rights)
        if free.contains(rights) { ready.append(rights) }
    }

    mutating func stopWaiting(_ topic: TopicName, for rights: Int) {
        waiting[rights].remove(topic)
        if waiting[rights] == nil { ready.remove(rights) }
        awaited[topic]?.removeAll { $0 == rights }
        if awaited[topic]?.isEmpty == true { awaited[topic] = nil }
        awaited.shrinkIfSparse()
    }

    mutating func stopWaiting(_ topic: TopicName) {
        for rights in awaited[topic] ?? [] { stopWaiting(topic, for: rights) }
    }

    mutating func removeWaitingTopics() { (waiting, awaited, ready) = ([:], [:], ArrivalList()) }
}
