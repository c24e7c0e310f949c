import DequeModule
import Model

/// Shortens the queue of a ``PresenceInbox`` by removing the events that later events undo or replace. Clients that get
/// the shorter queue end up with the same members, users and counts.
///
/// A client applies events to the member list that it has received. So two events never cancel each other if a member
/// list of their topic is queued between them. Typing events are kept, because ``TypingBudget`` limits them.
struct PresenceCompaction {
    /// The queue. A removed item is nil, so that positions do not change.
    private var items: [PresenceInbox.Item?]
    /// The removed joins and leaves, by position. `difference` is what the event added to its topic's member count.
    private var removedMembers: [Int: (topic: TopicName, difference: Int)] = [:]

    private struct Member: Hashable {
        let node: NodeID
        let connection: String
    }

    /// The queue positions of a member's join event and latest update. A later event can still make them obsolete.
    private struct Pending {
        var join: Int?
        var update: Int?
    }

    private init(items: [PresenceInbox.Item?]) { self.items = items }

    /// - Parameter subscribers: the nonzero subscriber counts that the loop has already applied.
    static func compact(
        _ items: Deque<PresenceInbox.Item>, subscribers: [TopicName: Int]
    ) -> Deque<PresenceInbox.Item> {
        var compaction = PresenceCompaction(items: items.map { $0 })
        compaction.cancelUserChanges()
        compaction.cancelMemberChanges()
        compaction.correctMemberCounts()
        compaction.mergeSubscriberCounts(applied: subscribers)
        return Deque(compaction.items.compactMap { $0 })
    }

    private func event(at position: Int, of kind: PresenceScope.Kind) -> PresenceEvent? {
        guard case .event(let event)? = items[position], event.key.scope.kind == kind else { return nil }
        return event
    }

    /// Cancels out a user's arrival and later departure, by clearing `isNewUser` and `departedUser` in the two events.
    /// Clients that track users, such as Pusher clients, then see neither change. The events themselves stay in the
    /// queue, because they can be about two different connections.
    private mutating func cancelUserChanges() {
        var arrivals: [TopicName: [String: Int]] = [:]
        for position in items.indices {
            if case .list(_, let topic, _)? = items[position] { arrivals[topic] = nil }
            guard let change = event(at: position, of: .member) else { continue }
            let topic = change.key.scope.topic
            if let user = change.departedUser, let start = arrivals[topic]?.removeValue(forKey: user),
                let arrival = event(at: start, of: .member)
            {
                items[start] = .event(arrival.with(isNewUser: false, departedUser: arrival.departedUser))
                items[position] = .event(change.with(isNewUser: change.isNewUser, departedUser: nil))
            }
            if change.isNewUser { arrivals[topic, default: [:]][change.entry.user] = position }
        }
    }

    /// If a member joins and then leaves, removes both events. Also removes an update if a later event of the same
    /// member makes it obsolete.
    private mutating func cancelMemberChanges() {
        var members: [TopicName: [Member: Pending]] = [:]
        for position in items.indices {
            if case .list(_, let topic, _)? = items[position] { members[topic] = nil }
            guard let change = event(at: position, of: .member) else { continue }
            let topic = change.key.scope.topic
            let member = Member(node: change.nodeID, connection: change.key.connection)
            let pending = members[topic]?.removeValue(forKey: member)
            if let update = pending?.update { items[update] = nil }
            // Keep the event if it reports that a user's first connection joined or last connection left. In that case,
            // keep the member's earlier join event too. `cancelUserChanges` has already cleared the reports that cancel
            // out.
            guard !change.isNewUser, change.departedUser == nil else { continue }
            switch change.what {
            case .joined: members[topic, default: [:]][member] = Pending(join: position)
            case .updated: members[topic, default: [:]][member] = Pending(join: pending?.join, update: position)
            case .left:
                guard let join = pending?.join else { continue }
                items[join] = nil
                items[position] = nil
                removedMembers[join] = (topic, 1)
                removedMembers[position] = (topic, -1)
            }
        }
    }

    /// Corrects the member count in each remaining event, by subtracting the members whose events were removed. The
    /// count decides what clients receive. If a topic has few members, clients get the event itself. If it has many,
    /// they get only the count.
    private mutating func correctMemberCounts() {
        var hidden: [TopicName: Int] = [:]
        for position in items.indices {
            if let removed = removedMembers[position] { hidden[removed.topic, default: 0] += removed.difference }
            guard let change = event(at: position, of: .member), let surplus = hidden[change.key.scope.topic] else {
                continue
            }
            let count = max(0, change.count - surplus)
            items[position] = .event(
                change.with(count: count, isNewUser: change.isNewUser, departedUser: change.departedUser))
        }
    }

    /// Keeps only the newest subscriber count of each topic. That count takes the oldest count's place in the queue, so
    /// that it still precedes the subscribers' join events. If a topic's count starts and ends at 0, all its counts are
    /// removed.
    private mutating func mergeSubscriberCounts(applied: [TopicName: Int]) {
        var oldest: [TopicName: Int] = [:]
        for position in items.indices {
            guard let change = event(at: position, of: .subscribers) else { continue }
            let topic = change.key.scope.topic
            let target = oldest[topic] ?? position
            oldest[topic] = target
            items[position] = nil
            items[target] = change.count == 0 && applied[topic] == nil ? nil : .event(change)
        }
    }
}

extension PresenceEvent {
    fileprivate func with(count: Int? = nil, isNewUser: Bool, departedUser: String?) -> PresenceEvent {
        PresenceEvent(
            what, key, entry, node: node, id: nodeID, count: count ?? self.count, isNewUser: isNewUser,
            departedUser: departedUser)
    }
}
